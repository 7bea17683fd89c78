//! Reads committed records from the log for an engine, with their timestamps corrected.

use std::sync::Arc;

use door::background;
use edge_site::{
    Correction, Now, OnDamage, ReadError, RecordBatch, Site, Topic, TopicPartition, Unpacked,
    corrected_ms,
};
use routes::Routes;

use crate::engine::Engine;

/// The size limit of one read, in bytes as stored in the log.
const READ_BYTES_MAX: usize = 128 << 10;
/// A read up to this size is processed inline. A larger one would stall other tasks, so it runs on
/// a blocking thread.
const INLINE_BYTES_MAX: usize = 4 << 10;

/// The records of one read.
pub struct Input {
    partition: u32,
    from: i64,
    next: i64,
    /// Each batch, with the result of `Site::spool_clock_behind_ms` for it.
    batches: Vec<(RecordBatch, Option<i64>)>,
    corrections: Arc<[Correction]>,
    topic: Arc<Topic>,
    routes: Arc<Routes>,
}

/// The result of feeding one read to an engine.
pub struct Fed {
    /// The offset at which the next read starts.
    pub next: i64,
    /// The number of records that could not be decoded.
    pub undecodable: u64,
}

impl Input {
    pub async fn read(
        site: &Site,
        routes: Arc<Routes>,
        tp: TopicPartition,
        from: i64,
    ) -> Result<Input, ReadError> {
        let reader = site.partition_reader(tp, OnDamage::AwaitCopy);
        let piece = reader.read(from..i64::MAX, READ_BYTES_MAX).await?.whole()?;
        let topic = site.topics().by_id(tp.topic).cloned();
        let with_origin = |batch| {
            let behind_ms = site.spool_clock_behind_ms(tp, &batch);
            (batch, behind_ms)
        };
        Ok(Input {
            partition: tp.partition,
            from,
            next: piece.offsets.end,
            batches: piece.batches.into_iter().map(with_origin).collect(),
            corrections: site.corrections(tp),
            topic: topic.ok_or(ReadError::UnknownTopic)?,
            routes,
        })
    }

    /// Feeds the records to an engine. Stops early if the engine's output is full, because a small
    /// read can produce a large output.
    pub async fn feed(self, now: Now, mut engine: Box<Engine>) -> (Box<Engine>, Fed) {
        let bytes: usize = self.batches.iter().map(|it| it.0.bytes().len()).sum();
        let feed = move || {
            let mut undecodable = 0;
            let mut batches = self.batches.iter();
            let stop =
                batches.find_map(|it| self.feed_batch(now, it, &mut engine, &mut undecodable));
            let next = stop.unwrap_or(self.next);
            engine.handle_read_to(self.partition, next);
            (engine, Fed { next, undecodable })
        };
        match bytes <= INLINE_BYTES_MAX {
            true => feed(),
            false => background::unblock(feed).await,
        }
    }

    /// Feeds one batch. If the engine fills up, returns the offset of the first record that was not
    /// fed.
    fn feed_batch(
        &self,
        now: Now,
        (batch, spool_clock_behind_ms): &(RecordBatch, Option<i64>),
        engine: &mut Engine,
        undecodable: &mut u64,
    ) -> Option<i64> {
        // Only timestamps from a gateway's clock are corrected, not those that a Kafka client set.
        let has_gateway_time = !batch.is_of_client() || batch.header().is_log_append_time();
        let corrections = if has_gateway_time {
            &*self.corrections
        } else {
            &[]
        };
        let behind_ms = if has_gateway_time {
            *spool_clock_behind_ms
        } else {
            None
        };
        let viewer = self.routes.viewer(&self.topic.name, batch.is_of_client());
        for (offset, record) in Unpacked::new(batch, self.from).records() {
            let Ok(mut record) = record else {
                *undecodable += (batch.next_offset() - offset) as u64;
                break;
            };
            if engine.is_full() {
                return Some(offset);
            }
            record.timestamp_ms = corrected_ms(corrections, offset, record.timestamp_ms);
            let view = viewer.view(record);
            engine.set_spool_clock(view.spool_clock_behind_ms().or(behind_ms));
            engine.handle_record(now, self.partition, &view);
        }
        None
    }
}
