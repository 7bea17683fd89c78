//! Central returns with a disk that has all that it acknowledged, but not our newest producer id.

use super::{
    outage,
    producers::Header,
    world::{Event, World},
};
use crate::forwarder::types::{Cause, Identity, Ms};

const LONG_MS: Ms = 120_000;

impl World {
    /// Runs until a batch is on its way, and returns its producer.
    fn await_batch(&mut self) -> Option<Identity> {
        for _ in 0..LONG_MS {
            self.pass(1);
            for event in self.queue.values() {
                if let Event::Arrives(_, parts) = event {
                    return parts[0].identity;
                }
            }
        }
        panic!("nothing is sent");
    }

    fn write_foreign(&mut self, identity: Option<Identity>) {
        let header = Header::foreign(identity, 0, 1);
        self.backlog().producers.append(header, false);
    }

    /// Sends a third record, and expects all three once.
    fn expect_all(&mut self, causes: &[Cause]) {
        self.pass(LONG_MS);
        self.commit("t2", 1, 10);
        self.pass(LONG_MS);
        assert_eq!(self.backlog().log, [0, 1, 2]);
        assert_eq!(self.site.causes, causes);
        assert_eq!(self.core.loss_alarm(), None);
    }
}

/// Central has one record. The gateway has started again, and has a second one.
fn restarted(has_append_time: bool) -> World {
    let mut world = outage::world(1, 0);
    world.central.refuses_idempotence = false;
    world.commit("t2", 1, 10);
    world.await_batch();
    world.backlog().producers.has_append_time = has_append_time;
    world.pass(2 * LONG_MS);
    world.succeed();
    world.commit("t2", 1, 10);
    world
}

/// The first batch under the new id is lost, with or without `LogAppendTime` and a crash.
fn unanswered() -> [(World, Option<Identity>); 4] {
    [(false, false), (false, true), (true, false), (true, true)].map(|(has_append_time, dies)| {
        let mut world = restarted(has_append_time);
        let identity = world.await_batch();
        world.cut(0);
        if dies {
            world.succeed();
        }
        (world, identity)
    })
}

#[test]
fn a_foreign_batch_that_central_remembers_is_not_taken_for_ours() {
    for (mut world, identity) in unanswered() {
        world.write_foreign(identity);
        world.expect_all(&[Cause::OtherTopic]);
    }
}

#[test]
fn a_foreign_batch_that_is_read_back_is_not_taken_for_ours() {
    for (mut world, identity) in unanswered() {
        world.write_foreign(identity);
        world.backlog().producers.forget();
        world.expect_all(&[Cause::OtherTopic]);
    }
}

#[test]
fn a_foreign_batch_beyond_the_budget_is_not_taken_for_ours() {
    for (mut world, identity) in unanswered() {
        world.write_foreign(identity);
        world.core.settings.read_back_bytes_max = 0;
        world.expect_all(&[Cause::Budget]);
    }
}

#[test]
fn the_answer_shows_a_foreign_batch_that_overtakes_the_repetition() {
    for denies_reading in [false, true] {
        for (mut world, identity) in unanswered().into_iter().take(2) {
            world.central.denies_reading = denies_reading;
            assert_eq!(world.await_batch(), identity);
            world.write_foreign(identity);
            world.expect_all(&[Cause::OtherTopic]);
        }
    }
}

#[test]
fn the_id_of_a_repetition_may_be_given_to_us_again() {
    for (mut world, _) in unanswered() {
        world.central.next_producer -= 1;
        world.expect_all(&[]);
    }
}

#[test]
fn a_new_id_may_have_served_the_repetition_of_its_first_holder() {
    for has_append_time in [false, true] {
        let mut world = restarted(has_append_time);
        let producer_id = world.central.next_producer + 1;
        world.write_foreign(Some(Identity {
            producer_id,
            epoch: 0,
        }));
        world.expect_all(&[Cause::OtherTopic]);
    }
}

#[test]
fn a_gateway_without_plans_notices_that_its_new_id_was_used() {
    let mut world = restarted(false);
    world.settings.is_exactly_once = false;
    world.succeed();
    let producer_id = world.central.next_producer + 1;
    world.write_foreign(Some(Identity {
        producer_id,
        epoch: 0,
    }));
    world.expect_all(&[]);
}

#[test]
fn our_own_batch_is_recognised_under_log_append_time() {
    let mut world = restarted(true);
    world.await_batch();
    while world.backlog().log.len() < 2 {
        world.pass(1);
    }
    world.succeed();
    world.expect_all(&[]);
}

/// Without Read, the end of the log is all that the check can see.
#[test]
fn a_log_that_has_regrown_to_the_same_end_does_not_prove_the_id() {
    let mut world = restarted(false);
    world.central.denies_reading = true;
    let disk = world.backlog().producers.clone();
    let identity = world.await_batch();
    world.pass(LONG_MS);
    world.cut(0);
    world.backlog().producers = disk;
    world.write_foreign(identity);
    world.commit("t2", 1, 10);
    assert_ne!(world.await_batch(), identity);
}
