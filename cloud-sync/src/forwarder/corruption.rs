//! Retries a record that central reports as corrupt a few times before it becomes a dead letter.
//!
//! CORRUPT_MESSAGE is retriable, because bytes can be damaged in memory or in transit. However,
//! older brokers also use it for a record without a key in a compacted topic, which can never
//! succeed. Each attempt rereads the record from the log.

use edge_site::TopicPartition;

use super::{Forwarder, types::Ms, types::Rewind};

/// The number of refusals of one record after which the refusal is final.
const REFUSALS_MAX: u32 = 4;

impl Forwarder {
    /// Handles CORRUPT_MESSAGE for the record at `offset`. Returns true if the record will be
    /// retried.
    pub(super) fn retry_corrupt(&mut self, tp: TopicPartition, offset: i64, now: Ms) -> bool {
        let (topic, partition) = (self.topics.get_mut(&tp.topic), self.partitions.get_mut(&tp));
        let (Some(topic), Some(partition)) = (topic, partition) else {
            return false;
        };
        let previous = topic.corrupt.remove(&tp.partition);
        let refusals = 1 + previous.filter(|it| it.0 == offset).map_or(0, |it| it.1);
        if refusals >= REFUSALS_MAX {
            return false;
        }
        topic.corrupt.insert(tp.partition, (offset, refusals));
        partition.not_before = now + self.waits.wait(refusals);
        partition.rewind(Rewind::Reread);
        true
    }
}
