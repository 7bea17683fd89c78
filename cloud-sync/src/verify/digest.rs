//! Reduces the records of batches to the hashes that are compared.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, Hash, Hasher, RandomState},
    ops::Range,
    sync::Arc,
};

use door::background;
use edge_site::{Mend, RecordBatch, RecordView, Unpacked, mended_ms};
use uplink::dead_letter::SOURCE_HEADER;

use super::compare::Digest;
use crate::packing::mends_of;

/// Hashes the records of one partition, with keys that no producer can know.
#[derive(Debug, Clone)]
pub(super) struct Digester {
    keys: RandomState,
    /// `site/topic/partition/`
    source: Arc<str>,
}

/// The records of some batches.
#[derive(Debug, Default)]
pub(super) struct Digests {
    pub records: VecDeque<Digest>,
    /// The number of records that could not be decoded.
    pub undecodable: u64,
}

impl Digester {
    pub fn new(site: &str, topic: &str, partition: u32) -> Self {
        let (keys, source) = (RandomState::new(), format!("{site}/{topic}/{partition}/"));
        Self {
            keys,
            source: source.into(),
        }
    }

    /// Takes batches out of the queue, and digests their records at these offsets on a blocking
    /// thread. It stops after a few thousand, because a small batch may hold a great many.
    pub async fn take(
        &self,
        batches: &mut VecDeque<RecordBatch>,
        offsets: Range<i64>,
        mends: Arc<[Mend]>,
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
                digester.add(batch, &offsets, &mends, &mut digests);
            }
            digests
        })
        .await
    }

    fn add(&self, batch: &RecordBatch, offsets: &Range<i64>, mends: &[Mend], to: &mut Digests) {
        let is_restamped = batch.header().is_log_append_time();
        let mends = mends_of(batch, mends);
        let unpacked = Unpacked::new(batch, offsets.start);
        for (offset, record) in unpacked.records().filter(|(at, _)| *at < offsets.end) {
            let Ok(record) = record else {
                let rest = (batch.next_offset() - offset).max(0) as u64;
                to.undecodable += rest.min(batch.record_count().into());
                continue;
            };
            to.records.push_back(Digest {
                timestamp_ms: mended_ms(mends, offset, record.timestamp_ms),
                is_restamped,
                ..self.digest(&record)
            });
        }
    }

    /// All headers `edge-src` that name this partition are left out, on both sides: a record that
    /// came back from central has one of its own.
    fn digest(&self, record: &RecordView<'_>) -> Digest {
        let mut hasher = self.keys.build_hasher();
        record.key.hash(&mut hasher);
        let key = hasher.finish();
        record.value.hash(&mut hasher);
        let mut source = None;
        for header in record.headers() {
            source = self.source_offset(header);
            if source.is_none() {
                header.hash(&mut hasher);
            }
        }
        Digest {
            offset: record.offset,
            content: hasher.finish(),
            key,
            is_tombstone: record.value.is_none(),
            source,
            ..Digest::default()
        }
    }

    fn source_offset(&self, (name, value): (&[u8], Option<&[u8]>)) -> Option<i64> {
        let value = value.filter(|_| name == SOURCE_HEADER.as_bytes())?;
        let offset = value.strip_prefix(self.source.as_bytes())?;
        str::from_utf8(offset).ok()?.parse().ok()
    }
}
