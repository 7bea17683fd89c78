//! Decides which recovered frames belong to the log, which are lost, and which are not yet known to
//! be durable.
//!
//! `chain` works on sequence numbers only. This module turns its verdict into accepted frames,
//! damaged slices, lost ranges to report, and the tail. It runs once, when a store is opened, and
//! reads the disk without changing it.

use super::chain::{self, Gap, Section};
use super::piece::{Content, Piece};
use crate::identity::{Identity, Mark};
use crate::scan::Found;
use crate::slice_index::SliceIndex;
use crate::{Disk, DiskError, LostRange, loss};

/// The result of checking the slices against the chain of writes.
pub struct Judged {
    /// The highest write sequence of which any trace was found.
    pub highest: u64,
    pub lost: Vec<LostRange>,
}

/// The last write that is known to have been durable.
pub fn durable(stored: Option<Identity>, pieces: &[Piece]) -> u64 {
    let proven = pieces.iter().map(Piece::proven_sequence).max().unwrap_or(0);
    proven.max(stored.map_or(0, |identity| identity.mark.sequence))
}

/// Raises the identity's commit index to that in the journals, which are synced more often than the
/// identity file.
pub fn with_commit_index(mut identity: Identity, pieces: &[Piece]) -> Identity {
    let commits = pieces
        .iter()
        .filter_map(Piece::journal)
        .map(|it| it.committed);
    let indexes = commits
        .filter(|it| it.store_id == identity.store_id)
        .map(|it| it.index);
    identity.hard_state.commit = indexes.fold(identity.hard_state.commit, u64::max);
    identity
}

/// Decides which frames belong to the log, and marks the slices that lost frames as damaged.
pub fn judge(
    stored: Option<Identity>,
    checkpoint_index: u64,
    durable: u64,
    pieces: &mut [Piece],
) -> Judged {
    let mark = stored
        .map(|identity| identity.mark)
        .filter(|mark| mark.sequence > 0);
    let sections: Vec<Section> = pieces.iter().map(Piece::section).collect();
    let verdict = chain::judge(&sections, durable);
    let mut judged = Judged {
        highest: durable,
        lost: Vec::new(),
    };
    for (piece, accepted) in pieces.iter_mut().zip(&verdict.counts) {
        judged.highest = judged.highest.max(piece.last_sequence());
        piece.accept(accepted);
        judged
            .lost
            .extend(mark.and_then(|mark| piece.misses_mark(&mark)));
    }
    if stored.is_none() {
        judged.lost.extend(pieces.iter().filter_map(unknown_loss));
    }
    for gap in &verdict.gaps {
        if is_dropped(gap, &sections, checkpoint_index) {
            continue;
        }
        if let Some(piece) = pieces.get_mut(gap.section) {
            piece.cover(gap.to);
        }
        judged
            .lost
            .push(lost_range(gap, mark.filter(|mark| mark.sequence == gap.to)));
    }
    let unread = unread_end(stored, pieces);
    // This vague loss adds nothing if another loss is already reported.
    judged
        .lost
        .extend(unread.filter(|_| judged.lost.is_empty()));
    judged
}

/// Adds record offsets to the lost ranges, where they can be inferred from what remains of the
/// damaged slices.
pub fn infer_lost_offsets<D: Disk>(disk: &D, pieces: &[Piece], lost: &mut [LostRange]) {
    let mut reported = Vec::new();
    for piece in pieces.iter().filter(|it| it.damaged && !it.is_reduced()) {
        let mut around = SliceIndex::default();
        for frame in piece.frames(disk).map_while(Result::ok) {
            around.push(
                frame.location(),
                frame.envelope.kind,
                &frame.data,
                |_, _| {},
            );
        }
        for range in lost.iter_mut().filter(|it| it.partitions.is_empty()) {
            loss::infer_offsets(range, &around);
            // Two losses can lie between the same two batches.
            range.partitions.retain(|span| !reported.contains(span));
            reported.extend_from_slice(&range.partitions);
        }
    }
}

