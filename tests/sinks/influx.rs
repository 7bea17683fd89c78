//! The HTTP uplink with a real InfluxDB.

use kafka_wire::Compression;
use serde_json::{Value, json};
use test_support::clock::{Clocks, wall_ms};
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::influx::Influx;
use test_support::load::{Load, Plan};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::{assert_contains, proved, tools};

use crate::{TIME, outcome, publish, readings, uplink, wait_drained};

fn setup(influx: &Influx, keys: &str) -> Setup {
    let way = Influx::keys_at(influx.address);
    Setup::fresh().config(&format!("[[uplink]]\nname = 'history'\n{way}{keys}"))
}

/// The tags and fields of all points, in the order of their messages.
fn points(influx: &Influx, gateway: &Gateway) -> Vec<Value> {
    gateway.command("uplink flush history");
    let mut points = influx.query("SELECT * FROM mqtt");
    for point in points.iter_mut().filter_map(Value::as_object_mut) {
        assert!(point.remove("time").and(point.remove("site")).is_some());
    }
    points
}

#[test]
fn after_an_outage_and_twenty_kills_the_count_equals_that_of_the_log() {
    let mut influx = Influx::start();
    let setup = setup(&influx, "linger_ms = 20\n[topics]\npartitions = 3");
    let mut gateway = setup.start();
    let plan = Plan {
        rate: 1000,
        ..Plan::default()
    };
    let load = Load::start(gateway.mqtt(), plan);
    for round in 0..20 {
        load.wait_for(fastrand::u64(100..400), TIME);
        if round == 15 {
            influx.kill();
        }
        gateway.kill9();
        gateway = setup.start();
        load.moved_to(gateway.mqtt());
    }
    load.wind_down(TIME);
    assert_ne!(uplink(&gateway, "history")["waiting"], 0);
    influx.resume();
    wait_drained(&gateway, "history");
    let stored = gateway.log("mqtt").len() as u64;
    assert_eq!(influx.count("mqtt", "value_text"), stored);
    proved!("InfluxDB has all {stored} messages after an outage and 20 kills");
}

#[test]
fn one_refused_message_in_a_thousand_is_one_dead_letter_and_can_be_sent_again() {
    let influx = Influx::start();
    // Another writer has made this field a text.
    let line = ["-d", "mqtt odd=\"text\"", &influx.url("write?db=raw")];
    tools::stdout_of(Influx::curl().args(line));
    let gateway = setup(&influx, "").start();
    let mut payloads = readings(0..1000);
    payloads[617] = "{\"n\":617,\"odd\":1}".into();
    publish(&gateway, "a/b", payloads);
    gateway.command("uplink flush history");
    assert_eq!(influx.count("mqtt", "n"), 999);
    assert_eq!(gateway.values("_dead_letter"), ["{\"n\":617,\"odd\":1}"]);
    assert_contains(
        &gateway.command("export _dead_letter"),
        "field type conflict",
    );

    influx.query("DROP MEASUREMENT mqtt");
    assert_eq!(
        gateway.json("uplink resend history --dead-letters")["sent"],
        1
    );
    assert_eq!(influx.count("mqtt", "odd"), 1);
}

