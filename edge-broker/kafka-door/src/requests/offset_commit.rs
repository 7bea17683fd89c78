//! OffsetCommit: stores a group's offsets, and responds once they are in the site's log.
//!
//! Further commits are read in the meantime. Otherwise, a consumer that commits after each record
//! would wait for one sync per commit, and its heartbeats would queue behind all of them.

use bytes::Bytes;
use edge_site::TopicPartition;
use edge_site::coordinator::GroupCall;
use edge_site::state::{Committed, Offsets};
use kafka_wire::protocol::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_wire::protocol::{
    ApiKey, ErrorCode, KafkaString, Message, OffsetCommitRequest, OffsetCommitResponse,
    response_frame,
};

use super::{Answer, Api, Client, Closed, code, who};
use crate::client::rights::{Action, partition};

pub(super) const API: Api = Api {
    key: ApiKey::OffsetCommit,
    versions: 2..=9,
    differs: "offsets are kept until the site has run for seven days without the group",
    serve: |client, version, id, body| Box::pin(async move { serve(client, version, id, body) }),
};

/// Kafka's `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4096;

/// The offsets of a request that can be committed, and why the others cannot.
#[derive(Default)]
pub(super) struct Commit {
    pub offsets: Offsets,
    /// The validation result for each partition, in request order.
    checked: Vec<Result<TopicPartition, ErrorCode>>,
}

impl Commit {
    /// Adds the next partition of the request, with its offset and leader epoch.
    pub fn add(
        &mut self,
        tp: Result<TopicPartition, ErrorCode>,
        (offset, leader_epoch): (i64, i32),
        metadata: Option<&KafkaString>,
    ) {
        let metadata = metadata.map_or("", KafkaString::as_str);
        let tp = match metadata.len() {
            ..=METADATA_BYTES_MAX => tp,
            _ => Err(ErrorCode::OFFSET_METADATA_TOO_LARGE),
        };
        let committed = || Committed {
            offset,
            leader_epoch,
            metadata: metadata.to_owned(),
        };
        self.offsets.extend(tp.map(|tp| (tp, committed())));
        self.checked.push(tp);
    }

    /// Returns each partition's error code, given the coordinator's `outcome`.
    pub fn codes(self, outcome: Result<(), ErrorCode>) -> impl Iterator<Item = i16> {
        let checked = self.checked.into_iter();
        checked.map(move |tp| code(&tp.and(outcome)))
    }
}

fn serve(client: &mut Client, version: i16, id: i32, mut body: Bytes) -> Result<Answer, Closed> {
    let request = OffsetCommitRequest::decode(&mut body, version)?;
    let mut commit = Commit::default();
    for entry in &request.topics {
        let topic = client.topic(&entry.name, Action::Read);
        for one in &entry.partitions {
            let at = (one.committed_offset, one.committed_leader_epoch);
            let tp = partition(&topic, one.partition_index);
            commit.add(tp, at, one.committed_metadata.as_ref());
        }
    }
    let (instance, generation) = (
        &request.group_instance_id,
        request.generation_id_or_member_epoch,
    );
    let who = who(&request.member_id, instance.as_ref(), generation);
    let call = GroupCall::Commit(who, std::mem::take(&mut commit.offsets));
    let committed = client.call_group(&request.group_id, call);
    Ok(client.later(async move {
        let response = response(request, commit.codes(committed.await));
        Ok(response_frame::<OffsetCommitRequest>(
            version, id, &response,
        )?)
    }))
}

fn response(
    request: OffsetCommitRequest,
    mut codes: impl Iterator<Item = i16>,
) -> OffsetCommitResponse {
    let topics = request.topics.into_iter().map(|entry| {
        let partitions = entry.partitions.iter().zip(&mut codes).map(|(one, code)| {
            let partition = OffsetCommitResponsePartition::default().with_error_code(code);
            partition.with_partition_index(one.partition_index)
        });
        let topic = OffsetCommitResponseTopic::default().with_partitions(partitions.collect());
        topic.with_name(entry.name)
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}
