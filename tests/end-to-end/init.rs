//! `init` and the files that it finds. The group `operations` uses its result from another machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use kafka_wire::protocol::ErrorCode;
use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, command_on};
use test_support::mqtt::Hello;
use test_support::page::Tab;
use test_support::raw_kafka::groups::Member;
use test_support::raw_kafka::topics::{batch, deleting, fetching};
use test_support::{assert_contains, assert_contains_all, scratch};

const PACKAGED: &str = include_str!("../../edge-broker/package/edge-broker.toml");

fn file(folder: &Path) -> PathBuf {
    folder.join("gateway.toml")
}

fn init(folder: &Path, flags: &str) -> Output {
    let file = file(folder);
    let mut words = vec!["init", "--json", "--config", file.to_str().unwrap()];
    words.extend(flags.split_whitespace());
    command_on(&folder.join("data"), &words)
}

fn summary(out: &Output) -> Value {
    serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{out:?}"))
}

fn start(folder: &Path) -> Gateway {
    Setup::on(&folder.join("data"))
        .args(&["--config", file(folder).to_str().unwrap()])
        .start()
}

#[test]
fn its_logins_work_whether_the_gateway_was_running_or_not_and_survive_a_second_run() {
    for is_running in [false, true] {
        let folder = scratch();
        let folder = folder.path();
        fs::write(file(folder), PACKAGED).unwrap();
        let running = is_running.then(|| start(folder));
        let first = summary(&init(folder, "--user esp"));
        fs::remove_file(file(folder)).unwrap();
        let second = summary(&init(folder, "--user esp --name barn"));
        assert!(second["password"].is_null() && second["dashboard_password"].is_null());
        drop(running);

        let gateway = start(folder);
        assert_eq!(gateway.status()["site"], "barn");
        let hello = Hello::v3("esp").login("esp", first["password"].as_str().unwrap());
        gateway.connect(&hello).publish_acked("home/temp", b"21.5");
        let device = json!({ "user": "esp", "password": first["password"] });
        assert_eq!(Tab::at(gateway.http()).ask("login", &device).0, 403);
        let admin = json!({ "user": "admin", "password": first["dashboard_password"] });
        let found = Tab::at(gateway.http())
            .log_in(&admin)
            .ok("messages/search", &json!({}));
        assert_contains(&found.to_string(), "home/temp");
    }
}

#[test]
fn its_device_user_has_no_rights_at_the_kafka_door() {
    for is_running in [false, true] {
        let folder = scratch();
        let folder = folder.path();
        fs::write(file(folder), PACKAGED).unwrap();
        let running = is_running.then(|| start(folder));
        let password = summary(&init(folder, ""))["password"].take();
        let password = password.as_str().unwrap();
        drop(running);

        let gateway = start(folder);
        let hello = Hello::v3("esp").login("sensor", password);
        let mut device = gateway.subscriber(&hello, "#", 0);
        device.publish_acked("home/temp", b"21.5");
        device.expect_message("home/temp", b"21.5", false);
        gateway.command("topic create orders");
        let mut client = gateway.kafka().log_in("sensor", password);
        client.ask(5, &deleting("orders"));
        assert_contains(&gateway.command("topic list"), "orders");
        assert!(client.produce("orders", &batch(&["1"])).is_err());
        let fetched = client.fetched(&fetching("mqtt", 0));
        assert_ne!(fetched.error_code, 0);
    }
}

#[test]
fn neither_its_admin_nor_a_user_without_filters_can_destroy_anything_at_the_kafka_door() {
    let folder = scratch();
    let folder = folder.path();
    fs::write(file(folder), PACKAGED).unwrap();
    let made = summary(&init(folder, ""));
    let gateway = start(folder);
    gateway.command("topic create orders");
    let password = made["dashboard_password"].as_str().unwrap();
    let mut admin = gateway.kafka().log_in("admin", password);
    let reset = Member::outside("billing").committing("orders", 0, "");
    assert_eq!(admin.commit(&reset), ErrorCode::GROUP_AUTHORIZATION_FAILED);
    assert_eq!(admin.fetched(&fetching("orders", 0)).error_code, 0);

    let added = gateway.json("user add plain");
    let password = added["password"].as_str().unwrap();
    let mut plain = gateway.kafka().log_in("plain", password);
    plain.produce("orders", &batch(&["1"])).unwrap();
    plain.ask(5, &deleting("orders"));
    assert_contains(&gateway.command("topic list"), "orders");
    gateway.command("user set plain --group default --publish $kafka/cluster");
    plain.produce("orders", &batch(&["2"])).unwrap();
    plain.ask(5, &deleting("orders"));
    assert!(!gateway.command("topic list").contains("orders"));
}

