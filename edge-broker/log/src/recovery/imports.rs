//! Decides during recovery which imported slices belong to the log.
//!
//! ```text
//! found     1–9 │ import 10–40                          unfinished: the next import resumes it
//!           1–9 │ import 10–40   checkpoint 40          finished
//!           1–9 │ import 10–40 │ 41–50, continues it    finished, also without its checkpoint
//!           1–9 │ import 10–40 │ 10–15, continues 9     abandoned: Raft sent the entries
//! ```
//! Until an import is finished, the log stays as it was. This runs when a store is opened, before
//! `judge` examines the slices.

use super::inventory::Unwanted;
use super::piece::{Content, Piece};
use crate::Disk;
use crate::catalog::Imported;

/// Imported slices that are not part of the log.
#[derive(Default)]
pub struct Imports {
    pub unfinished: Imported,
    /// The last write sequence in these slices.
    pub last_sequence: u64,
}

/// Takes the slices of unfinished imports out of `pieces`. Those of an abandoned import are also
/// deleted.
pub fn take_out<D: Disk>(
    disk: &D,
    checkpoint_index: u64,
    pieces: &mut Vec<Piece>,
    unwanted: &mut Unwanted,
) -> Imports {
    let mut imports = Imports::default();
    // Walk backwards, because the first slice after an import shows whether it was finished.
    let mut continues = None;
    // The first index of the imported slices that follow.
    let mut next_from = u64::MAX;
    for at in (0..pieces.len()).rev() {
        let piece = &pieces[at];
        if !is_import(piece) {
            continues = continues_from(piece).or(continues);
            continue;
        }
        let (number, last_sequence) = (piece.number, piece.last_sequence());
        let is_finished = match continues {
            Some(continues) => continues >= last_sequence,
            None => piece.last_index() <= checkpoint_index,
        };
        if is_finished {
            continue;
        }
        imports.last_sequence = imports.last_sequence.max(last_sequence);
        let piece = pieces.remove(at);
        // If a later import begins before the end of this one, it has discarded this one.
        let is_abandoned = continues.is_some() || piece.last_index() >= next_from;
        match is_abandoned {
            true => unwanted.remove(disk, number),
            false => {
                next_from = next_from.min(piece.voids_from());
                imports.unfinished.add(number, piece.last_index());
            }
        }
    }
    imports
}

/// Returns the write that precedes a slice, or `None` if too little of the slice is left to know.
/// After a power cut, a slice may have neither a header nor frames.
fn continues_from(piece: &Piece) -> Option<u64> {
    let is_known = match &piece.content {
        Content::Sealed(_) => true,
        Content::Scanned { scanned, .. } => scanned.header.is_some() || !scanned.frames.is_empty(),
    };
    is_known.then(|| piece.continues())
}

fn is_import(piece: &Piece) -> bool {
    let originals = match &piece.content {
        Content::Sealed(summary) => Some(&summary.replaces),
        Content::Scanned { scanned, .. } => scanned.header.as_ref().map(|h| &h.replaces),
    };
    piece.is_reduced() && originals.is_some_and(Vec::is_empty)
}
