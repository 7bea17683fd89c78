//! Puts the log together again, slice by slice in write order.
//!
//! ```text
//! sealed ──> catalog          newest ──> opened for appends
//! others ──> catalog, frame by frame     damaged ──> copied, original to quarantine
//! ```
//! `judge` has already decided which frames belong to the log. This runs once for each slice when a
//! store is opened.

use std::sync::Arc;

use super::Recovering;
use super::piece::{Content, Piece};
use crate::catalog::Catalog;
use crate::copy::{self, Plan};
use crate::scan::{Found, Meta};
use crate::shared::Held;
use crate::slice_index::{self, SliceIndex, Summary};
use crate::store::{Active, Leftover};
use crate::value::{self, Values};
use crate::written::Written;
use crate::{Disk, DiskError, LostRange};

/// sled reads all of a slice into memory to open it. Above this size, a new slice costs less.
const REOPENED_BYTES_MAX: u64 = 1 << 20;

impl<D: Disk> Recovering<D> {
    /// Adds all slices to the log. Writing continues in the newest one, unless a tail must be
    /// copied first, or a new incarnation begins (all writes of a slice have the same store id).
    pub(super) fn rebuild(&mut self, pieces: Vec<Piece>) -> Result<Built<D>, DiskError> {
        let mut built = Built {
            catalog: Catalog::default(),
            active: None,
            held: Vec::new(),
            leftovers: Vec::new(),
            last_crc: 0,
            next_number: self.next_number,
        };
        let newest = pieces.iter().rposition(|piece| !piece.is_empty());
        for (at, piece) in pieces.into_iter().enumerate() {
            // After an unfinished import, new entries go to a new slice. That is how the next start
            // can see that the import was abandoned.
            let is_last = self.tail.is_empty() && self.imported.slices.is_empty();
            let may_resume = Some(at) == newest && is_last && !self.is_new_incarnation();
            self.add_piece(&mut built, piece, may_resume)?;
        }
        Ok(built)
    }

    /// Adds one slice to the log. `may_resume` allows writing to continue in it.
    fn add_piece(
        &mut self,
        built: &mut Built<D>,
        piece: Piece,
        may_resume: bool,
    ) -> Result<(), DiskError> {
        if piece.is_empty() {
            // The slice was created in advance, and may never have been synced.
            match piece.damaged {
                true => self.quarantine(piece.number),
                false => self.unwanted.remove(&self.disk, piece.number),
            }
            return Ok(());
        }
        let file_bytes = self.disk.slice_bytes(piece.number);
        match piece.content {
            Content::Sealed(summary) => match &piece.salvage {
                None => built.add_sealed(piece.number, *summary, file_bytes),
                Some(salvage) => return self.copy_sealed(built, piece.number, &summary, salvage),
            },
            // The slice may hold the tail, so it cannot be removed until the tail is copied.
            Content::Scanned { ref accepted, .. } if accepted.is_empty() => {
                built.leftovers.push(Leftover {
                    number: piece.number,
                    quarantine: piece.damaged,
                });
            }
            Content::Scanned { .. } => return self.reopen(built, &piece, may_resume, file_bytes),
        }
        Ok(())
    }

    /// Adds an unsealed slice to the catalogue. The newest slice is reopened for writing if it is
    /// small. A damaged slice is copied.
    fn reopen(
        &mut self,
        built: &mut Built<D>,
        piece: &Piece,
        may_resume: bool,
        file_bytes: u64,
    ) -> Result<(), DiskError> {
        let number = piece.number;
        if piece.damaged {
            return self.salvage(built, piece, file_bytes);
        }
        let is_journaled = piece.journal().is_some();
        let is_plain = piece.poisoned_at.is_none() && !is_journaled && !piece.is_reduced();
        if may_resume && is_plain && piece.data_bytes() <= REOPENED_BYTES_MAX {
            return self.resume_writing(built, piece, file_bytes);
        }
        let frames = piece.frames(&self.disk);
        let listed = built.list(number, file_bytes, frames);
        if DiskError::unless_denied(listed)?.is_err() {
            built.catalog.remove(number);
            return self.salvage(built, piece, file_bytes);
        }
        if let Some(entry) = built.catalog.get_mut(number) {
            entry.summary.reduced = piece.is_reduced();
            // Upkeep later copies a slice that has either flag.
            entry.poisoned = piece.poisoned_at.is_some();
            entry.journaled = is_journaled;
        }
        Ok(())
    }

