//! Requests about groups and transactions. Offsets are those of partition 0.

use kafka_wire::protocol::join_group_request::JoinGroupRequestProtocol;
use kafka_wire::protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_wire::protocol::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_wire::protocol::offset_fetch_response::OffsetFetchResponsePartition;
use kafka_wire::protocol::sync_group_request::SyncGroupRequestAssignment;
use kafka_wire::protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_wire::protocol::*;
use kafka_wire::{Bytes, RecordBatch};

use super::topics::producing;
use super::{Client, text};
use crate::eventually;
use crate::mqtt::SOON;

/// A member of a group in one generation.
#[derive(Clone, Debug)]
pub struct Member {
    pub group: KafkaString,
    pub id: KafkaString,
    pub generation: i32,
}

/// A producer with a transactional id.
#[derive(Clone, Debug)]
pub struct Transactor {
    pub name: KafkaString,
    pub id: i64,
    pub epoch: i16,
}

/// The first request of a new member. Its protocol type is none that a broker can read.
pub fn joining(group: &str, protocols: &[&str], metadata: &Bytes) -> JoinGroupRequest {
    let protocol = |name: &&str| {
        JoinGroupRequestProtocol::default()
            .with_name(text(name))
            .with_metadata(metadata.clone())
    };
    JoinGroupRequest::default()
        .with_group_id(text(group))
        .with_session_timeout_ms(60_000)
        .with_rebalance_timeout_ms(60_000)
        .with_protocol_type(text("opaque"))
        .with_protocols(protocols.iter().map(protocol).collect())
}

/// The first heartbeat of a member whose partitions the coordinator assigns.
pub fn subscribing(group: &str, member: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text(group))
        .with_member_id(text(member))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(topics.iter().copied().map(text).collect()))
        .with_topic_partitions(Some(Vec::new()))
}

pub fn offsets_of(group: &str, topic: &str) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(text(topic))
        .with_partition_indexes(vec![0]);
    OffsetFetchRequest::default()
        .with_group_id(text(group))
        .with_topics(Some(vec![topic]))
}

pub fn initing(name: Option<&str>) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(name.map(text))
        .with_transaction_timeout_ms(60_000)
}

impl Member {
    /// A tool that commits for a group without being in it.
    pub fn outside(group: &str) -> Member {
        Member {
            group: text(group),
            id: text(""),
            generation: -1,
        }
    }

    #[track_caller]
    pub fn of(group: &str, joined: &JoinGroupResponse) -> Member {
        assert_eq!(joined.error_code, 0, "{joined:?}");
        Member {
            group: text(group),
            id: joined.member_id.clone(),
            generation: joined.generation_id,
        }
    }

    /// Assigns each of `members` its own id.
    pub fn syncing(&self, members: &[&Member]) -> SyncGroupRequest {
        let assignment = |member: &&Member| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.id.clone())
                .with_assignment(Bytes::copy_from_slice(member.id.as_bytes()))
        };
        SyncGroupRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation)
            .with_assignments(members.iter().map(assignment).collect())
    }

    pub fn beating(&self) -> HeartbeatRequest {
        HeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation)
    }

    pub fn committing(&self, topic: &str, offset: i64, metadata: &str) -> OffsetCommitRequest {
        let partition = OffsetCommitRequestPartition::default()
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text(metadata)));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text(topic))
            .with_partitions(vec![partition]);
        OffsetCommitRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![topic])
    }
}

impl Transactor {
    pub fn of(name: &str, given: &InitProducerIdResponse) -> Transactor {
        Transactor {
            name: text(name),
            id: given.producer_id,
            epoch: given.producer_epoch,
        }
    }

    pub fn adding(&self, topic: &str) -> AddPartitionsToTxnRequest {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(text(topic))
            .with_partitions(vec![0]);
        AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic])
    }

    pub fn producing(&self, topic: &str, batch: RecordBatch, sequence: i32) -> ProduceRequest {
        let batch = batch
            .with_producer(self.id, self.epoch, sequence)
            .in_transaction();
        ProduceRequest {
            transactional_id: Some(self.name.clone()),
            ..producing(topic, batch.into_bytes())
        }
    }

    pub fn adding_group(&self, group: &str) -> AddOffsetsToTxnRequest {
        AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group))
    }

    pub fn committing(&self, group: &str, topic: &str, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(text(topic))
            .with_partitions(vec![partition]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(group))
            .with_topics(vec![topic])
    }

    pub fn ending(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commits)
    }
}

impl Client {
    /// Becomes the only member of a new group, which is then stable.
    #[track_caller]
    pub fn join_alone(&mut self, group: &str, metadata: &Bytes) -> Member {
        let member = Member::of(group, &self.ask(3, &joining(group, &["a"], metadata)));
        assert_eq!(self.ask(3, &member.syncing(&[&member])).error_code, 0);
        member
    }

    #[track_caller]
    pub fn heartbeat(&mut self, member: &Member) -> ErrorCode {
        ErrorCode(self.ask(4, &member.beating()).error_code)
    }

    /// Asks again while there is no coordinator, as any client does just after a start.
    #[track_caller]
    pub fn ask_coordinator<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> R::Response {
        eventually("a coordinator", SOON, || {
            let answer = self.ask(version, request);
            (code(&answer) != ErrorCode::COORDINATOR_NOT_AVAILABLE.0).then_some(answer)
        })
    }

    #[track_caller]
    pub fn commit(&mut self, request: &OffsetCommitRequest) -> ErrorCode {
        let code = |answer: &OffsetCommitResponse| answer.topics[0].partitions[0].error_code;
        ErrorCode(code(&self.ask_coordinator(8, request, code)))
    }

    #[track_caller]
    pub fn committed(&mut self, request: &OffsetFetchRequest) -> OffsetFetchResponsePartition {
        let mut answer = self.ask_coordinator(7, request, |answer| answer.error_code);
        assert_eq!(answer.error_code, 0, "{answer:?}");
        answer.topics.remove(0).partitions.remove(0)
    }

    /// Takes a transactional id.
    #[track_caller]
    pub fn transactor(&mut self, name: &str) -> Transactor {
        let given = self.ask_coordinator(4, &initing(Some(name)), |given| given.error_code);
        assert_eq!(given.error_code, 0, "{given:?}");
        Transactor::of(name, &given)
    }

    /// Adds partition 0 of the topic to the producer's transaction.
    #[track_caller]
    pub fn add(&mut self, producer: &Transactor, topic: &str) -> ErrorCode {
        let topics = self
            .ask(3, &producer.adding(topic))
            .results_by_topic_v3_and_below;
        ErrorCode(topics[0].results_by_partition[0].partition_error_code)
    }

    #[track_caller]
    pub fn end(&mut self, producer: &Transactor, commits: bool) -> ErrorCode {
        ErrorCode(self.ask(3, &producer.ending(commits)).error_code)
    }
}
