//! Each record once: the judge at the end of a run, the proof that it catches a forwarder without
//! one of its rules, and single schedules of doubt.

use std::collections::BTreeSet;

use edge_site::TopicPartition;

use super::{
    central::CentralPartition,
    outage, try_seed,
    world::{Event, World},
};
use crate::forwarder::{
    partition::Sent,
    types::{Cause, Ms},
};

/// The rules that a world can break for the forwarder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Without it, a batch leaves while its plan is still being written.
    WriteDownThenSend,
    /// Without it, five batches leave before central has answered under their producer id.
    OneBatchAtFirst,
    /// Without it, a batch counts as stored once a later one is.
    NoProofByLaterBatches,
}

impl World {
    pub(super) fn break_rule(&mut self) {
        let Some(rule) = self.site.omitted else {
            return;
        };
        for partition in self.core.partitions.values_mut() {
            if rule == Rule::OneBatchAtFirst && !partition.is_in_doubt() {
                partition.proven_at = Some(self.now);
            }
            let last = partition.held.iter().rposition(|h| h.sent == Sent::Acked);
            if let Some(last) = last.filter(|_| rule == Rule::NoProofByLaterBatches) {
                let earlier = partition.held.range_mut(..last);
                earlier.for_each(|held| held.sent = Sent::Acked);
            }
        }
    }

    /// No record is at central twice unless it was reported, and none is reported without a cause
    /// in this world. The only exception is a sweep that the forwarder cannot know of.
    pub(super) fn check_once(&self) {
        if !self.central.was_replaced {
            assert_eq!(self.core.loss_alarm(), None);
        }
        if !self.settings.is_exactly_once {
            return assert_eq!(self.site.causes, []);
        }
        for cause in &self.site.causes {
            assert!(self.explains(*cause), "perhaps twice by {cause:?}");
        }
        for tp in self.locals.keys() {
            let partitions = &self.central.topics[&self.name_of(*tp)].partitions;
            let partition = partitions.get(tp.partition as usize);
            let mut seen = BTreeSet::new();
            for offset in partition
                .iter()
                .filter(|p| !p.swept_unseen)
                .flat_map(|p| &p.log)
            {
                let is_reported = self.site.perhaps_twice.contains(&(*tp, *offset));
                assert!(
                    seen.insert(offset) || is_reported,
                    "{tp:?}: {offset} is there twice"
                );
            }
        }
    }

    fn explains(&self, cause: Cause) -> bool {
        match cause {
            Cause::Refused(_) => self.central.denies_reading,
            Cause::Budget => self.settings.read_back_bytes_max < 1 << 20,
            Cause::NoIdempotence => self.central.refuses_idempotence,
            Cause::NoWrites => self.site.has_bad_card,
            Cause::OtherTopic | Cause::Removed => self.central.was_replaced,
            Cause::Expired => self.central.sweeps_at_any_time || self.is_buffered,
            Cause::Uncommitted => self.central.sweeps_at_any_time,
            Cause::Unanswered => true,
            _ => false,
        }
    }
}

/// The first seed at which a world without this rule fails, and why.
fn first_failure(rule: Rule) -> (u64, String) {
    let failure = |seed| {
        let mut world = World::new(seed);
        world.site.omitted = Some(rule);
        // Only such a central ever stores a batch behind a missing one.
        let may_show = rule != Rule::NoProofByLaterBatches || world.central.sweeps_at_any_time;
        let why = (may_show && world.settings.is_exactly_once).then(|| try_seed(world).err())??;
        Some((seed, why))
    };
    (0..2_000).find_map(failure).expect("no seed fails")
}

#[test]
fn a_forwarder_that_sends_before_its_plan_is_written_repeats_records() {
    let (seed, why) = first_failure(Rule::WriteDownThenSend);
    assert!(why.contains("is there twice"), "seed {seed}: {why}");
}

#[test]
fn a_forwarder_that_begins_with_five_batches_breaks_the_order() {
    let (seed, why) = first_failure(Rule::OneBatchAtFirst);
    assert!(why.contains("came before"), "seed {seed}: {why}");
}

#[test]
fn a_forwarder_that_concludes_from_a_later_batch_loses_records() {
    let (seed, why) = first_failure(Rule::NoProofByLaterBatches);
    assert!(
        why.contains("passes what is not there"),
        "seed {seed}: {why}"
    );
}

const RECORDS: i64 = 200;
const MINUTE_MS: Ms = 60_000;

/// A gateway has died in the middle of a backlog. Central has stored at least three batches that it
/// got no answer for. The successor has not begun.
fn after_a_death(prepare: impl FnOnce(&mut World)) -> World {
    let mut world = outage::world(1, 0);
    (world.faulty, world.central.refuses_idempotence) = (false, false);
    world.central.strict_about_unknown = false;
    (
        world.settings.in_flight_max,
        world.settings.request_bytes_max,
    ) = (5, 1_000);
    prepare(&mut world);
    world.succeed();
    world.commit("t2", RECORDS, 100);
    let answers = |world: &World| {
        let events = world.queue.values();
        events
            .filter(|event| matches!(event, Event::Answer(..)))
            .count()
    };
    while answers(&world) < 3 {
        assert!(!world.all_there(), "three answers were never in flight");
        world.pass(1);
    }
    world.succeed();
    world
}

impl World {
    pub(super) fn backlog(&mut self) -> &mut CentralPartition {
        &mut self.central.topics.get_mut("t2").unwrap().partitions[0]
    }

