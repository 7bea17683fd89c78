//! Lets local readers get records from the spool before they are in the log.
//!
//! The spool holds *proposals*: numbered groups of this gateway's append requests, each of which
//! becomes one frame of the log.
//!
//! A spooled record appears again later in a frame. Its proposal number is the same in both
//! ([`FrameReader::own_proposal`](crate::FrameReader::own_proposal)), so a reader can skip the
//! duplicate.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use edge_log::TopicPartition;
use kafka_wire::{BatchBuilder, Compression, RecordBatch};
use smol::channel::bounded;
use smol::future::or;

use super::Site;
use crate::model::{Proposal, ReadError, SpoolEnd};
use crate::shell::jobs::Job;
use crate::shell::notify::Listener;
use crate::shell::shared::Shared;

/// A proposal that was read from the spool.
///
/// It has the records that were appended one by one (`AppendRequest::items`), such as MQTT
/// messages. The ready-made batches of Kafka clients are left out.
#[derive(Clone, Debug)]
pub struct SpooledProposal {
    /// The proposal number. The numbers increase but may have gaps.
    pub number: u64,
    /// The last frame that the gateway had when it accepted the records.
    pub seen: u64,
    /// When that was, by the site's time.
    pub accepted_ms: i64,
    /// Those records, collected into one batch per partition. They have no offsets yet, so each
    /// batch starts at 0. A topic may be provisional: a local stand-in for one that no leader has
    /// created yet.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
}

impl SpooledProposal {
    fn decode(data: Bytes) -> Result<SpooledProposal, ReadError> {
        let proposal =
            Proposal::decode(data).map_err(|error| ReadError::Storage(error.to_string()))?;
        let mut builders = BTreeMap::new();
        let requests = proposal.requests.iter();
        // `parts` is a record's encoded key, value and headers.
        for (item, parts) in requests.flat_map(|request| request.items.written()) {
            let builder = builders.entry(item.partition);
            let builder = builder.or_insert_with(|| BatchBuilder::new(Compression::None));
            builder.push_written(item.timestamp_ms, parts);
        }
        let builders = builders.into_iter();
        let batches = builders.map(|(tp, mut builder)| (tp, builder.build(0, 0)));
        Ok(SpooledProposal {
            number: proposal.number,
            seen: proposal.arrival.map_or(u64::MAX, |it| it.seen),
            accepted_ms: proposal.arrival.map_or(0, |it| it.site_ms),
            batches: batches.collect(),
        })
    }
}

/// A watch for new proposals in the spool.
pub struct SpoolWatch {
    shared: Arc<Shared>,
    grown: Listener,
}

impl SpoolWatch {
    /// The current end of the spool.
    pub fn end(&self) -> SpoolEnd {
        *self.shared.spool_end.lock()
    }

    /// Waits until the end of the spool has changed since the last call. This method is
    /// cancel-safe.
    pub async fn grown(&mut self) {
        self.grown.heard().await;
    }
}

impl Site {
    /// Returns a watch for new proposals in the spool.
    pub fn watch_spool(&self) -> SpoolWatch {
        SpoolWatch {
            shared: self.shared().clone(),
            grown: self.shared().spool_changed.listen(),
        }
    }

    /// Reads the proposals that follow the number `after`, in order, up to about `bytes_max` but at
    /// least one. The spool removes a proposal only after its frame is committed. This method is
    /// cancel-safe.
    pub async fn read_spool(
        &self,
        after: u64,
        bytes_max: usize,
    ) -> Result<Vec<SpooledProposal>, ReadError> {
        let proposals = self.read_spool_as_stored(after, bytes_max).await?;
        proposals.into_iter().map(SpooledProposal::decode).collect()
    }

    /// Reads the spooled proposals, whole and in their stored form.
    pub async fn read_spool_as_stored(
        &self,
        after: u64,
        bytes_max: usize,
    ) -> Result<Vec<Bytes>, ReadError> {
        // The storage thread does the reads, and must be free for writes most of the time.
        let _permit = self.inner.reads.acquire().await;
        let (shared, (sender, reply)) = (self.shared(), bounded(1));
        let mut life_changed = shared.life_changed.listen();
        let job = Job::ReadSpoolFor(after, bytes_max, sender);
        shared.jobs.post(job);
        let stopped = async {
            while !shared.is_over() {
                life_changed.heard().await;
            }
            None
        };
        let reply = or(async { reply.recv().await.ok() }, stopped).await;
        let proposals = reply.ok_or(ReadError::Stopping)?;
        proposals.map_err(|error| ReadError::Storage(error.to_string()))
    }
}
