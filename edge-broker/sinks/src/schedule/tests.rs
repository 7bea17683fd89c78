//! When records are due, and helpers that the simulations share.

use edge_site::TopicConfig;

use super::*;

pub(crate) fn topic(number: u128, partitions: u32) -> Topic {
    Topic {
        id: TopicId::from_u128(number),
        name: format!("t{number}").into(),
        partitions,
        config: TopicConfig::default(),
    }
}

pub(crate) fn marks(mark: i64, end: i64) -> Marks {
    Marks {
        start: 0,
        stable_end: end,
        committed_end: end,
        end,
        forwarded: Some(mark),
    }
}

pub(crate) fn fault(kind: FaultKind, may_arrive: bool) -> Fault {
    let problem = Problem::new(AlarmCode::CentralUnreachable, "fault", "wait");
    Fault {
        may_arrive,
        is_response: !matches!(kind, FaultKind::Early | FaultKind::Cut),
        ..Fault::new(kind, problem)
    }
}

/// A server that limits its rate, or fails at random. By default it does neither.
#[derive(Default)]
pub(crate) struct Busy {
    pub interval_ms: Ms,
    pub percent: u32,
    free_at: Ms,
}

impl Busy {
    pub fn random(rng: &mut fastrand::Rng) -> Busy {
        let ways = [(500, 0), (3000, 0), (60_000, 0), (0, 30), (0, 70), (0, 80)];
        let (interval_ms, percent) = rng.choice(ways).unwrap();
        Busy {
            interval_ms,
            percent,
            free_at: 0,
        }
    }

    pub fn refuses(&mut self, rng: &mut fastrand::Rng, now: Ms) -> bool {
        if now < self.free_at || self.percent > 0 && rng.u32(..100) < self.percent {
            return true;
        }
        self.free_at = now + self.interval_ms;
        false
    }
}

/// The seeds of a simulation. `EDGE_SEED` names a single one.
pub(crate) fn seeds() -> std::ops::Range<u64> {
    let number = |name| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    if let Some(seed) = number("EDGE_SEED") {
        return seed..seed + 1;
    }
    let share = 2000 * number("EDGE_SIM_PERCENT").unwrap_or(5) / 100;
    0..number("EDGE_SIM_SEEDS").unwrap_or(share)
}

const INTERVAL_MS: Ms = 900_000;

fn schedule(topics: &[&Topic]) -> Schedule {
    let limits = Limits {
        linger_ms: INTERVAL_MS,
        batch_bytes_max: 1 << 20,
    };
    let mut schedule = Schedule::new(limits, 1);
    schedule.handle_topics(topics);
    schedule
}

fn is_due(schedule: &Schedule, now: Ms) -> bool {
    schedule.are_due(&schedule.waiting(None, now), now)
}

#[test]
fn a_record_that_comes_during_an_upload_waits_no_longer_than_the_interval() {
    let topic = topic(1, 1);
    let (mut schedule, tp) = (schedule(&[&topic]), topic.partition(0));
    schedule.handle_marks(tp, &marks(0, 1), 1000);
    assert_eq!(schedule.deadline(1000), Some(1000 + INTERVAL_MS));
    let read_at = 1000 + INTERVAL_MS;
    assert!(!is_due(&schedule, read_at - 1) && is_due(&schedule, read_at));
    let mut part = Part::of(schedule.span(tp, read_at).unwrap());
    (part.next, part.records) = (1, 1);
    schedule.handle_marks(tp, &marks(0, 2), read_at + 10);
    schedule.deliver(part);
    assert_eq!(
        schedule.deadline(read_at + 60_000),
        Some(read_at + INTERVAL_MS)
    );
}

#[test]
fn records_go_before_retention_or_a_full_log_could_take_them() {
    let mut brief = topic(1, 1);
    brief.config.retention_ms = 60_000;
    let mut small = topic(1, 1);
    small.config.retention_bytes = 2 << 20;
    for (topic, now, grown, kept_mib) in [
        (brief, 30_000, 0, 0),
        (small, 1, 1 << 20, 0),
        (topic(1, 1), 1, 10 << 20, 0),
        (topic(1, 1), 1, 1 << 20, 54),
    ] {
        let storage = StorageStatus {
            bytes_max: 80 << 20,
            bytes_kept: kept_mib << 20,
            ..StorageStatus::default()
        };
        let mut schedule = schedule(&[&topic]);
        schedule.handle_marks(topic.partition(0), &marks(0, 1), 0);
        schedule.handle_storage(&storage);
        schedule.handle_growth(grown);
        assert!(!is_due(&schedule, now - 1));
        schedule.handle_growth(grown + 1);
        assert!(is_due(&schedule, now));
    }
}

#[test]
fn partitions_take_turns_behind_those_of_high_priority() {
    let (normal, mut high) = (topic(1, 3), topic(2, 1));
    high.config.priority = Priority::High;
    let mut schedule = schedule(&[&normal, &high]);
    let all = [
        high.partition(0),
        normal.partition(2),
        normal.partition(0),
        normal.partition(1),
    ];
    for tp in all {
        schedule.handle_marks(tp, &marks(0, 10), 0);
    }
    schedule.deliver(Part::of(schedule.span(all[3], 0).unwrap()));
    let order = schedule.waiting(None, 0).into_iter().map(|span| span.tp);
    assert_eq!(Vec::from_iter(order), all);
}
