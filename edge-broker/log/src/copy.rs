//! Copies frames into a new, sealed slice: salvage, evacuation of a poisoned slice, rewriting, and
//! the import of another store's log.
//!
//! A plain file beside the new slice is written first, and records which slices it replaces. The
//! index is written last. A copy without an index is ignored as long as its originals exist, and
//! they are removed or quarantined only after the index is stored.

use crate::pack::Packer;
use crate::scan::{Found, SliceHeader, copy_file};
use crate::secret::Secret;
use crate::slice_index::{self, Locations, SliceIndex, Summary};
use crate::value;
use crate::{Disk, DiskError, Slice};

/// The plan of a copy.
#[derive(Clone, Debug)]
pub struct Plan {
    pub number: u64,
    pub store_id: u64,
    /// The write sequence that precedes the copy's first write.
    pub continues: u64,
    /// The last write sequence that the copy covers, even if that write is not copied.
    pub covers: u64,
    /// The numbers of the original slices.
    pub replaces: Vec<u64>,
    /// Whether dead batches are left out.
    pub reduced: bool,
    /// The lowest Raft index that the originals overwrote in earlier slices.
    pub voids_from: u64,
    /// The Raft index from which later slices have overwritten the copy's entries.
    pub void_from: u64,
}

impl Plan {
    /// Plans a copy that replaces one slice.
    pub fn of(original: u64, summary: &Summary, number: u64) -> Plan {
        Plan {
            number,
            store_id: summary.store_id,
            continues: summary.continues,
            covers: summary.last_sequence,
            replaces: vec![original],
            reduced: summary.reduced,
            voids_from: summary.voids_from,
            void_from: summary.void_from,
        }
    }

    /// Whether the frames come from another store's log, so that no local slice is replaced.
    fn is_import(&self) -> bool {
        self.reduced && self.replaces.is_empty()
    }
}

/// Writes, syncs and seals the copy. Returns its summary and index, or `None` if there were no
/// frames. The frames must be in write order, and are dropped as they are written.
pub fn write<D: Disk>(
    disk: &D,
    secret: Secret,
    plan: &Plan,
    frames: &mut dyn Iterator<Item = Result<Found, DiskError>>,
) -> Result<Option<(Summary, SliceIndex)>, DiskError> {
    let mut frames = frames.peekable();
    if frames.peek().is_none() {
        return Ok(None);
    }
    let written = write_slice(disk, secret, plan, &mut frames);
    if written.is_err() {
        let _ = disk.remove_slice(plan.number);
    }
    written.map(Some)
}

fn write_slice<D: Disk>(
    disk: &D,
    secret: Secret,
    plan: &Plan,
    frames: &mut dyn Iterator<Item = Result<Found, DiskError>>,
) -> Result<(Summary, SliceIndex), DiskError> {
    let mut writing = Writing::<D>::begin(disk, secret, plan.clone())?;
    for frame in frames {
        writing.add(secret, &frame?)?;
    }
    writing.finish(disk, secret)
}

/// A copy that is being written.
pub struct Writing<D: Disk> {
    plan: Plan,
    slice: D::Slice,
    packer: Packer,
    summary: Summary,
    index: SliceIndex,
    stored_bytes: u64,
    scratch: Vec<u8>,
}

impl<D: Disk> Writing<D> {
    /// Creates the slice.
    pub fn begin(disk: &D, secret: Secret, plan: Plan) -> Result<Writing<D>, DiskError> {
        let header = SliceHeader {
            level: 1,
            store_id: plan.store_id,
            continues: plan.continues,
            replaces: plan.replaces.clone(),
            reduced: plan.reduced,
            ..SliceHeader::default()
        };
        let header = header.encode(secret);
        let slice = disk.create_slice(plan.number, &secret.file_content())?;
        disk.replace_file(&copy_file(plan.number), &header)?;
        slice.put(0, &header)?;
        Ok(Writing {
            summary: slice_index::empty_summary(plan.store_id, plan.continues),
            index: SliceIndex::default(),
            stored_bytes: 0,
            scratch: Vec::new(),
            packer: Packer::new(secret, disk.has_barrier()),
            slice,
            plan,
        })
    }

    /// Appends a frame to the copy.
    pub fn add(&mut self, secret: Secret, frame: &Found) -> Result<(), DiskError> {
        let (sequence, envelope) = (frame.sequence, &frame.envelope);
        value::encode(&mut self.scratch, secret, sequence, envelope, &frame.data);
        self.packer.add(&self.slice, sequence, &self.scratch)?;
        self.stored_bytes += self.scratch.len() as u64;
        slice_index::note_frame(&mut self.summary, &frame.location());
        let kind = frame.envelope.kind;
        self.index
            .push(frame.location(), kind, &frame.data, |_, _| {});
        Ok(())
    }

    /// Bytes so far, before they are packed.
    pub fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    /// Syncs and seals the copy and stores its index, which makes it valid.
    pub fn finish(self, disk: &D, secret: Secret) -> Result<(Summary, SliceIndex), DiskError> {
        let Writing {
            plan,
            slice,
            packer,
            mut summary,
            mut index,
            ..
        } = self;
        packer.finish(&slice)?;
        slice.sync()?;
        slice.prove()?;
        drop(slice);
        disk.seal_slice(plan.number)?;
        summary.last_sequence = plan.covers.max(summary.last_sequence);
        summary.reduced = plan.reduced;
        summary.replaces = plan.replaces.clone();
        summary.void_from = plan.void_from;
        summary.voids_from = summary.voids_from.min(plan.voids_from);
        summary.partitions = index.spans().collect();
        index.locations = Locations::find(&disk.read_slice(plan.number)?, secret, &index.frames)?;
        slice_index::store(disk, plan.number, &summary, &index, &index.locations)?;
        if plan.is_import() {
            end_import(disk, plan.number)?;
        }
        Ok((summary, index))
    }
}

/// Marks an imported slice as finished, so that it stays valid even if it loses its index.
pub fn end_import<D: Disk>(disk: &D, number: u64) -> Result<(), DiskError> {
    disk.remove_file(&copy_file(number))
}