    fn backlog_tp(&self) -> TopicPartition {
        self.first_of("t2")
    }

    /// Lets the successor finish. Returns the records that central has twice, and the causes given.
    fn finish(&mut self) -> (usize, Vec<Cause>) {
        self.pass(2 * MINUTE_MS);
        assert!(
            self.all_there() && self.core.waiting_records() == 0,
            "{}",
            self.picture()
        );
        let tp = self.backlog_tp();
        let (log, mut seen) = (self.backlog().log.clone(), BTreeSet::new());
        let twice: Vec<i64> = log.into_iter().filter(|at| !seen.insert(*at)).collect();
        assert!(
            twice
                .iter()
                .all(|at| self.site.perhaps_twice.contains(&(tp, *at)))
        );
        self.site.causes.dedup();
        (twice.len(), self.site.causes.clone())
    }
}

#[test]
fn a_successor_repeats_what_central_remembers_and_reads_nothing_back() {
    let mut world = after_a_death(|_| {});
    assert_eq!(world.finish(), (0, vec![]));
    assert!(world.central.repeats >= 3 && world.central.fetches == 0);
}

#[test]
fn batches_that_kafka_has_forgotten_are_found_in_its_log() {
    for forgets_all in [false, true] {
        let mut world = after_a_death(|world| world.central.is_shared = true);
        match forgets_all {
            true => world.backlog().producers.forget(),
            false => world.backlog().producers.restart(),
        }
        assert_eq!(world.finish(), (0, vec![]));
        assert!(world.central.fetches > 0);
    }
}

#[test]
fn the_only_writer_of_a_partition_needs_no_right_to_read_while_kafka_remembers_it() {
    let mut world = after_a_death(|world| world.central.denies_reading = true);
    assert_eq!(world.finish(), (0, vec![]));
}

#[test]
fn without_a_right_to_read_forgotten_batches_are_sent_again_and_counted() {
    let mut world = after_a_death(|world| world.central.denies_reading = true);
    world.backlog().producers.forget();
    let (twice, causes) = world.finish();
    assert!(twice > 0 && causes == [Cause::Refused(29)], "{causes:?}");
}

#[test]
fn reading_back_ends_at_its_budget() {
    let mut world = after_a_death(|world| world.settings.read_back_bytes_max = 1);
    world.backlog().producers.forget();
    let (twice, causes) = world.finish();
    assert!(twice > 0 && causes == [Cause::Budget], "{causes:?}");
    assert_eq!(world.central.fetches, 1);
}

/// Kafka judges the size of a batch before it looks for a repetition.
#[test]
fn a_stored_batch_that_is_too_large_by_now_is_not_cut_and_sent_again() {
    let mut world = after_a_death(|_| {});
    world.central.topics.get_mut("t2").unwrap().batch_bytes_max = 400;
    assert_eq!(world.finish(), (0, vec![]));
    assert!(world.backlog().letters.is_empty());
}

#[test]
fn a_planned_batch_that_has_lost_records_here_is_not_sent_under_its_number() {
    let mut world = after_a_death(|_| {});
    let (tp, stored) = (world.backlog_tp(), world.backlog().log.len() as i64);
    let batches = &mut world.locals.get_mut(&tp).unwrap().batches;
    batches.retain(|batch| batch.base_offset() != stored - 1);
    assert_eq!(world.finish(), (0, vec![]));
    assert!(world.central.fetches > 0);
}

#[test]
fn another_topic_at_central_ends_the_plan() {
    let mut world = after_a_death(|_| {});
    world.queue.clear();
    let topic = world.central.topics.get_mut("t2").unwrap();
    topic.id = 2;
    // In another cluster, a stranger may have the plan's id. Its batches must not count as ours.
    let repeats = world.central.repeats;
    assert_eq!(world.finish().1, [Cause::OtherTopic]);
    assert_eq!(world.central.repeats, repeats);
}

#[test]
fn a_card_that_takes_no_writes_holds_nothing_up_and_all_that_leaves_is_counted() {
    let mut world = after_a_death(|_| {});
    world.site.takes_no_writes = true;
    assert_eq!(world.finish(), (0, vec![Cause::NoWrites]));
    assert!(!world.core.is_exactly_once());
    world.succeed();
    assert!(world.finish().0 > 0, "a reboot repeats them");
    world.site.takes_no_writes = false;
    world.commit("t2", 1, 100);
    world.finish();
    assert!(world.core.is_exactly_once());
}

#[test]
fn while_the_link_is_up_a_plan_costs_no_request_and_one_write_for_each() {
    let requests = [false, true].map(|is_exactly_once| {
        let mut world = outage::world(3, 0);
        (world.faulty, world.central.refuses_idempotence) = (false, false);
        world.central.brokers = vec![1];
        world.has_steady_disk = true;
        world.settings.is_exactly_once = is_exactly_once;
        (world.settings.linger_ms, world.settings.request_bytes_max) = (500, 500_000);
        world.succeed();
        let mut inquiries = 0;
        for round in 0..20 {
            ["t1", "t2", "t3", "t4"]
                .iter()
                .for_each(|name| world.commit(name, 3, 20));
            world.pass(5_000);
            inquiries = if round == 0 {
                world.central.inquiries
            } else {
                inquiries
            };
        }
        assert!(world.all_there() && world.central.inquiries == inquiries);
        assert!(world.site.writes <= world.core.counters.requests);
        world.core.counters.requests
    });
    assert!(requests[1] <= requests[0] + 1, "{requests:?}");
}
