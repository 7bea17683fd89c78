//! Figures about an uplink, for `edge-broker status` and the metrics.
//!
//! A snapshot, copied out; nothing here is live. Times are milliseconds on the monotonic clock
//! of this process where they end in `_mono_ms`, and durations otherwise.

use edge_site::state::INCARNATION_JUMP;
use serde::{Deserialize, Serialize};

use crate::{ConnectError, Label, Stage};

/// Everything there is to say about forwarding at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CentralStatus {
    /// False without bootstrap addresses: nothing is forwarded and nothing is wrong.
    pub configured: bool,
    /// A broker answers. With `failure` beside it, not everything goes.
    pub reachable: bool,
    /// How long everything has gone, or something has not.
    pub since_ms: u64,
    /// The reason why something does not go.
    pub failure: Option<Failure>,
    /// Milliseconds until the next try, while something fails.
    pub next_try_ms: Option<u64>,
    /// The promise for records sent now.
    pub guarantee: Guarantee,
    /// Central refuses the stamps of this gateway's clock.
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
}

settings::choice! {
    /// The promise of forwarding.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    pub enum Guarantee {
        /// Nothing is lost; a crash of the gateway may repeat the newest records.
        #[default]
        AtLeastOnce = "at-least-once",
        /// The same, but the cluster refuses idempotent producers: a lost answer repeats records
        /// too.
        AtLeastOnceWithoutIdempotence = "at-least-once-without-idempotence",
    }
}

/// One failure on the way to central.
#[derive(Debug, Clone, PartialEq)]
pub struct Failure {
    /// How far it came.
    pub stage: Stage,
    /// The cause, with the address.
    pub message: String,
    /// The remedy.
    pub hint: String,
    /// The alarm it raises.
    pub code: &'static str,
    /// Failures since it last worked.
    pub tries: u64,
}

impl Failure {
    /// The failure of an uplink after so many tries.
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

/// By central's clock the one here is wrong: records wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockRefusal {
    /// For how long that has been so.
    pub since_ms: u64,
    /// The earliest and the latest stamp that central took when it refused last, where it said so.
    pub taken_ms: Option<(i64, i64)>,
}

/// One forwarded topic.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicStatus {
    /// Its local name.
    pub topic: String,
    /// Its name in the central cluster.
    pub central_topic: String,
    /// Its state.
    pub state: TopicState,
    /// Why it is parked or waits, in words, with the remedy.
    pub reason: Option<String>,
    /// How long it has been parked.
    pub parked_ms: Option<u64>,
    /// Until a parked topic is tried again by itself.
    pub retry_in_ms: Option<u64>,
    /// Committed here, not yet acknowledged there.
    pub waiting_records: u64,
    /// Acknowledged by central since start.
    pub forwarded_records: u64,
    /// Per partition: the next offset to be acknowledged.
    pub forwarded: Vec<(u32, i64)>,
}

settings::choice! {
    /// State of one topic.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub enum TopicState {
        /// Nothing waits.
        Idle = "idle",
        /// Records wait for the link, their linger or their turn.
        Waiting = "waiting",
        /// Records are on their way.
        Sending = "sending",
        /// Some cannot go now: a broker, a leader or replicas are missing. Tried again within
        /// seconds.
        HeldUp = "held-up",
        /// Refused by central; tried again later, others go on.
        Parked = "parked",
    }
}

/// Bytes on the sockets to central, after TLS.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkStatus {
    /// Sent since start.
    pub sent_bytes: u64,
    /// Received since start.
    pub received_bytes: u64,
    /// Sent and received in this calendar month (UTC), over restarts.
    pub month_bytes: u64,
    /// The month's total at the rate seen so far; none while the clock is not right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub month_projected_bytes: Option<u64>,
    /// `central.link_gb_per_month_max` in bytes; none without a budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub month_bytes_max: Option<u64>,
}

/// Whether the jump of a restore or a loss lies between two offsets.
pub fn is_jump(from: i64, to: i64) -> bool {
    to - from >= INCARNATION_JUMP / 2
}

/// The records that a partition has at most from an uplink's mark to its end. The jump of the
/// offsets after a restore or a loss does not count.
pub fn records_between(mark: i64, end: i64) -> u64 {
    ((end - mark).max(0) % INCARNATION_JUMP) as u64
}
