//! The reason why a topic or a partition is parked, and the time of its next try.

use super::types::Ms;

/// Why and since when a topic or a partition has been refused. It is cleared when central accepts a
/// record again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub reason: String,
    pub since: Ms,
    pub(super) times: u32,
    /// The time of the next retry, or `None` while a retry is in progress.
    pub retry_at: Option<Ms>,
    /// Whether a leader or replicas are missing, in which case metadata shows when they return.
    pub(super) lacks_brokers: bool,
}

impl Refusal {
    /// Creates a refusal. If it follows the unresolved refusal `before`, the wait is doubled.
    pub fn after(before: Option<Self>, reason: String, bytes: usize, now: Ms) -> Self {
        let (since, times) = before.map_or((now, 0), |before| (before.since, before.times));
        Self {
            reason,
            since,
            times: times + 1,
            retry_at: Some(now + uplink::Backoff::for_parked(times + 1, now - since, bytes)),
            lacks_brokers: false,
        }
    }

    pub fn is_parked(&self) -> bool {
        self.retry_at.is_some()
    }

    /// Whether the partition is parked until its brokers return.
    pub fn awaits_brokers(&self) -> bool {
        self.lacks_brokers && self.is_parked()
    }
}
