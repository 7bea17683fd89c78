//! Tracks quota usage. Each user has one token bucket, shared by its connections at all doors.
//!
//! A bucket outlives its connections until its debt is paid, so reconnecting gains nothing.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use base::lock;
use serde::{Deserialize, Serialize};

use super::Tables;
use crate::quota::{Bucket, Cost, Flow, Limit, Quota, Turn};

/// How long a client still counts as throttled after its last wait.
const THROTTLED_LINGER_MS: u64 = 2000;
/// The most disconnected users whose throttling statistics are retained.
const REMEMBERED_MAX: usize = 1024;

fn now_ms() -> u64 {
    static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
    STARTED.elapsed().as_millis() as u64
}

/// The buckets by user name. Anonymous clients share the empty name.
#[derive(Default)]
pub(super) struct Usages {
    by_user: HashMap<Box<str>, Arc<Usage>>,
    /// Unused buckets are dropped when there are this many.
    sweep_at: usize,
}

struct Usage {
    bucket: Mutex<Bucket>,
    /// Whether the bucket limits publishing. A user without a rate takes no lock for its messages.
    limits_publishing: AtomicBool,
    waits: Waits,
    /// The number of the user's connections whose clients have disconnected but whose messages are
    /// still waiting.
    hung_up: AtomicU64,
}

/// A connection's handle to its user's quota. It counts as one connection until it is dropped.
pub struct QuotaLease {
    usage: Arc<Usage>,
    has_hung_up: bool,
}

/// The error for a user that has reached its connection quota. Holds that quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyConnections(pub u64);

/// The time that a connection, or any of a user's connections, has spent throttled.
#[derive(Debug, Default)]
pub struct Waits {
    total_ms: AtomicU64,
    until_ms: AtomicU64,
}

/// A snapshot of [`Waits`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Throttled {
    /// The total time spent waiting so far.
    pub throttled_ms: u64,
    /// Whether the user waits now, or did a moment ago.
    pub is_throttled: bool,
}

impl Usages {
    /// Counts a connection. With `replaces`, it replaces another one of its user, and is always
    /// admitted.
    pub(super) fn enter(
        &mut self,
        tables: &Tables,
        user: Option<&str>,
        replaces: bool,
    ) -> Result<QuotaLease, TooManyConnections> {
        if self.by_user.len() >= self.sweep_at {
            self.sweep();
        }
        let name = user.unwrap_or_default();
        let usage = self.by_user.entry(name.into()).or_insert_with(|| {
            let usage = Usage {
                bucket: Mutex::new(Bucket::new()),
                limits_publishing: AtomicBool::new(false),
                waits: Waits::default(),
                hung_up: AtomicU64::new(0),
            };
            usage.set_limits(tables.limits_of(user));
            Arc::new(usage)
        });
        match lock(&usage.bucket).limits().get(Limit::Connections) {
            Some(count_max) if connections(usage) >= count_max && !replaces => {
                Err(TooManyConnections(count_max))
            }
            _ => Ok(QuotaLease {
                usage: usage.clone(),
                has_hung_up: false,
            }),
        }
    }

    fn sweep(&mut self) {
        let (now_ms, mut remembered) = (now_ms(), 0);
        self.by_user.retain(|_, usage| {
            if connections(usage) > 0 || !lock(&usage.bucket).is_full(now_ms) {
                return true;
            }
            let has_waited = usage.waits.total_ms.load(Relaxed) > 0;
            remembered += usize::from(has_waited);
            has_waited && remembered <= REMEMBERED_MAX
        });
        self.sweep_at = 2 * self.by_user.len().max(32);
    }

    /// Updates each bucket with its user's current limits.
    pub(super) fn update_limits(&self, tables: &Tables) {
        for (name, usage) in &self.by_user {
            usage.set_limits(tables.limits_of(user_of(name)));
        }
    }

    /// The users that have been throttled, in no particular order.
    pub(super) fn throttled(&self) -> Vec<(Option<String>, Throttled)> {
        let all = self.by_user.iter();
        let all = all.map(|(name, usage)| (user_of(name), usage.waits.get()));
        let throttled = all.filter(|(_, it)| *it != Throttled::default());
        throttled
            .map(|(user, it)| (user.map(String::from), it))
            .collect()
    }
}

fn user_of(name: &str) -> Option<&str> {
    Some(name).filter(|name| !name.is_empty())
}

