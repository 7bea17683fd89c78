//! DeleteRecords: advances the log start offset of partitions.

use std::sync::Arc;

use edge_site::Topic;
use kafka_wire::protocol::delete_records_request::DeleteRecordsPartition;
use kafka_wire::protocol::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_wire::protocol::{DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode};

use super::{Client, code, unique_by};
use crate::client::rights::{Action, partition};
use crate::error::ApiError;

/// The offset that stands for the end.
const END: i64 = -1;

pub async fn answer(
    client: &Client,
    _: i16,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let knows_ends = client.door.knows_ends().await;
    let mut response = DeleteRecordsResponse::default();
    for entry in unique_by(request.topics, |topic| topic.name.to_string()) {
        // Kafka Streams purges its own repartition topics as it runs, so write access is enough for
        // those.
        let is_repartition = entry.name.as_str().ends_with("-repartition");
        let action = if is_repartition {
            Action::Write
        } else {
            Action::Manage
        };
        let (topic, mut partitions) = (client.topic(&entry.name, action), Vec::new());
        for one in unique_by(entry.partitions, |one| one.partition_index) {
            let start = trim(client, &topic, &one, knows_ends).await;
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: one.partition_index,
                low_watermark: start.unwrap_or(-1),
                error_code: code(&start),
                ..Default::default()
            });
        }
        let topic = DeleteRecordsTopicResult::default().with_name(entry.name);
        response.topics.push(topic.with_partitions(partitions));
    }
    response
}

/// Deletes the records before the requested offset, and returns the partition's new start offset.
async fn trim(
    client: &Client,
    topic: &Result<Arc<Topic>, ErrorCode>,
    request: &DeleteRecordsPartition,
    knows_ends: bool,
) -> Result<i64, ErrorCode> {
    let (site, tp) = (client.site(), partition(topic, request.partition_index)?);
    if topic
        .as_ref()
        .is_ok_and(|topic| !topic.config.cleanup_policy.expires())
    {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let marks = client.door.marks(tp)?;
    let start = match request.offset {
        offset if (0..=marks.committed_end).contains(&offset) => offset,
        END.. if !knows_ends => return Err(ErrorCode::LEADER_NOT_AVAILABLE),
        END => marks.committed_end,
        _ => return Err(ErrorCode::OFFSET_OUT_OF_RANGE),
    };
    let hide_archived = || client.door.history.delete_below(tp, start, marks.start);
    let is_hidden = hide_archived().await.is_ok();
    if start > marks.start {
        site.trim(tp, start)
            .await
            .map_err(|error| ApiError::from(error).code)?;
    }
    // Retry hiding the archived records, because a full log has space to record that only after the
    // trim.
    if !is_hidden && hide_archived().await.is_err() {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    Ok(start.max(client.door.start(tp, marks).await?))
}
