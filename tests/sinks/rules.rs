//! What InfluxDB gets of a plant's payloads, and the manual's recipes for it, as printed.

use serde_json::json;
use test_support::clock::wall_ms;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::raises;
use test_support::influx::Influx;
use test_support::sparkplug::{Metric, born, data, payload};
use test_support::{assert_contains, scratch, wait_until};

use crate::{TIME, publish};

const MANUAL: &str = include_str!("../../docs/rules.md");

/// The blocks of a recipe.
fn recipe(heading: &str) -> impl Iterator<Item = &'static str> {
    let (_, section) = MANUAL.split_once(&format!("\n### {heading}\n")).unwrap();
    let blocks = section.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').unwrap().1)
}

fn uplink(influx: &Influx) -> String {
    format!(
        "[[uplink]]\nname = 'history'\n{}",
        Influx::keys_at(influx.address)
    )
}

fn await_rows(gateway: &Gateway, topic: &str, count: usize) {
    wait_until("the rows", TIME, || {
        gateway.log_now(topic).is_some_and(|it| it.len() >= count)
    });
    gateway.command("uplink flush history");
}

#[test]
fn a_payload_in_line_protocol_is_stored_as_its_points() {
    let influx = Influx::start();
    let gateway = Setup::fresh().config(&uplink(&influx)).start();
    let lines = "climate,room=hall\\ 1,site=x temp=21.5,fan=2i,on=t,mode=\"auto\" \
                 1795252323120000000\n\
                 power,room=hall\\ 1 temp=40i 1795252323120000000\n";
    publish(&gateway, "node/7", [lines]);
    gateway.command("uplink flush history");
    let points =
        influx.query(r#"SELECT "measurement", room, site_, temp, fan, "on", mode_text FROM mqtt"#);
    let time = 1_795_252_323_120_u64;
    let expected = [
        json!({
            "time": time, "measurement": "climate", "room": "hall 1", "site_": "x", "temp": 21.5,
            "fan": 2, "on": 1, "mode_text": "auto"
        }),
        json!({ "time": time, "measurement": "power", "room": "hall 1", "temp": 40 }),
    ];
    assert_eq!(points, expected);
}

#[test]
fn the_status_names_topics_without_fields_and_is_not_ok_while_there_are_only_such() {
    let influx = Influx::start();
    let gateway = Setup::fresh().config(&uplink(&influx)).start();
    publish(
        &gateway,
        "spBv1.0/plant/NDATA/line1",
        [payload(&[data(1, -1)])],
    );
    raises(&gateway, "uplink.no_fields");
    publish(&gateway, "a", ["1"]);
    gateway.command("uplink flush history");
    assert_eq!(gateway.alarm("uplink.no_fields"), None);
    let notes = crate::uplink(&gateway, "history")["notes"].to_string();
    assert_contains(
        &notes,
        "without any field were left out: spBv1.0/plant/NDATA/line1",
    );
}

#[test]
fn sparkplug_metrics_arrive_with_their_names_and_times_across_a_kill() {
    let influx = Influx::start();
    let config = recipe("Sparkplug B").next().unwrap();
    let setup =
        Setup::fresh().config(&config.replace("localhost:8086", &influx.address.to_string()));
    let gateway = setup.start();
    publish(
        &gateway,
        "spBv1.0/plant/NBIRTH/line1",
        [payload(&[born("Volts", 1)])],
    );
    publish(
        &gateway,
        "spBv1.0/plant/DBIRTH/line1/pump",
        [payload(&[born("Flow", 2), born("K1+M1", 3)])],
    );
    gateway.kill9();
    let gateway = setup.start();
    let times_ms = [wall_ms() - 7_200_000, wall_ms() - 3_600_000];
    let buffered = times_ms.map(|time_ms| Metric {
        timestamp_ms: Some(time_ms),
        ..data(2, -12)
    });
    publish(
        &gateway,
        "spBv1.0/plant/DDATA/line1/pump",
        [payload(&buffered)],
    );
    await_rows(&gateway, "metrics", 5);
    let (_, query) = MANUAL.split_once("`SELECT value FROM metrics").unwrap();
    let points = influx.query(&format!(
        "SELECT value FROM metrics{}",
        query.split('`').next().unwrap()
    ));
    assert_eq!(
        points[..2],
        times_ms.map(|time| json!({ "time": time, "value": -12 }))
    );
    let topics = influx.query("SHOW TAG VALUES WITH KEY = topic");
    let topics = Vec::from_iter(topics.iter().map(|it| it["value"].as_str().unwrap()));
    assert_eq!(
        topics,
        [
            "plant/line1/Volts",
            "plant/line1/pump/Flow",
            "plant/line1/pump/K1%2BM1"
        ]
    );
}

#[test]
fn a_corrected_rule_leaves_only_its_own_rows() {
    let (influx, folder) = (Influx::start(), scratch());
    let mut blocks = recipe("Correcting a rule");
    let (corrected, steps) = (blocks.next().unwrap(), blocks.next().unwrap());
    // The test cannot wait for an hour to end.
    let corrected = corrected.replace("3600", "1") + &uplink(&influx);
    let file = folder.path().join("gateway.toml");
    std::fs::write(
        &file,
        corrected
            .replace("energy2", "energy")
            .replace("1000", "100"),
    )
    .unwrap();
    let gateway = Setup::fresh()
        .args(&["--config", file.to_str().unwrap()])
        .start();
    publish(&gateway, "meter/press", [r#"{"wh":24000}"#]);
    await_rows(&gateway, "energy", 1);
    assert_eq!(influx.query("SELECT sum(kwh) FROM energy")[0]["sum"], 240);
    std::fs::write(&file, corrected).unwrap();
    for step in steps.lines() {
        match step.strip_prefix("edge-broker ") {
            Some(command) => _ = gateway.command(command),
            None => _ = influx.query(step.split('\'').nth(1).unwrap()),
        }
        await_rows(&gateway, "energy2", 1);
    }
    assert_eq!(influx.query("SELECT sum(kwh) FROM energy2")[0]["sum"], 24);
    assert_eq!(influx.count("energy", "kwh"), 0);
}
