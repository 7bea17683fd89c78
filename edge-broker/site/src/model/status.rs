//! The status of a site: partition offsets, alarms and metrics.
//!
//! These types are plain data for the admin interface. The application decides how to display them.

use std::sync::Arc;

use crate::model::ledger::LossEntry;
use crate::model::link_usage::LinkMonth;
use crate::model::state::holes::LostOffsets;
use crate::model::topics::Topic;

/// The display name of a gateway, which is its store id in lower-case base32 (RFC 4648, no
/// padding).
pub fn node_id(store_id: u64) -> String {
    let letters = data_encoding::BASE32_NOPAD.encode(&store_id.to_be_bytes());
    letters.to_ascii_lowercase()
}

/// The offsets of a partition. They satisfy `start ≤ committed_end ≤ end`, and `forwarded`, if set,
/// lies between `start` and `committed_end`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The first available offset.
    pub start: i64,
    /// The first offset of the oldest open transaction, or `committed_end` if there is none.
    pub stable_end: i64,
    /// First offset that readers may not see yet.
    pub committed_end: i64,
    /// The next offset to be assigned.
    pub end: i64,
    /// The first offset that central does not have, or `None` if the partition is not forwarded.
    /// With several uplinks, this refers to the one named `central`, or else the first Kafka
    /// uplink, or else the first uplink.
    pub forwarded: Option<i64>,
}

/// An ongoing problem that an operator should know about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// Name as in the documentation, e.g. `storage.full`.
    pub code: &'static str,
    /// Wall clock when it began.
    pub since_ms: i64,
    /// The fault, with figures.
    pub message: String,
    /// The remedy.
    pub fix: String,
}

/// The condition of the store when it was opened.
#[derive(Clone, Debug, Default)]
pub struct OpenReport {
    /// The store's random id, also its raft id.
    pub store_id: u64,
    /// The store's previous id, if this start gave it a new one. 0 means that the id is unknown.
    pub previous_store_id: Option<u64>,
    /// How long opening took.
    pub opened_in_ms: u64,
    /// Whether the gateway was shut down cleanly.
    pub clean: bool,
    /// Slices found.
    pub slices: usize,
    /// Index of the checkpoint the state was read from. 0 means none.
    pub checkpoint_index: u64,
    /// Last index found.
    pub last_index: u64,
    /// Frames applied on top of the checkpoint.
    pub frames_replayed: u64,
    /// Descriptions of the data that was lost although it had been synced.
    pub lost: Vec<String>,
    /// Descriptions of the files that were quarantined.
    pub quarantined: Vec<String>,
}

/// The status of a topic.
#[derive(Clone, Debug)]
pub struct TopicStatus {
    /// The topic.
    pub topic: Arc<Topic>,
    /// The offsets of each partition.
    pub partitions: Vec<Marks>,
    /// Bytes of its batches in the store.
    pub bytes_stored: u64,
    /// The bytes of the topic's batches in the store, for each partition.
    pub partition_bytes: Vec<u64>,
    /// Records in the log.
    pub records: u64,
    /// The number of records that central does not have yet, or 0 if the topic is not forwarded.
    /// For [`LETTERS`](crate::LETTERS), it is the number of unseen records, including deleted ones.
    pub waiting: u64,
    /// Roughly when the oldest waiting record arrived, by the current wall clock.
    pub waiting_since_ms: Option<i64>,
}

/// The store's use of disk space.
#[derive(Clone, Debug, Default)]
pub struct StorageStatus {
    /// Bytes of all files of the store.
    pub bytes_used: u64,
    /// The size limit of the store's files. In a site it is the smallest one of all members.
    pub bytes_max: u64,
    /// The bytes that must stay. All others can be freed for new records without harm.
    pub bytes_kept: u64,
    /// Free bytes of the filesystem.
    pub free_bytes: u64,
    /// The bytes that are reserved for other programs.
    pub free_bytes_min: u64,
    /// Slices on disk.
    pub slices: usize,
    /// The age of the oldest record, in the site's running time.
    pub oldest_age_ms: Option<u64>,
}

/// The writes to the device, and the wear budget.
#[derive(Clone, Debug, Default)]
pub struct WearStatus {
    /// The daily wear budget, or 0 if there is none.
    pub gb_per_day_max: f64,
    /// The bytes that may be written without delay, or `None` if there is no budget. Commits wait
    /// while the value is negative.
    pub left_bytes: Option<i64>,
    /// The daily write volume, projected from the writes since startup.
    pub gb_per_day: f64,
    /// The bytes written to the device since startup.
    pub bytes_written: u64,
    /// The uncompressed size of the record values in those writes, without keys and headers.
    pub bytes_payload: u64,
}

