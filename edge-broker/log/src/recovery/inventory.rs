//! Takes the inventory of the slices on the disk. It reads the summary of each sealed slice, and
//! scans the others.
//!
//! It removes unfinished copies that a crash left, and originals whose copy is finished. `judge`
//! then decides which of the remaining frames belong to the log. This runs once, when a store is
//! opened.

use super::piece::{Content, Piece};
use crate::scan;
use crate::secret::Secret;
use crate::store::poison_file;
use crate::{Disk, DiskError, Seen, retry, slice_index};

/// The slices of the folder.
pub struct Inventory {
    /// The slices in write order.
    pub pieces: Vec<Piece>,
    pub unwanted: Unwanted,
    /// The slices whose folders are not synced yet. `None` means that all folders still need a
    /// sync.
    pub unsynced: Option<Vec<u64>>,
    /// The first number that no slice has, not even one that is unwanted.
    pub next_number: u64,
}

/// Slices that are not part of the log, but could not be removed or quarantined. Upkeep retries
/// them.
#[derive(Default)]
pub struct Unwanted {
    pub to_remove: Vec<u64>,
    pub to_quarantine: Vec<u64>,
}

impl Unwanted {
    /// Removes a slice that nobody needs.
    pub fn remove<D: Disk>(&mut self, disk: &D, number: u64) {
        if let Err(error) = disk.remove_slice(number) {
            log::warn!(
                "slices/{number} is not needed any more and cannot be removed, the gateway tries \
                 again later: {error}"
            );
            self.to_remove.push(number);
        }
    }

    /// Quarantines a damaged slice, and returns its new path if that succeeds.
    pub fn quarantine<D: Disk>(&mut self, disk: &D, number: u64) -> Option<String> {
        let moved = disk.quarantine_slice(number);
        if let Err(error) = &moved {
            log::error!(
                "slices/{number} cannot be moved to quarantine/, the gateway tries again later: \
                 {error}"
            );
            self.to_quarantine.push(number);
        }
        moved.ok()
    }
}

/// Takes the inventory of all slices on the disk.
pub fn take<D: Disk>(disk: &D, secret: Secret) -> Result<Inventory, DiskError> {
    let numbers = disk.slice_numbers()?;
    let mut inventory = Inventory {
        pieces: Vec::with_capacity(numbers.len()),
        unwanted: Unwanted::default(),
        unsynced: None,
        next_number: numbers.last().map_or(1, |last| last + 1),
    };
    let found = numbers.iter().map(|number| piece(disk, secret, *number));
    let found: Vec<Piece> = found.collect::<Result<_, DiskError>>()?;
    // Copies must be durable before the slices that they replace are removed.
    inventory.unsynced = sync_names(disk, &found);
    let unfinished = found
        .iter()
        .filter(|piece| is_unfinished_copy(piece, &found));
    let unfinished: Vec<u64> = unfinished.map(|piece| piece.number).collect();
    for piece in found {
        match unfinished.contains(&piece.number) {
            true => inventory.unwanted.remove(disk, piece.number),
            false => inventory.pieces.push(piece),
        }
    }
    drop_replaced(disk, &mut inventory);
    inventory
        .pieces
        .sort_by_key(|piece| (piece.order(), piece.number));
    drop_duplicates(disk, &mut inventory);
    Ok(inventory)
}

/// Syncs the directory entries of slices, because an earlier process's last changes may be only in
/// the cache. Returns the slices that still need a sync.
///
/// Unsealed slices, and copies whose originals still exist, are synced now. The others cost a sync
/// each, and there may be hundreds, so they are left to upkeep, which removes nothing until they
/// are synced. On failure this returns `None`, and upkeep syncs everything later.
fn sync_names<D: Disk>(disk: &D, found: &[Piece]) -> Option<Vec<u64>> {
    let is_there = |number: &u64| found.iter().any(|piece| piece.number == *number);
    let is_recent = |piece: &&Piece| match &piece.content {
        Content::Sealed(summary) => summary.replaces.iter().any(is_there),
        Content::Scanned { .. } => true,
    };
    let (recent, others): (Vec<&Piece>, Vec<&Piece>) = found.iter().partition(is_recent);
    let recent: Vec<u64> = recent.iter().map(|piece| piece.number).collect();
    match retry::attempt_io(disk, || disk.sync_names(&recent)) {
        Ok(()) => Some(others.iter().map(|piece| piece.number).collect()),
        Err(error) => {
            log::error!("the folders of the log cannot be synced to disk: {error}");
            None
        }
    }
}

