//! Copies the live records of adjacent slices into one new slice.
//!
//! Retention and compaction choose the slices and decide which records are dead. `upkeep` removes
//! the originals afterwards.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Outcome, Source};
use crate::compaction::filter::{Filter, Remainder};
use crate::compaction::markers::Emptied;
use crate::copy::{self, Plan};
use crate::opened::Opened;
use crate::reduce::{is_dead, is_missed, reduced, thinned};
use crate::scan::Found;
use crate::shared::Shared;
use crate::slice_index::SliceIndex;
use crate::value::{FLAG_REDUCED, Values, read_frame};
use crate::{Disk, DiskError, KeptBatches, TopicPartition};

/// For each partition that has lost records in a rewrite, the last frame that they were in.
#[derive(Default)]
pub struct Removed {
    /// The records below the start offset, and the thinned ones that a reader may lack.
    pub taken: BTreeMap<TopicPartition, u64>,
    /// The records that compaction removed.
    pub compacted: BTreeMap<TopicPartition, u64>,
    /// The other records between the batches that stay in a thinned range.
    pub thinned: BTreeMap<TopicPartition, u64>,
}

/// The start offsets, and the batches that stay in thinned ranges.
type Live<'a> = (&'a BTreeMap<TopicPartition, i64>, &'a KeptBatches);

/// Copies the live batches of the sources' frames, in write order.
pub fn rewrite<D: Disk>(
    shared: &Shared<D>,
    sources: &[Source],
    number: u64,
    live: Live<'_>,
    filter: Option<&Filter>,
) -> Result<Outcome<D>, DiskError> {
    let old = sources.iter().map(|source| source.number).collect();
    let opened = open_all(shared, sources)?;
    let (removed, emptied) = (RefCell::default(), RefCell::default());
    let filter = filter.map(|filter| (filter, &emptied));
    let mut frames = opened.iter().flat_map(|(source, index, slice)| {
        let frames = read_all(slice, index).filter(move |frame| is_alive(shared, source, frame));
        let reduce = |frame| reduce(frame, live, filter, &removed);
        frames.filter_map(move |frame| frame.map(reduce).transpose())
    });
    let copied = match plan(sources, number) {
        Some(plan) => copy::write(&shared.disk, shared.secret, &plan, &mut frames)?,
        None => None,
    };
    let copied = copied.map(|(summary, _)| (number, Box::new(summary)));
    drop(frames);
    Ok(Outcome::Rewritten {
        old,
        copied,
        removed: removed.into_inner(),
    })
}

/// Whether a frame was not overwritten. A failed read is noted and passed on.
fn is_alive<D: Disk>(
    shared: &Shared<D>,
    source: &Source,
    frame: &Result<Found, DiskError>,
) -> bool {
    match frame {
        Ok(frame) => frame.envelope.index < source.summary.void_from,
        Err(error) => {
            shared.note_failed_read(source.number, error);
            true
        }
    }
}

/// A source with what is needed to read it.
type Open<'a, D> = (&'a Source, Arc<SliceIndex>, Opened<D>);

/// Opens all sources. A failure is counted against its slice, so that the slice is eventually
/// rescued. Otherwise the rewrite would fail for ever.
fn open_all<'a, D: Disk>(
    shared: &Shared<D>,
    sources: &'a [Source],
) -> Result<Vec<Open<'a, D>>, DiskError> {
    let open = |source: &'a Source| {
        let index = shared.index(source.number)?;
        Ok((source, index, shared.slice(source.number)?))
    };
    let mut opened = Vec::with_capacity(sources.len());
    for source in sources {
        let note = |error: &DiskError| shared.note_failed_read(source.number, error);
        opened.push(open(source).inspect_err(note)?);
    }
    Ok(opened)
}

/// Plans one reduced copy that replaces all of `sources`.
fn plan(sources: &[Source], number: u64) -> Option<Plan> {
    let (first, last) = (sources.first()?, sources.last()?);
    let voids_from = sources.iter().map(|source| source.summary.voids_from);
    Some(Plan {
        number,
        store_id: first.summary.store_id,
        continues: first.summary.continues,
        covers: last.summary.last_sequence,
        replaces: sources.iter().map(|source| source.number).collect(),
        reduced: true,
        voids_from: voids_from.min().unwrap_or(u64::MAX),
        void_from: u64::MAX,
    })
}

fn read_all<'a, V: Values>(
    values: &'a V,
    index: &'a SliceIndex,
) -> impl Iterator<Item = Result<Found, DiskError>> + use<'a, V> {
    index
        .frames
        .iter()
        .map(|frame| read_frame(values, frame.sequence))
}

/// Returns the frame with only its date and its live batches, or `None` if nothing is left.
fn reduce(
    mut frame: Found,
    (starts, kept): Live<'_>,
    filter: Option<(&Filter, &RefCell<Emptied>)>,
    removed: &RefCell<Removed>,
) -> Option<Found> {
    let (index, term) = (frame.envelope.index, frame.envelope.term);
    frame.data = reduced(&frame.data, term, |partition, batch, builder| {
        if is_dead(partition, batch, starts) {
            removed.borrow_mut().taken.insert(partition, index);
            return;
        }
        let thinned = thinned(partition, batch, kept);
        if let Remainder::Part(rest) = &thinned {
            builder.push_batch(partition, rest.bytes());
        }
        if !matches!(thinned, Remainder::Whole) {
            if is_missed(partition, batch, kept) {
                removed.borrow_mut().taken.insert(partition, index);
            } else {
                removed.borrow_mut().thinned.insert(partition, index);
            }
            return;
        }
        let remainder =
            filter.map(|(it, emptied)| it.reduce(partition, batch, &mut emptied.borrow_mut()));
        match remainder.unwrap_or(Remainder::Whole) {
            Remainder::Whole => return builder.push_batch(partition, batch),
            Remainder::Part(remainder) => builder.push_batch(partition, remainder.bytes()),
            Remainder::Nothing => {}
        }
        removed.borrow_mut().compacted.insert(partition, index);
    })?;
    frame.envelope.data_bytes = frame.data.len() as u32;
    frame.envelope.flags |= FLAG_REDUCED;
    Some(frame)
}
