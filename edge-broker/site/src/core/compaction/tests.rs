//! Up to where which partitions are compacted.

use edge_log::TopicId;

use super::*;
use crate::model::{CleanupPolicy, PartitionState, TopicState};

const NOW: i64 = 1_800_000_000_000;

fn state(name: &str, config: TopicConfig) -> State {
    let marks = PartitionState {
        end: 100,
        forwarded: 40,
        ..Default::default()
    };
    let topic = TopicState {
        name: name.into(),
        config,
        partitions: vec![PartitionState::default(), marks],
    };
    let topics = BTreeMap::from([(TopicId::from_u128(1), topic)]);
    State {
        topics,
        ..State::default()
    }
}

fn compact(forward: bool) -> TopicConfig {
    TopicConfig {
        cleanup_policy: CleanupPolicy::Compact,
        forward,
        ..TopicConfig::default()
    }
}

fn below(state: &State, forwarding: bool) -> Vec<i64> {
    let to = plan(state, NOW, forwarding);
    to.values().map(|to| to.below).collect()
}

#[test]
fn what_central_is_to_have_stays_until_it_has_it() {
    assert_eq!(below(&state("t", compact(true)), true), [0, 40]);
    assert_eq!(below(&state("t", compact(false)), true), [0, 99]);
    assert_eq!(below(&state("t", compact(true)), false), [0, 99]);
}

#[test]
fn only_compacted_topics_are_compacted_and_the_gateways_own_like_others() {
    assert_eq!(below(&state("_retained", compact(false)), true), [0, 99]);
    assert_eq!(below(&state("t", TopicConfig::default()), true), []);
}

#[test]
fn a_clock_that_was_never_set_takes_no_tombstone() {
    let state = state("t", compact(true));
    let before = |now_ms| {
        let to = plan(&state, now_ms, true);
        to.values().next().unwrap().delete_before_ms
    };
    assert_eq!(before(5000), i64::MIN);
    assert_eq!(before(NOW), NOW - 86_400_000);
}

#[test]
fn a_topic_says_how_long_tombstones_and_young_records_stay() {
    let times = |config| {
        let to = plan(&state("t", config), NOW, true);
        let first = to.values().next().unwrap();
        (first.delete_before_ms, first.young_after_ms)
    };
    let mut config = compact(true);
    assert_eq!(times(config.clone()).1, i64::MAX);
    config.set("delete.retention.ms", "1000").unwrap();
    config.set("min.compaction.lag.ms", "50").unwrap();
    assert_eq!(times(config), (NOW - 1000, NOW - 50));
}
