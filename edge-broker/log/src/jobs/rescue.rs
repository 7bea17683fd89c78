//! Copies the readable frames of an untrusted slice to a new slice, and reports the rest as lost.
//!
//! Getting rid of the original is left to `upkeep`, once this is done. A slice that is damaged when
//! the store is opened is salvaged by `recovery`.

use super::{Outcome, Source};
use crate::copy::{self, Plan};
use crate::loss::{lost_frames, lost_offsets};
use crate::scan::{self, Scanned};
use crate::shared::Shared;
use crate::slice_index::{self, SliceIndex, Summary};
use crate::value::read_frame;
use crate::{Disk, DiskError, Seen};

/// Copies all readable frames of `source` to the new slice `number`. If the source has an index,
/// the loss is exactly the indexed frames that could not be read.
pub fn rescue<D: Disk>(
    shared: &Shared<D>,
    source: &Source,
    number: u64,
) -> Result<Outcome<D>, DiskError> {
    let stored_index = match &source.live {
        Some(live) => Some(SliceIndex::clone(live)),
        None => slice_index::load(&shared.disk, source.number)?,
    };
    let plan = Plan::of(source.number, &source.summary, number);
    let copied = copy_readable(shared, source, stored_index.as_ref(), &plan)?;
    let found = copied.as_ref().map(|(_, index)| index);
    let lost = match &stored_index {
        Some(stored_index) => lost_frames(source.number, stored_index, |frame| {
            let copied = found.map_or(&[][..], |found| &found.frames);
            let is_copied = copied.binary_search_by_key(&frame.sequence, |copy| copy.sequence);
            is_copied.is_err()
        }),
        None => lost_offsets(source.number, &source.summary, found),
    };
    let copied = copied.map(|(summary, _)| (number, Box::new(summary)));
    Ok(Outcome::Rescued {
        old: source.number,
        copied,
        lost,
    })
}

/// Copies the wanted frames that can be read. They are taken from the raw file. The untrusted
/// engine is consulted only for frames that are not found there, and only if it is still open.
///
/// An I/O error fails this attempt. After repeated failures, only the affected frame is skipped. If
/// nothing at all can be read, no frame is given up, because all of them may be there once the disk
/// recovers.
fn copy_readable<D: Disk>(
    shared: &Shared<D>,
    source: &Source,
    stored_index: Option<&SliceIndex>,
    plan: &Plan,
) -> Result<Option<(Summary, SliceIndex)>, DiskError> {
    let scanned = match scan::scan(&shared.disk, source.number, shared.secret) {
        Err(DiskError::Io(_)) if shared.gives_up_reading(source.number) => Scanned::default(),
        // None of the slice's contents are left.
        Err(DiskError::Damaged(_)) => Scanned::default(),
        scanned => scanned?,
    };
    let mut is_readable = scanned.has_values();
    if stored_index.is_none()
        && scanned.seen == Seen::Part
        && !(is_readable && shared.gives_up_reading(source.number))
    {
        // Values that were not found may only be unreadable, and nobody knows which they are.
        return Err(DiskError::Io("some of it cannot be read".into()));
    }
    let mut first_error = None;
    let read = |sequence: u64| {
        let raw = scanned.read(&shared.disk, source.number, sequence);
        let found = raw.or_else(|_| {
            let slice = shared.slice(source.number)?;
            read_frame(&slice, sequence)
        });
        match found {
            Err(DiskError::Damaged(_)) => None,
            Err(error @ DiskError::Io(_)) if shared.gives_up_reading(source.number) => {
                first_error.get_or_insert(error);
                None
            }
            found => {
                is_readable |= found.is_ok();
                Some(found)
            }
        }
    };
    let copied = copy::write(
        &shared.disk,
        shared.secret,
        plan,
        &mut wanted(source, stored_index, &scanned)
            .into_iter()
            .filter_map(read),
    )?;
    match first_error {
        Some(error) if !is_readable => {
            shared.reset_failed_copies(source.number);
            Err(error)
        }
        _ => Ok(copied),
    }
}

/// Returns the write sequences of the frames that belong to the log and should be copied.
fn wanted(source: &Source, index: Option<&SliceIndex>, scanned: &Scanned) -> Vec<u64> {
    match index {
        Some(index) => index.frames.iter().map(|frame| frame.sequence).collect(),
        None => {
            let accepted = scanned.accepted_up_to(source.summary.last_sequence);
            accepted.iter().map(|frame| frame.sequence).collect()
        }
    }
}
