//! Several uplinks at once, as an operator sees them. Their servers are further gateways.

mod abandoned;
mod blocked;
mod fallbacks;
mod idle;
mod influx_answers;
mod resend;
mod skipping;
mod texts;

use std::net::SocketAddr;
use std::time::Duration;

use kafka_wire::Compression;
use serde_json::Value;
use test_support::gateway::{Gateway, Setup, program};
use test_support::gateways::raises;
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{
    assert_contains, assert_contains_all, proved, reserved_address, scratch, wait_until,
};

const TIME: Duration = Duration::from_secs(60);
const QUICK: &str = "linger_ms = 0\ndrain_jitter_s = 0\nretry_ms_max = 500\n";

fn mqtt_uplink(name: &str, address: SocketAddr) -> String {
    format!("[[uplink]]\nname = \"{name}\"\nmqtt = \"mqtt://{address}\"\nretry_ms_max = 500\n")
}

fn publish(gateway: &Gateway, values: &[&str]) {
    for value in values {
        gateway.ask(&["publish", "plant/press1/temp", value]);
    }
}

fn gets(server: &Gateway, values: &[&str]) {
    wait_until("the messages arrive", TIME, || {
        let log = server.log_now("mqtt").unwrap_or_default();
        log.len() >= values.len()
    });
    assert_eq!(server.values("mqtt"), values);
}

fn uplink(gateway: &Gateway, name: &str) -> Value {
    let all = gateway.json("uplink list");
    let named = all.as_array().unwrap().iter().find(|it| it["name"] == name);
    named.cloned().unwrap_or_default()
}

fn lacks(gateway: &Gateway, name: &str, count: u64) {
    let what = format!("{name} lacks {count}");
    wait_until(&what, TIME, || uplink(gateway, name)["waiting"] == count);
}

/// Waits until the log has the marks of the only uplink. They lag behind what `lacks` sees.
fn stores_marks(gateway: &Gateway) {
    wait_until("the log has the uplink's marks", TIME, || {
        let status = gateway.status();
        let topics = status["topics"].as_array().unwrap().iter();
        let mut partitions = topics.flat_map(|topic| topic["partitions"].as_array().unwrap());
        partitions.all(|it| it["forwarded"].is_null() || it["forwarded"] == it["end"])
    });
}

#[test]
fn one_flag_brings_every_message_to_another_broker() {
    let server = Gateway::fresh();
    let url = format!("mqtt://{}", server.mqtt());
    let gateway = Setup::fresh().args(&["--uplink", &url]).start();
    publish(&gateway, &["1", "2"]);
    gets(&server, &["1", "2"]);
    assert_eq!(server.log("mqtt")[0].key, "plant/press1/temp");
    lacks(&gateway, "upstream", 0);
    let text = String::from_utf8(gateway.run(&["status"]).stdout).unwrap();
    assert_contains_all(&text, &["upstream   up", &url, "upstream idle"]);
    assert_eq!(gateway.status()["forward"], Value::Null, "that is central");
}

#[test]
fn an_uplink_that_is_down_keeps_its_own_backlog_over_a_kill() {
    let (central, lake, cloud) = (Gateway::fresh(), Gateway::fresh(), reserved_address());
    let config = format!(
        "{}[[uplink]]\nname = \"lake\"\nkafka = \"{}\"\ntopics = \"orders\"\n",
        mqtt_uplink("cloud", cloud),
        lake.kafka_address()
    );
    let setup = Setup::fresh().config(&config);
    let setup = setup.central(&central.kafka_address().to_string());
    let gateway = setup.start();
    publish(&gateway, &["1", "2", "3"]);
    gets(&central, &["1", "2", "3"]);
    lacks(&gateway, "central", 0);
    lacks(&gateway, "cloud", 3);
    assert_eq!(raises(&gateway, "central.unreachable")["about"], "cloud");
    let verdict = gateway.status()["verdict"]["text"].to_string();
    assert_contains_all(&verdict, &["uplink cloud unreachable", "3 messages queued"]);
    let lines = [
        "edge_uplink_waiting_records{uplink=\"cloud\"} 3.0\n",
        "edge_uplink_records_total{uplink=\"central\"} 3\n",
        "edge_central_waiting_records 0.0\n",
    ];
    assert_contains_all(&gateway.get("/metrics").1, &lines);

    gateway.kill9();
    let listener = format!("[[mqtt.listener]]\naddress = \"{cloud}\"\n");
    let cloud = Setup::fresh().listeners(&listener).start();
    let gateway = setup.start();
    publish(&gateway, &["4"]);
    gets(&cloud, &["1", "2", "3", "4"]);
    gets(&central, &["1", "2", "3", "4"]);
    gateway.command("topic create orders");
    gateway.command("publish orders first");
    wait_until("the order arrives", TIME, || {
        lake.log_now("orders").is_some_and(|log| log.len() == 1)
    });
    assert!(lake.log_now("mqtt").is_none_or(|log| log.is_empty()));
    proved!("each of three uplinks has its own topics and backlog, also after kill -9");
}