#[test]
fn payloads_of_zigbee2mqtt_and_tasmota_need_no_setting() {
    let influx = Influx::start();
    let gateway = setup(&influx, "tags = { device = 2 }").start();
    let zigbee = json!({
        "battery": 97, "contact": true, "temperature": 21.5, "update": { "state": "idle" },
        "action": null, "color": { "xy": [0.5, 0.25] }
    });
    let unavailable = json!({ "battery": 96.5, "temperature": "unavailable" });
    let tasmota = json!({
        "Time": "2026-11-21T09:12:03", "ENERGY": { "Total": 3.25, "Power": [45, 0] }, "time": 7
    });
    publish(
        &gateway,
        "zigbee2mqtt/Living room",
        [zigbee, unavailable].map(|it| it.to_string()),
    );
    publish(&gateway, "tele/plug/SENSOR", [tasmota.to_string()]);
    publish(&gateway, "tele/dht/SENSOR", [r#"{"t":20.5,"h":nan}"#]);
    publish(
        &gateway,
        "tele/plug/LWT",
        [&b"Online"[..], b" -2.5\n", b"\xff\xd8", b"{}"],
    );
    let (device, topic) = ("Living room", "zigbee2mqtt/Living room");
    let expected = [
        json!({
            "device": device, "topic": topic, "battery": 97, "contact": 1, "temperature": 21.5,
            "update_state_text": "idle", "color_xy_0": 0.5, "color_xy_1": 0.25
        }),
        json!({
            "device": device, "topic": topic, "battery": 96.5, "temperature_text": "unavailable"
        }),
        json!({
            "device": "plug", "topic": "tele/plug/SENSOR", "Time_text": "2026-11-21T09:12:03",
            "ENERGY_Total": 3.25, "ENERGY_Power_0": 45, "ENERGY_Power_1": 0, "time_": 7
        }),
        json!({ "device": "dht", "topic": "tele/dht/SENSOR", "t": 20.5, "h_text": "nan" }),
        json!({ "device": "plug", "topic": "tele/plug/LWT", "value_text": "Online" }),
        json!({ "device": "plug", "topic": "tele/plug/LWT", "value": -2.5 }),
    ];
    assert_eq!(points(&influx, &gateway), expected);
    gateway.expect_counted("no_fields", 2);
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
}

#[test]
fn names_and_texts_of_clients_make_one_point_each_and_nothing_else() {
    let influx = Influx::start();
    let gateway = setup(&influx, "tags = { device = 2 }").start();
    let pieces = [
        "\\",
        "\"",
        ",",
        " ",
        "=",
        "\n",
        "\r",
        "ö",
        "a",
        "#",
        "x v=1\nother v=1",
    ];
    let mut rng = fastrand::Rng::with_seed(1);
    let mut text = || String::from_iter((0..rng.u8(1..5)).map(|_| rng.choice(pieces).unwrap()));
    for n in 0..300 {
        let level = text().replace(['#', '\n', '\r'], "");
        let payload = json!({ "n": n, text(): text(), text(): 1 });
        publish(&gateway, &format!("a/{level}"), [payload.to_string()]);
    }
    gateway.command("uplink flush history");
    assert_eq!(uplink(&gateway, "history")["forward"]["dead_lettered"], 0);
    assert_eq!(influx.count("mqtt", "n"), 300);
    assert_eq!(
        influx.query("SHOW MEASUREMENTS"),
        [json!({ "name": "mqtt" })]
    );
}

#[test]
fn a_missing_database_is_named_and_no_message_is_blamed() {
    let influx = Influx::start();
    influx.query("DROP DATABASE raw");
    let gateway = setup(&influx, "").start();
    publish(&gateway, "a/b", readings(0..5));
    let (code, said) = outcome(&gateway, "central check history");
    assert_contains(&said, "database not found");
    assert_ne!(code, 0);
    assert_contains(
        &raises(&gateway, "central.unreachable").to_string(),
        "database not found",
    );
    influx.query("CREATE DATABASE raw");
    gateway.command("central check history");
    assert_eq!(points(&influx, &gateway).len(), 5);
}

#[test]
fn a_backlog_beyond_the_servers_retention_is_counted_and_holds_up_nothing() {
    let influx = Influx::start();
    influx.query("ALTER RETENTION POLICY autogen ON raw DURATION 1h SHARD DURATION 1h");
    let gateway = setup(&influx, "").start();
    let mut old = record("{\"n\":0}");
    old.timestamp_ms -= 3 * 86_400_000;
    let backlog = batch_of(Compression::None, &vec![old; 150]);
    gateway.kafka().produce("mqtt", &backlog).unwrap();
    publish(&gateway, "a/b", readings(1..4));
    wait_drained(&gateway, "history");
    assert_eq!(influx.count("mqtt", "n"), 3);
    gateway.expect_counted("expired", 150);
}

#[test]
fn a_field_does_not_hide_the_tag_of_its_name() {
    let influx = Influx::start();
    let gateway = setup(&influx, "tags = { machine = 2 }").start();
    publish(&gateway, "plant/press7", [r#"{"machine":7,"topic":1}"#]);
    gateway.command("uplink flush history");
    let found = influx.query("SELECT * FROM mqtt WHERE machine = 'press7' AND topic =~ /plant/");
    assert_eq!(found[0]["machine_"], 7);
}

#[test]
fn points_of_a_clock_that_is_behind_get_the_date_of_the_server() {
    let (mut influx, folder) = (Influx::start(), test_support::scratch());
    influx.query("ALTER RETENTION POLICY autogen ON raw DURATION 1h SHARD DURATION 1h");
    influx.kill();
    let clock = Clocks::showing(&folder.path().join("clock"), wall_ms() - 60 * 86_400_000);
    let gateway = setup(&influx, "").clock(&clock).start();
    publish(&gateway, "a/b", readings(0..10));
    influx.resume();
    gateway.command("uplink flush history");
    publish(&gateway, "a/b", readings(10..20));
    assert_eq!(points(&influx, &gateway).len(), 20);
}

#[test]
fn good_messages_pass_a_long_run_of_type_conflicts() {
    let influx = Influx::start();
    tools::stdout_of(Influx::curl().args(["-d", "mqtt on=true", &influx.url("write?db=raw")]));
    let gateway = setup(&influx, "linger_ms = 600000").start();
    publish(&gateway, "a/lamp", ["{\"on\":true}"; 150]);
    publish(&gateway, "a/b", readings(0..20));
    gateway.command("uplink flush history");
    assert_eq!(influx.count("mqtt", "n"), 20);
    assert_eq!(gateway.values("_dead_letter").len(), 150);
}