/// Whether a slice is a copy that a crash left unfinished. Such a copy can be removed, because all
/// that it copies is still elsewhere.
///
/// The index of a copy is written last, and the originals are removed only after that. So a copy
/// without an index is unfinished if all its originals are there. If one of them is gone, the copy
/// was finished and has lost its index since: it has to stay. Slice 9 is a copy of 3 and 4, without
/// an index:
///
/// ```text
/// found   3  4  9     9 is unfinished, and is removed
/// found      4  9     9 was finished: it has the only copy of the records of 3
/// ```
fn is_unfinished_copy(piece: &Piece, all: &[Piece]) -> bool {
    let Content::Scanned { scanned, .. } = &piece.content else {
        return false;
    };
    let others = || all.iter().filter(|other| other.number != piece.number);
    match scanned.copy_of() {
        None => false,
        // This is an import, whose data is still in the store that it came from.
        Some([]) if scanned.is_reduced() => true,
        // A copy of the end of the log names no originals. Its frames came from slices that were
        // not sealed, so they are looked for there.
        Some([]) => {
            let mut frames = scanned.frames.iter();
            frames.all(|frame| others().any(|other| other.has_scanned(frame.sequence)))
        }
        Some(originals) => {
            let mut originals = originals.iter();
            originals.all(|number| others().any(|other| other.number == *number))
        }
    }
}

/// Removes or quarantines the originals of finished copies, which a crash may have left behind.
fn drop_replaced<D: Disk>(disk: &D, inventory: &mut Inventory) {
    let mut replaced = Vec::new();
    for piece in &inventory.pieces {
        let (originals, reduced) = match &piece.content {
            Content::Sealed(summary) => (&summary.replaces[..], summary.reduced),
            Content::Scanned { scanned, .. } => {
                (scanned.copy_of().unwrap_or(&[]), scanned.is_reduced())
            }
        };
        replaced.extend(originals.iter().map(|number| (*number, !reduced)));
    }
    let unwanted = &mut inventory.unwanted;
    inventory.pieces.retain(|piece| {
        let Some((number, damaged)) = replaced.iter().find(|(of, _)| *of == piece.number) else {
            return true;
        };
        match *damaged && piece.poisoned_at.is_none() && piece.journal().is_none() {
            true => drop(unwanted.quarantine(disk, *number)),
            false => unwanted.remove(disk, *number),
        }
        false
    });
}

/// Removes duplicate copies. A copy that fails at its very end is made again under another number,
/// and the first one can reappear after a power cut if its removal was not durable. Of two copies
/// that begin with the same write, the longer one is kept, or the later one if they are equal.
fn drop_duplicates<D: Disk>(disk: &D, inventory: &mut Inventory) {
    let sequences = |piece: &Piece| match &piece.content {
        Content::Sealed(summary) => Some((summary.first_sequence, summary.last_sequence)),
        Content::Scanned { .. } => None,
    };
    let mut duplicates = Vec::new();
    let mut kept: Option<&Piece> = None;
    for piece in inventory
        .pieces
        .iter()
        .filter(|piece| sequences(piece).is_some())
    {
        let twin =
            kept.filter(|kept| sequences(kept).map(|c| c.0) == sequences(piece).map(|c| c.0));
        match twin {
            Some(twin) if sequences(twin) > sequences(piece) => duplicates.push(piece.number),
            _ => {
                duplicates.extend(twin.map(|twin| twin.number));
                kept = Some(piece);
            }
        }
    }
    for number in &duplicates {
        inventory.unwanted.remove(disk, *number);
    }
    inventory
        .pieces
        .retain(|piece| !duplicates.contains(&piece.number));
}

/// Reads the summary of a slice, or scans the slice if it has none.
fn piece<D: Disk>(disk: &D, secret: Secret, number: u64) -> Result<Piece, DiskError> {
    let poisoned_at = retry::attempt_io(disk, || disk.read_file(&poison_file(number), 8));
    let poisoned_at = DiskError::unless_denied(poisoned_at)?.ok().flatten();
    let poisoned_at =
        poisoned_at.and_then(|bytes| Some(u64::from_le_bytes(bytes.try_into().ok()?)));
    if let Some(summary) = slice_index::load_summary(disk, number)? {
        let content = Content::Sealed(Box::new(summary));
        return Ok(Piece {
            number,
            content,
            poisoned_at,
            damaged: false,
            salvage: None,
        });
    }
    let mut scanned = scan::scan_at_start(disk, number, secret)?;
    // If the slice is partly unreadable and nothing was found, it may have held anything.
    let mut damaged = scanned.is_empty() && scanned.seen == Seen::Part;
    if scanned.is_empty() && scanned.foreign && Secret::beside(disk, number)? != Some(secret) {
        // Its contents cannot be verified, and this store must not delete another store's data.
        log::error!(
            "slices/{number} seems to belong to another data folder, so it is moved to \
             quarantine/; if you need it, take it back to its own folder"
        );
        damaged = true;
    }
    if let Some(mark) = poisoned_at {
        scanned.frames.retain(|frame| frame.sequence <= mark);
    }
    let content = Content::Scanned {
        scanned: Box::new(scanned),
        accepted: Vec::new(),
        covers: 0,
    };
    Ok(Piece {
        number,
        content,
        poisoned_at,
        damaged,
        salvage: None,
    })
}
