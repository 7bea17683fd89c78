//! A backlog on a link of 64 kbit/s, and alarms that pass it.

use edge_site::{Compression, Record, TopicPartition};
use kafka_wire::BatchBuilder;

use super::{
    central::Chance,
    outage,
    world::{World, settings},
};
use crate::forwarder::types::{Ms, Settings};

const BYTES_PER_S: u64 = 8_000;
/// The operator's default.
const REQUEST_BYTES_MAX: usize = 512 << 10;
const RECORDS: i64 = 2_000;
const RECORD_BYTES: usize = 1_000;
const IDEAL_MS: Ms = RECORDS as u64 * RECORD_BYTES as u64 * 1000 / BYTES_PER_S;

pub(super) fn world(seed: u64) -> World {
    let mut chance = Chance::new(seed);
    let defaults = Settings {
        in_flight_max: 5,
        request_bytes_max: REQUEST_BYTES_MAX,
        ..settings(&mut chance)
    };
    let mut world = outage::healthy(seed, chance, defaults);
    world.read_bytes_max = usize::MAX;
    world.pass(60_000);
    world.uplink_bytes_per_s = BYTES_PER_S;
    world
}

impl World {
    /// The first partition of a topic.
    pub(super) fn first_of(&self, name: &str) -> TopicPartition {
        let topic = self.topics.iter().find(|topic| topic.name == name).unwrap();
        TopicPartition {
            topic: topic.id,
            partition: 0,
        }
    }

    pub(super) fn commit(&mut self, name: &str, records: i64, record_bytes: usize) {
        self.commit_to(self.first_of(name), records, record_bytes);
    }

    pub(super) fn commit_to(&mut self, tp: TopicPartition, records: i64, record_bytes: usize) {
        let timestamp_ms = self.wall_ms();
        let local = self.locals.get_mut(&tp).unwrap();
        for offset in local.end..local.end + records {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(&Record {
                timestamp_ms,
                key: Some(offset.to_string().into()),
                value: Some(vec![b'x'; record_bytes].into()),
                headers: Vec::new(),
            });
            local.batches.push(builder.build(offset, 0));
        }
        local.end += records;
        self.tell_marks();
    }

    /// Commits an alarm; how long it takes to central.
    fn alarm(&mut self) -> Ms {
        self.commit("t0", 1, RECORD_BYTES);
        let begin = self.now;
        while !self.is_complete("t0") && self.now < begin + 600_000 {
            self.pass(10);
        }
        self.now - begin
    }
}

/// 4,107 of 23,520 records came twice and 1,374 were still on their way after nine minutes, where
/// four would do: what had only reached the socket counted as sent, and answers were given up.
#[test]
fn a_backlog_crosses_a_slow_link_once_and_alarms_pass_it() {
    let mut slowest_alarm = 0;
    for seed in 0..8 {
        let mut world = world(seed);
        world.commit("t2", RECORDS, RECORD_BYTES);
        let begin = world.now;
        while !world.is_complete("t2") && world.now < begin + 3 * IDEAL_MS {
            slowest_alarm = slowest_alarm.max(world.alarm());
            world.pass(10_000);
        }
        let took_ms = world.now - begin;
        assert!(
            took_ms <= IDEAL_MS * 13 / 10,
            "seed {seed}: {took_ms} ms instead of {IDEAL_MS}"
        );
        let there = world.central.topics["t2"].partitions[0].log.len();
        assert_eq!(there, RECORDS as usize, "seed {seed}: nothing twice");
    }
    assert!(slowest_alarm <= 10_000, "an alarm took {slowest_alarm} ms");
    println!(
        "proved sim: 2 MB over 64 kbit/s within 1.3 x the ideal time, none twice, alarms pass it \
         in {slowest_alarm} ms"
    );
}
