//! Decides which partitions are compacted, and up to which offset.
//!
//! This module only derives the limits from the replicated state. The store (`edge_log`) does the
//! compaction, either below Raft's window or in a sweep. `_retained` is compacted like any other
//! topic.

use std::collections::BTreeMap;

use edge_log::{CompactTo, TopicPartition};

use crate::model::collect::CollectTree;
use crate::model::{CLOCK_SET_MS, State, TopicConfig};

/// Returns how far the store may compact each partition. `now_ms` must be a time that all gateways
/// have reached.
///
/// Records are not compacted while an uplink still holds them for delivery, or from the start of an
/// open transaction on. The last record of a partition always stays, so that there is always
/// something to read below the end offset.
pub fn plan(state: &State, now_ms: i64, forwarding: bool) -> BTreeMap<TopicPartition, CompactTo> {
    let mut by_partition = BTreeMap::new();
    for (&id, topic) in &state.topics {
        if !topic.config.cleanup_policy.compacts() {
            continue;
        }
        for (partition, marks) in (0..).zip(&topic.partitions) {
            let tp = TopicPartition {
                topic: id,
                partition,
            };
            let held_from = state.delivery(tp, forwarding).held_from;
            let below = held_from.unwrap_or(marks.end).min(marks.end - 1);
            by_partition.insert(tp, limits(state, tp, &topic.config, below, now_ms));
        }
    }
    by_partition
}

fn limits(
    state: &State,
    tp: TopicPartition,
    config: &TopicConfig,
    below: i64,
    now_ms: i64,
) -> CompactTo {
    // If the clock was never set, no record counts as old.
    let ago = |ms: i64| match now_ms < CLOCK_SET_MS {
        true => i64::MIN,
        false => now_ms.saturating_sub(ms),
    };
    let stable_end = state.stable_end(tp);
    let aborted = state.transactions.aborted(tp).iter();
    let aborted = aborted.map(|one| ((one.producer_id, one.first_offset), one.marker_offset));
    CompactTo {
        below: below.min(stable_end).max(0),
        delete_before_ms: ago(config.delete_retention_ms()),
        young_after_ms: match config.min_compaction_lag_ms() {
            0 => i64::MAX,
            lag_ms => ago(lag_ms),
        },
        stable_end,
        aborted: aborted.collect_tree(),
    }
}

#[cfg(test)]
mod tests;
