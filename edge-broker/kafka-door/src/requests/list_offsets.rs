//! ListOffsets: finds the start or end of a partition, or the first record at or after a timestamp.
//!
//! A gateway that is catching up refuses each answer that depends on the end, as a new leader of
//! Kafka does (KIP-207). Clients ask again.

use edge_site::{OnDamage, Site, TopicPartition};
use kafka_wire::DECOMPRESSED_BYTES_MAX;
use kafka_wire::protocol::{
    ErrorCode, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse,
};

use super::{Client, code, unique_by};
use crate::client::rights::{Action, partition};
use crate::error::unreadable;

/// Kafka's special timestamp values.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;

/// The first version whose clients know OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE_VERSION: i16 = 5;

/// How many bytes are read at once in the search for a timestamp.
const READ_BYTES: usize = 64 << 10;

/// An offset, and the time of its record or -1.
type OffsetAndTime = Option<(i64, i64)>;

pub async fn answer(
    client: &Client,
    version: i16,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let knows_ends = client.door.knows_ends().await;
    let not_available = match version {
        NOT_AVAILABLE_VERSION.. => ErrorCode::OFFSET_NOT_AVAILABLE,
        _ => ErrorCode::LEADER_NOT_AVAILABLE,
    };
    let (read_committed, mut response) =
        (request.isolation_level == 1, ListOffsetsResponse::default());
    for entry in unique_by(request.topics, |topic| topic.name.to_string()) {
        let (topic, mut partitions) = (client.topic(&entry.name, Action::Describe), Vec::new());
        for one in unique_by(entry.partitions, |one| one.partition_index) {
            let tp = partition(&topic, one.partition_index);
            let found = async { find(client, tp?, one.timestamp, read_committed).await }.await;
            let found = match found {
                Ok(found) if !knows_ends && depends_on_end(one.timestamp, found) => {
                    Err(not_available)
                }
                other => other,
            };
            let (offset, timestamp) = found.ok().flatten().unwrap_or((-1, -1));
            partitions.push(ListOffsetsPartitionResponse {
                partition_index: one.partition_index,
                error_code: code(&found),
                timestamp,
                offset,
                ..Default::default()
            });
        }
        let topic = ListOffsetsTopicResponse::default().with_name(entry.name);
        response.topics.push(topic.with_partitions(partitions));
    }
    response
}

/// Whether records that this gateway lacks could change what was found for a timestamp.
fn depends_on_end(time: i64, found: OffsetAndTime) -> bool {
    match time {
        LATEST | MAX_TIMESTAMP => true,
        0.. => found.is_none(),
        _ => false,
    }
}

async fn find(
    client: &Client,
    tp: TopicPartition,
    time: i64,
    read_committed: bool,
) -> Result<OffsetAndTime, ErrorCode> {
    let (site, marks) = (client.site(), client.door.marks(tp)?);
    let end = match read_committed {
        true => marks.stable_end,
        false => marks.committed_end,
    };
    match time {
        LATEST => Ok(Some((end, -1))),
        EARLIEST => Ok(Some((client.door.start(tp, marks).await?, -1))),
        EARLIEST_LOCAL => Ok(Some((marks.start, -1))),
        MAX_TIMESTAMP => find_max_timestamp(site, tp, end).await,
        0.. => {
            let local = first_from(site, tp, time, end).await?;
            Ok(archived(client, tp, time, local).await?.or(local))
        }
        _ => Ok(None),
    }
}

/// The first archived offset of the day that contains `time`, unless the local log reaches back
/// before that time. The archive's index has only whole days, and the search must not use the
/// network.
async fn archived(
    client: &Client,
    tp: TopicPartition,
    time: i64,
    local: OffsetAndTime,
) -> Result<OffsetAndTime, ErrorCode> {
    let Some(reader) = client.door.history.reader() else {
        return Ok(None);
    };
    let marks = client.door.marks(tp)?;
    let oldest = first_from(client.site(), tp, 0, marks.stable_end).await?;
    if oldest != local {
        return Ok(None);
    }
    let first = reader.first_from(tp, time).await;
    let first = first.map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)?;
    Ok(first.filter(|it| *it < marks.start).map(|it| (it, time)))
}

/// The first record before `end` whose time is not before `time`.
async fn first_from(
    site: &Site,
    tp: TopicPartition,
    time: i64,
    end: i64,
) -> Result<OffsetAndTime, ErrorCode> {
    let near = site.offset_for_timestamp(tp, time).await;
    let mut from = near.map_err(|error| unreadable(&error))?.unwrap_or(end);
    // The first record usually matches, unless the index pointed to one that has been deleted.
    while from < end {
        let reader = site.partition_reader(tp, OnDamage::Fail).uncommitted();
        let read = reader.read(from..end, READ_BYTES).await;
        let piece = read.map_err(|error| unreadable(&error))?;
        for batch in piece
            .batches
            .iter()
            .filter(|one| one.max_timestamp_ms() >= time)
        {
            let records = batch.decompress(DECOMPRESSED_BYTES_MAX);
            let records = records.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
            let mut all = records
                .views()
                .flatten()
                .map(|one| (one.offset, one.timestamp_ms));
            if let Some(found) = all.find(|one| (from..end).contains(&one.0) && one.1 >= time) {
                return Ok(Some(found));
            }
        }
        from = piece.offsets.end.max(from + 1);
    }
    Ok(None)
}

/// Finds the first record with the largest timestamp, by binary search over timestamps.
async fn find_max_timestamp(
    site: &Site,
    tp: TopicPartition,
    end: i64,
) -> Result<OffsetAndTime, ErrorCode> {
    let (mut best, mut low, mut high) = (None, 0, i64::MAX);
    while low <= high {
        let middle = low.midpoint(high);
        match first_from(site, tp, middle, end).await? {
            Some(found @ (_, i64::MAX)) => return Ok(Some(found)),
            Some(found) => (best, low) = (Some(found), found.1 + 1),
            None => high = middle - 1,
        }
    }
    Ok(best)
}
