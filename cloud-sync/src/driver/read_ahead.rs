//! Holds the next pieces of waiting partitions that were read along with another partition.
//!
//! The core asks for one partition after the other. If the backlog has a commit for each message,
//! the partitions share their packs, and [`Site::read_together`] unpacks these once for all.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use edge_site::{Held, Piece, Site, TopicPartition};

/// The most that is read of each partition. It still makes a batch that compresses well.
const PIECE_BYTES_MAX: usize = 128 << 10;
/// The most memory for all pieces. They also take at most a quarter of the forwarder's budget.
const BYTES_MAX: usize = 12 << 20;
/// The memory of a small batch is about this multiple of its stored size.
const MEMORY_FACTOR: usize = 2;
/// Pieces that nobody has taken by then are dropped, as when the link is down.
const KEPT: Duration = Duration::from_secs(60);

pub(super) struct ReadAhead {
    pieces: HashMap<TopicPartition, Piece>,
    memory: Held,
    filled_at: Instant,
}

impl ReadAhead {
    pub fn new(site: &Site) -> ReadAhead {
        ReadAhead {
            pieces: HashMap::new(),
            memory: Held::of(site.memory().forwarder()),
            filled_at: Instant::now(),
        }
    }

    /// Returns a partition's piece from an offset on, if it has been or can be read together with
    /// those of the `waiting` partitions.
    pub async fn take(
        &mut self,
        site: &Site,
        (tp, from): (TopicPartition, i64),
        waiting: Vec<(TopicPartition, i64)>,
        bytes_max: usize,
    ) -> Option<Piece> {
        if !self.pieces.contains_key(&tp) {
            self.fill(site, (tp, from), waiting, bytes_max.min(PIECE_BYTES_MAX))
                .await;
        }
        let piece = self.pieces.remove(&tp);
        self.charge();
        // Records that retention has removed meanwhile count as lost, so they must not be sent.
        let is_kept = site.marks(tp).is_some_and(|marks| marks.start <= from);
        piece.filter(|piece| piece.offsets.start == from && is_kept)
    }

    async fn fill(
        &mut self,
        site: &Site,
        first: (TopicPartition, i64),
        mut waiting: Vec<(TopicPartition, i64)>,
        piece_bytes: usize,
    ) {
        let bytes_max = BYTES_MAX.min(site.memory().forwarder().bytes_max() / 4);
        let count = bytes_max.saturating_sub(self.memory.bytes()) / (MEMORY_FACTOR * piece_bytes);
        waiting.retain(|(tp, _)| *tp != first.0 && !self.pieces.contains_key(tp));
        waiting.insert(0, first);
        waiting.truncate(count);
        if waiting.len() > 1 {
            self.pieces
                .extend(site.read_together(waiting, piece_bytes).await);
            self.filled_at = Instant::now();
        }
    }

    pub fn drop_outdated(&mut self) {
        if !self.pieces.is_empty() && self.filled_at.elapsed() > KEPT {
            self.pieces.clear();
            self.charge();
        }
    }

    fn charge(&mut self) {
        let stored: usize = self.pieces.values().map(|piece| piece.read_bytes).sum();
        self.memory.set(MEMORY_FACTOR * stored);
    }
}
