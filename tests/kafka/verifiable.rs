//! The programs by which Kafka tests itself: a producer, a consumer and a transactional copier.
//!
//! Each prints one JSON for each event. The producer sends the numbers from 0 on. [`Traffic`] keeps
//! the books while a test does harm to gateways.

use std::collections::BTreeMap;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;

use crate::clients::sorted;
use crate::clients::{Java, consume, produce};
use test_support::process::Process;

/// The tool sets `retries=0`. These lines put back the defaults of every Java producer.
const IDEMPOTENT: &str = "enable.idempotence=true\nretries=2147483647\n";

/// Partition, offset and value of a record.
type Placed = (u64, u64, u64);

/// An idempotent producer and a member of the group `readers`, at the topic `numbers`.
pub struct Traffic {
    producer: Process,
    consumer: Process,
}

impl Traffic {
    /// Starts both; `dir` takes a file of settings.
    pub fn start(java: Java, address: &str, dir: &Path) -> Traffic {
        let settings = dir.join("idempotent.properties");
        std::fs::write(&settings, IDEMPOTENT).unwrap();
        let args = "--topic numbers --throughput 300 --producer.config";
        let mut producer = java.tool("verifiable-producer", address, args);
        let args = "--topic numbers --group-id readers --verbose";
        Traffic {
            producer: Process::start(producer.arg(settings)),
            consumer: Process::start(&mut java.tool("verifiable-consumer", address, args)),
        }
    }

    /// Waits until more records are acknowledged, and the group has committed more.
    pub fn goes_on(&mut self) {
        for (client, event, count) in [
            (&mut self.producer, "producer_send_success", 20),
            (&mut self.consumer, "offsets_committed", 2),
        ] {
            let before = client.until("its lines", |lines| Some(lines.len()));
            client.until(event, |lines| {
                let new = lines[before..].iter().filter(|line| line.contains(event));
                (new.count() >= count).then_some(())
            });
        }
    }

    /// Ends both, and compares their books with the topic. Gives the number of records.
    ///
    /// No error has reached either program. Each number is in the topic once, at the offset of its
    /// acknowledgement, and was read there once.
    pub fn settle(mut self, address: &str) -> usize {
        let produced = self.producer.stop(Signal::TERM);
        assert_eq!(events(&produced, "producer_send_error"), [""; 0]);
        let acked = sorted(placed(&produced, "producer_send_success"));
        let numbers = sorted(acked.iter().map(|(_, _, number)| *number));
        assert!(numbers.into_iter().eq(0..acked.len() as u64), "a gap");
        same("the topic", &stored(address, "numbers"), &acked);
        let ends: BTreeMap<u64, u64> = acked.iter().map(|(p, at, _)| (*p, at + 1)).collect();
        self.consumer.until("the last commit", |lines| {
            (committed(lines) == ends).then_some(())
        });
        let consumed = self.consumer.stop(Signal::TERM);
        let read = sorted(placed(&consumed, "record_data"));
        same("the consumer", &read, &acked);
        for client in [&self.producer, &self.consumer] {
            let complaints = client.complaints();
            let error = complaints.lines().find(|line| line.contains("] ERROR "));
            assert_eq!(error, None);
        }
        acked.len()
    }
}

/// A copier from the topic `originals` to `copies`. It aborts some transactions on purpose.
pub struct Copier {
    running: Process,
    count: u64,
}

impl Copier {
    /// Produces so many originals, and starts to copy them, ten in a transaction.
    pub fn start(java: Java, address: &str, count: u64) -> Copier {
        let lines: String = (0..count).map(|number| format!("{number}\n")).collect();
        produce(address, "-t originals -X enable.idempotence=true", &lines);
        let args = "--input-topic originals --input-partition 0 --output-topic copies \
            --consumer-group copiers --transactional-id copier --transaction-size 10 \
            --enable-random-aborts --group-mode --use-group-metadata";
        let running = Process::start(&mut java.tool("copier", address, args));
        Copier { running, count }
    }

    /// Waits until it has copied something, and gives the number of originals that are left.
    pub fn left(&mut self) -> u64 {
        self.running.until("a transaction", |lines| {
            let progress = lines.iter().rfind(|line| line.contains("ProcessLoop"))?;
            let progress: Value = serde_json::from_str(progress).unwrap();
            let left = progress["remaining"].as_u64()?;
            (left < self.count).then_some(left)
        })
    }

    /// Waits for its end. Each original is copied once and in order, and aborted copies are hidden.
    pub fn settle(mut self, address: &str) {
        self.running.finish();
        let copies = stored(address, "copies");
        let values: Vec<u64> = copies.iter().map(|(_, _, value)| *value).collect();
        let originals: Vec<u64> = (0..self.count).collect();
        same("the copies", &values, &originals);
        // Without an abort there is one marker for ten records.
        let (_, last_offset, _) = copies[copies.len() - 1];
        assert!(last_offset > self.count * 12 / 10, "nothing was aborted");
    }
}

/// Insists that two long lists are equal, and shows their first difference only.
fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: &[T], expected: &[T]) {
    for at in 0..found.len().max(expected.len()) {
        assert_eq!(found.get(at), expected.get(at), "{what}, place {at}");
    }
}

fn stored(address: &str, topic: &str) -> Vec<Placed> {
    sorted(consume(address, topic, "%p %o %s").iter().map(|line| {
        let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
        (numbers[0], numbers[1], numbers[2])
    }))
}

fn events(lines: &[String], name: &str) -> Vec<Value> {
    let lines = lines.iter().filter(|line| line.contains(name));
    let parsed = lines.map(|line| serde_json::from_str(line).unwrap());
    parsed.collect()
}

fn placed(lines: &[String], name: &str) -> impl Iterator<Item = Placed> {
    events(lines, name).into_iter().map(|event| {
        let value = event["value"].as_str().unwrap().parse().unwrap();
        (number(&event, "partition"), number(&event, "offset"), value)
    })
}

/// The last commit for each partition. No commit has failed, and none has gone back.
fn committed(lines: &[String]) -> BTreeMap<u64, u64> {
    let mut last = BTreeMap::new();
    for commit in events(lines, "offsets_committed") {
        assert_eq!(commit["success"], true, "{commit}");
        for place in commit["offsets"].as_array().unwrap() {
            let offset = number(place, "offset");
            let before = last.insert(number(place, "partition"), offset);
            assert!(before <= Some(offset), "{commit} after {before:?}");
        }
    }
    last
}

fn number(event: &Value, field: &str) -> u64 {
    event[field].as_u64().unwrap()
}
