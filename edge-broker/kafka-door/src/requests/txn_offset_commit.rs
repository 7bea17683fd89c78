//! TxnOffsetCommit: stages a group's offsets, which take effect when the transaction commits.

use edge_site::coordinator::TransactionCall;
use edge_site::state::ProducerEpoch;
use kafka_wire::protocol::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_wire::protocol::{ErrorCode, TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::offset_commit::Commit;
use super::{Client, who};
use crate::client::rights::{Action, Resource, partition};

pub async fn answer(
    client: &Client,
    _: i16,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let mut commit = Commit::default();
    for entry in &request.topics {
        let topic = client.topic(&entry.name, Action::Read);
        for one in &entry.partitions {
            let at = (one.committed_offset, one.committed_leader_epoch);
            let tp = partition(&topic, one.partition_index);
            commit.add(tp, at, one.committed_metadata.as_ref());
        }
    }
    let outcome = stage(client, &request, &mut commit).await;
    let mut codes = commit.codes(outcome);
    let topics = request.topics.into_iter().map(|entry| {
        let partitions = entry.partitions.iter().zip(&mut codes).map(|(one, code)| {
            let partition = TxnOffsetCommitResponsePartition::default().with_error_code(code);
            partition.with_partition_index(one.partition_index)
        });
        let topic = TxnOffsetCommitResponseTopic::default().with_partitions(partitions.collect());
        topic.with_name(entry.name)
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

async fn stage(
    client: &Client,
    request: &TxnOffsetCommitRequest,
    commit: &mut Commit,
) -> Result<(), ErrorCode> {
    client.check(Resource::Group(request.group_id.as_str()))?;
    let (id, epoch) = (request.producer_id, request.producer_epoch);
    let instance = request.group_instance_id.as_ref();
    let who = who(&request.member_id, instance, request.generation_id);
    let (group, offsets) = (
        request.group_id.to_string(),
        std::mem::take(&mut commit.offsets),
    );
    let call = TransactionCall::Commit(ProducerEpoch { id, epoch }, group, who, offsets);
    client
        .call_transaction(&request.transactional_id, false, call)
        .await
}