/// The number and latency of commits.
#[derive(Clone, Debug, Default)]
pub struct SyncStatus {
    /// The number of commits since startup.
    pub commits: u64,
    /// The number of records in those commits.
    pub records: u64,
    /// The median of the recent persist times (write and sync).
    pub persist_us_p50: u64,
    /// The 99th percentile of the recent persist times (write and sync).
    pub persist_us_p99: u64,
    /// The median time for the sync alone.
    pub sync_us_p50: u64,
    /// The 99th percentile of the time for the sync alone.
    pub sync_us_p99: u64,
}

/// The queue of appends that are not on disk yet.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueStatus {
    /// Bytes waiting.
    pub bytes: usize,
    /// The most bytes that may wait.
    pub bytes_max: usize,
    /// Requests waiting.
    pub count: usize,
    /// The most requests that may wait.
    pub count_max: usize,
    /// The number of callers that wait for space in the queue.
    pub waiters: usize,
}

/// A gateway of the site, as this one sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// The gateway's store id.
    pub id: u64,
    /// The gateway's name.
    pub name: String,
    /// The addresses at which the other gateways reach this member.
    pub addresses: Vec<String>,
    /// Whether this member is the gateway that reports the status.
    pub is_self: bool,
    /// The gateway leads the site.
    pub leads: bool,
    /// Whether the member votes. Otherwise it is still copying the log.
    pub votes: bool,
    /// The time since the member was last heard from, or `None` if it has been silent since this
    /// gateway started.
    pub silent_ms: Option<u64>,
    /// The last index that it has applied.
    pub applied_index: u64,
    /// Whether the member has spooled messages that are not in the site's log yet.
    pub spools: bool,
    /// In a site of two gateways, whether this member would continue if the other one failed now.
    pub may_go_on: bool,
}

/// The gateway that leads the site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lead {
    /// The leader's store id. `None` means that nobody leads, as far as this gateway knows.
    pub gateway: Option<u64>,
    /// Whether this gateway is the leader.
    pub is_here: bool,
    /// The current Raft term.
    pub term: u64,
}

/// A snapshot of the site's status.
#[derive(Clone, Debug, Default)]
pub struct SiteStatus {
    /// The name from the configuration, or else the node id.
    pub name: String,
    /// The store's id.
    pub store_id: u64,
    /// Whether this gateway leads (takes appends).
    pub leader: bool,
    /// Whether appends can be stored now.
    pub ready: bool,
    /// Whether the filesystem is read-only. Existing records are then served, but no new ones are
    /// stored.
    pub read_only: bool,
    /// A panic or failure that requires a restart. The program then exits with an error.
    pub fatal: Option<String>,
    /// The site's name. An empty value means a gateway that was never in a site.
    pub site_name: String,
    /// The gateways of the site.
    pub members: Vec<MemberStatus>,
    /// Raft term.
    pub term: u64,
    /// The last index of the local log.
    pub last_index: u64,
    /// Committed index.
    pub committed_index: u64,
    /// Synced index.
    pub durable_index: u64,
    /// Topics by name, internal ones too.
    pub topics: Vec<TopicStatus>,
    /// The use of disk space.
    pub storage: StorageStatus,
    /// Device writes.
    pub wear: WearStatus,
    /// The number and latency of commits.
    pub sync: SyncStatus,
    /// The queue of appends that are not on disk yet.
    pub queue: QueueStatus,
    /// Bytes on the link to central this month, as far as they are durable.
    pub link: LinkMonth,
    /// Records that were shed, by cause, topic and time range.
    pub ledger: Vec<LossEntry>,
    /// The offsets that the disk lost. The oldest may be left out.
    pub lost: Vec<LostOffsets>,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
    /// The condition of the store when it was opened.
    pub open: OpenReport,
}

/// The end position of this gateway's spool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpoolEnd {
    /// The number of the last spooled proposal, or 0 if there has never been one.
    pub proposal: u64,
    /// All appends up to this one are in the spool or in the log, or were refused.
    pub append: u64,
}

#[cfg(test)]
mod tests {
    use super::node_id;

    #[test]
    fn node_ids_are_base32_of_the_eight_bytes() {
        assert_eq!(node_id(0), "aaaaaaaaaaaaa");
        // RFC 4648: "foobarba" without padding is MZXW6YTBOJRGC.
        assert_eq!(node_id(u64::from_be_bytes(*b"foobarba")), "mzxw6ytbojrgc");
        assert_ne!(node_id(1), node_id(2));
    }
}