/// An operator who sees no backlog may remove the gateway's card.
#[test]
fn a_message_counts_as_waiting_as_soon_as_it_is_acknowledged() {
    let lake = format!(
        "[[uplink]]\nname = 'lake'\nkafka = '{}'\n",
        reserved_address()
    );
    let config = lake + &mqtt_uplink("cloud", reserved_address());
    let gateway = Setup::fresh().config(&config).start();
    publish(&gateway, &["first"]);
    lacks(&gateway, "lake", 1);
    lacks(&gateway, "cloud", 1);
    let (mut client, batch) = (gateway.kafka(), batch_of(Compression::None, &[record("x")]));
    let mut count = 1;
    for topic in ["presses", "pumps", "valves"] {
        client.create(topic, 1, &[("edge.forward", "true")]);
        for _ in 0..10 {
            client.produce(topic, &batch).unwrap();
            count += 1;
            let status: Value = serde_json::from_str(&gateway.get("/status").1).unwrap();
            let waiting = |at: usize| &status["uplinks"][at]["waiting"];
            assert_eq!([waiting(0), waiting(1)], [count, count], "{status}");
        }
    }
}

#[test]
fn an_uplink_that_leaves_the_file_is_an_alarm_until_it_is_forgotten() {
    let folder = scratch();
    let plain = || Setup::on(&folder.path().join("data"));
    let gateway = plain()
        .config(&mqtt_uplink("cloud", reserved_address()))
        .start();
    publish(&gateway, &["1", "2"]);
    lacks(&gateway, "cloud", 2);
    let refusal = gateway.refusal(&["uplink", "forget", "cloud"]);
    assert_contains(&refusal, "still in the configuration");
    gateway.stop();

    let gateway = plain().start();
    let alarm = raises(&gateway, "uplink.missing");
    assert_contains_all(
        &alarm.to_string(),
        &["lacks 2 messages", "uplink forget cloud"],
    );
    assert_contains(&gateway.command("uplink list"), "missing");
    let refusal = gateway.refusal(&["uplink", "forget", "clod"]);
    assert_contains(&refusal, "did you mean cloud?");
    assert_contains(&gateway.refusal(&["uplink", "forget", "cloud"]), "--yes");
    assert_eq!(gateway.json("uplink forget cloud --yes")["waiting"], 2);
    gateway.expect_counted("unsubscribed", 2);
    wait_until("the alarm ends", TIME, || {
        gateway.alarm("uplink.missing").is_none()
    });
    assert_eq!(uplink(&gateway, "cloud"), Value::Null);
}

#[test]
fn a_key_that_cannot_be_read_fails_the_check_but_not_the_start() {
    let folder = scratch();
    let (file, absent) = (
        folder.path().join("gateway.toml"),
        folder.path().join("absent"),
    );
    let config = format!(
        "[[uplink]]\nname = \"cloud\"\nmqtt = \"mqtts://{}\"\n\
         [uplink.tls]\ncert_file = {absent:?}\nkey_file = {absent:?}\n",
        reserved_address()
    );
    std::fs::write(&file, &config).unwrap();
    let out = program().arg("check-config").arg(&file).output().unwrap();
    assert_eq!(out.status.code(), Some(78));
    let said = String::from_utf8(out.stderr).unwrap();
    assert_contains(&said, "gateway.toml:6: uplink.cloud.tls.key_file");
    let gateway = Setup::fresh().config(&config).start();
    assert_eq!(raises(&gateway, "central.tls")["about"], "cloud");
}

#[test]
fn a_dead_uplink_that_does_not_hold_stops_neither_devices_nor_other_uplinks() {
    const PICTURES: u64 = 120;
    let (central, dead) = (Gateway::fresh(), mqtt_uplink("dead", reserved_address()));
    let config = format!(
        "[storage]\nbytes_max = \"16MiB\"\nslice_bytes = \"1MiB\"\nwhen_full = \"refuse\"\n\
         compression = \"none\"\n{dead}hold = false\n"
    );
    let setup = Setup::fresh().config(&config);
    let gateway = setup.central(&central.kafka_address().to_string()).start();
    let mut camera = gateway.connect(&test_support::mqtt::Hello::v3("camera"));
    for _ in 0..PICTURES / 10 {
        (0..10).for_each(|_| drop(camera.publish_acked("hall/camera", &vec![7; 200_000])));
        lacks(&gateway, "central", 0);
    }
    assert_eq!(gateway.status()["forward"]["forwarded"], PICTURES);
    wait_until("all that is gone is counted for it", TIME, || {
        let entries = gateway.status()["ledger"]["entries"].take();
        let waiting = uplink(&gateway, "dead")["waiting"].as_u64().unwrap();
        entries[0]["uplink"] == "dead" && entries[0]["count"] == PICTURES - waiting
    });
    assert_eq!(gateway.status()["ledger"]["entries"][1], Value::Null);
    assert_eq!(gateway.alarm("messages.dropped"), None);
}

#[test]
fn a_flush_ends_the_lingering_of_an_uplink_to_kafka() {
    let central = Gateway::fresh();
    let address = central.kafka_address();
    let keys = "linger_ms = 600_000\ndrain_jitter_s = 0";
    let gateway = Setup::fresh()
        .config(&format!("[central]\nbootstrap = ['{address}']\n{keys}\n"))
        .start();
    // The first messages of a new topic may be sent without lingering.
    let values = ["1", "2", "3"];
    for count in 1..=values.len() {
        publish(&gateway, &values[count - 1..count]);
        gateway.command("uplink flush central");
        gets(&central, &values[..count]);
    }
}
