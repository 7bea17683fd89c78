//! Gateways that miss old records: who leaves to copy, and when the records count as lost.

use edge_log::TopicPartition;
use edge_site::core::Lack;

use crate::copying::three;
use crate::growing::Growing;

/// Three gateways, and a partition with a record.
fn filled(seed: u64) -> (Growing, TopicPartition) {
    let (mut site, _) = three(seed);
    let tp = site.topic("old");
    for _ in 0..10 {
        site.publish(0, &[tp]);
    }
    site.run(300);
    (site, tp)
}

/// A reader at this gateway misses the first record.
fn damage(site: &mut Growing, number: usize, tp: TopicPartition) {
    let now = site.nodes[number].now(site.now);
    let up = site.nodes[number].up.as_mut().unwrap();
    up.core.handle_missing(now, (tp, 0, 1));
}

fn leaves(site: &Growing, number: usize) -> bool {
    let up = site.nodes[number].up.as_ref();
    up.is_some_and(|up| matches!(up.lack, Lack::Records { .. }))
}

/// It counted on the third gateway, which had left a moment before.
#[test]
fn a_damaged_gateway_stays_while_the_site_needs_it() {
    let (mut site, tp) = filled(1);
    let damaged = site.follower();
    let third = 3 - damaged - site.leader().unwrap();
    site.stop(third);
    damage(&mut site, damaged, tp);
    for _ in 0..500 {
        site.run(1);
        assert!(!leaves(&site, damaged));
    }
    site.start(third);
    site.run_until("it leaves", |site| leaves(site, damaged));
}

#[test]
fn records_that_no_gateway_brings_back_count_as_lost_after_an_hour() {
    let (mut site, tp) = filled(2);
    let leader = site.leader().unwrap();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for number in followers.into_iter().chain([leader]) {
        damage(&mut site, number, tp);
        site.run(100);
    }
    let lost = |site: &Growing| {
        let up = site.nodes[leader].up.as_ref().unwrap();
        up.core.state().holes.lost().len()
    };
    site.run(59 * 6000);
    assert_eq!((site.leader(), lost(&site)), (Some(leader), 0));
    assert_ne!(leaves(&site, followers[0]), leaves(&site, followers[1]));
    site.run(2 * 6000);
    assert_eq!(lost(&site), 1);
}
