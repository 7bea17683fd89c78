//! Asks for the messages that wait for sessions while the log or the filesystem is short of space,
//! and passes them on to the store.
//!
//! ```text
//! frames to search ─▶ MQTT door ─▶ waiting batches ─▶ retention moves starts over them
//!                                                  ─▶ the store keeps only these below the starts
//! ```
//! The leader moves the starts. Each gateway searches for itself, a little ahead of them.

use std::ops::Range;

use edge_log::{Kept, KeptBatches, SliceInfo, TopicPartition, Usage};

use super::Disk;
use crate::core::retention::{Plan, Waiting, frames_to_search, is_valid};
use crate::core::{Outbox, Replica};
use crate::model::waiting::{Findings, first_frame_of_sessions};
use crate::model::{Level, Now, State};

/// A search that has got no further for this long is stalled.
const STALL_MS: u64 = 3000;

/// The state of the search.
#[derive(Default)]
pub(super) struct Search {
    /// The frame at which the search may end.
    end: u64,
    /// The last frame of the slices that a full log is about to take from.
    horizon: u64,
    /// Since when frames have been wanted, and none were reported.
    idle_since_ms: Option<u64>,
    pub(super) found: Waiting,
    /// The batches that the store was last told to keep.
    kept: KeptBatches,
}

impl Search {
    /// Whether the search has yet to reach frames that could be deleted.
    pub(super) fn is_behind(&self) -> bool {
        self.end > self.found.frames.end
    }

    /// Notes since when the search has been idle, and whether a gateway without room waits for it.
    pub(super) fn check_progress(&mut self, now: Now, is_peer_full: bool) {
        let since_ms = self.idle_since_ms.unwrap_or(now.mono_ms);
        self.idle_since_ms = self.is_behind().then_some(since_ms);
        self.found.holds_up_peer = is_peer_full && now.mono_ms >= since_ms + STALL_MS;
    }
}

impl Disk {
    /// Decides after a usage report which frames have to be searched. The search begins a little
    /// before space is needed.
    pub(super) fn update_search(&mut self, replica: &Replica) {
        let (state, usage) = (&replica.state, &self.usage);
        let search = &mut self.search;
        let early_bytes = 2 * replica.config.site.store.wanted_bytes();
        let is_near = usage.append_bytes_left < early_bytes.min(usage.own_bytes_left);
        let is_shortage = usage.reuses_space && (is_near || usage.shortage.is_some());
        let mut wanted = frames_to_search(state, usage);
        if !is_shortage {
            search.horizon = search.horizon.max(last_thinned_frame(state, usage));
            let end = end_ahead_of(search.horizon, early_bytes, usage);
            wanted = wanted.map(|frames| frames.start..frames.end.min(end));
            wanted.take_if(|it| it.is_empty() || state.level < Level::TWELFTH);
        }
        let Some(wanted) = wanted else {
            search.end = 0;
            search.found = Waiting::default();
            return;
        };
        if search.end == 0
            || search.found.is_shortage != is_shortage
            || search.found.frames.end < wanted.start
        {
            search.found = Waiting::new(wanted.start, is_shortage);
        }
        search.end = wanted.end;
        search.found.follow(state);
    }

    /// Extends the search to the slices that a plan has come to.
    pub(super) fn search_for(&mut self, planned: &Plan, replica: &Replica) {
        if planned.reached_frame > self.search.horizon {
            self.search.horizon = planned.reached_frame;
            self.update_search(replica);
        }
    }

    /// The frames that have to be searched next.
    pub fn frames_to_search(&self) -> Option<Range<u64>> {
        let search = &self.search;
        let frames = search.found.frames.end..search.end;
        search.is_behind().then_some(frames)
    }

    /// Handles the result of one step of the search.
    pub fn handle_findings<T>(
        &mut self,
        now: Now,
        found: Findings,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let frames = self.frames_to_search();
        if frames.is_some_and(|it| it.start == found.frames.start) {
            self.search.idle_since_ms = None;
            self.search.found.handle_findings(found);
            self.search.found.follow(&replica.state);
            self.limit_waiting(now, replica);
            self.request_report(out);
        }
    }

    /// The batches that the store has to keep in thinned partitions, if they have changed.
    pub fn poll_kept(&mut self, replica: &Replica) -> Option<KeptBatches> {
        let state = &replica.state;
        let search = &mut self.search;
        let mut kept = KeptBatches::new();
        for (tp, start) in state.thinned() {
            let passed = first_needed_offset(tp, state, &self.usage);
            let mut list = match search.found.batches.get(&tp) {
                Some(found) if found.below >= passed.min(start) => found.clone(),
                _ => Kept::nothing_below(passed),
            };
            list.below = list.below.min(start);
            kept.insert(tp, list);
        }
        (kept != search.kept).then(|| {
            search.kept.clone_from(&kept);
            kept
        })
    }
}

/// The offset below which the slices have nothing of a partition that a session can need, as far as
/// that is known without a search.
fn first_needed_offset(tp: TopicPartition, state: &State, usage: &Usage) -> i64 {
    let first_needed = first_frame_of_sessions(state);
    let mut passed = 0;
    for slice in usage.slices.iter().filter(|slice| is_valid(slice)) {
        match slice.partitions.iter().find(|span| span.partition == tp) {
            // A later slice can overwrite the end of an earlier one.
            Some(span) if slice.last_index >= first_needed => return span.first_offset.min(passed),
            Some(span) => passed = span.next_offset,
            None => {}
        }
    }
    passed
}

/// The last frame of the slices that still have batches below the start of a thinned partition.
fn last_thinned_frame(state: &State, usage: &Usage) -> u64 {
    let is_thinned = |slice: &&SliceInfo| {
        slice.partitions.iter().any(|span| {
            let start = state.partition(span.partition).map_or(0, |it| it.start);
            span.first_offset.max(state.first_stored(span.partition)) < start.min(span.next_offset)
        })
    };
    if state.thinned().next().is_none() {
        return 0;
    }
    let last = usage.slices.iter().rfind(is_thinned);
    last.map_or(0, |slice| slice.last_index)
}

/// The frame after the slices that reach this many bytes beyond the frame `horizon`, or 0 if there
/// is no horizon.
fn end_ahead_of(horizon: u64, bytes: u64, usage: &Usage) -> u64 {
    if horizon == 0 {
        return 0;
    }
    let mut ahead_bytes = 0;
    let mut slices = usage.slices.iter().filter(|it| it.first_index > horizon);
    let last = slices.find(|slice| {
        ahead_bytes += slice.bytes;
        ahead_bytes >= bytes
    });
    last.map_or(u64::MAX, |slice| slice.last_index + 1)
}
