//! A clock that is ahead: central refuses its stamps, while leaders move, replicas are missing and
//! the link is slow.

use std::sync::Arc;

use edge_site::Correction;

use super::{cluster::cluster, slow_link, world::World};
use crate::forwarder::{
    outcome,
    types::{Ms, Part, PartAnswer},
};

const HOUR_MS: i64 = 3_600_000;
/// Longer than a simulation lasts: a stamp tells which clock made it.
pub(super) const AHEAD_MS: i64 = 3 * HOUR_MS;
/// Central's clock at 0.
const TODAY_MS: i64 = 1_700_000_000_000;
/// How long it takes until the stamps of a clock that was set are corrected.
const CORRECTIONS_MS: Ms = 1_000;

/// Kafka's answer to stamps that are more than an hour ahead of its clock.
pub(super) fn refusal(part: &Part, now: Ms) -> Option<PartAnswer> {
    let latest = TODAY_MS + now as i64 + HOUR_MS;
    let records = part.batch.records(1 << 20).unwrap().enumerate();
    let refused = records.filter_map(|(index, record)| {
        let stamp = record.unwrap().1.timestamp_ms;
        let text = format!(
            "Timestamp {stamp} of message with offset {index} is out of range. The timestamp \
             should be within [-9223370260710424559, {latest}]"
        );
        (stamp > latest).then_some((index as i32, Some(text)))
    });
    let record_errors: Vec<_> = refused.collect();
    (!record_errors.is_empty()).then_some(PartAnswer {
        error_code: outcome::INVALID_TIMESTAMP,
        record_errors,
        ..PartAnswer::default()
    })
}

impl World {
    /// The time on the gateway's clock.
    pub(super) fn wall_ms(&self) -> i64 {
        TODAY_MS + self.now as i64 + self.clock_ahead_ms
    }

    pub(super) fn set_clock(&mut self, ahead_ms: i64) {
        if self.clock_ahead_ms != ahead_ms {
            self.clock_ahead_ms = ahead_ms;
            self.clock_set_at = self.now;
        }
    }

    /// The corrections of a clock that was ahead and is right.
    pub(super) fn corrections(&self) -> Arc<[Correction]> {
        let correction = Correction {
            from: 0,
            to: i64::MAX,
            stamped_from_ms: TODAY_MS + AHEAD_MS,
            stamped_to_ms: i64::MAX,
            add_ms: Some(-AHEAD_MS),
        };
        let known = self.clock_ahead_ms == 0 && self.now >= self.clock_set_at + CORRECTIONS_MS;
        known.then_some(correction).into_iter().collect()
    }

    fn letters(&self) -> usize {
        let topics = self.central.topics.values();
        let partitions = topics.flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.letters.len()).sum()
    }
}

/// A moved leader's refusal stood on beside the clock's: central was told as degraded, and asked
/// for leaders every five seconds.
#[test]
fn records_of_a_clock_that_is_ahead_wait_for_it_alone_whatever_else_failed() {
    let mut worst = 0;
    for seed in 0..20 {
        let mut world = cluster(seed);
        world.uplink_bytes_per_s = 8_000;
        world.set_clock(AHEAD_MS);
        for _ in 0..10 {
            world.grow();
            let broker = 1 + world.chance.below(3) as i32;
            let other = 1 + world.chance.below(3) as i32;
            world.stop_brokers(&[broker, other]);
            world.pass(20_000);
            world.central.down.clear();
            world.central.elect(&mut world.chance);
            world.pass(10_000);
        }
        world.pass(400_000);
        let queries = world.queries;
        world.pass(600_000);
        let (answers, _, failure) = world.core.reachability(world.now);
        assert!(answers && failure.is_none(), "seed {seed}: {failure:?}");
        assert!(world.core.clock_refusal(world.now).is_some());
        let asked = world.queries - queries;
        assert!(asked <= 2, "seed {seed}: {asked} queries in 10 minutes");
        world.set_clock(0);
        let ms = world.until_all_there();
        assert!(ms < 15_000, "seed {seed}: {ms} ms, {}", world.picture());
        assert_eq!(world.letters(), 0, "seed {seed}");
        worst = worst.max(ms);
    }
    println!("proved sim: a clock set back after 15 minutes: everything there {worst} ms after it");
}

/// One refused stamp cut a whole read into single records: 16 a second, and more came in.
#[test]
fn a_backlog_whose_stamps_are_possible_by_now_goes_at_full_speed() {
    let mut worst = 0;
    for seed in 0..5 {
        let mut world = slow_link::world(seed);
        world.uplink_bytes_per_s = 0;
        world.grow();
        world.pass(10_000);
        let there = |world: &World| world.central.topics["t2"].partitions[0].log.len();
        let before = there(&world);
        world.set_clock(HOUR_MS + 400_000);
        world.commit("t2", 3_000, 20);
        world.until(|world| there(world) > before);
        let ms = world.until_all_there();
        assert!(ms < 5_000, "seed {seed}: {ms} ms");
        assert_eq!(world.letters(), 0, "seed {seed}");
        worst = worst.max(ms);
    }
    println!("proved sim: 3,000 records that waited for their stamps are there {worst} ms later");
}
