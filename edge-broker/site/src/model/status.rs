//! The status of a site: marks, alarms, figures.
//!
//! Plain data for the admin door; how it is shown is the program's business.

use std::sync::Arc;

use crate::model::ledger::LossEntry;
use crate::model::link_usage::LinkMonth;
use crate::model::state::holes::LostOffsets;
use crate::model::topics::Topic;

/// The name of a gateway for people: lower-case base32 of its store's id (RFC 4648, no padding).
pub fn node_id(store_id: u64) -> String {
    let letters = data_encoding::BASE32_NOPAD.encode(&store_id.to_be_bytes());
    letters.to_ascii_lowercase()
}

/// `start ≤ committed_end ≤ end`, and `forwarded` between start and committed end if there is one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// First offset there is.
    pub start: i64,
    /// First offset of the oldest open transaction; without one the committed end.
    pub stable_end: i64,
    /// First offset that readers may not see yet.
    pub committed_end: i64,
    /// First offset not given away.
    pub end: i64,
    /// First offset that central does not have; none where nothing is forwarded. Of several
    /// uplinks, central is the one of that name, else the first Kafka uplink, else the first.
    pub forwarded: Option<i64>,
}

/// Something a person should know, until it is over.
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

/// How the store was found at its start.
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
    /// Descriptions of the losses below the durable mark.
    pub lost: Vec<String>,
    /// Descriptions of the files that were quarantined.
    pub quarantined: Vec<String>,
}

/// A topic and its figures.
#[derive(Clone, Debug)]
pub struct TopicStatus {
    /// The topic.
    pub topic: Arc<Topic>,
    /// Marks by partition.
    pub partitions: Vec<Marks>,
    /// Bytes of its batches in the store.
    pub bytes_stored: u64,
    /// The bytes of the topic's batches in the store, for each partition.
    pub partition_bytes: Vec<u64>,
    /// Records in the log.
    pub records: u64,
    /// Records that central does not have yet; 0 where nothing is forwarded. Of
    /// [`LETTERS`](crate::LETTERS) those that nobody has seen, also if they are gone.
    pub waiting: u64,
    /// About since when the oldest of them waits, by the wall clock as it is now.
    pub waiting_since_ms: Option<i64>,
}

/// The disk.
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
    /// Bytes that are left to the rest of the machine.
    pub free_bytes_min: u64,
    /// Slices on disk.
    pub slices: usize,
    /// How old the oldest record is, by the time the site ran.
    pub oldest_age_ms: Option<u64>,
}

/// Device writes.
#[derive(Clone, Debug, Default)]
pub struct WearStatus {
    /// The budget. 0 means none.
    pub gb_per_day_max: f64,
    /// Bytes of it that may be written at once; below 0, commits wait. None without a budget.
    pub left_bytes: Option<i64>,
    /// Projected from what was written since the start (or the last day).
    pub gb_per_day: f64,
    /// Written since the start.
    pub bytes_written: u64,
    /// Bytes of record values in it, as they came: neither keys nor headers, not compressed.
    pub bytes_payload: u64,
}

/// Commits.
#[derive(Clone, Debug, Default)]
pub struct SyncStatus {
    /// Persists since the start.
    pub commits: u64,
    /// Records in them.
    pub records: u64,
    /// Time of one persist (write and sync), recent, median.
    pub persist_us_p50: u64,
    /// The 99th percentile of the recent persist times (write and sync).
    pub persist_us_p99: u64,
    /// The sync alone, median.
    pub sync_us_p50: u64,
    /// The 99th percentile of the time for the sync alone.
    pub sync_us_p99: u64,
}

/// The queue before the disk.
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
    /// Milliseconds since it was heard last. `None` means not since this gateway's start.
    pub silent_ms: Option<u64>,
    /// The last index that it has applied.
    pub applied_index: u64,
    /// The gateway keeps messages that the site's log does not have yet.
    pub spools: bool,
    /// Of two gateways: it goes on if the other one fails now.
    pub may_go_on: bool,
}

/// The gateway that leads the site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lead {
    /// The leader's store id. `None` means that nobody leads, as far as this gateway knows.
    pub gateway: Option<u64>,
    /// Whether this gateway is the leader.
    pub is_here: bool,
    /// A later leader has a higher one.
    pub term: u64,
}

/// Everything at one moment.
#[derive(Clone, Debug, Default)]
pub struct SiteStatus {
    /// Name from the configuration, else the node's.
    pub name: String,
    /// The store's id.
    pub store_id: u64,
    /// Whether this gateway leads (takes appends).
    pub leader: bool,
    /// Whether appends can be stored now.
    pub ready: bool,
    /// The filesystem takes no writes: what is there is served, nothing is stored.
    pub read_only: bool,
    /// A panic or an end that only a restart cures; the program ends with an error then.
    pub fatal: Option<String>,
    /// The site's name. An empty value means a gateway that was never in a site.
    pub site_name: String,
    /// The gateways of the site.
    pub members: Vec<MemberStatus>,
    /// Raft term.
    pub term: u64,
    /// Last index here.
    pub last_index: u64,
    /// Committed index.
    pub committed_index: u64,
    /// Synced index.
    pub durable_index: u64,
    /// Topics by name, internal ones too.
    pub topics: Vec<TopicStatus>,
    /// The disk.
    pub storage: StorageStatus,
    /// Device writes.
    pub wear: WearStatus,
    /// Commits.
    pub sync: SyncStatus,
    /// The queue.
    pub queue: QueueStatus,
    /// Bytes on the link to central this month, as far as they are durable.
    pub link: LinkMonth,
    /// Records that were shed, by cause, topic and time range.
    pub ledger: Vec<LossEntry>,
    /// The offsets that the disk lost. The oldest may be left out.
    pub lost: Vec<LostOffsets>,
    /// Alarms that stand.
    pub alarms: Vec<Alarm>,
    /// How the store was found.
    pub open: OpenReport,
}

/// How far this gateway's spool goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpoolEnd {
    /// The number of its last proposal. 0 means that it has never had one.
    pub parcel: u64,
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
