//! Deduplication: finds the records that are in the log already, or on their way, before offsets
//! are given. So none is written twice.
//!
//! ```text
//! the state    what is applied                producer 7:  … 44 at 1204
//! proposed     what this leader wrote since   producer 7:  … 45 at 1210    until it is applied
//! the frame    what is being formed           producer 7:  … 46 at 1215    until raft takes it
//! ```
//! The newest row of a writer counts. A leader knows them all: before it takes appends it has
//! applied what earlier leaders wrote.

use std::collections::BTreeMap;

use edge_log::TopicPartition;
use kafka_wire::BatchHeader;

use super::Leader;
use crate::core::Replica;
use crate::model::{AppendRequest, Control, Level, Refused, Why, Writer, Written};

/// Rows of the table of writers that are newer than the state's.
pub(super) type WriterRows = BTreeMap<Writer, Written>;

/// Parts of a request that are not in the frame, and the changes that are.
#[derive(Default)]
pub(super) struct Omitted {
    /// Numbers of records or batches, in order.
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
    /// Finds the repeats in a request, and the changes that come with the others. An error if a
    /// batch neither follows the last one of its producer nor repeats one.
    pub(super) fn leave_out_repeats(
        &self,
        request: &AppendRequest,
        rows: &mut WriterRows,
        left: &mut Omitted,
        replica: &Replica,
    ) -> Result<(), Refused> {
        let knows_writers = replica.state.level >= Level::SECOND;
        for (number, (tp, batch)) in (request.items.len()..).zip(&request.batches) {
            if knows_writers
                && let Some(offset) = self.offset_of(*tp, &batch.header(), rows, replica)?
            {
                left.items.push((number, Why::Repeated(offset)));
            }
        }
        let gone = left.items.len();
        for change in &request.changes {
            let is_gone = |item| left.items[..gone].iter().any(|&(gone, _)| gone == item);
            if change.item.is_some_and(is_gone) {
                continue;
            }
            let mut entry = change.entry.clone();
            let repeats = knows_writers && self.repeats(&mut entry, rows, replica);
            match change.item.filter(|_| repeats) {
                Some(item) => left.items.push((item, Why::Repeated(-1))),
                None => left.changes.push(entry),
            }
        }
        Ok(())
    }

    /// The offset of a batch that its producer repeats; none if it is new and may be written.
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

    /// Whether the device has sent this record before; if not, it counts as written from here on.
    /// The entry then names only the partitions that the table does not know yet.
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
            let known = proposed.or_else(|| replica.state.writers.get(writer));
            known.cloned().unwrap_or_default()
        })
    }
}
