//! Holds the next pieces of waiting partitions that were read along with another partition.
//!
//! The core asks for one partition after the other. If the backlog has a commit for each message,
//! the partitions share their packs, and [`Site::read_together`] unpacks these once for all.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use edge_site::{Held, Piece, Site, TopicPartition};

/// About so much is read of each partition, which is some hundred small messages.
const PIECE_BYTES: usize = 64 << 10;
/// The memory of a small batch is about this multiple of its stored size.
const MEMORY_FACTOR: usize = 2;
/// All is forgotten when nothing was taken for this long, as when the link is down.
const KEPT: Duration = Duration::from_secs(60);

/// A partition, and the offset from which it is read.
type Start = (TopicPartition, i64);

pub(super) struct ReadAhead {
    pieces: HashMap<TopicPartition, Piece>,
    /// The offset of each partition's last read. The core names it until that read has ended.
    begun: HashMap<TopicPartition, i64>,
    memory: Held,
    used_at: Instant,
}

impl ReadAhead {
    pub fn new(site: &Site) -> ReadAhead {
        ReadAhead {
            pieces: HashMap::new(),
            begun: HashMap::new(),
            memory: Held::of(site.memory().forwarder()),
            used_at: Instant::now(),
        }
    }

    /// Returns a partition's piece from an offset on, if it has been or can be read together with
    /// those of the `waiting` partitions.
    pub async fn take(&mut self, site: &Site, start: Start, waiting: Vec<Start>) -> Option<Piece> {
        let (tp, from) = start;
        self.begun.insert(tp, from);
        if !self.pieces.contains_key(&tp) {
            self.fill(site, start, waiting).await;
        }
        let piece = self.pieces.remove(&tp);
        self.used_at = Instant::now();
        self.charge();
        // Records that retention has removed meanwhile count as lost, so they must not be sent.
        let is_kept = site.marks(tp).is_some_and(|marks| marks.start <= from);
        piece.filter(|piece| piece.offsets.start == from && is_kept)
    }

    /// The pieces take at most half of the forwarder's memory.
    async fn fill(&mut self, site: &Site, first: Start, mut starts: Vec<Start>) {
        let bytes_max = site.memory().forwarder().bytes_max() / 2;
        let count = bytes_max.saturating_sub(self.memory.bytes()) / (MEMORY_FACTOR * PIECE_BYTES);
        starts
            .retain(|(tp, from)| !self.pieces.contains_key(tp) && self.begun.get(tp) < Some(from));
        starts.insert(0, first);
        starts.truncate(count);
        if starts.len() > 1 {
            self.pieces
                .extend(site.read_together(starts, PIECE_BYTES).await);
        }
    }

    pub fn forget_if_unused(&mut self) {
        if self.used_at.elapsed() > KEPT {
            self.pieces.clear();
            self.begun.clear();
            self.charge();
        }
    }

    fn charge(&mut self) {
        let stored: usize = self.pieces.values().map(|piece| piece.read_bytes).sum();
        self.memory.set(MEMORY_FACTOR * stored);
    }
}
