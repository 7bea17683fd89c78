//! The log comes to a gateway that is new, and to one that was away for too long.

use edge_site::core::SiteOp;
use edge_site::{SiteConfig, TopicPartition};

use crate::growing::Growing;
use crate::node::site_config;

/// Small windows, so that a gateway is soon behind them.
fn config(seed: u64) -> SiteConfig {
    let mut config = site_config(&mut fastrand::Rng::with_seed(seed));
    config.store.raft_window_bytes = 24 << 10;
    config.copy_keep_bytes_max = 64 << 10;
    config.raft_memory_bytes_max = 8 << 10;
    config
}

/// `state` is compacted; of `trimmed` the beginning goes now and then.
pub struct Topics {
    all: [TopicPartition; 3],
}

impl Topics {
    fn create(site: &mut Growing) -> Topics {
        Topics {
            all: ["mqtt", "state", "trimmed"].map(|name| site.topic(name)),
        }
    }

    /// Publishes at all gateways, and trims.
    pub fn load(&self, site: &mut Growing, steps: u32) {
        for step in 0..steps {
            for number in 0..site.nodes.len() {
                site.publish(number, &self.all);
            }
            site.run(2);
            if step % 20 == 19 {
                self.trim(site);
            }
        }
    }

    fn trim(&self, site: &mut Growing) {
        let Some(leader) = site.leader() else { return };
        let now = site.nodes[leader].now(site.now);
        let up = site.nodes[leader].up.as_mut().unwrap();
        let tp = self.all[2];
        let start = up.core.marks(tp).map_or(0, |marks| marks.committed_end);
        site.checker.trim(tp, start);
        up.core.handle_topic(now, 0, SiteOp::Trim { tp, start });
    }
}

#[test]
fn gateways_join_a_site_under_load() {
    for seed in 1..13 {
        let mut site = Growing::found(seed, config(seed));
        let topics = Topics::create(&mut site);
        topics.load(&mut site, 200);
        for _ in 0..2 {
            let new = site.join();
            while !site.votes(new) {
                topics.load(&mut site, 20);
            }
            assert_eq!(site.copied[new], 1, "seed {seed}: once is enough");
            topics.load(&mut site, 50);
        }
        site.check();
    }
}

#[test]
fn a_gateway_joins_through_power_cuts_and_changes_of_the_leader() {
    let mut cuts = 0;
    for seed in 1..13 {
        let mut site = Growing::found(seed, config(seed));
        let topics = Topics::create(&mut site);
        topics.load(&mut site, 100);
        let second = site.join();
        site.run_until("two vote", |site| site.votes(second));
        let third = site.join();
        site.run_until("three vote", |site| site.votes(third));
        topics.load(&mut site, 200);
        let new = site.join();
        while site.copied[new] == 0 {
            let operations = site.rng.u64(1..200);
            site.nodes[new].disk.crash_after(operations);
            topics.load(&mut site, 10);
            if let Some(leader) = site.leader().filter(|_| site.rng.u8(..4) == 0) {
                site.stop(leader);
                topics.load(&mut site, 20);
                site.start(leader);
            }
        }
        site.nodes[new].disk.crash_after(u64::MAX);
        site.run_until("it votes", |site| site.votes(new));
        site.check();
        cuts += site.seen.crashes_inside;
    }
    assert!(cuts > 10, "power cuts struck copies: {cuts}");
}

#[test]
fn behind_the_window() {
    for seed in 1..13 {
        let (mut site, topics) = three(seed);
        let away = site.follower();
        fall_behind(&mut site, &topics, away);
        site.run_until("it copies", |site| site.copied[away] == 2);
        topics.load(&mut site, 50);
        site.check();
    }
}

#[test]
fn behind_the_window_with_power_cuts_and_changes_of_the_leader() {
    let mut cuts = 0;
    for seed in 1..13 {
        let (mut site, topics) = three(seed);
        let away = site.follower();
        fall_behind(&mut site, &topics, away);
        // A checkpoint can survive the cut that fails its write, and that copy is not counted.
        let leader = site.nodes[site.leader().unwrap()].up.as_ref().unwrap();
        let first_index = leader.store.first_index();
        let has_copy = |site: &Growing| {
            let up = site.nodes[away].up.as_ref();
            site.copied[away] > 1 || up.is_some_and(|up| up.store.first_index() >= first_index)
        };
        for _ in 0..4 {
            site.run_until("it copies", |site| site.copies(away) || has_copy(site));
            let operations = site.rng.u64(1..60);
            site.nodes[away].disk.crash_after(operations);
            site.run(5);
            let leader = site.leader().filter(|leader| *leader != away);
            if let Some(leader) = leader.filter(|_| site.rng.bool()) {
                site.stop(leader);
                site.run(300);
                site.start(leader);
            }
        }
        site.nodes[away].disk.crash_after(u64::MAX);
        site.run_until("it has a copy", has_copy);
        topics.load(&mut site, 50);
        site.check();
        cuts += site.seen.crashes_inside;
    }
    assert!(cuts > 10, "power cuts struck copies: {cuts}");
}

/// The others say who came meanwhile: it would turn its leader away.
#[test]
fn a_gateway_follows_one_that_came_while_it_was_away() {
    for seed in 1..7 {
        let (mut site, topics) = three(seed);
        let fourth = site.join();
        site.run_until("four vote", |site| site.votes(fourth));
        let away = site.follower();
        site.stop(away);
        let fifth = site.join();
        site.run_until("five vote", |site| site.votes(fifth));
        while site.leader() != Some(fifth) {
            let leader = site.leader().unwrap();
            site.stop(leader);
            site.run_until("another leads", |site| site.leader().is_some());
            site.start(leader);
            topics.load(&mut site, 50);
        }
        site.start(away);
        topics.load(&mut site, 50);
        site.check();
    }
}

/// A site of three gateways that all vote.
pub fn three(seed: u64) -> (Growing, Topics) {
    let mut site = Growing::found(seed, config(seed));
    let topics = Topics::create(&mut site);
    for _ in 0..2 {
        let new = site.join();
        site.run_until("it votes", |site| site.votes(new));
    }
    topics.load(&mut site, 50);
    (site, topics)
}

/// A gateway is down until the others lack what it would need, and comes back.
fn fall_behind(site: &mut Growing, topics: &Topics, away: usize) {
    let applied = site.nodes[away].up.as_ref().unwrap().core.indexes().1;
    site.stop(away);
    let first = |site: &Growing| {
        let leader = site.leader()?;
        let up = site.nodes[leader].up.as_ref()?;
        Some(up.store.usage().first_index)
    };
    for _ in 0..200 {
        topics.load(site, 20);
        if first(site).is_some_and(|first| first > applied + 100) {
            site.start(away);
            return;
        }
    }
    panic!("the log is never trimmed: {:?}, {applied}", first(site));
}
