//! How long the dashboard takes to chart one MQTT topic among the messages of a week.

use std::io;
use std::time::Instant;

use edge_site::{Compression, Record};
use serde_json::json;
use test_support::page::Tab;
use test_support::raw_kafka::topics::{batch_of, record};

use super::NEVER_WAIT;
use crate::Options;
use crate::peers::{self, gateway};
use crate::table::Table;

const MESSAGES: i64 = 1_000_000;
const SENSORS: i64 = 100;
const HOUR_MS: i64 = 3_600_000;
const WEEK_MS: i64 = 168 * HOUR_MS;

/// `chart`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("chart");
    let folder = peers::folder(options, "chart")?;
    let gateway = gateway::starter(options, &folder)
        .config(NEVER_WAIT)
        .start();
    let (mut kafka, end_ms) = (gateway.kafka(), base::wall_ms());
    // Only a Kafka client can store messages with the timestamps of the past week.
    let reading = |number: i64| Record {
        timestamp_ms: end_ms - WEEK_MS + number * WEEK_MS / MESSAGES,
        key: Some(format!("plant/sensor{}/climate", number % SENSORS).into()),
        ..record(
            json!({ "temperature": number % 997, "humidity": 48.5, "seq": number }).to_string(),
        )
    };
    for first in (0..MESSAGES).step_by(SENSORS as usize) {
        let records = Vec::from_iter((first..first + SENSORS).map(reading));
        kafka
            .produce("mqtt", &batch_of(Compression::Lz4, &records))
            .unwrap();
    }
    let tab =
        Tab::at(gateway.http()).with_link(gateway.json("dashboard")["link"].as_str().unwrap());
    for (range, length_ms) in [
        ("a week", WEEK_MS),
        ("a day", 24 * HOUR_MS),
        ("an hour", HOUR_MS),
    ] {
        let (since_ms, begun) = (end_ms - length_ms, Instant::now());
        let points = tab.series(json!({
            "topic": "mqtt",
            "mqtt": "plant/sensor7/climate",
            "pointer": "/temperature",
            "since_ms": since_ms,
        }));
        let (seconds, count) = (begun.elapsed().as_secs_f64(), points.len());
        assert!(
            points[0].0 - since_ms <= SENSORS * WEEK_MS / MESSAGES,
            "{range} is cut"
        );
        table.row(
            format!("chart of {range}"),
            seconds,
            "s",
            format!("{count} points"),
        );
    }
    table.note("a million messages of 100 sensors, 100 in each commit; warm page cache, no intake");
    Ok(table)
}
