//! The spool for readers at this gateway, who need not wait until the log has its records.
//!
//! A record is in the spool first and in a frame later. The number of its parcel is the same in
//! both ([`FrameReader::own_parcel`](crate::FrameReader::own_parcel)), so a reader can skip it.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;
use edge_log::TopicPartition;
use kafka_wire::{BatchBuilder, Compression, RecordBatch};
use smol::channel::bounded;
use smol::future::or;

use super::Site;
use crate::bell::Listener;
use crate::error::ReadError;
use crate::parcel::Parcel;
use crate::shared::Shared;
use crate::status::SpoolEnd;
use crate::storage::Job;

/// The single records of a parcel in the spool. Batches of Kafka clients are left out.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SpooledParcel {
    /// Grows from parcel to parcel, with gaps.
    pub number: u64,
    /// One for each partition, from offset 0 on. A topic may be provisional.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
}

impl SpooledParcel {
    fn decode(data: Bytes) -> Result<SpooledParcel, ReadError> {
        let parcel = Parcel::decode(data).map_err(|error| ReadError::Storage(error.to_string()))?;
        let mut builders = BTreeMap::new();
        let requests = parcel.requests.iter();
        for (item, parts) in requests.flat_map(|request| request.items.written()) {
            let builder = builders.entry(item.partition);
            let builder = builder.or_insert_with(|| BatchBuilder::new(Compression::None));
            builder.push_written(item.timestamp_ms, parts);
        }
        let builders = builders.into_iter();
        let batches = builders.map(|(tp, mut builder)| (tp, builder.build(0, 0)));
        Ok(SpooledParcel {
            number: parcel.number,
            batches: batches.collect(),
        })
    }
}

/// Tells when more is in the spool.
#[non_exhaustive]
pub struct SpoolWatch {
    shared: Arc<Shared>,
    grown: Listener,
}

impl SpoolWatch {
    /// How far the spool goes now.
    pub fn end(&self) -> SpoolEnd {
        let end = self.shared.spool_end.lock();
        *end.unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when that has changed since the last call. Safe to drop.
    pub async fn grown(&mut self) {
        self.grown.heard().await;
    }
}

impl Site {
    /// Tells when more is in the spool.
    pub fn watch_spool(&self) -> SpoolWatch {
        SpoolWatch {
            shared: self.shared().clone(),
            grown: self.shared().spool_bell.listen(),
        }
    }

    /// The parcels behind the one of this number, in order: about so many bytes, or one parcel.
    /// The spool forgets a parcel only after its frame is committed. Safe to drop.
    pub async fn read_spool(
        &self,
        after: u64,
        bytes_max: usize,
    ) -> Result<Vec<SpooledParcel>, ReadError> {
        // The storage thread does the reads, and must be free for writes most of the time.
        let _permit = self.inner.reads.acquire().await;
        let (shared, (reader, read)) = (self.shared(), bounded(1));
        let mut life = shared.life_bell.listen();
        let job = Job::ReadSpoolFor(after, bytes_max, reader);
        shared.jobs.post(job);
        let over = async {
            while !shared.is_over() {
                life.heard().await;
            }
            None
        };
        let read = or(async { read.recv().await.ok() }, over).await;
        let parcels = read.ok_or(ReadError::Stopping)?;
        let parcels = parcels.map_err(|error| ReadError::Storage(error.to_string()))?;
        parcels.into_iter().map(SpooledParcel::decode).collect()
    }
}
