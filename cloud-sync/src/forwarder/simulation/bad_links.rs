//! Slow, buffered and flapping links, busy brokers and a replaced cluster, with only valid records.
//!
//! Once the link is good, every record arrives, and none is a dead letter. No mark and no status
//! ever says that central has a record that it never stored. `central.lost` is raised if central
//! has lost records, and never without a replacement.

use uplink::Stage;

use super::{
    outage, seeds, slow_link,
    world::{Event, RequestId, SILENCE_MS, World},
};
use crate::forwarder::types::{Cause, Ms, Query};

const MINUTE_MS: Ms = 60_000;
const ROUNDS: u64 = 8;
/// After a cut, a buffer goes on delivering for so long.
const BUFFER_MS: Ms = 20_000;

impl World {
    /// The shell's timeout behind a buffer, where no bytes are seen to move. It counts from the
    /// answer before.
    pub(super) fn time_out(&mut self, id: RequestId, transit_ms: Ms) {
        let RequestId {
            link,
            connection,
            number,
        } = id;
        if self.links.get(&link) != Some(&connection) || !self.in_flight[&link].contains(&number) {
            return;
        }
        let due_at = self.core.links[&link].answered_at + SILENCE_MS + transit_ms;
        if self.now < due_at || self.in_flight[&link].first() != Some(&number) {
            return self.later(1_000, Event::Timeout(id, transit_ms));
        }
        self.busy_until.remove(&link);
        let stage = Stage::Request;
        self.handle(Event::Lost {
            link,
            connection,
            stage,
        });
    }

    /// Ends all connections. Requests that need longer than `delivers_ms` never arrive.
    pub(super) fn cut(&mut self, delivers_ms: Ms) {
        let until = self.now + delivers_ms;
        self.queue
            .retain(|(at, _), event| *at < until || !matches!(event, Event::Arrives(..)));
        self.uplink_free_at = self.uplink_free_at.min(until);
        self.busy_until.clear();
        for (link, connection) in self.links.clone() {
            let stage = Stage::Broken;
            self.handle(Event::Lost {
                link,
                connection,
                stage,
            });
        }
    }

    /// Up to two minutes of new records on one kind of link.
    fn bad_round(&mut self) {
        self.uplink_bytes_per_s = [0, 300, 1_200, 4_000, 8_000][self.chance.below(5) as usize];
        let flaps = self.chance.one_in(3);
        let delivers_ms = BUFFER_MS * Ms::from(self.is_buffered);
        self.grow();
        if self.chance.one_in(3) {
            let bytes = 5_000 + self.chance.below(55_000);
            self.commit("t2", 1, bytes as usize);
        }
        for _ in 0..1 + self.chance.below(20) {
            let ms = 100 + self.chance.below(6_000);
            self.pass(ms);
            self.check_status();
            match self.chance.below(24) {
                0 => self.central.is_busy ^= true,
                1 => self.central.elect(&mut self.chance),
                2 => self.expire_producers(),
                3 => {
                    self.cut(delivers_ms);
                    self.succeed();
                }
                4 | 5 => self.grow(),
                _ if flaps => self.cut(delivers_ms),
                _ => {}
            }
        }
    }

    fn check_status(&self) {
        for it in self.core.topic_status(self.now) {
            assert!(
                it.waiting_records > 0 || self.is_complete(&it.topic),
                "central lacks records of {it:?}"
            );
        }
    }

    /// Returns whether central has lost records.
    fn run_on_bad_links(&mut self) -> bool {
        let replaced_in = self.chance.below(ROUNDS * 3 / 2);
        let saved_in = self.chance.below(replaced_in + 1);
        let mut disk = self.central.disk();
        let mut has_lost = false;
        for round in 0..ROUNDS {
            if round == saved_in {
                disk = self.central.disk();
            }
            self.bad_round();
            if round == replaced_in {
                has_lost = self.replace_central(&disk);
            }
        }
        self.uplink_bytes_per_s = 0;
        self.central.is_busy = false;
        for tp in self.locals.keys().copied().collect::<Vec<_>>() {
            self.commit_to(tp, 1, 10);
        }
        self.pass(60 * MINUTE_MS);
        assert!(
            self.all_there() && self.core.waiting_records() == 0,
            "not everything arrived: {}",
            self.picture()
        );
        let mut partitions = self.central.topics.values().flat_map(|it| &it.partitions);
        assert!(partitions.all(|it| it.letters.is_empty()), "a dead letter");
        self.check_once();
        assert!(!has_lost || self.core.loss_alarm().is_some(), "no alarm");
        has_lost
    }
}

/// Returns whether central has lost records.
fn run_seed(seed: u64) -> bool {
    let mut world = outage::world(seed, 1_000);
    world.read_bytes_max = usize::MAX;
    world.is_buffered = world.chance.one_in(2);
    world.central.is_shared = world.chance.one_in(2);
    world.settings.is_exactly_once = !world.chance.one_in(8);
    world.succeed();
    world.run_on_bad_links()
}

