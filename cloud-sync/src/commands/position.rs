//! The read position in central's command topic, and its stored form.
//!
//! If central is restored from an older disk, the topic is read again from the start. This is
//! detected when the topic ends before the position, or when a newer record has the offset of the
//! last command. New commands before the position are missed if none has a later timestamp than
//! that command, or if a quota withholds the response to the check.

use edge_site::{RecordBatch, Unpacked};
use kafka_wire::{Bytes, protocol::KafkaUuid};

use crate::fetch::Partition;

/// How far the topic was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ReadPosition {
    pub next: i64,
    /// The offset and the timestamp of the record that was read last.
    pub last: Option<(i64, i64)>,
}

impl ReadPosition {
    /// Encodes the topic's name at central, its id, the next offset and `last`. The cluster id
    /// replaces a missing topic id.
    pub fn to_bytes(self, partition: &Partition) -> Bytes {
        let id = match &partition.cluster_id {
            Some(id) if partition.topic_id == KafkaUuid::default() => id.clone(),
            _ => partition.topic_id.to_string(),
        };
        let last = (self.last).map_or_else(String::new, |(offset, ms)| format!("/{offset}@{ms}"));
        format!("{} {id} {}{last}", partition.topic, self.next).into()
    }

    /// Decodes a stored position. Returns `None` if it belongs to another topic.
    pub fn from_bytes(bytes: &[u8], partition: &Partition) -> Option<Self> {
        let (topic, rest) = str::from_utf8(bytes).ok()?.split_once(' ')?;
        let (id, numbers) = rest.rsplit_once(' ')?;
        let is_same =
            id == partition.topic_id.to_string() || Some(id) == partition.cluster_id.as_deref();
        let mut numbers = numbers.split(['/', '@']).map_while(|it| it.parse().ok());
        (is_same && topic == partition.topic).then_some(Self {
            next: numbers.next()?,
            last: numbers.next().zip(numbers.next()),
        })
    }

    /// Whether a batch has something else at the offset of the last record. A record that
    /// compaction has removed proves nothing.
    pub fn is_replaced_in(self, batch: &RecordBatch) -> bool {
        let Some((offset, ms)) = self.last else {
            return false;
        };
        let unpacked = Unpacked::new(batch, offset);
        let first = unpacked.records().next();
        matches!(first, Some((at, Ok(record))) if at == offset && record.timestamp_ms != ms)
            || batch.header().is_control() && batch.base_offset() == offset
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_topic_ids_a_position_holds_only_in_its_cluster() {
        let at = |cluster: &str, topic_id| Partition {
            topic: "commands".into(),
            topic_id: edge_site::TopicId::from_u128(topic_id).into(),
            index: 0,
            cluster_id: Some(cluster.into()),
        };
        let position = ReadPosition {
            next: 7,
            last: Some((5, -1)),
        };
        let moved = |from, to| ReadPosition::from_bytes(&position.to_bytes(&from), &to);
        assert_eq!(moved(at("old", 0), at("old", 0)), Some(position));
        assert_eq!(moved(at("old", 0), at("new", 0)), None);
        // An upgrade of the cluster gives its topics ids.
        assert_eq!(moved(at("old", 0), at("old", 5)), Some(position));
        assert_eq!(moved(at("old", 5), at("old", 6)), None);
        let released = format!("commands {} 7", KafkaUuid::default());
        let read = ReadPosition::from_bytes(released.as_bytes(), &at("old", 0)).unwrap();
        assert_eq!((read.next, read.last), (7, None));
    }
}
