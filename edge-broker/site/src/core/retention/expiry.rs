//! Plans the expiry of single batches, wherever they are in the log. This module does no I/O.
//!
//! ```text
//! retention.ms ─ages─▶ the newest frame that is too old ─store's index─▶ offset ─▶ new start
//! ```
//! Records that an uplink still holds, or that belong to an open transaction, do not expire here.
//!
//! At the default `retention.ms`, a record also stays for a day after it was sent, because central
//! may drop records that are so old. With any other value, an unsent record expires with its whole
//! slice, once that slice and the newer ones hold `storage.slice_bytes`. With a retention of more
//! than seven and a half days, a record can stay 0.4 % longer.

use edge_log::TopicPartition;

use super::{Plan, loss_by_expiry};
use crate::model::age::Moment;
use crate::model::collect::CollectTree;
use crate::model::{PartitionState, State, partitions_of};

/// The records of a partition that are too old.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    /// The partition.
    pub partition: TopicPartition,
    /// The newest frame that is too old for its topic.
    pub index: u64,
    /// The offset after these records. It is the partition's start until the caller has raised it
    /// by [`edge_log::Reader::end_at`].
    pub offset: i64,
}

/// The partitions that have records which will expire, each with its `retention.ms`.
pub(crate) fn expiring(state: &State) -> impl Iterator<Item = (TopicPartition, u64)> {
    let has_records =
        |tp, marks: &PartitionState| marks.records_between(state.first_stored(tp), marks.end) > 0;
    state.topics.iter().flat_map(move |(&id, topic)| {
        let all = partitions_of(id, topic.partitions.len()).zip(&topic.partitions);
        let non_empty = all.filter(move |(tp, marks)| has_records(*tp, marks));
        non_empty.filter_map(move |(tp, _)| Some((tp, topic.config.expires_after_ms()?)))
    })
}

/// The partitions that may have expired records.
pub(crate) fn candidates(state: &State, now: Moment, forwarding: bool) -> Vec<Expired> {
    let candidate = |(partition, retention_ms)| {
        let index = state.ages.newest_older_than(retention_ms, now)?;
        let offset = state.first_stored(partition);
        (offset < first_protected_offset(state, partition, now, forwarding)).then_some(Expired {
            partition,
            index,
            offset,
        })
    };
    expiring(state).filter_map(candidate).collect()
}

/// Returns the new start offsets. It checks each candidate again, because settings and progress may
/// have changed while the offsets were looked up.
pub(crate) fn plan(state: &State, now: Moment, forwarding: bool, found: &[Expired]) -> Plan {
    let new_start = |one: &Expired| {
        let tp = one.partition;
        let retention_ms = state.topics.get(&tp.topic)?.config.expires_after_ms()?;
        let start = one
            .offset
            .min(first_protected_offset(state, tp, now, forwarding));
        let start = state.cursors().boundary_below(tp, start);
        let is_old = state.ages.age_ms(one.index, now) > retention_ms;
        let loss = loss_by_expiry(state, tp, forwarding);
        (is_old && start > state.first_stored(tp)).then_some((tp, (start, loss)))
    };
    Plan {
        moves: found.iter().filter_map(new_start).collect_tree(),
        ..Plan::default()
    }
}

/// The first offset that stays whatever its age.
fn first_protected_offset(state: &State, tp: TopicPartition, now: Moment, forwarding: bool) -> i64 {
    let held_from = state.delivery(tp, forwarding).held_from;
    let spared = state.first_spared(tp, forwarding, state.ages.ran_ms(now));
    let firsts = held_from.into_iter().chain(spared);
    firsts.fold(state.stable_end(tp), i64::min)
}
