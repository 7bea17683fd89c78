//! The Fetch response. Like the Produce request it carries megabytes, so its codec is written by
//! hand.
//!
//! Neither side copies the records: a client gets slices of the frame it received, and a server
//! gets the frame to send as a list of buffers. Fields that only replicas read (diverging epoch,
//! snapshot id) are skipped when decoding and never written.
//!
//! Versions 4 to 18: flexible from 12 on, topics by id from 13 on.

use bytes::{Bytes, BytesMut};

use super::primitives::{Reader, Writer, malformed};
use super::{ApiKey, KafkaString, KafkaUuid, Message, ProtocolError};
use crate::RecordBatch;

/// Batches of the partitions asked for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FetchResponse {
    /// How long the client is asked to hold back.
    pub throttle_time_ms: i32,
    /// Error of the whole request, from version 7 on.
    pub error_code: i16,
    /// Fetch session. 0 means none; from version 7 on.
    pub session_id: i32,
    /// The topics.
    pub responses: Vec<FetchableTopicResponse>,
    /// Addresses of the new leaders that partitions name, from version 16 on.
    pub node_endpoints: Vec<FetchNodeEndpoint>,
}

/// The data fetched from one topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FetchableTopicResponse {
    /// Name, up to version 12.
    pub topic: KafkaString,
    /// Id, from version 13 on.
    pub topic_id: KafkaUuid,
    /// The partitions.
    pub partitions: Vec<PartitionData>,
}

/// The data fetched from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionData {
    /// Partition.
    pub partition_index: i32,
    /// Error. 0 means none.
    pub error_code: i16,
    /// Offset after the last committed record.
    pub high_watermark: i64,
    /// Offset after the last record that belongs to no open transaction.
    pub last_stable_offset: i64,
    /// First offset, from version 5 on.
    pub log_start_offset: i64,
    /// The current leader, if the error is about a change of leader. From version 12 on.
    pub current_leader: Option<CurrentLeader>,
    /// Transactions among the records that were aborted.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// The replica to read from, or -1 for the leader. The field exists from version 11 on.
    pub preferred_read_replica: i32,
    /// Batches one after the other; `RecordBatch::split_first` takes them apart. The last may be
    /// cut short.
    pub records: Option<Bytes>,
}

/// A leader and its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentLeader {
    /// Broker.
    pub leader_id: i32,
    /// Epoch.
    pub leader_epoch: i32,
}

/// An aborted transaction: its producer's records from this offset on do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Producer.
    pub producer_id: i64,
    /// Offset of its first record.
    pub first_offset: i64,
}

/// Address of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchNodeEndpoint {
    /// Broker.
    pub node_id: i32,
    /// Host.
    pub host: KafkaString,
    /// Port.
    pub port: i32,
    /// Rack.
    pub rack: Option<KafkaString>,
}

impl Default for PartitionData {
    fn default() -> Self {
        Self {
            partition_index: 0,
            error_code: 0,
            high_watermark: 0,
            last_stable_offset: -1,
            log_start_offset: -1,
            current_leader: None,
            aborted_transactions: None,
            preferred_read_replica: -1,
            records: None,
        }
    }
}

/// The tag of `node_endpoints` in the response.
const NODE_ENDPOINTS_TAG: u32 = 0;
/// The tag of `current_leader` in a partition.
const CURRENT_LEADER_TAG: u32 = 1;

fn is_flexible(version: i16) -> bool {
    version >= 12
}

fn check_version(version: i16) -> Result<(), ProtocolError> {
    if (4..=18).contains(&version) {
        return Ok(());
    }
    Err(ProtocolError::UnsupportedVersion {
        api_key: ApiKey::Fetch as i16,
        version,
    })
}

impl Message for FetchResponse {
    fn encoded_len(&self, version: i16) -> Result<usize, ProtocolError> {
        check_version(version)?;
        Writer::count(is_flexible(version), |to| {
            self.write(to, version, &mut copy_records)
        })
    }