#[test]
fn tls_and_uplinks_go_into_the_file() {
    let folder = scratch();
    let flags = "--tls --uplink mqtt://localhost:1 --central localhost:2,localhost:3";
    let made = summary(&init(folder.path(), flags));
    assert!(Path::new(made["ca_file"].as_str().unwrap()).is_file());
    let text = fs::read_to_string(file(folder.path())).unwrap();
    let lines = [
        "\":8883\"\ncert_file",
        "mqtt://localhost:1",
        "[\"localhost:2\", \"localhost:3\"]",
    ];
    assert_contains_all(&text, &lines);
    assert!(!text.contains("\":1883\""), "{text}");
}

#[test]
fn an_edited_file_and_a_gateway_with_another_one_are_left_alone() {
    let folder = scratch();
    let (folder, edited) = (folder.path(), format!("{PACKAGED}# Ask Anna first.\n"));
    fs::write(file(folder), &edited).unwrap();
    assert_eq!(init(folder, "").status.code(), Some(1));
    assert_eq!(fs::read_to_string(file(folder)).unwrap(), edited);
    fs::remove_file(file(folder)).unwrap();
    let gateway = Setup::on(&folder.join("data"))
        .config("site.name = 'old'")
        .start();
    assert_eq!(init(folder, "").status.code(), Some(1));
    assert!(!file(folder).exists());
    assert_eq!(gateway.json("user list"), json!([]));
}

