//! A buffer of unbatched records that wait for a frame, already encoded as they will be in a batch.
//! A record's *parts* are its key, value and headers.
//!
//! ```text
//! records   mqtt[0] 12:00:01  │ mqtt[0] 12:00:02  │ alarms[0] 12:00:02
//! parts     key value headers │ key value headers │ key value headers      one buffer for all
//! ```
//! A door writes the records that it reads from a socket into this buffer, and the core copies them
//! into the batches of a frame. No memory is allocated per record.

use edge_log::TopicPartition;
use kafka_wire::{Record, RecordParts, record_bytes};

/// An ordered list of records, each with its partition.
#[derive(Clone, Debug, Default)]
pub struct Items {
    /// Set by [`AppendRequest::withdrawable`](crate::AppendRequest::withdrawable).
    pub(crate) is_withdrawable: bool,
    /// Set by [`Site::backdate`](crate::Site::backdate).
    pub(crate) is_stalled: bool,
    records: Vec<Item>,
    /// The encoded keys, values and headers of all records.
    parts: Vec<u8>,
    bytes: usize,
}

/// A record's metadata as sent to another gateway: its partition, timestamp, value size and total
/// size of its parts.
pub(crate) type PackedItem = (TopicPartition, i64, u32, u32);

/// The metadata of one record in `Items`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    pub(crate) partition: TopicPartition,
    pub(crate) timestamp_ms: i64,
    /// Bytes of its value.
    pub(crate) payload_bytes: usize,
    /// The record's key, value and headers are at `from..to` in `Items::parts`.
    from: usize,
    to: usize,
}

impl Item {
    /// Size in a batch of its own, before compression.
    pub(crate) fn bytes(&self) -> usize {
        record_bytes(self.to - self.from)
    }
}

impl Items {
    /// Creates an empty list with about the given capacity.
    pub fn with_capacity(records: usize, parts_bytes: usize) -> Items {
        Items {
            records: Vec::with_capacity(records),
            parts: Vec::with_capacity(parts_bytes),
            ..Items::default()
        }
    }

    /// Adds a record, given its key, value and headers.
    pub fn push<'a, H>(
        &mut self,
        partition: TopicPartition,
        timestamp_ms: i64,
        parts: RecordParts<'a, H>,
    ) where
        H: Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    {
        let from = self.parts.len();
        let payload_bytes = parts.value.map_or(0, <[u8]>::len);
        parts.put(&mut self.parts);
        let item = Item {
            partition,
            timestamp_ms,
            payload_bytes,
            from,
            to: self.parts.len(),
        };
        self.bytes += item.bytes();
        self.records.push(item);
    }

    /// Adds copies of other records, in their order.
    pub(crate) fn extend(&mut self, others: &Items) {
        for (item, parts) in others.written() {
            let from = self.parts.len();
            self.parts.extend_from_slice(parts);
            let to = self.parts.len();
            self.records.push(Item { from, to, ..*item });
        }
        self.bytes += others.bytes;
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the memory that the records take, including spare capacity.
    pub fn held_bytes(&self) -> usize {
        self.records.capacity() * size_of::<Item>() + self.parts.capacity()
    }

    /// Releases the spare capacity.
    pub fn shrink_to_fit(&mut self) {
        self.records.shrink_to_fit();
        self.parts.shrink_to_fit();
    }

    /// Size of all records, each as if alone in a batch.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The records in their order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Item> {
        self.records.iter()
    }

    /// Returns the records in order, each with its parts.
    pub(crate) fn written(&self) -> impl Iterator<Item = (&Item, &[u8])> {
        let records = self.records.iter();
        records.map(|item| (item, &self.parts[item.from..item.to]))
    }

    /// Packs the records for another gateway, as their metadata and their concatenated parts.
    pub(crate) fn packed(&self) -> (Vec<PackedItem>, Vec<u8>) {
        let mut parts = Vec::with_capacity(self.parts.len());
        let items = self.written().map(|(item, written)| {
            parts.extend_from_slice(written);
            let sizes = (item.payload_bytes as u32, written.len() as u32);
            (item.partition, item.timestamp_ms, sizes.0, sizes.1)
        });
        (items.collect(), parts)
    }

    /// Rebuilds the records from their packed form. Returns `None` if the sizes do not fit the
    /// parts.
    pub(crate) fn unpacked(items: Vec<PackedItem>, parts: Vec<u8>) -> Option<Items> {
        let mut to = 0_usize;
        let records = items
            .into_iter()
            .map(|(partition, timestamp_ms, payload_bytes, bytes)| {
                let from = to;
                to = from.saturating_add(bytes as usize);
                Item {
                    partition,
                    timestamp_ms,
                    payload_bytes: payload_bytes as usize,
                    from,
                    to,
                }
            });
        let records: Vec<Item> = records.collect();
        let bytes = records.iter().map(Item::bytes).sum();
        (to == parts.len()).then_some(Items {
            is_withdrawable: false,
            is_stalled: false,
            records,
            parts,
            bytes,
        })
    }

    /// Moves each record to the partition that `partition_for` returns for its current partition
    /// and its parts.
    pub(crate) fn move_to(
        &mut self,
        partition_for: impl Fn(TopicPartition, &[u8]) -> TopicPartition,
    ) {
        for item in &mut self.records {
            item.partition = partition_for(item.partition, &self.parts[item.from..item.to]);
        }
    }

    /// Keeps the records for which `stays` returns true. It is called once per record, in order.
    pub(crate) fn retain(&mut self, mut stays: impl FnMut() -> bool) {
        self.records.retain(|_| stays());
        self.bytes = self.records.iter().map(Item::bytes).sum();
    }
}

impl From<Vec<(TopicPartition, Record)>> for Items {
    fn from(records: Vec<(TopicPartition, Record)>) -> Items {
        let mut items = Items::default();
        for (partition, record) in &records {
            items.push(*partition, record.timestamp_ms, record.parts());
        }
        items
    }
}