/// Counts a user's connections. The table holds one reference, and each lease holds another.
fn connections(usage: &Arc<Usage>) -> u64 {
    Arc::strong_count(usage) as u64 - 1
}

impl Usage {
    fn set_limits(&self, limits: Quota) {
        let mut bucket = lock(&self.bucket);
        if bucket.limits() != limits {
            bucket.set_limits(limits);
            self.limits_publishing
                .store(bucket.limits_publishing(), Relaxed);
            self.waits.end();
        }
    }
}

impl QuotaLease {
    /// Whether the user has a limit on the messages or bytes that it publishes.
    #[inline]
    pub fn limits_publishing(&self) -> bool {
        self.usage.limits_publishing.load(Relaxed)
    }

    /// The user's effective limits.
    pub fn limits(&self) -> Quota {
        lock(&self.usage.bucket).limits()
    }

    /// The most that one connection should be charged for at once, beyond one message.
    pub fn quantum(&self) -> Cost {
        lock(&self.usage.bucket).quantum()
    }

    /// Returns the turn that comes once everything charged to the user so far is paid for.
    pub fn turn(&self, flow: Flow) -> Turn {
        lock(&self.usage.bucket).turn(now_ms(), flow)
    }

    /// Charges messages, and returns the turn in which they may pass.
    pub fn charge(&self, flow: Flow, cost: Cost) -> Turn {
        lock(&self.usage.bucket).charge(now_ms(), flow, cost)
    }

    /// Refunds messages that were charged in this turn but will not be published after all.
    pub fn refund(&self, turn: Turn, cost: Cost) {
        lock(&self.usage.bucket).refund(turn, cost);
    }

    /// Records that the client has hung up, and its messages still wait.
    pub fn note_hung_up(&mut self) {
        if !std::mem::replace(&mut self.has_hung_up, true) {
            self.usage.hung_up.fetch_add(1, Relaxed);
        }
    }

    /// How many of the user's connections have hung up with messages still waiting.
    pub fn hung_up(&self) -> u64 {
        self.usage.hung_up.load(Relaxed)
    }

    /// Returns the time until `turn`, and records it as a wait of both the user and the connection.
    pub fn wait_ms(&self, turn: Turn, connection_waits: &Waits) -> u64 {
        let (bucket, now_ms) = (lock(&self.usage.bucket), now_ms());
        let Some(wait_ms) = bucket.wait_ms(now_ms, turn) else {
            connection_waits.end();
            return 0;
        };
        self.usage.waits.add(now_ms, wait_ms);
        connection_waits.add(now_ms, wait_ms);
        wait_ms
    }
}

impl Drop for QuotaLease {
    fn drop(&mut self) {
        self.usage
            .hung_up
            .fetch_sub(self.has_hung_up.into(), Relaxed);
    }
}

impl Waits {
    /// Records a wait that begins now and is not caused by a quota.
    pub fn note(&self, wait_ms: u64) {
        self.add(now_ms(), wait_ms);
    }

    /// Adds a wait. A part that overlaps an earlier wait counts once. Only one task adds at a time.
    fn add(&self, now_ms: u64, wait_ms: u64) {
        let from_ms = now_ms.max(self.until_ms.load(Relaxed));
        if now_ms + wait_ms > from_ms {
            self.total_ms.fetch_add(now_ms + wait_ms - from_ms, Relaxed);
            self.until_ms.store(now_ms + wait_ms, Relaxed);
        }
    }

    /// Ends a wait early.
    fn end(&self) {
        let now_ms = now_ms();
        let left_ms = self
            .until_ms
            .fetch_min(now_ms, Relaxed)
            .saturating_sub(now_ms);
        self.total_ms.fetch_sub(left_ms, Relaxed);
    }

    /// Resets the counters for a new connection.
    pub fn clear(&self) {
        self.total_ms.store(0, Relaxed);
        self.until_ms.store(0, Relaxed);
    }

    /// The waits so far.
    pub fn get(&self) -> Throttled {
        let (now_ms, until_ms) = (now_ms(), self.until_ms.load(Relaxed));
        let left_ms = until_ms.saturating_sub(now_ms);
        Throttled {
            throttled_ms: self.total_ms.load(Relaxed).saturating_sub(left_ms),
            is_throttled: until_ms > 0 && now_ms < until_ms + THROTTLED_LINGER_MS,
        }
    }
}

impl fmt::Display for TooManyConnections {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the user's quota of connections is {}", self.0)?;
        write!(out, ", and all of them are in use")
    }
}