/// Cuts end twelve checks in a row, each after central has named another last batch than ours.
#[test]
fn a_link_that_flaps_does_not_hide_an_older_disk() {
    let mut most_cuts = 0;
    for seed in 0..12 {
        let mut world = outage::world(seed, 1_000);
        let tp = *world.locals.keys().next().unwrap();
        world.commit_to(tp, 3, 10);
        world.pass(MINUTE_MS);
        let disk = world.central.disk();
        world.commit_to(tp, 3, 10);
        // The odd millisecond chooses the long outage.
        world.pass(2 * MINUTE_MS + 1);
        assert!(world.replace_central(&disk), "seed {seed} loses nothing");
        world.commit_to(tp, 3, 10);
        let mut cuts = 0;
        for _ in 0..20_000 {
            world.pass(20);
            let query = world.core.partitions[&tp].continuity.query();
            let is_up = world.core.links.values().any(|link| link.is_up());
            if cuts < 12 && is_up && query == Some(Query::End) {
                world.cut(0);
                cuts += 1;
            }
        }
        world.pass(10 * MINUTE_MS);
        assert!(world.all_there(), "seed {seed}: {}", world.picture());
        assert!(world.core.loss_alarm().is_some(), "seed {seed}: no alarm");
        most_cuts = most_cuts.max(cuts);
    }
    assert_eq!(most_cuts, 12);
}

#[test]
fn valid_records_arrive_over_bad_links_and_at_a_replaced_cluster() {
    let mut losses = 0;
    let mut failed = Vec::new();
    for seed in seeds() {
        match std::panic::catch_unwind(|| run_seed(seed)) {
            Ok(has_lost) => losses += u64::from(has_lost),
            Err(_) => failed.push(seed),
        }
    }
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    let count = seeds().count() as u64;
    assert!(losses >= count / 10);
    println!(
        "proved sim: {count} seeds of slow, buffered and flapping links and busy brokers: every \
         record arrived, none is a dead letter; {losses} clusters lost records, each with an alarm"
    );
}

/// A small record has arrived, and a large and a small one wait behind a buffer.
fn behind_a_buffer(bytes_per_s: u64, record_bytes: usize) -> World {
    let mut world = slow_link::world(1);
    world.central.refuses_idempotence = false;
    world.central.strict_about_unknown = false;
    world.is_buffered = true;
    world.uplink_bytes_per_s = bytes_per_s;
    world.commit("t2", 1, 10);
    world.pass(MINUTE_MS);
    world.commit("t2", 1, record_bytes);
    world.commit("t2", 1, 10);
    world
}

/// Central forgets the producer at once, as it does if the timestamps are older than its expiry.
fn pass_forgetting(world: &mut World) {
    for _ in 0..7_200 {
        world.pass(1_000);
        world.backlog().producers.forget();
    }
    assert_eq!(world.core.waiting_records(), 0);
}

#[test]
fn a_large_record_passes_a_buffer_at_any_rate() {
    for bytes_per_s in [4_000, 1_200, 300] {
        let mut world = behind_a_buffer(bytes_per_s, 300_000);
        world.pass(5 * 300_000_000 / bytes_per_s);
        assert_eq!(world.core.waiting_records(), 0, "at {bytes_per_s}");
        assert_eq!(world.backlog().log, [0, 1, 2]);
    }
}

#[test]
fn a_copy_in_a_buffer_is_waited_for_or_counted_where_producers_expire() {
    for bytes_per_s in [4_000, 2_000, 1_200, 600, 450, 300] {
        let mut world = behind_a_buffer(bytes_per_s, 300_000);
        pass_forgetting(&mut world);
        let log = world.backlog().log.clone();
        world.check_once();
        assert!(
            bytes_per_s < 1_200 || log == [0, 1, 2] && world.site.causes.is_empty(),
            "{log:?} at {bytes_per_s}"
        );
    }
}

#[test]
fn a_copy_that_a_buffer_delivers_after_a_crash_is_counted() {
    let mut world = behind_a_buffer(8_000, 200_000);
    world.pass(10_000);
    world.succeed();
    world.busy_until.clear();
    pass_forgetting(&mut world);
    assert_eq!(world.backlog().log, [0, 1, 1, 2]);
    assert_eq!(world.site.causes, [Cause::Expired]);
}

/// 60 kB take 7.5 s at 64 kbit/s, so no answer ever comes.
#[test]
fn a_record_that_outlasts_every_connection_is_found_at_central() {
    let mut world = behind_a_buffer(8_000, 60_000);
    for _ in 0..60 {
        world.pass(4_000);
        world.cut(BUFFER_MS);
    }
    assert_eq!(world.core.waiting_records(), 0);
    assert_eq!(world.backlog().log, [0, 1, 2]);
}

#[test]
fn a_record_that_loses_every_connection_waits_and_is_named() {
    let mut world = behind_a_buffer(8_000, 60_000);
    for _ in 0..150 {
        world.pass(4_000);
        world.cut(0);
    }
    let reason = world.core.topic_status(world.now)[2].reason.clone();
    assert!(reason.unwrap().contains("central.message_bytes_max"));
    world.pass(2 * MINUTE_MS);
    assert_eq!(world.backlog().log, [0, 1, 2]);
}

#[test]
fn a_busy_server_costs_no_message() {
    for seed in seeds() {
        let mut world = outage::world(seed, 1_000);
        (world.central.interval_ms, world.central.failing_percent) =
            [(500, 0), (3000, 0), (0, 50), (0, 80)][seed as usize % 4];
        world.central.chance = super::central::Chance::new(seed);
        for name in ["t0", "t2", "t4"] {
            world.commit(name, 20, 100);
        }
        while !world.all_there() || world.core.waiting_records() > 0 {
            assert!(
                world.now < 600 * MINUTE_MS,
                "seed {seed}: {}",
                world.picture()
            );
            world.pass(MINUTE_MS);
        }
        let mut partitions = world.central.topics.values().flat_map(|it| &it.partitions);
        assert!(partitions.all(|it| it.letters.is_empty()), "seed {seed}");
        world.check_once();
    }
}
