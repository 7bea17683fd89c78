//! Three gateways on slow, stalling and full disks, and processes that stand still.

use std::thread;

use crate::Seen;
use crate::node::{Node, WriteMs};
use crate::site::Site;

fn nothing(_: &Seen) -> Vec<(&'static str, u64)> {
    Vec::new()
}

/// Three gateways, and the one that leads.
pub fn three(seed: u64) -> (Site, usize) {
    let mut site = Site::new(seed, 3, 3, nothing);
    site.network.calm();
    site.run(2000);
    let leader = site.leader().unwrap();
    (site, leader)
}

fn takes(ms: u64) -> Box<WriteMs> {
    Box::new(move |_, rng| rng.u64(ms * 8 / 10..=ms * 12 / 10))
}

/// Works in 10 ms, and now and then stalls for seconds.
fn stalls(ms: u64, mut next_ms: u64) -> Box<WriteMs> {
    Box::new(move |now_ms, rng| {
        if now_ms < next_ms {
            return rng.u64(5..15);
        }
        next_ms = now_ms + ms + rng.u64(10_000..30_000);
        ms
    })
}

/// Changes of the leader and milliseconds without one, in two minutes with a fault.
fn suffer(seed: u64, fault: impl Fn(&mut Node, bool, u64)) -> (u64, u64) {
    let (mut site, leader) = three(seed);
    // A new leader keeps the lead for a while, even if its disk is slow.
    site.run(30_000);
    assert_eq!(site.leader(), Some(leader));
    for number in 0..3 {
        let now_ms = site.nodes[number].now(site.now).mono_ms;
        fault(&mut site.nodes[number], number == leader, now_ms);
    }
    let before = (site.leaders, site.leaderless_ms);
    site.load(120_000);
    let suffered = (site.leaders - before.0, site.leaderless_ms - before.1);
    site.finish(3);
    suffered
}

/// One row: who is slow, by how much, and what may come of it at most.
fn check(
    name: &str,
    changes_max: u64,
    leaderless_ms_max: u64,
    fault: impl Fn(&mut Node, bool, u64),
) {
    let (changes, leaderless_ms) = suffer(1, fault);
    println!("{name}: {changes} changes, {leaderless_ms} ms without a leader");
    let is_well = changes <= changes_max && leaderless_ms <= leaderless_ms_max;
    assert!(is_well, "{name}: {changes} changes, {leaderless_ms} ms");
}

#[test]
fn slow_disks() {
    let all = |ms| move |node: &mut Node, _: bool, _: u64| node.write_ms = Some(takes(ms));
    let of = |ms, leader: bool| {
        move |node: &mut Node, leads: bool, _: u64| {
            if leads == leader {
                node.write_ms = Some(takes(ms));
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            check("1 s on all", 0, 0, all(1000));
            check("2 s on all", 0, 0, all(2000));
            // Every vote takes five seconds, so chance decides how often an election is repeated.
            let runs = Vec::from_iter((1..=10).map(|seed| suffer(seed, all(5000))));
            let unlucky = runs
                .iter()
                .filter(|(_, leaderless_ms)| *leaderless_ms > 60_000);
            assert!(unlucky.count() <= 1, "5 s on all: {runs:?}");
            assert!(runs.iter().all(|(changes, _)| *changes <= 3), "{runs:?}");
            check("2 s on the followers", 0, 0, of(2000, false));
        });
        check("5 s on the followers", 0, 0, of(5000, false));
        check("5 s on the leader", 2, 5000, of(5000, true));
        check("stalls of 5 s on each", 2, 5000, |node, _, now_ms| {
            node.write_ms = Some(stalls(5000, now_ms + 3000 * node.number as u64));
        });
    });
}

#[test]
fn full_disks() {
    let full = |leader: bool| {
        move |node: &mut Node, leads: bool, _: u64| {
            if leads == leader {
                node.disk.set_capacity_bytes(1000);
            }
        }
    };
    check("the leader's disk is full", 2, 5000, full(true));
    check("a follower's disk is full", 0, 0, move |node, leads, _| {
        if !leads && (node.number == 1 || node.number == 2 && node.voters.is_empty()) {
            node.disk.set_capacity_bytes(1000);
        }
    });
}

/// Other files leave the leader less room than it has to keep free, or none at all.
#[test]
fn a_leader_without_room_hands_over() {
    const FREE_BYTES_MIN: u64 = 16 << 20;
    let pair = || Site::new(1, 2, 2, nothing);
    for mut site in [three(1).0, pair(), Site::without_referee(1, 2)] {
        let count = site.nodes.len();
        for number in 0..count {
            site.nodes[number].config.store.free_bytes_min = FREE_BYTES_MIN;
            site.kill(number, false);
        }
        site.heal();
        site.load(10_000);
        let first = site.leader().unwrap();
        let other = (first + 1) % count;
        for capacity_bytes in [FREE_BYTES_MIN, 1000] {
            site.nodes[first].disk.set_capacity_bytes(capacity_bytes);
            site.load(6000);
            let before = (site.leaders, site.core(other).state().applied_index);
            site.load(3000);
            assert_ne!(site.leader(), Some(first), "of {count}");
            assert_eq!(site.leaders, before.0, "the new leader stays");
            let goes_on = site.core(other).state().applied_index > before.1;
            assert!(goes_on, "of {count}, with {capacity_bytes} bytes");
        }
        site.finish(count);
    }
}

/// Retention makes room for the gateway that has the least.
#[test]
fn the_log_fits_on_the_smallest_disk() {
    let (mut site, _) = three(1);
    for node in &mut site.nodes {
        node.config.store.raft_window_bytes = 200 << 10;
        node.config.store.slice_bytes = 32 << 10;
    }
    let small = 1;
    site.nodes[small].config.store.bytes_max = 1 << 20;
    (0..3).for_each(|number| site.kill(number, true));
    (0..3).for_each(|number| site.start(number));
    // It leads no more than once it is full.
    assert!(site.until(60_000, |site| site.leader().is_some()));
    let leader = site.leader().unwrap();
    let topics = site.nodes[leader]
        .up
        .as_ref()
        .unwrap()
        .core
        .topics()
        .clone();
    let partitions: Vec<_> = topics.iter().map(|topic| topic.partition(0)).collect();
    // Anything may go.
    for tp in &partitions {
        site.checker.trim(*tp, i64::MAX);
    }
    for _ in 0..100 {
        site.load(10_000);
        let usage = |site: &Site| site.nodes[small].up.as_ref().unwrap().store.usage();
        let has_room = site.until(5000, |site| usage(site).append_bytes_left > 0);
        assert!(has_room, "{:?}", usage(&site));
    }
    let leader = site.leader().unwrap();
    let core = &site.nodes[leader].up.as_ref().unwrap().core;
    let starts = partitions.iter().map(|tp| core.marks(*tp).unwrap().start);
    assert!(starts.sum::<i64>() > 0, "nothing had to go");
    site.finish(3);
}

/// One host, or a supply that sags: all processes stand still and go on.
#[test]
fn pauses() {
    let (mut site, leader) = three(3);
    let before = site.leaders;
    for _ in 0..20 {
        let ms = site.rng.u64(2000..5000);
        (0..3).for_each(|number| site.pause(number, ms));
        site.load(ms + 3000);
    }
    assert_eq!((site.leaders, site.leader()), (before, Some(leader)));
    site.finish(3);
}
