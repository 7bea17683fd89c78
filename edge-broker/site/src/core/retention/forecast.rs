//! Forecasts when retention will delete a record that an uplink still lacks. This module does no
//! I/O.

use std::collections::BTreeMap;

use edge_log::{TopicPartition, Usage};

use super::is_valid;
use crate::model::State;
use crate::model::age::Moment;
use crate::model::collect::CollectTree;
use crate::model::cursor::BacklogExpiry;

/// The earliest expiry among the records that wait for a holding uplink. `marks` gives the first
/// waiting offset of each partition.
///
/// Such a record expires with the newest frame of its slice. The newest slice will still get more
/// frames, so the forecast can be early but never late.
pub(crate) fn first_expiry(
    state: &State,
    usage: &Usage,
    now: Moment,
    marks: impl Iterator<Item = (TopicPartition, i64)>,
) -> Option<BacklogExpiry> {
    let can_expire = |(tp, mark): (TopicPartition, i64)| {
        let topic = state.topics.get(&tp.topic)?;
        let retention_ms = topic.config.expires_after_ms()?;
        let is_explicit = !topic.config.has_default_retention();
        let partition = state.partition(tp)?;
        let has_backlog = partition.records_between(mark, partition.end) > 0;
        (is_explicit && has_backlog).then_some((tp, (mark, &topic.name, retention_ms)))
    };
    let waiting: BTreeMap<_, _> = marks.filter_map(can_expire).collect_tree();
    if waiting.is_empty() {
        return None;
    }
    let slices = usage.slices.iter().filter(|slice| is_valid(slice));
    let spans = slices.flat_map(|it| it.partitions.iter().map(|span| (it.last_index, span)));
    let expiries = spans.filter_map(|(index, span)| {
        let &(mark, topic, retention_ms) = waiting.get(&span.partition)?;
        let left_ms = retention_ms.saturating_sub(state.ages.age_ms(index, now));
        (span.next_offset > mark).then_some((left_ms, topic, retention_ms))
    });
    let (left_ms, topic, retention_ms) = expiries.min()?;
    Some(BacklogExpiry {
        topic: topic.clone(),
        retention_ms,
        left_ms,
    })
}
