//! The gateway's own account of its messages, and the clients that the ledger's tests share.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_wire::{Compression, Header, Record};
use serde_json::Value;

use test_support::gateway::Gateway;
use test_support::mqtt::{Client, Hello, SOON};
use test_support::raw_kafka::topics::{batch_of, deleting, deleting_records, record};
use test_support::wait_until;

/// A store that a few megabytes fill.
pub const SMALL_STORE: &str = "[storage]\nbytes_max = \"12MiB\"\nslice_bytes = \"1MiB\"\n\
                               compression = \"none\"\nwear_gb_per_day = 0\n";

/// Counts by cause.
pub type Counts = BTreeMap<String, u64>;

/// The ledger of a report, but for the lines that `is_wanted(cause, topic)` rejects.
pub fn counts(status: &Value, is_wanted: impl Fn(&str, &str) -> bool) -> Counts {
    let mut counts = Counts::new();
    for entry in status["ledger"]["entries"].as_array().unwrap() {
        let cause = entry["cause"].as_str().unwrap();
        if is_wanted(cause, entry["topic"].as_str().unwrap()) {
            *counts.entry(cause.to_owned()).or_default() += entry["count"].as_u64().unwrap();
        }
    }
    counts
}

/// The report, without the cost of starting a command.
pub fn status(gateway: &Gateway) -> Value {
    serde_json::from_str(&gateway.get("/status").1).unwrap()
}

pub fn has_drop_alarm(status: &Value) -> bool {
    let mut alarms = status["alarms"].as_array().unwrap().iter();
    alarms.any(|alarm| alarm["code"] == "messages.dropped")
}

/// The rows of `sessions`, by client id.
pub fn sessions(gateway: &Gateway) -> BTreeMap<String, Value> {
    let list = gateway.json("sessions");
    let rows = list["items"].as_array().unwrap().iter();
    rows.map(|row| (row["client"].as_str().unwrap().to_owned(), row.clone()))
        .collect()
}

/// The CONNECT of a session that is kept for so many seconds.
pub fn kept_for(id: &str, expiry_s: u32) -> Hello {
    let mut hello = Hello::v5(id).persistent();
    hello.properties.push(0x11);
    hello.properties.extend(expiry_s.to_be_bytes());
    hello
}

/// Disconnects, and waits until the gateway has taken note of it.
pub fn leave(gateway: &Gateway, client: Client, id: &str) {
    client.leave();
    wait_until("the client is away", SOON, || {
        let is_connected = |row: &Value| row["state"] == "connected";
        !sessions(gateway).get(id).is_some_and(is_connected)
    });
}

/// Publishes more than a `SMALL_STORE` holds, to an MQTT topic that nobody reads.
pub fn fill_store(gateway: &Gateway) {
    let mut client = gateway.connect(&Hello::v5("filler"));
    let payload = vec![7; 200_000];
    for _ in 0..90 {
        client.publish_acked("bulk", &payload);
    }
}

/// A record that MQTT subscribers of a topic get.
pub fn record_for(topic: &str, value: &str, expiry_s: Option<u32>) -> Record {
    let mut record = record(value.to_owned());
    record.key = Some(topic.to_owned().into());
    let expiry = expiry_s.map(|seconds| ("mqtt.expiry_s", seconds.to_string()));
    for (key, value) in [("mqtt.topic", topic.to_owned())].into_iter().chain(expiry) {
        let (key, value) = (key.into(), Some(value.into()));
        record.headers.push(Header { key, value });
    }
    record
}

pub fn produce(gateway: &Gateway, topic: &str, record: Record) {
    let batch = batch_of(Compression::None, &[record]);
    gateway.kafka().produce(topic, &batch).unwrap();
}

/// DeleteRecords up to an offset; -1 is the end.
pub fn delete_records(gateway: &Gateway, topic: &str, offset: i64) {
    let answer = gateway.kafka().ask(2, &deleting_records(topic, offset));
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
}

/// DeleteTopics.
pub fn delete_topic(gateway: &Gateway, topic: &str) {
    let answer = gateway.kafka().ask(5, &deleting(topic));
    assert_eq!(answer.responses[0].error_code, 0);
}

/// Waits until the ledger has exactly these counts, apart from records that no reader awaited.
#[track_caller]
pub fn expect_ledger(gateway: &Gateway, expected: &[(&str, u64)]) -> Value {
    let expected: Counts = expected
        .iter()
        .map(|(cause, count)| ((*cause).to_owned(), *count))
        .collect();
    let until = std::time::Instant::now() + SOON;
    loop {
        let status = status(gateway);
        let found = counts(&status, |cause, _| cause != "storage_full");
        if found == expected || std::time::Instant::now() > until {
            assert_eq!(found, expected);
            return status;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
