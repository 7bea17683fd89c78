//! Finds records that are already in the log or in flight before offsets are assigned, so that none
//! is written twice.
//!
//! ```text
//! the state    what is applied                producer 7:  … 44 at 1204
//! proposed     what this leader wrote since   producer 7:  … 45 at 1210    until it is applied
//! the frame    what is being formed           producer 7:  … 46 at 1215    until raft takes it
//! ```
//! For each writer, the newest of these three states applies. The leader knows every writer,
//! because it applies all entries of earlier leaders before it accepts appends.

use std::collections::BTreeMap;

use edge_log::TopicPartition;
use kafka_wire::BatchHeader;

use super::Leader;
use crate::core::Replica;
use crate::model::{AppendRequest, Control, Refused, Why, Writer, Written};

/// The deduplication state of writers (producers and devices), where it is newer than the applied
/// state.
pub(super) type WriterRows = BTreeMap<Writer, Written>;

/// The parts of a request that are omitted from the frame, and its state changes that are included.
#[derive(Default)]
pub(super) struct Omitted {
    /// The indices of the omitted records or batches in ascending order, each with the reason.
    pub(super) items: Vec<(usize, Why)>,
    pub(super) changes: Vec<Control>,
}

impl Omitted {
    pub(super) fn has(&self, number: usize) -> bool {
        let found = |items: &[(usize, Why)]| items.binary_search_by_key(&number, |one| one.0);
        !self.items.is_empty() && found(&self.items).is_ok()
    }
}

impl<T> Leader<T> {
    /// Adds a request's duplicates to `omitted.items`, and the state changes of its other records
    /// to `omitted.changes`. Fails if a batch is neither its producer's next one nor a duplicate.
    pub(super) fn leave_out_repeats(
        &self,
        request: &AppendRequest,
        rows: &mut WriterRows,
        omitted: &mut Omitted,
        replica: &Replica,
    ) -> Result<(), Refused> {
        for (number, (tp, batch)) in (request.items.len()..).zip(&request.batches) {
            if let Some(offset) = self.offset_of(*tp, &batch.header(), rows, replica)? {
                omitted.items.push((number, Why::Repeated(offset)));
            }
        }
        let gone = omitted.items.len();
        for change in &request.changes {
            let is_omitted = |item| omitted.items[..gone].iter().any(|&(gone, _)| gone == item);
            if change.item.is_some_and(is_omitted) {
                continue;
            }
            let mut entry = change.entry.clone();
            let repeats = self.repeats(&mut entry, rows, replica);
            match change.item.filter(|_| repeats) {
                Some(item) => omitted.items.push((item, Why::Repeated(-1))),
                None => omitted.changes.push(entry),
            }
        }
        Ok(())
    }

    /// Returns the original offset of a duplicate batch, or `None` if the batch is new and may be
    /// written.
    fn offset_of(
        &self,
        tp: TopicPartition,
        header: &BatchHeader,
        rows: &mut WriterRows,
        replica: &Replica,
    ) -> Result<Option<i64>, Refused> {
        if header.producer_id < 0 {
            return Ok(None);
        }
        let written = self.row(Writer::Producer(header.producer_id, tp), rows, replica);
        let offset = written.offset_of(header)?;
        if offset.is_none() && header.is_transactional() {
            self.check_transaction(tp, header, replica)?;
        }
        Ok(offset)
    }

    /// Whether the device has sent this record before. If not, the record is marked as written, and
    /// `entry` is reduced to the partitions that are new for this device.
    fn repeats(&self, entry: &mut Control, rows: &mut WriterRows, replica: &Replica) -> bool {
        let Control::Numbered {
            device,
            boot,
            from,
            to,
            partitions,
        } = entry
        else {
            return false;
        };
        let written = self.row(Writer::Device(device.clone(), *boot), rows, replica);
        let repeats = written.has(*from);
        if !repeats {
            written.note_range(*from, *to);
            partitions.retain(|tp| written.note_partition(*tp));
        }
        repeats
    }

    fn row<'r>(
        &self,
        writer: Writer,
        rows: &'r mut WriterRows,
        replica: &Replica,
    ) -> &'r mut Written {
        rows.entry(writer).or_insert_with_key(|writer| {
            let proposed = self.proposed.get(writer).map(|(_, written)| written);
            let newest = proposed.or_else(|| replica.state.writers.get(writer));
            newest.cloned().unwrap_or_default()
        })
    }
}
