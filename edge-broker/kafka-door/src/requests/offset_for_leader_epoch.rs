//! OffsetForLeaderEpoch: after an election a consumer asks whether its records are still there.
//!
//! They always are: a consumer gets only committed records, and no leader overwrites those.

use kafka_wire::protocol::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_wire::protocol::{ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::{Client, code};
use crate::client::rights::{Action, partition};

pub async fn answer(
    client: &Client,
    _: i16,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    // Catch up first, because an end offset before the consumer's position would look like
    // truncation.
    let is_caught_up = client.door.is_caught_up().await;
    let topics = request.topics.into_iter().map(|entry| {
        let topic = client.topic(&entry.topic, Action::Describe);
        let partitions = entry.partitions.iter().map(|one| {
            let marks = partition(&topic, one.partition).and_then(|tp| {
                let marks = client.site().marks(tp).filter(|_| is_caught_up);
                marks.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            });
            EpochEndOffset {
                error_code: code(&marks),
                partition: one.partition,
                leader_epoch: marks.map_or(-1, |_| one.leader_epoch),
                end_offset: marks.map_or(-1, |marks| marks.committed_end),
                ..Default::default()
            }
        });
        let result = OffsetForLeaderTopicResult::default().with_partitions(partitions.collect());
        result.with_topic(entry.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}
