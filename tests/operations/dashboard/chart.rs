//! The chart of a number in a payload, over ranges with more points than it can draw.

use edge_site::{Compression, Record};
use serde_json::json;
use test_support::gateway::Gateway;
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, record};

use super::{browser, link, operator};

const STEP_MS: i64 = 10_000;
const STEPS_PER_DAY: i64 = 8640;

/// Stores six days of readings up to `end_ms`, with a peak in each range of the page. The padding
/// makes them more than one answer reads.
fn with_readings(end_ms: i64) -> Gateway {
    let gateway = Gateway::fresh();
    let reading = |&back: &i64| {
        let value = match back {
            101 => 40.0,
            7001 => 70.0,
            7002 => -5.0,
            50_001 => 99.0,
            _ => 20.0 + (back as f64 / 1375.0).sin() * 8.0,
        };
        Record {
            timestamp_ms: end_ms - back * STEP_MS,
            key: Some("hall/temp".into()),
            ..record(format!("{{\"c\":{value:.2}}}{:700}", ""))
        }
    };
    let mut kafka = gateway.kafka();
    for some in Vec::from_iter((0..6 * STEPS_PER_DAY).rev()).chunks(200) {
        let batch = batch_of(Compression::Lz4, &Vec::from_iter(some.iter().map(reading)));
        kafka.produce("mqtt", &batch).unwrap();
    }
    gateway
}

#[test]
fn a_chart_has_its_whole_range_with_the_peaks_or_says_what_it_lacks() {
    let end_ms = base::wall_ms();
    let gateway = with_readings(end_ms);
    let since_ms = end_ms - STEPS_PER_DAY * STEP_MS;
    let request = json!({ "mqtt": "hall/temp", "pointer": "/c", "since_ms": since_ms });
    let day = operator(&gateway).series(request);
    assert!((1000..4000).contains(&day.len()), "{}", day.len());
    assert_eq!((day[0].0, day[day.len() - 1].0), (since_ms, end_ms));
    for (back, value) in [(101, 40.0), (7001, 70.0), (7002, -5.0)] {
        assert!(day.contains(&(end_ms - back * STEP_MS, value)), "{value}");
    }
    browser::run("chart.js", &json!(link(&gateway)));
}

#[test]
fn a_value_has_a_chart_however_the_device_has_written_it() {
    let gateway = Gateway::fresh();
    let mut device = gateway.connect(&Hello::v3("device"));
    for (topic, payload) in [
        (
            "oven",
            r#"{"t":09.5,"room":nan,"door":"OFF","mode":"bake"}"#,
        ),
        ("lamp", "ON"),
        (
            "node",
            "air,room=a t=1.5\nair,room=b t=2i,mode=\"auto\"\nbad",
        ),
    ] {
        device.publish_acked(topic, payload.as_bytes());
    }
    let expected = json!({
        "oven": [["09.5", "9.5"], ["\"OFF\"", "0"]],
        "lamp": [["ON", "1"]],
        "node": [["1.5", "1.5"], ["2i", "2"]],
    });
    assert_eq!(browser::run("written.js", &json!(link(&gateway))), expected);
}
