//! The status of an uplink, for `edge-broker status` and the metrics.
//!
//! These types are snapshots and do not update. Times are durations unless stated otherwise.

use alarm_codes::AlarmCode;
use edge_site::state::INCARNATION_JUMP;
use serde::{Deserialize, Serialize};

use crate::{ConnectError, Label, Stage};

/// The state of one uplink at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct UplinkStatus {
    /// Whether any broker responds. If `failure` is also set, forwarding works only in part.
    pub reachable: bool,
    /// How long forwarding has been in its current state, either working or failing.
    pub since_ms: u64,
    /// The reason why some or all records cannot be forwarded.
    pub failure: Option<Failure>,
    /// The time until the next attempt, if there is a failure.
    pub next_try_ms: Option<u64>,
    /// The delivery guarantee for records that are sent now.
    pub guarantee: Guarantee,
    /// Set while central rejects this gateway's timestamps.
    pub clock: Option<ClockRefusal>,
    /// Every forwarded topic, by local name.
    pub topics: Vec<TopicStatus>,
    /// Bytes on the link.
    pub link: LinkStatus,
    /// Records acknowledged by central since start.
    pub records_forwarded: u64,
    /// Records that went to `_dead_letter` since start.
    pub records_dead_lettered: u64,
    /// Produce requests sent since start.
    pub requests: u64,
    /// Bytes of batches held in memory for sending.
    pub held_bytes: u64,
    /// The number of records that were resent although the server may already have had them.
    pub perhaps_twice: u64,
    /// Alarms beyond those that follow from the other fields.
    pub alarms: Vec<Alarm>,
    /// The topics that wait because the server refuses their next messages.
    pub blocked: Vec<String>,
    /// Informational notes that `status` shows with the uplink.
    pub notes: Vec<String>,
}

/// An alarm that stays active for as long as the uplink's status includes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The code, such as `central.quota`.
    pub code: &'static str,
    /// A description of the cause, including the relevant values.
    pub message: String,
    /// The remedy.
    pub hint: String,
}

impl Alarm {
    /// An alarm with its cause and its remedy.
    pub fn new(code: AlarmCode, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code: code.as_str(),
            message: message.into(),
            hint: hint.into(),
        }
    }
}

settings::choice! {
    /// The delivery guarantee of forwarding.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub enum Guarantee {
        /// Each record arrives once, even across crashes and leader changes. Records for which this
        /// cannot be proved are counted.
        ExactlyOnce = "exactly-once",
        /// No records are lost, but a gateway crash may duplicate the most recent ones.
        #[default]
        AtLeastOnce = "at-least-once",
        /// Like `AtLeastOnce`, but a lost response also duplicates records, because the cluster
        /// refuses idempotent producers.
        AtLeastOnceWithoutIdempotence = "at-least-once-without-idempotence",
    }
}

/// A failure to reach or use the uplink's server.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// The stage at which the connection failed.
    pub stage: Stage,
    /// The cause, with the address.
    pub message: String,
    /// The remedy.
    pub hint: String,
    /// The alarm it raises.
    pub code: &'static str,
    /// The number of failed attempts since the last success.
    pub tries: u64,
}

impl Failure {
    /// Creates a failure from the latest error and the number of failed attempts.
    pub fn new(error: &ConnectError, tries: u64, label: &Label) -> Self {
        let mut problem = error.problem(label);
        if error.is_transient() {
            problem.remedies.push("it is tried again by itself".into());
        }
        Self {
            stage: error.stage,
            hint: problem.remedy(),
            message: problem.message,
            code: problem.cause.as_str(),
            tries,
        }
    }
}

/// Central rejects records because the gateway's clock disagrees with its own, so they are held
/// back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockRefusal {
    /// How long central has been rejecting the timestamps.
    pub since_ms: u64,
    /// The earliest and latest timestamps that central would accept, if its last rejection stated
    /// them.
    pub taken_ms: Option<(i64, i64)>,
}

/// One forwarded topic.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicStatus {
    /// The topic's local name.
    pub topic: String,
    /// The topic's name in the central cluster.
    pub central_topic: String,
    /// The forwarding state.
    pub state: TopicState,
    /// Why the topic is parked or waiting, with the remedy.
    pub reason: Option<String>,
    /// How long the topic has been parked.
    pub parked_ms: Option<u64>,
    /// The time until a parked topic is retried automatically.
    pub retry_in_ms: Option<u64>,
    /// The number of records that are committed locally but not yet acknowledged by central.
    pub waiting_records: u64,
    /// The number of records that central has acknowledged since the start.
    pub forwarded_records: u64,
    /// Each partition, with the next offset to be acknowledged.
    pub forwarded: Vec<(u32, i64)>,
}

settings::choice! {
    /// State of one topic.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum TopicState {
        /// There are no records to send.
        Idle = "idle",
        /// Records are waiting for the link, for their linger time or for other topics.
        Waiting = "waiting",
        /// Records are in flight.
        Sending = "sending",
        /// Some records cannot be sent, because a broker, a leader or replicas are unavailable.
        /// They are retried within seconds.
        HeldUp = "held-up",
        /// Central rejects the topic. It is retried later, and other topics are not affected.
        Parked = "parked",
    }
}

/// The traffic on the uplink's sockets, including TLS overhead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// Bytes sent since the start.
    pub sent_bytes: u64,
    /// Bytes received since the start.
    pub received_bytes: u64,
    /// Bytes sent and received in this calendar month (UTC), across restarts.
    pub month_bytes: u64,
    /// The projected total for the month, or `None` during the first day of counting or while the
    /// clock is wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub month_projected_bytes: Option<u64>,
    /// `central.link_gb_per_month_max` in bytes, or `None` if there is no budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub month_bytes_max: Option<u64>,
}

/// Whether the range between two offsets includes the large jump that follows a restore or a data
/// loss.
pub fn is_jump(from: i64, to: i64) -> bool {
    to - from >= INCARNATION_JUMP / 2
}

/// Returns an upper bound for the number of records between an uplink's position `mark` and the
/// partition's `end`. Offset jumps after a restore or a data loss are not counted.
pub fn records_between(mark: i64, end: i64) -> u64 {
    ((end - mark).max(0) % INCARNATION_JUMP) as u64
}