    /// Reopens the newest slice for writing. If sled recovers less than the scan found, the frames
    /// are copied from memory to a new slice. On a read-only filesystem the slice is left as it is,
    /// and the next write begins a new one.
    fn resume_writing(
        &mut self,
        built: &mut Built<D>,
        piece: &Piece,
        file_bytes: u64,
    ) -> Result<(), DiskError> {
        let number = piece.number;
        let frames: Result<Vec<Found>, DiskError> = piece.frames(&self.disk).collect();
        let Ok(frames) = DiskError::unless_denied(frames)? else {
            return self.salvage(built, piece, file_bytes);
        };
        let Content::Scanned { scanned, .. } = &piece.content else {
            return Ok(());
        };
        let lengths = frames
            .iter()
            .map(|frame| value::stored_bytes(frame.data.len()) as u64);
        let stored_bytes: u64 = lengths.sum();
        let opened = open_slice(&self.disk, number).and_then(|engine| {
            let slice = Written::new(engine, self.secret, scanned.packs());
            let has_all = frames.iter().try_for_each(|frame| has_frame(&slice, frame));
            has_all.map(|()| Arc::new(slice))
        });
        let mut frames = frames.into_iter().map(Ok);
        match DiskError::unless_denied(opened)? {
            Err(DiskError::ReadOnly) => built.list(number, file_bytes, frames)?,
            Err(DiskError::Full) => {
                // The slice is not damaged, but a write to it has failed, so upkeep copies it.
                built.list(number, file_bytes, frames)?;
                if let Some(entry) = built.catalog.get_mut(number) {
                    entry.poisoned = true;
                }
            }
            Ok(slice) => {
                built.list(number, file_bytes, frames)?;
                built.held.push((number, Arc::clone(&slice)));
                built.active = Some(Active {
                    number,
                    journal: None,
                    journaled_bytes: 0,
                    stored_bytes: stored_bytes.max(slice.bytes()).min(self.config.slice_bytes),
                    slice,
                    begun: true,
                    listed: true,
                    continues: self.last_durable,
                });
            }
            Err(error) => {
                log::error!(
                    "slices/{number} is damaged, so its messages are copied to a new file: {error}"
                );
                self.copy(built, piece, file_bytes, &mut frames)?;
            }
        }
        Ok(())
    }

    /// Copies what is left of a damaged slice, then quarantines the original. If there is a tail
    /// still to be copied, this is left to upkeep, because the tail may be in this slice.
    fn salvage(
        &mut self,
        built: &mut Built<D>,
        piece: &Piece,
        file_bytes: u64,
    ) -> Result<(), DiskError> {
        if !self.tail.is_empty() {
            return self.serve_damaged(built, piece, file_bytes);
        }
        let Content::Scanned {
            scanned, accepted, ..
        } = &piece.content
        else {
            return Ok(());
        };
        let (mut read, mut lost) = (Vec::new(), Vec::new());
        for frame in scanned.among(accepted) {
            let found = scanned.read_with_retries(&self.disk, piece.number, frame.sequence);
            match DiskError::unless_denied(found)? {
                Ok(found) => read.push(found),
                Err(error) => lost.push(lost_frame(frame, &error)),
            }
        }
        if self.copy(built, piece, file_bytes, &mut read.into_iter().map(Ok))? {
            self.lost.extend(lost);
        }
        Ok(())
    }

    /// Copies `frames` to a new slice that replaces `piece`. Returns `false` if that fails, in
    /// which case upkeep retries it.
    fn copy(
        &mut self,
        built: &mut Built<D>,
        piece: &Piece,
        file_bytes: u64,
        frames: &mut dyn Iterator<Item = Result<Found, DiskError>>,
    ) -> Result<bool, DiskError> {
        let Some(plan) = salvage_plan(piece, built.next_number) else {
            return Ok(false);
        };
        let copied = copy::write(&self.disk, self.secret, &plan, frames);
        let is_copied = self.take_copy(built, piece.number, copied)?;
        if !is_copied {
            self.serve_damaged(built, piece, file_bytes)?;
        }
        Ok(is_copied)
    }

    /// Adds the copy of a slice to the log and quarantines the original. Returns `false` if the
    /// copy failed.
    pub(super) fn take_copy(
        &mut self,
        built: &mut Built<D>,
        original: u64,
        copied: Result<Option<(Summary, SliceIndex)>, DiskError>,
    ) -> Result<bool, DiskError> {
        let number = built.next_number;
        built.next_number += 1;
        match DiskError::unless_denied(copied)? {
            Ok(copied) => {
                if let Some((summary, _)) = copied {
                    built.add_sealed(number, summary, self.disk.slice_bytes(number));
                }
                self.quarantine(original);
                Ok(true)
            }
            Err(error) => {
                log::error!(
                    "slices/{original} is damaged and cannot be copied now, the gateway tries it \
                     again; check the disk and its free space: {error}"
                );
                self.unwanted.to_remove.push(number);
                Ok(false)
            }
        }
    }

