//! The page Messages as an explorer of MQTT topics, and the steps that allow actions.

use edge_site::{Compression, Header, Record};
use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, ask_on, program};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{assert_contains, picture, proved, scratch, tools};

use super::{browser, link, patient, user};

fn produce(gateway: &Gateway, topic: &str, value: &str, headers: &[(&'static str, &'static str)]) {
    let header = |&(key, value): &(&'static str, &'static str)| Header {
        key: key.into(),
        value: Some(value.into()),
    };
    let record = Record {
        timestamp_ms: base::wall_ms(),
        headers: headers.iter().map(header).collect(),
        ..record(value.to_owned())
    };
    let batch = batch_of(Compression::None, &[record]);
    gateway.kafka().produce(topic, &batch).unwrap();
}

fn explore(gateway: &Gateway, steps: &str) -> Value {
    browser::run(
        "explorer.js",
        &json!({ "link": link(gateway), "steps": steps }),
    )
}

#[test]
fn a_withheld_dead_letter_is_marked_in_the_list_and_is_no_value_in_the_tree() {
    let gateway = Gateway::fresh();
    gateway.command("publish --mqtt heater/set off");
    let headers = [
        ("mqtt.topic", "heater/set"),
        ("kafka_dlt-original-topic", "mqtt"),
    ];
    gateway.kafka().create("mqtt-dlt", 1, &[]);
    produce(&gateway, "mqtt-dlt", "on", &headers);
    explore(&gateway, "deadLetter");
}

#[test]
fn a_typed_word_narrows_the_tree_and_finds_the_messages() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("device"));
    for topic in [
        "home/kitchen/temp",
        "home/kitchen/temp2",
        "home/hall/temp",
        "home/KÜCHE/lamp",
    ] {
        device.publish_acked(topic, b"21");
    }
    explore(&gateway, "words");
    let rights = "--subscribe $admin/messages --subscribe home/hall/#";
    let tab = user(&gateway, "anna", rights);
    for route in ["messages/tree", "messages/search"] {
        let found = tab.ok(route, &json!({ "words": "temp" }));
        assert_eq!(found["items"].as_array().unwrap().len(), 1, "{found}");
    }
}

#[test]
fn the_tree_shows_ages_and_what_is_retained_and_a_tap_reveals_the_list() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("device"));
    for number in 0..30 {
        device.publish_acked(&format!("sensor{number:02}"), b"1");
    }
    device.retain_acked("door", b"shut");
    device.retain_acked("door", b"open");
    device.retain_acked("lamp", b"off");
    device.publish_acked("lamp", b"on");
    explore(&gateway, "phone");
}

#[test]
fn only_jpeg_and_png_are_pictures_and_payloads_are_copied_and_downloaded_whole() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("camera"));
    let made = browser::run("payloads.js", &json!({ "link": link(&gateway) }));
    let made = made.as_object().unwrap();
    for (topic, bytes) in made {
        let mut bytes: Vec<u8> = serde_json::from_value(bytes.clone()).unwrap();
        // Decoders ignore what follows a picture, and it makes the payload longer than is shown.
        match topic.as_str() {
            "cam/jpeg" => bytes.extend(picture(1_200_000)),
            "long" => bytes = bytes.repeat(400_000),
            _ => {}
        }
        device.retain_acked(topic, &bytes);
    }
    browser::run(
        "payloads.js",
        &json!({ "link": link(&gateway), "made": made }),
    );
}

#[test]
fn the_admin_of_init_sees_disabled_actions_and_their_steps_allow_them() {
    let home = scratch();
    let (data, file) = (
        home.path().join("data"),
        home.path().join("edge-broker.toml"),
    );
    let init = [
        "init",
        "--yes",
        "--json",
        "--config",
        file.to_str().unwrap(),
    ];
    let summary: Value = serde_json::from_str(&ask_on(&data, &init)).unwrap();
    let text = std::fs::read_to_string(&file).unwrap();
    let ports = [
        "--mqtt",
        "127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
        "--kafka",
        "",
    ];
    let gateway = Setup::on(&data).file(&file).args(&ports).start();
    let password = summary["password"].as_str().unwrap();
    let hello = patient("press").login(summary["user"].as_str().unwrap(), password);
    let mut press = gateway.connect(&hello);
    let mut input = json!({
        "url": format!("http://{}/", gateway.http()),
        "password": summary["dashboard_password"],
    });
    let steps: [String; 3] = serde_json::from_value(browser::run("steps.js", &input)).unwrap();
    let [key, commands @ ..] = steps;
    let edited = match text.contains("[admin]\n") {
        true => text.replace("[admin]\n", &format!("[admin]\n{key}\n")),
        false => format!("{text}\n[admin]\n{key}\n"),
    };
    std::fs::write(&file, edited).unwrap();
    for command in commands {
        assert_contains(&command, &format!("--config {}", file.display()));
        let words = command.split(' ').skip(1).map(|it| it.trim_matches('\''));
        tools::stdout_of(program().args(words));
    }
    input["is_allowed"] = true.into();
    browser::run("steps.js", &input);
    assert_eq!(gateway.values("mqtt"), ["on"]);
    assert!(!press.is_alive());
}

#[test]
fn long_a_typed_word_narrows_ten_thousand_topics() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("device"));
    for number in 0..9999 {
        let topic = format!("plant/hall{}/press{number:04}/temp", number % 50);
        device.publish(&topic, b"21.5", 0, false);
    }
    device.publish_acked("plant/kitchen/temp", b"21.5");
    let ms = explore(&gateway, "crowd");
    proved!("typed words narrow a tree of 10,000 topics after {ms} ms");
}