/// Reports a possible loss if the end of the log is partly unreadable or its journal is missing.
/// Writes after the durable mark are known only by reading them. The unreadable part may hold
/// acknowledged writes, so it cannot be treated as a torn tail.
fn unread_end(stored: Option<Identity>, pieces: &mut [Piece]) -> Option<LostRange> {
    if stored.is_some_and(|identity| identity.clean) {
        // After a clean shutdown, the durable mark is the last write.
        return None;
    }
    let newest = pieces.iter().rposition(|piece| !piece.is_empty());
    let may_be_last = |at: usize, piece: &Piece| Some(at) == newest || piece.is_empty();
    let mut unread = Vec::new();
    for (at, piece) in pieces.iter_mut().enumerate() {
        let lacks_journal = piece.journal().is_some_and(|journal| journal.is_missing);
        let is_unread = piece.is_read_in_part() && piece.poisoned_at.is_none();
        if (is_unread || lacks_journal) && may_be_last(at, piece) {
            piece.damaged = true;
            unread.push((piece.number, if is_unread { "part" } else { "the journal" }));
        }
    }
    let (number, what) = unread.first()?;
    Some(LostRange {
        cause: format!(
            "{what} of slice {number} cannot be read: what was written last may be there"
        ),
        ..LostRange::default()
    })
}

/// Whether it was retention that dropped what was between two slices.
fn is_dropped(gap: &Gap, sections: &[Section], checkpoint_index: u64) -> bool {
    let open = matches!(sections.get(gap.section), Some(Section::Open { .. }));
    if open && gap.after > 0 {
        return false;
    }
    let last_missing = gap.index_after.map_or(u64::MAX, |index| index - 1);
    let not_void = gap.void_from.map_or(u64::MAX, |index| index - 1);
    not_void <= checkpoint_index || last_missing <= gap.index_before
}

/// Reports a loss for a damaged slice in which nothing was found. Without a durable mark, nothing
/// else would reveal that it held data.
fn unknown_loss(piece: &Piece) -> Option<LostRange> {
    let is_unknown = piece.damaged && piece.is_empty() && !piece.is_read_in_part();
    is_unknown.then(|| LostRange {
        cause: format!("what slice {} held cannot be read", piece.number),
        ..LostRange::default()
    })
}

fn lost_range(gap: &Gap, mark: Option<Mark>) -> LostRange {
    let first = gap.index_before + 1;
    let last = gap
        .index_after
        .map(|index| index - 1)
        .or(mark.map(|mark| mark.index));
    let valid_last = last.filter(|last| *last >= first);
    LostRange {
        first_index: valid_last.map_or(0, |_| first),
        last_index: valid_last.unwrap_or(0),
        partitions: Vec::new(),
        cause: format!("writes {} to {} are gone", gap.after + 1, gap.to),
    }
}

/// Takes the writes after `durable` out of their slices, to be copied to a new slice. They may have
/// been acknowledged, or may never have been synced. Being readable does not prove that they are
/// durable. Nor would another sync, which may find nothing to write after a failed one.
///
/// A write that cannot be read any more, though it could a moment ago, ends the tail and is lost.
pub fn take_tail<D: Disk>(
    disk: &D,
    pieces: &mut [Piece],
    durable: u64,
) -> Result<(Vec<Found>, Option<LostRange>), DiskError> {
    let (mut tail, mut lost) = (Vec::new(), None);
    // Rewritten or imported frames are no longer complete Raft entries.
    for piece in pieces.iter_mut().filter(|piece| !piece.is_reduced()) {
        if let Content::Scanned {
            accepted, scanned, ..
        } = &mut piece.content
        {
            let durable_count = accepted.partition_point(|sequence| *sequence <= durable);
            for sequence in accepted.drain(durable_count..) {
                let read = scanned.read_with_retries(disk, piece.number, sequence);
                match DiskError::unless_denied(read)? {
                    Ok(found) if lost.is_none() => tail.push(found),
                    Ok(_) => {}
                    Err(error) => lost = lost.or_else(|| Some(unread(sequence, &error))),
                }
            }
        }
    }
    Ok((tail, lost))
}

fn unread(sequence: u64, error: &DiskError) -> LostRange {
    LostRange {
        cause: format!("write {sequence} and what came after it cannot be read any more: {error}"),
        ..LostRange::default()
    }
}
