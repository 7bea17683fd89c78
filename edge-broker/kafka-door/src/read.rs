//! Reads the partitions of one Fetch response, within its limits and the door's memory.

mod ahead;
mod partition;

use edge_site::TopicPartition;
use kafka_wire::protocol::ErrorCode;

pub(crate) use self::ahead::ReadAhead;
pub(crate) use self::partition::{PartitionRead, ReadOptions, placeholder};
use crate::Door;
use crate::budget::{Need, Permit};

/// Everything that decides which records a response has.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Query {
    pub options: ReadOptions,
    /// The partitions to read, in the order in which they are served.
    pub positions: Vec<Position>,
}

/// One partition of a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    pub index: i32,
    /// The partition, if it exists and may be read.
    pub topic_partition: Result<TopicPartition, ErrorCode>,
    pub offset: i64,
    pub bytes_max: usize,
}

/// The result of a query.
pub(crate) struct Read {
    /// One result for each position of the query.
    pub found: Vec<PartitionRead>,
    /// The bytes that count towards `min_bytes`. A partition with more data than fits counts with
    /// its whole limit, because Kafka would fill that limit with a truncated batch.
    pub counted_bytes: usize,
    /// The memory permit for the batches, or `None` if there was nothing to read.
    pub memory: Option<Permit>,
}

impl Query {
    pub async fn read(&self, door: &Door) -> Read {
        let memory = match self
            .needed_bytes(door)
            .filter(|_| !self.options.is_throttled)
        {
            Some(bytes) => Some(door.answers.take(Need::Usual, bytes).await),
            None => None,
        };
        let (options, mut bytes, mut counted_bytes) = (&self.options, 0, 0_usize);
        let mut found = Vec::with_capacity(self.positions.len());
        for one in &self.positions {
            let limit = options.bytes_max.saturating_sub(bytes).min(one.bytes_max);
            // The first batch of a response is returned regardless of its size (KIP-74).
            let limit = memory.as_ref().map_or((0, false), |_| (limit, bytes == 0));
            let (mut read, is_full) = options
                .partition(door, one.topic_partition, one.offset, limit)
                .await;
            let served = read.bytes();
            bytes += served;
            counted_bytes =
                counted_bytes.saturating_add(served.max(usize::from(is_full) * limit.0));
            read.data.partition_index = one.index;
            found.push(read);
        }
        Read {
            found,
            counted_bytes,
            memory,
        }
    }

    /// An upper bound on the response's size, or `None` if there is nothing to read. Even a
    /// consumer that requests one byte gets a whole batch.
    fn needed_bytes(&self, door: &Door) -> Option<usize> {
        let topics = door.site.topics();
        let readable = self.positions.iter().filter_map(|one| {
            let has_records = |tp: &_| self.options.has_records(door, *tp, one.offset);
            let topic = topics.by_id(one.topic_partition.ok().filter(has_records)?.topic);
            let batch_bytes = topic.map_or(0, |topic| topic.config.max_message_bytes as usize);
            Some((one.bytes_max, batch_bytes))
        });
        let (requested, batch_bytes) =
            readable.reduce(|all, one| (all.0.saturating_add(one.0), all.1.max(one.1)))?;
        Some(requested.min(self.options.bytes_max).max(batch_bytes))
    }
}
