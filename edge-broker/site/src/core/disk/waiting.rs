//! Asks for the messages that wait for sessions while the filesystem is short of space, and passes
//! them on to the store.
//!
//! ```text
//! frames to search ─▶ MQTT door ─▶ waiting batches ─▶ retention moves starts over them
//!                                                  ─▶ the store keeps only these below the starts
//! ```

use std::ops::Range;

use edge_log::{Kept, KeptBatches};

use super::Disk;
use crate::core::retention::frames_to_search;
use crate::core::{Outbox, Replica};
use crate::model::waiting::Waiting;

/// The state of the search.
#[derive(Default)]
pub(super) struct Search {
    /// The frames that have to be searched, including those that have been.
    wanted: Option<Range<u64>>,
    pub(super) found: Waiting,
    /// The batches that the store was last told to keep.
    kept: KeptBatches,
}

impl Search {
    /// Whether the search has yet to reach frames that could be deleted.
    pub(super) fn is_behind(&self) -> bool {
        (self.wanted.as_ref()).is_some_and(|frames| frames.end > self.found.frames.end)
    }
}

impl Disk {
    /// Decides after a usage report which frames have to be searched. The search begins a little
    /// before space is needed.
    pub(super) fn update_search(&mut self, replica: &Replica) {
        let (usage, search) = (&self.usage, &mut self.search);
        let early_bytes = 2 * replica.config.site.store.wanted_bytes();
        let is_near = usage.append_bytes_left < early_bytes.min(usage.own_bytes_left);
        let is_short = usage.reuses_space && (is_near || usage.shortage.is_some());
        let wanted = is_short.then(|| frames_to_search(&replica.state, usage, &search.found));
        search.wanted = wanted.flatten();
        if search.wanted.is_none() {
            search.found = Waiting::default();
        }
    }

    /// The frames in which the messages that wait for sessions have to be known.
    pub fn frames_to_search(&self) -> Option<Range<u64>> {
        self.search.wanted.clone()
    }

    /// Handles the result of the search so far.
    pub fn handle_waiting<T>(&mut self, found: Waiting, out: &mut Outbox<T>) {
        if self.search.wanted.is_some() && self.search.found != found {
            self.search.found = found;
            self.request_report(out);
        }
    }

    /// The batches that the store has to keep in thinned partitions, if they have changed.
    pub fn poll_kept(&mut self, replica: &Replica) -> Option<KeptBatches> {
        let (state, search) = (&replica.state, &mut self.search);
        let mut kept = KeptBatches::new();
        for (&tp, found) in &search.found.batches {
            let below = found
                .below
                .min(state.partition(tp).map_or(0, |it| it.start));
            if state.first_stored(tp) < below {
                let batches = found.batches.clone();
                kept.insert(tp, Kept { below, batches });
            }
        }
        (kept != search.kept).then(|| {
            search.kept.clone_from(&kept);
            kept
        })
    }
}
