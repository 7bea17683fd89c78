//! Handles lost or unreadable checkpoints at start-up, and the entries that only they covered.
//!
//! Each checkpoint is stored twice, and retention waits for the second copy, so this takes two
//! damaged files. If the previous checkpoint is intact, the store starts from it and reports the
//! entries missing in between.
//!
//! If no checkpoint is left and the log was trimmed, the topics are unknown, and retention would
//! treat every record as belonging to a deleted topic. All slices and checkpoints are then
//! quarantined for manual recovery, and the log starts empty.

use super::Recovering;
use super::inventory::Unwanted;
use super::piece::{Content, Piece};
use crate::catalog::{Catalog, SliceEntry};
use crate::{Disk, LostRange, checkpoint};

/// Whether the log still has entry 1, so that all state can be rebuilt without a checkpoint.
pub fn begins_at_first(pieces: &[Piece]) -> bool {
    let first_index = |piece: &Piece| match &piece.content {
        _ if piece.is_reduced() => None,
        Content::Sealed(summary) => Some(summary.first_index),
        Content::Scanned { scanned, .. } => scanned.frames.iter().map(|f| f.envelope.index).min(),
    };
    pieces
        .iter()
        .filter_map(first_index)
        .any(|first| first == 1)
}

/// Quarantines all slices, and then the checkpoints. Returns their new paths and the loss.
pub fn quarantine_log<D: Disk>(
    disk: &D,
    pieces: &mut Vec<Piece>,
    unwanted: &mut Unwanted,
) -> (Vec<String>, LostRange) {
    let last_index = pieces.iter().map(Piece::last_index).max().unwrap_or(0);
    let mut moved = Vec::new();
    for piece in pieces.drain(..) {
        match piece.is_empty() && !piece.damaged {
            true => unwanted.remove(disk, piece.number),
            false => moved.extend(unwanted.quarantine(disk, piece.number)),
        }
    }
    // The checkpoints go last. A start that found slices but no checkpoint files would treat the
    // records as dead.
    if unwanted.to_quarantine.is_empty() {
        match checkpoint::quarantine_all(disk) {
            Ok(names) => moved.extend(names),
            Err(error) => log::error!("checkpoints are not moved aside yet: {error}"),
        }
    }
    let lost = LostRange {
        first_index: 1.min(last_index),
        last_index,
        partitions: Vec::new(),
        cause: "no checkpoint can be read and the log was trimmed, so its topics are unknown; \
                all slices are in quarantine"
            .into(),
    };
    (moved, lost)
}

impl<D: Disk> Recovering<D> {
    /// Reports the entries missing between the checkpoint and the start of the log. If the newest
    /// slice belongs to a different incarnation than the first one after the hole, an earlier start
    /// has already reported them.
    pub(super) fn note_hole(&mut self, catalog: &Catalog) {
        let covered = self
            .checkpoint
            .as_ref()
            .map_or(0, |checkpoint| checkpoint.index);
        let hole = covered + 1..catalog.first_index;
        let after_hole = catalog.slices().find(|entry| !entry.summary.reduced);
        let newest = catalog.slices().next_back();
        let writer = |entry: &SliceEntry| entry.summary.store_id;
        let was_reported = after_hole.map(writer) != newest.map(writer);
        let is_listed = self.lost.iter().any(|lost| lost.first_index <= hole.start);
        if hole.is_empty() || was_reported || is_listed {
            return;
        }
        self.lost.push(LostRange {
            first_index: hole.start,
            last_index: hole.end - 1,
            partitions: Vec::new(),
            cause: "the checkpoint that stood for them cannot be read; topics created there are \
                    unknown"
                .into(),
        });
    }
}
