//! Reads committed records from the log for an engine, with their timestamps corrected.

use std::sync::Arc;

use door::background;
use edge_site::{
    Mend, Now, OnDamage, ReadError, RecordBatch, Site, Topic, TopicPartition, Unpacked, mended_ms,
};
use routes::Routes;

use crate::engine::Engine;

/// The stored bytes of one read.
const READ_BYTES_MAX: usize = 128 << 10;
/// A read of this size is worked through at once. A larger one would hold up the other tasks.
const INLINE_BYTES_MAX: usize = 4 << 10;

/// The records of one read.
pub struct Input {
    partition: u32,
    from: i64,
    /// The offset to read on from.
    pub next: i64,
    batches: Vec<RecordBatch>,
    mends: Arc<[Mend]>,
    topic: Arc<Topic>,
    routes: Arc<Routes>,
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
        Ok(Input {
            partition: tp.partition,
            from,
            next: piece.offsets.end,
            batches: piece.batches,
            mends: site.mends(tp),
            topic: topic.ok_or(ReadError::UnknownTopic)?,
            routes,
        })
    }

    /// Returns the engine, and the number of records that could not be decoded.
    pub async fn feed(self, now: Now, mut engine: Box<Engine>) -> (Box<Engine>, u64) {
        let bytes: usize = self.batches.iter().map(|batch| batch.bytes().len()).sum();
        let feed = move || {
            let batches = self.batches.iter();
            let undecodable = batches
                .map(|it| self.feed_batch(now, it, &mut engine))
                .sum();
            engine.handle_read_to(self.partition, self.next);
            (engine, undecodable)
        };
        match bytes <= INLINE_BYTES_MAX {
            true => feed(),
            false => background::unblock(feed).await,
        }
    }

    fn feed_batch(&self, now: Now, batch: &RecordBatch, engine: &mut Engine) -> u64 {
        // The clock of a Kafka client is none of the gateway's business.
        let is_ours = !batch.is_of_client() || batch.header().is_log_append_time();
        let mends = if is_ours { &*self.mends } else { &[] };
        let viewer = self.routes.viewer(&self.topic.name, batch.is_of_client());
        for (offset, record) in Unpacked::new(batch, self.from).records() {
            let Ok(mut record) = record else {
                return (batch.next_offset() - offset) as u64;
            };
            record.timestamp_ms = mended_ms(mends, offset, record.timestamp_ms);
            engine.handle_record(now, self.partition, &viewer.view(record));
        }
        0
    }
}
