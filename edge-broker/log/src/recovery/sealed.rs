//! Verifies the frames in sealed slices that have to be replayed at start-up.
//!
//! Frames after the checkpoint are replayed, so they are read here before the store accepts writes.
//! Missing frames are reported, and the loss starts a new incarnation, because the offsets of a
//! frame that cannot be applied would be assigned twice. The rest of the slice is copied, and the
//! original is quarantined.
//!
//! Frames before the checkpoint are verified only when they are read. This runs when a store is
//! opened, after `judge`.

use std::sync::Arc;

use super::Recovering;
use super::piece::{Content, Piece, Salvage};
use super::rebuild::{Built, lost_frame};
use crate::copy::{self, Plan};
use crate::loss::lost_frames;
use crate::opened::Closed;
use crate::scan::{self, Meta, Scanned};
use crate::secret::Secret;
use crate::slice_index::{self, SliceIndex, Summary};
use crate::{Disk, DiskError, LostRange, Seen, retry, value};

/// Reads the frames after the checkpoint in sealed slices. Marks damaged slices for salvage, and
/// returns the losses.
pub fn check<D: Disk>(
    disk: &D,
    secret: Secret,
    checkpoint_index: u64,
    pieces: &mut [Piece],
) -> Result<Vec<LostRange>, DiskError> {
    let mut lost = Vec::new();
    let mut void_from = u64::MAX;
    for piece in pieces.iter_mut().rev() {
        if let Content::Sealed(summary) = &piece.content {
            let end = summary.void_from.min(void_from);
            let slice = ReplayRange {
                number: piece.number,
                summary,
                first: summary.first_index.max(checkpoint_index + 1),
                end: end.min(summary.last_index + 1),
                void_from: end,
            };
            if let Some((salvage, loss_found)) = slice.verify(disk, secret)? {
                piece.salvage = Some(salvage);
                lost.extend(loss_found);
            }
        }
        void_from = void_from.min(piece.voids_from());
    }
    lost.reverse();
    Ok(lost)
}

/// A sealed slice, and the range `first..end` of its indexes that must be replayed.
struct ReplayRange<'a> {
    number: u64,
    summary: &'a Summary,
    first: u64,
    end: u64,
    /// The index from which later slices have overwritten this one.
    void_from: u64,
}

impl ReplayRange<'_> {
    /// Returns the slice's readable frames and its losses, or `None` if it is intact.
    fn verify<D: Disk>(
        &self,
        disk: &D,
        secret: Secret,
    ) -> Result<Option<(Salvage, Option<LostRange>)>, DiskError> {
        // The frames of a rewritten slice are no longer complete Raft entries.
        if self.first >= self.end || self.summary.reduced {
            return Ok(None);
        }
        let index = slice_index::load(disk, self.number)?.map(Arc::new);
        if let Some(index) = &index
            && self.is_readable(disk, secret, index)?
        {
            return Ok(None);
        }
        log::error!(
            "slices/{} is damaged, so the gateway reads what is left of it",
            self.number
        );
        let scanned = scan::scan_at_start(disk, self.number, secret)?;
        let kept = match &index {
            Some(index) => indexed_frames(index, &scanned),
            None => scanned.accepted_up_to(self.summary.last_sequence),
        };
        let lost = match &index {
            Some(index) => lost_frames(self.number, index, |frame| {
                let is_kept = kept.binary_search_by_key(&frame.sequence, |kept| kept.sequence);
                frame.index < self.void_from && is_kept.is_err()
            }),
            None => self.lost_indexes(&kept),
        };
        // Without an index, a search for a frame would fail at the unreadable part.
        let is_intact = lost.is_none() && (index.is_some() || scanned.seen == Seen::All);
        Ok((!is_intact).then_some((Salvage { scanned, kept }, lost)))
    }

    /// Whether every frame that must be replayed can be read.
    fn is_readable<D: Disk>(
        &self,
        disk: &D,
        secret: Secret,
        index: &Arc<SliceIndex>,
    ) -> Result<bool, DiskError> {
        let open = || Closed::open(disk, self.number, secret, Some(Arc::clone(index)));
        let Ok(slice) = DiskError::unless_denied(retry::attempt_io(disk, open))? else {
            return Ok(false);
        };
        let is_needed = |index: u64| (self.first..self.end).contains(&index);
        for frame in index.frames.iter().filter(|frame| is_needed(frame.index)) {
            let read = || value::read_frame(&slice, frame.sequence);
            if DiskError::unless_denied(retry::attempt_io(disk, read))?.is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Finds the missing frames of a slice whose index is lost. This relies on the Raft indexes in
    /// a slice being consecutive.
    fn lost_indexes(&self, kept: &[Meta]) -> Option<LostRange> {
        let is_lost = |index: &u64| kept.iter().all(|frame| frame.envelope.index != *index);
        let mut lost = (self.first..self.end).filter(is_lost);
        let first_index = lost.next()?;
        Some(LostRange {
            first_index,
            last_index: lost.next_back().unwrap_or(first_index),
            partitions: Vec::new(),
            cause: format!(
                "damaged frames in slice {}, whose index is gone",
                self.number
            ),
        })
    }
}

/// Returns the scanned frames that are listed in `index`.
fn indexed_frames(index: &SliceIndex, scanned: &Scanned) -> Vec<Meta> {
    let sequences: Vec<u64> = index.frames.iter().map(|frame| frame.sequence).collect();
    scanned.among(&sequences).copied().collect()
}

impl<D: Disk> Recovering<D> {
    /// Copies what is left of a sealed slice; where that does not work now, upkeep does it.
    pub(super) fn copy_sealed(
        &mut self,
        built: &mut Built<D>,
        number: u64,
        summary: &Summary,
        salvage: &Salvage,
    ) -> Result<(), DiskError> {
        let plan = Plan::of(number, summary, built.next_number);
        let mut lost = Vec::new();
        let read = |frame: &Meta| {
            let read = DiskError::unless_denied(salvage.read(&self.disk, number, frame));
            let read = read.map(|read| read.map_err(|error| lost.push(lost_frame(frame, &error))));
            read.map(Result::ok).transpose()
        };
        let mut frames = salvage.kept.iter().filter_map(read);
        let copied = copy::write(&self.disk, self.secret, &plan, &mut frames);
        self.lost.extend(lost);
        match self.take_copy(built, number, copied)? {
            true => Ok(()),
            false => self.serve_sealed(built, number, summary, salvage),
        }
    }

    /// Adds the surviving frames to the catalogue as an unsealed slice, until upkeep has copied
    /// them.
    fn serve_sealed(
        &self,
        built: &mut Built<D>,
        number: u64,
        summary: &Summary,
        salvage: &Salvage,
    ) -> Result<(), DiskError> {
        let read = |frame| {
            let read = DiskError::unless_denied(salvage.read(&self.disk, number, frame));
            read.map(Result::ok).transpose()
        };
        let frames = salvage.kept.iter().filter_map(read);
        let file_bytes = self.disk.slice_bytes(number);
        built.list(number, file_bytes, frames)?;
        built.catalog.void_before(number, summary.voids_from);
        if let Some(entry) = built.catalog.get_mut(number) {
            entry.damaged = true;
            let listed = &mut entry.summary;
            listed.continues = summary.continues;
            listed.last_sequence = summary.last_sequence;
            listed.void_from = listed.void_from.min(summary.void_from);
            listed.voids_from = summary.voids_from;
            listed.replaces.clone_from(&summary.replaces);
        }
        Ok(())
    }
}
