//! Reduces the records of batches to the hashes that are compared.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, Hash, Hasher, RandomState},
    ops::Range,
    sync::Arc,
};

use base::background;
use edge_site::headers::WITHHELD;
use edge_site::{
    Correction, Header, Record, RecordBatch, RecordView, TopicPartition, Unpacked, corrected_ms,
};
use kafka_wire::Bytes;
use uplink::dead_letter::SOURCE_HEADER;

use super::compare::Digest;
use crate::packing::{
    corrections_of,
    source::{ID_HEADER, record_id},
};

/// Hashes the records of one partition. The hash keys are random, so that no producer can craft
/// collisions.
#[derive(Debug, Clone)]
pub(super) struct Digester {
    keys: RandomState,
    site: Arc<str>,
    /// What this partition's `edge-src` headers have between site and offset: `/topic/partition`.
    partition: Arc<str>,
    side: Side,
}

/// The origin of the records, which decides where their `edge-id` comes from.
#[derive(Debug, Clone, Copy)]
enum Side {
    Central,
    /// The local log. Holds the partition if its records get an `edge-id` when they are forwarded.
    Local(Option<TopicPartition>),
}

/// The digests of the records in some batches.
#[derive(Debug, Default)]
pub(super) struct Digests {
    pub records: VecDeque<Digest>,
    /// The number of records that could not be decoded.
    pub undecodable: u64,
}

impl Digester {
    pub fn new(site: &str, topic: &str, partition: u32) -> Self {
        Self {
            keys: RandomState::new(),
            site: site.into(),
            partition: format!("/{topic}/{partition}").into(),
            side: Side::Central,
        }
    }

    /// Returns a digester with the same hash keys for the local side. If `with_ids` is given, it
    /// also computes each record's `edge-id`.
    pub fn local(&self, with_ids: Option<TopicPartition>) -> Self {
        Self {
            side: Side::Local(with_ids),
            ..self.clone()
        }
    }

    /// Takes batches from the queue, and digests their records within `offsets` on a blocking
    /// thread. Stops after a few thousand records, because even a small batch may hold a great
    /// many.
    pub async fn take(
        &self,
        batches: &mut VecDeque<RecordBatch>,
        offsets: Range<i64>,
        corrections: Arc<[Correction]>,
    ) -> Digests {
        const RECORDS_ENOUGH: u32 = 4096;
        let (mut taken, mut records) = (Vec::new(), 0_u32);
        while records < RECORDS_ENOUGH
            && let Some(batch) = batches.pop_front()
        {
            records = records.saturating_add(batch.record_count());
            taken.push(batch);
        }
        let digester = self.clone();
        background::unblock(move || {
            let mut digests = Digests::default();
            for batch in &taken {
                digester.add(batch, &offsets, &corrections, &mut digests);
            }
            digests
        })
        .await
    }

    fn add(
        &self,
        batch: &RecordBatch,
        offsets: &Range<i64>,
        corrections: &[Correction],
        out: &mut Digests,
    ) {
        let is_restamped = batch.header().is_log_append_time();
        let corrections = corrections_of(batch, corrections);
        let unpacked = Unpacked::new(batch, offsets.start);
        for (offset, record) in unpacked.records().filter(|(at, _)| *at < offsets.end) {
            let Ok(record) = record else {
                let rest = (batch.next_offset() - offset).max(0) as u64;
                out.undecodable += rest.min(batch.record_count().into());
                continue;
            };
            out.records.push_back(Digest {
                timestamp_ms: corrected_ms(corrections, offset, record.timestamp_ms),
                is_restamped,
                ..self.digest(&record)
            });
        }
    }

    /// Hashes one record. On both sides, the content hash omits all `edge-id` headers and all
    /// `edge-src` headers that name this partition, because a local record that came back from
    /// central already has them. It also omits `edge-withheld`, which the uplink may add.
    fn digest(&self, record: &RecordView<'_>) -> Digest {
        let mut hasher = self.keys.build_hasher();
        record.key.hash(&mut hasher);
        let key = hasher.finish();
        record.value.hash(&mut hasher);
        let mut source = None;
        // The uplink appends `edge-id` and then `edge-src`, so its id is the second last header.
        let mut last_two = [None; 2];
        for header in record.headers() {
            source = self.source(header);
            let is_own_source = source.is_some_and(|(site, _)| *site == *self.site);
            let id = header.1.filter(|_| header.0 == ID_HEADER.as_bytes());
            last_two = [last_two[1], id];
            if !is_own_source && id.is_none() && header.0 != WITHHELD {
                header.hash(&mut hasher);
            }
        }
        let hash_id = |id: &[u8]| self.keys.hash_one(id) as u32;
        let id = match self.side {
            Side::Central => last_two[0].map(hash_id),
            Side::Local(tp) => {
                tp.map(|tp| hash_id(record_id(tp, record.offset, &owned(record)).as_bytes()))
            }
        };
        Digest {
            offset: record.offset,
            content: hasher.finish(),
            key,
            is_tombstone: record.value.is_none(),
            source: source.map(|(_, offset)| offset),
            names_other_site: source.is_some_and(|(site, _)| *site != *self.site),
            id: id.unwrap_or(0),
            ..Digest::default()
        }
    }

    /// The site and the offset of an `edge-src` header that has this topic name and index.
    fn source<'h>(&self, (name, value): (&[u8], Option<&'h [u8]>)) -> Option<(&'h str, i64)> {
        let value = value.filter(|_| name == SOURCE_HEADER.as_bytes())?;
        let (rest, offset) = str::from_utf8(value).ok()?.rsplit_once('/')?;
        Some((rest.strip_suffix(&*self.partition)?, offset.parse().ok()?))
    }
}

fn owned(record: &RecordView<'_>) -> Record {
    let header = |(key, value): (&[u8], Option<&[u8]>)| Header {
        key: Bytes::copy_from_slice(key),
        value: value.map(Bytes::copy_from_slice),
    };
    Record {
        timestamp_ms: record.timestamp_ms,
        key: record.key.map(Bytes::copy_from_slice),
        value: record.value.map(Bytes::copy_from_slice),
        headers: record.headers().map(header).collect(),
    }
}
