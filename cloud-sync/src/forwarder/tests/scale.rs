//! The cost of a record does not grow with the number of partitions that have one.

use std::{collections::VecDeque, time::Duration};

use rustix::time::{ClockId, clock_gettime};

use super::*;

/// The CPU time of this thread, which other work on the machine does not add to.
fn cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Forwards a record of each of two partitions of so many topics; the CPU time for one record.
fn cpu_of_a_record(topics: u32, is_exactly_once: bool) -> Duration {
    let ids = || 1..=u128::from(topics);
    let mut bench = Bench::new();
    let settings = Settings {
        is_exactly_once,
        ..settings()
    };
    bench.core = Forwarder::new(settings, 1, 0);
    let all = ids().map(|id| topic(id, &format!("t{id}"), Class::Normal));
    let began = cpu();
    bench.core.handle_topics(all.collect(), 0);
    bench.ends = ids()
        .flat_map(|id| [(tp(id, 0), 1), (tp(id, 1), 1)])
        .collect();
    for tp in bench.ends.keys() {
        bench.core.handle_marks(*tp, committed_to(1));
    }
    while bench.core.counters.records < u64::from(2 * topics) {
        bench.pass(1);
        while !bench.sent.is_empty() {
            bench.answer_next(0);
        }
        assert!(bench.now < 10_000, "{:?}", bench.core.counters);
    }
    (cpu() - began) / (2 * topics)
}

/// Each pass walked all partitions, and there was a pass for every three reads.
#[test]
fn a_record_costs_about_the_same_among_twenty_times_the_partitions() {
    for is_exactly_once in [false, true] {
        let [few, many] = [100, 2_000].map(|topics| cpu_of_a_record(topics, is_exactly_once));
        println!("proved: a record takes {few:?} among 200 partitions, {many:?} among 4,000");
        assert!(many < 3 * few, "{many:?} against {few:?}");
    }
}

/// Partitions with a backlog take turns, although a request has room for only one of them.
#[test]
fn no_partition_waits_for_the_backlog_of_another() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 100_000, 1_000);
    bench.answer_next(0);
    bench.commit(tp(1, 1), 100_000);
    bench.pass(600);
    let mut requests = 0;
    while bench.in_flight().iter().all(|part| part.0 == 0) {
        bench.answer_next(0);
        bench.pass(1);
        requests += 1;
    }
    assert!(requests <= 4, "{requests} requests went ahead");
}

/// Each write of plans is a sync of the card, and the batches of a backlog are packed one by one.
#[test]
fn the_batches_of_several_backlogs_share_a_write_of_plans() {
    let settings = Settings {
        is_exactly_once: true,
        ..settings()
    };
    let mut bench = Bench::backlog(settings, tp(1, 0), 0, 500);
    bench.keeps_disk = true;
    bench.commit(tp(1, 0), 50_000);
    bench.commit(tp(1, 1), 50_000);
    let (mut reads, mut writes) = (VecDeque::new(), 0);
    while bench.core.counters.records < 100_000 {
        bench.pass(2);
        for output in std::mem::take(&mut bench.others) {
            match output {
                Output::Read(request) => reads.push_back(request),
                Output::Plan(write) => {
                    writes += 1;
                    bench.core.handle_planned(write.number, Ok(()));
                }
                _ => {}
            }
        }
        reads.pop_front().inspect(|it| bench.answer_read(it));
        while !bench.sent.is_empty() {
            bench.answer_next(0);
        }
        assert!(bench.now < 2_000, "{:?}", bench.core.counters);
    }
    assert!(writes <= 110, "{writes} writes for 200 batches");
}
