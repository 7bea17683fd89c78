//! The log as of one frame: its topics, its routes, and the transactions that were open.

use std::sync::Arc;

use edge_log::{SliceSpan, StoredLog};
use edge_site::state::State;
use edge_site::{Aborted, RecordBatch, Site, TopicPartition, TopicTable};
use routes::Routes;

use crate::History;

/// The log cannot be read, because the gateway is stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopping;

impl std::fmt::Display for Stopping {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the gateway is stopping")
    }
}

impl std::error::Error for Stopping {}

/// The moment as of which a reader sees the log.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) history: History,
    /// The last frame that is visible.
    pub(crate) frame: u64,
    /// Whether later frames must not even show in last values.
    pub(crate) is_rewound: bool,
    pub(crate) topics: Arc<TopicTable>,
    pub(crate) routes: Arc<Routes>,
    /// The partition, the producer and the first offset of each open transaction.
    open: Arc<[(TopicPartition, i64, i64)]>,
}

impl History {
    /// Takes a snapshot of all that is committed now.
    pub async fn snapshot(&self) -> Result<Snapshot, Stopping> {
        Ok(self.snapshot_with(|_| ()).await?.0)
    }

    /// Like `snapshot`, and runs a query on the site's state of the same moment.
    pub async fn snapshot_with<A: Send + 'static>(
        &self,
        query: impl FnOnce(&State) -> A + Send + 'static,
    ) -> Result<(Snapshot, A), Stopping> {
        let asked = self.site().ask(move |state| {
            let all = &state.transactions;
            let begin = |(tp, producer)| Some((tp, producer, all.open_at(tp, producer)?));
            let open = all.open().filter_map(begin).collect();
            (state.applied_index, open, query(state))
        });
        let (frame, open, answer) = asked.await.map_err(|_| Stopping)?;
        let snapshot = Snapshot {
            frame,
            open,
            ..self.following()
        };
        Ok((snapshot, answer))
    }

    /// The snapshot for a reader that is given only committed frames and transactions.
    pub(crate) fn following(&self) -> Snapshot {
        Snapshot {
            history: self.clone(),
            frame: u64::MAX,
            is_rewound: false,
            topics: self.site().topics(),
            routes: (self.0.routes)(),
            open: Arc::new([]),
        }
    }
}

impl Snapshot {
    /// The log as it was before a frame, as far as retention has left it.
    pub fn before(mut self, frame: u64) -> Snapshot {
        self.frame = self.frame.min(frame.saturating_sub(1));
        self.is_rewound = true;
        self
    }

    pub(crate) fn site(&self) -> &Site {
        self.history.site()
    }

    pub(crate) fn log(&self) -> Result<Arc<dyn StoredLog>, Stopping> {
        self.site().stored_log().ok_or(Stopping)
    }

    /// Whether the topics and the routes are still the same.
    pub(crate) fn is_current(&self) -> bool {
        Arc::ptr_eq(&self.topics, &self.site().topics())
            && Arc::ptr_eq(&self.routes, &(self.history.0.routes)())
    }

    /// Whether a batch has records that count, which those of open and aborted transactions do not.
    pub(crate) fn counts(&self, tp: TopicPartition, batch: &RecordBatch) -> bool {
        let header = batch.header();
        if !header.is_transactional() {
            return true;
        }
        let (producer, offset) = (header.producer_id, header.base_offset);
        let is_open = |&(at, id, first): &_| (at, id) == (tp, producer) && first <= offset;
        let has_batch = |aborted: &Aborted| {
            aborted.producer_id == producer
                && (aborted.first_offset..aborted.marker_offset).contains(&offset)
        };
        let aborted = self.site().aborted(tp, offset, batch.next_offset());
        !header.is_control() && !self.open.iter().any(is_open) && !aborted.iter().any(has_batch)
    }

    /// The last frame of which it is final which records count.
    pub(crate) fn stable_frame(&self, log: &dyn StoredLog) -> u64 {
        let open = Vec::from_iter(self.open.iter().map(|&(tp, _, first)| (tp, first)));
        match log.first_frame(&open, i64::MIN) {
            Ok(Some(first)) => self.frame.min(first.saturating_sub(1)),
            Ok(None) => self.frame,
            Err(_) => 0,
        }
    }

    /// The slices from a frame on. The last one ends with the snapshot, or later.
    pub(crate) fn slices(&self, log: &dyn StoredLog, from: u64) -> Vec<SliceSpan> {
        let mut slices = log.slices(from..=self.frame);
        // On a disk that takes no write, the end of the log can be in memory only.
        let next = slices.last().map_or(from, |last| last.frames.end() + 1);
        if next <= self.frame {
            slices.push(SliceSpan {
                number: u64::MAX,
                frames: next..=self.frame,
                sealed_at: None,
            });
        }
        slices
    }
}
