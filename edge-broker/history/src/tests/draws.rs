//! Writes drawn messages of every kind, most of them in a commit of their own.

use std::collections::BTreeMap;

use edge_site::{AckLevel, AppendRequest, Compression, Header, RETAINED, Record, Site};
use edge_site::{TopicPartition, headers};
use kafka_wire::BatchBuilder;

fn header(key: &'static [u8], value: &str) -> Header {
    let (key, value) = (key.into(), Some(value.to_owned().into()));
    Header { key, value }
}

/// A record as the MQTT door writes it.
pub fn published(topic: &str, payload: &str, timestamp_ms: i64) -> Record {
    Record {
        timestamp_ms,
        key: Some(topic.to_owned().into()),
        value: Some(payload.to_owned().into()),
        headers: vec![
            header(headers::TOPIC, topic),
            header(headers::CLIENT_ID, "c"),
        ],
    }
}

pub async fn append(site: &Site, records: Vec<(TopicPartition, Record)>) {
    let request = AppendRequest::records(records, AckLevel::Disk);
    site.append(request).await.unwrap().await.unwrap();
}

pub struct Writer {
    random: fastrand::Rng,
    count: i64,
}

impl Writer {
    pub fn new(seed: u64) -> Writer {
        let random = fastrand::Rng::with_seed(seed);
        Writer { random, count: 0 }
    }

    pub async fn create_topics(&self, site: &Site) {
        let compacts = BTreeMap::from([("cleanup.policy".into(), "compact".into())]);
        for (name, partitions, settings) in [
            ("mqtt", 3, &BTreeMap::new()),
            ("state", 1, &compacts),
            ("imports", 1, &BTreeMap::new()),
        ] {
            site.create_topic(name, Some(partitions), settings)
                .await
                .unwrap();
        }
        site.ensure_topic(RETAINED).await.unwrap();
    }

    /// Moves the start of the partitions of `mqtt` forwards, as retention does.
    pub async fn trim(&mut self, site: &Site) {
        for number in 0..3 {
            let tp = site.topics().get("mqtt").unwrap().partition(number);
            let marks = site.marks(tp).unwrap();
            site.trim(tp, self.random.i64(marks.start..=marks.end))
                .await
                .unwrap();
        }
    }

    pub async fn write(&mut self, site: &Site, commits: usize) {
        for _ in 0..commits {
            let count = if self.random.u8(..50) == 0 { 60 } else { 1 };
            match self.random.u8(..30) {
                0 => self.import(site).await,
                _ => append(site, (0..count).flat_map(|_| self.draw(site)).collect()).await,
            }
        }
    }

    /// A number that no other message has, and a topic of which some are rare.
    fn next(&mut self) -> (String, String) {
        self.count += 1;
        let topic = match self.random.u16(..400) {
            0 => format!("rare/{}", self.random.u8(..3)),
            1..40 => format!("state/{}", self.random.u8(..20)),
            _ => format!("hall/{}/temp", self.random.u8(..30)),
        };
        let filler = if self.random.u16(..300) == 0 {
            20_000
        } else {
            0
        };
        let filler = std::iter::repeat_with(|| self.random.alphanumeric()).take(filler);
        (topic, self.count.to_string() + &String::from_iter(filler))
    }

    /// Records that only Kafka consumers get, and messages with the copies of the retained ones.
    fn draw(&mut self, site: &Site) -> Vec<(TopicPartition, Record)> {
        let (topic, payload) = self.next();
        let partition = |name, number| site.topics().get(name).unwrap().partition(number);
        let tp = match topic.starts_with("state") {
            true => partition("state", 0),
            false => partition("mqtt", topic.len() as u32 % 3),
        };
        let mut record = published(&topic, &payload, base::wall_ms());
        match self.random.u8(..40) {
            0 => record.headers.insert(0, header(headers::RULE, "thin")),
            1 => record.headers.insert(1, header(headers::ONLY_FOR, "panel")),
            2 => record.timestamp_ms += self.random.i64(-100_000..100_000),
            kind @ 3..8 => {
                record.headers.insert(1, header(headers::RETAIN, "1"));
                let mut copy = record.clone();
                if kind == 3 {
                    record.value = Some("".into());
                    copy.value = None;
                    copy.headers.clear();
                }
                return vec![(tp, record), (partition(RETAINED, 0), copy)];
            }
            _ => {}
        }
        vec![(tp, record)]
    }

    /// Imported messages are from long ago, or claim to be from the future.
    async fn import(&mut self, site: &Site) {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        for _ in 0..self.random.u8(1..5) {
            let (mut topic, payload) = self.next();
            if self.random.bool() {
                topic = format!("old/{}", self.random.u8(..5));
            }
            let ahead_ms = self.random.i64(-10_000_000..1_000_000) / 100_000 * 100_000 + 50_000;
            let mut record = published(&topic, &payload, base::wall_ms() + ahead_ms);
            record.headers = vec![record.headers.remove(0), header(headers::IMPORTED, "")];
            builder.push(&record);
        }
        let tp = site.topics().get("imports").unwrap().partition(0);
        let batch = builder.build(0, -1).of_client();
        let request = AppendRequest::batches(vec![(tp, batch)], AckLevel::Disk);
        site.append(request).await.unwrap().await.unwrap();
    }
}