    fn encode(&self, to: &mut BytesMut, version: i16) -> Result<(), ProtocolError> {
        check_version(version)?;
        self.write(
            &mut Writer::new(to, is_flexible(version)),
            version,
            &mut copy_records,
        )
    }

    fn decode(from: &mut Bytes, version: i16) -> Result<Self, ProtocolError> {
        check_version(version)?;
        let mut from = Reader::new(from, is_flexible(version));
        let mut response = Self {
            throttle_time_ms: from.i32()?,
            ..Self::default()
        };
        if version >= 7 {
            response.error_code = from.i16()?;
            response.session_id = from.i32()?;
        }
        response.responses = from.array(|from| FetchableTopicResponse::decode(from, version))?;
        from.tags(|tag, from| {
            if tag == NODE_ENDPOINTS_TAG && version >= 16 {
                response.node_endpoints = from.array(FetchNodeEndpoint::decode)?;
            }
            Ok(())
        })?;
        Ok(response)
    }
}

/// Writes the field `records` of a partition.
type WriteRecords<'a> =
    dyn FnMut(&mut Writer<'_>, &PartitionData) -> Result<(), ProtocolError> + 'a;

fn copy_records(to: &mut Writer<'_>, partition: &PartitionData) -> Result<(), ProtocolError> {
    to.nullable_bytes(partition.records.as_deref()).map(|_| ())
}

impl FetchResponse {
    /// The whole frame, as pieces to send one after the other. The records of the partitions are
    /// taken from `batches`, in their order, and are not copied.
    ///
    /// # Errors
    /// For versions the API does not have and fields longer than their length allows.
    pub fn frame_pieces(
        &self,
        version: i16,
        correlation_id: i32,
        batches: Vec<Vec<RecordBatch>>,
    ) -> Result<Vec<Bytes>, ProtocolError> {
        check_version(version)?;
        let mut fields = BytesMut::new();
        let mut to = Writer::new(&mut fields, is_flexible(version));
        // A placeholder for the frame size, which is filled in below.
        to.i32(0);
        to.i32(correlation_id);
        to.no_tags();
        let mut gaps = Vec::new();
        let mut records_bytes = 0;
        self.write(&mut to, version, &mut |to, _| {
            let partition = batches.get(gaps.len()).into_iter().flatten();
            let bytes = partition.map(|batch| batch.bytes().len()).sum();
            gaps.push(to.gap(bytes)?);
            records_bytes += bytes;
            Ok(())
        })?;
        let size = i32::try_from(fields.len() - 4 + records_bytes).map_err(malformed)?;
        fields[..4].copy_from_slice(&size.to_be_bytes());
        let fields = fields.freeze();
        let mut pieces = Vec::new();
        let mut from = 0;
        for (gap, partition) in gaps.into_iter().zip(batches) {
            pieces.push(fields.slice(from..gap));
            pieces.extend(partition.into_iter().map(RecordBatch::into_bytes));
            from = gap;
        }
        pieces.push(fields.slice(from..));
        Ok(pieces)
    }

    fn write(
        &self,
        to: &mut Writer<'_>,
        version: i16,
        records: &mut WriteRecords<'_>,
    ) -> Result<(), ProtocolError> {
        to.i32(self.throttle_time_ms);
        if version >= 7 {
            to.i16(self.error_code);
            to.i32(self.session_id);
        }
        to.array(&self.responses, |to, topic| {
            topic.encode(to, version, records)
        })?;
        if self.node_endpoints.is_empty() || version < 16 {
            to.no_tags();
            return Ok(());
        }
        to.tagged(NODE_ENDPOINTS_TAG, |to| {
            to.array(&self.node_endpoints, |to, endpoint| endpoint.encode(to))
        })
    }
}

impl FetchableTopicResponse {
    fn encode(
        &self,
        to: &mut Writer<'_>,
        version: i16,
        records: &mut WriteRecords<'_>,
    ) -> Result<(), ProtocolError> {
        if version >= 13 {
            to.uuid(&self.topic_id);
        } else {
            to.string(&self.topic)?;
        }
        to.array(&self.partitions, |to, partition| {
            partition.encode(to, version, records)
        })?;
        to.no_tags();
        Ok(())
    }

    fn decode(from: &mut Reader<'_>, version: i16) -> Result<Self, ProtocolError> {
        let mut topic = Self::default();
        if version >= 13 {
            topic.topic_id = from.uuid()?;
        } else {
            topic.topic = from.string()?;
        }
        topic.partitions = from.array(|from| PartitionData::decode(from, version))?;
        from.skip_tags()?;
        Ok(topic)
    }
}

impl PartitionData {
    fn encode(
        &self,
        to: &mut Writer<'_>,
        version: i16,
        records: &mut WriteRecords<'_>,
    ) -> Result<(), ProtocolError> {
        to.i32(self.partition_index);
        to.i16(self.error_code);
        to.i64(self.high_watermark);
        to.i64(self.last_stable_offset);
        if version >= 5 {
            to.i64(self.log_start_offset);
        }
        to.nullable_array(self.aborted_transactions.as_deref(), |to, aborted| {
            to.i64(aborted.producer_id);
            to.i64(aborted.first_offset);
            to.no_tags();
            Ok(())
        })?;
        if version >= 11 {
            to.i32(self.preferred_read_replica);
        }
        records(to, self)?;
        let Some(leader) = self.current_leader.filter(|_| is_flexible(version)) else {
            to.no_tags();
            return Ok(());
        };
        to.tagged(CURRENT_LEADER_TAG, |to| {
            to.i32(leader.leader_id);
            to.i32(leader.leader_epoch);
            to.no_tags();
            Ok(())
        })
    }

    fn decode(from: &mut Reader<'_>, version: i16) -> Result<Self, ProtocolError> {
        let mut partition = Self {
            partition_index: from.i32()?,
            error_code: from.i16()?,
            high_watermark: from.i64()?,
            last_stable_offset: from.i64()?,
            log_start_offset: if version >= 5 { from.i64()? } else { -1 },
            current_leader: None,
            aborted_transactions: from.nullable_array(AbortedTransaction::decode)?,
            preferred_read_replica: if version >= 11 { from.i32()? } else { -1 },
            records: from.nullable_bytes()?,
        };
        from.tags(|tag, from| {
            if tag == CURRENT_LEADER_TAG {
                partition.current_leader = Some(CurrentLeader::decode(from)?);
            }
            Ok(())
        })?;
        Ok(partition)
    }
}

impl CurrentLeader {
    fn decode(from: &mut Reader<'_>) -> Result<Self, ProtocolError> {
        let leader = Self {
            leader_id: from.i32()?,
            leader_epoch: from.i32()?,
        };
        from.skip_tags()?;
        Ok(leader)
    }
}

impl AbortedTransaction {
    fn decode(from: &mut Reader<'_>) -> Result<Self, ProtocolError> {
        let aborted = Self {
            producer_id: from.i64()?,
            first_offset: from.i64()?,
        };
        from.skip_tags()?;
        Ok(aborted)
    }
}

impl FetchNodeEndpoint {
    fn encode(&self, to: &mut Writer<'_>) -> Result<(), ProtocolError> {
        to.i32(self.node_id);
        to.string(&self.host)?;
        to.i32(self.port);
        to.nullable_string(self.rack.as_ref())?;
        to.no_tags();
        Ok(())
    }

    fn decode(from: &mut Reader<'_>) -> Result<Self, ProtocolError> {
        let endpoint = Self {
            node_id: from.i32()?,
            host: from.string()?,
            port: from.i32()?,
            rack: from.nullable_string()?,
        };
        from.skip_tags()?;
        Ok(endpoint)
    }
}