#[test]
fn a_wrong_answer_is_named_and_nothing_is_written() {
    let folder = scratch();
    for flags in [
        "--name A\"b",
        "--user admin",
        "--user a/b",
        "--uplink ftp://a",
        "--central a",
    ] {
        let out = init(folder.path(), flags);
        assert_eq!(out.status.code(), Some(64), "{out:?}");
        assert_contains(
            &String::from_utf8_lossy(&out.stderr),
            flags.split(' ').next().unwrap(),
        );
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}

#[test]
fn a_gateway_that_flags_have_opened_to_the_network_is_left_alone() {
    let folder = scratch();
    let folder = folder.path();
    let gateway = Setup::on(&folder.join("data"))
        .usual_ports()
        .args(&[
            "--mqtt",
            "0.0.0.0:0",
            "--kafka",
            "127.0.0.1:0",
            "--admin",
            "127.0.0.1:0",
        ])
        .start();
    let out = init(folder, "");
    assert_eq!(out.status.code(), Some(1), "{out:?}");
    assert_contains(
        &String::from_utf8_lossy(&out.stderr),
        "a listener for other machines",
    );
    assert!(!file(folder).exists());
    assert_eq!(gateway.json("user list"), json!([]));
}

#[test]
fn a_second_run_says_how_to_replace_a_lost_password() {
    let folder = scratch();
    let (data, file) = (folder.path().join("data"), file(folder.path()));
    for is_first in [true, false] {
        let out = command_on(
            &data,
            &["init", "--yes", "--config", file.to_str().unwrap()],
        );
        let text = String::from_utf8_lossy(&out.stdout);
        assert_eq!(text.contains("Save these passwords"), is_first, "{out:?}");
        assert_eq!(text.contains("user password NAME"), !is_first, "{out:?}");
        fs::remove_file(&file).unwrap();
    }
}

#[test]
fn its_file_names_the_site_upstream() {
    let central = Gateway::fresh();
    let mut upstream = central.subscriber(&Hello::v3("cloud"), "barn/#", 1);
    let folder = scratch();
    let folder = folder.path();
    let flags = format!(
        "--name barn --central {} --uplink mqtt://{}",
        central.kafka_address(),
        central.mqtt()
    );
    summary(&init(folder, &flags));
    let text = fs::read_to_string(file(folder)).unwrap();
    // The guide Home adds a key below the line `[mqtt]`.
    assert_contains_all(&text, &["\n[mqtt]\n", "{site}.{topic}"]);
    assert!(!text.contains("withhold_copies"), "{text}");
    fs::write(file(folder), text.replace("# out =", "out =")).unwrap();

    let gateway = start(folder);
    gateway.command("uplink flush upstream");
    gateway.command("publish home/temp 21.5");
    upstream.expect_message("barn/home/temp", b"21.5", false);
    gateway.command("uplink flush central");
    let records = central.command("tail mqtt --from-beginning -e --json");
    assert_contains_all(&records, &["edge-src", "barn/mqtt/"]);
}

/// The output of `check-config --effective` for a text, and whether the text was accepted.
fn check(folder: &Path, text: &str) -> (String, bool) {
    fs::write(file(folder), text).unwrap();
    let mut command = test_support::gateway::program();
    command.args(["check-config", "--effective"]);
    let out = command.arg(file(folder)).output().unwrap();
    let said = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    (said, out.status.success())
}

/// The keys of a text outside its lists, each with the header of its section.
fn keys_of(text: &str) -> Vec<(&str, &str)> {
    let (mut section, mut keys) = ("", Vec::new());
    for word in text.lines().filter_map(|line| line.split(' ').next()) {
        if word.starts_with('[') {
            section = word;
        } else if word.starts_with(char::is_alphabetic) && !section.starts_with("[[") {
            keys.push((section, word));
        }
    }
    keys
}

#[test]
fn each_example_of_the_manual_can_be_appended_to_its_file() {
    let folder = scratch();
    let folder = folder.path();
    summary(&init(folder, "--name barn"));
    let first = fs::read_to_string(file(folder)).unwrap();
    let mut count = 0;
    for page in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs")).unwrap() {
        let page = fs::read_to_string(page.unwrap().path()).unwrap_or_default();
        for block in page.split("```toml\n").skip(1) {
            let example = block.split("```").next().unwrap();
            let repeats = keys_of(example)
                .iter()
                .any(|it| keys_of(&first).contains(it));
            let (said, is_accepted) = check(folder, &format!("{first}\n{example}"));
            assert_eq!(said.contains("stands twice"), repeats, "{example}\n{said}");
            // Some examples name files that are not here, or a port that `init` has taken.
            let is_excused = said.contains("_file") || example.contains(":1883\"");
            let is_excused = is_excused && !said.contains("not valid TOML");
            assert!(is_accepted || repeats || is_excused, "{example}\n{said}");
            count += usize::from(is_accepted);
        }
    }
    assert!(count >= 20, "{count}");
}

#[test]
fn a_section_may_stand_twice_and_a_key_may_not() {
    let folder = scratch();
    let folder = folder.path();
    let text = "[mqtt]\nconnections_max = 77\n[[mqtt.listener]]\naddress = ':1'\n\
                [site]\n[ \"mqtt\" ] # again\nkeep_alive_s_max = 88\n\
                [mqtt]\n[[mqtt.listener]]\naddress = ':2'\n";
    let (said, is_accepted) = check(folder, text);
    assert!(is_accepted, "{said}");
    let values = ["connections_max = 77", "_s_max = 88", "\":1\"", "\":2\""];
    assert_contains_all(&said, &values);
    for (more, words) in [
        (
            "[mqtt]\n'connections_max' = 77",
            "mqtt.connections_max stands twice, in lines 2 and 12",
        ),
        (
            "address = ':3'",
            "mqtt.listener[1].address stands twice, in lines 10 and 11",
        ),
        (
            "[mqtt.listener]\n[mqtt.listener]",
            "mqtt.listener stands twice, in lines 3 and 11",
        ),
        ("[[site]]", "site stands twice, in lines 5 and 11"),
        ("[[route]]\n[route]", "write [[route]] both times"),
        ("[route]\n[[route]]", "[[route]] for the entries of a list"),
        ("[mqtt]\nno_key = 1", ":12: unknown key mqtt.no_key"),
        ("[mqtt]\nacl_file = \"", ":12: not valid TOML"),
    ] {
        let (said, is_accepted) = check(folder, &format!("{text}{more}\n"));
        assert!(!is_accepted && said.contains(words), "{more}: {said}");
    }
}