    /// Adds a damaged slice to the catalogue as it is, for upkeep to copy later. Frames that cannot
    /// be read now are indexed too, so that upkeep either copies them or reports them as lost.
    fn serve_damaged(
        &self,
        built: &mut Built<D>,
        piece: &Piece,
        file_bytes: u64,
    ) -> Result<(), DiskError> {
        let Content::Scanned {
            scanned, accepted, ..
        } = &piece.content
        else {
            return Ok(());
        };
        let mut frames = scanned.among(accepted).map(|frame| {
            let read = scanned.read_with_retries(&self.disk, piece.number, frame.sequence);
            Ok(DiskError::unless_denied(read)?.unwrap_or_else(|error| {
                log::error!(
                    "some messages in slices/{} cannot be read now, all others are served; check \
                     the disk: {error}",
                    piece.number
                );
                frame.without_data()
            }))
        });
        built.list(piece.number, file_bytes, &mut frames)?;
        if let Some(entry) = built.catalog.get_mut(piece.number) {
            entry.summary.reduced = piece.is_reduced();
            entry.damaged = true;
        }
        Ok(())
    }

    pub(super) fn quarantine(&mut self, number: u64) {
        let moved = self.unwanted.quarantine(&self.disk, number);
        self.quarantined.extend(moved);
    }
}

/// Describes the loss of a frame that the scan found, but that can no longer be read.
pub fn lost_frame(frame: &Meta, error: &DiskError) -> LostRange {
    LostRange {
        first_index: frame.envelope.index,
        last_index: frame.envelope.index,
        partitions: Vec::new(),
        cause: format!("write {} cannot be read any more: {error}", frame.sequence),
    }
}

/// Plans a copy of the accepted frames of a scanned slice.
fn salvage_plan(piece: &Piece, number: u64) -> Option<Plan> {
    let Content::Scanned {
        scanned, covers, ..
    } = &piece.content
    else {
        return None;
    };
    let header = scanned.header.as_ref();
    Some(Plan {
        number,
        store_id: header.map_or(0, |header| header.store_id),
        continues: piece.continues(),
        covers: *covers,
        replaces: vec![piece.number],
        reduced: scanned.is_reduced(),
        voids_from: u64::MAX,
        void_from: u64::MAX,
    })
}

/// The log that is being rebuilt.
pub struct Built<D: Disk> {
    pub catalog: Catalog,
    pub active: Option<Active<D>>,
    pub held: Vec<(u64, Held<D>)>,
    /// Slices without any accepted frame.
    pub leftovers: Vec<Leftover>,
    pub last_crc: u32,
    pub next_number: u64,
}

impl<D: Disk> Built<D> {
    pub fn add_sealed(&mut self, number: u64, summary: Summary, file_bytes: u64) {
        self.catalog.void_before(number, summary.voids_from);
        self.catalog.last_index = summary.last_index;
        self.catalog.add(number, summary, None, file_bytes);
    }

    /// Adds a slice that is not sealed, frame by frame.
    pub fn list(
        &mut self,
        number: u64,
        file_bytes: u64,
        frames: impl Iterator<Item = Result<Found, DiskError>>,
    ) -> Result<(), DiskError> {
        let mut listed = false;
        for frame in frames {
            let frame = frame?;
            if !std::mem::replace(&mut listed, true) {
                let summary = Summary {
                    first_sequence: frame.sequence,
                    ..slice_index::empty_summary(frame.envelope.store_id, frame.envelope.previous)
                };
                let index = Some(SliceIndex::default());
                self.catalog.add(number, summary, index, file_bytes);
            }
            self.last_crc = frame.crc;
            let kind = frame.envelope.kind;
            self.catalog
                .push(number, frame.location(), kind, &frame.data);
        }
        Ok(())
    }
}

/// Opens a slice. Opening writes, so on a full disk the ballast is given up to free space.
fn open_slice<D: Disk>(disk: &D, number: u64) -> Result<D::Slice, DiskError> {
    match disk.open_slice(number) {
        Err(DiskError::Full) => {
            crate::space::give_up_ballast_file(disk)?;
            disk.open_slice(number)
        }
        result => result,
    }
}

/// Checks that the engine has the first and last part of a frame, because its recovery may stop in
/// the middle of one.
fn has_frame(slice: &impl Values, frame: &Found) -> Result<(), DiskError> {
    let sequence = frame.sequence;
    for part in [0, frame.envelope.parts() - 1] {
        if slice.get(sequence, part)?.is_none() {
            return Err(DiskError::Damaged(format!("write {sequence} is not found")));
        }
    }
    Ok(())
}
