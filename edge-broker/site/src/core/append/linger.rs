//! Decides how long appends linger, so that other appends can share their frame and its sync.
//!
//! After a slow sync, the next frame waits briefly for the senders that were just acknowledged.
//!
//! A sender with a window of requests in flight sends more when it is acknowledged. Without the
//! wait, the new requests just miss the next sync, and the window stays split across two syncs
//! forever. For a Kafka producer with five requests in flight:
//!
//! ```text
//! without   │ 1 │ 2 3 4 5 │ 6 │ 7 8 9 10 │          five in two syncs
//! with      │ 1 │ 2 3 4 5 6 │ 7 8 9 10 11 │         five in each
//! ```
//! The wait ends when as many requests have arrived as were acknowledged, so a lone sender never
//! waits. Senders that do not send again delay the others by half a sync, and at most 5 ms. A queue
//! that reaches `commit_bytes_max` does not wait.
//!
//! Devices that send a message only occasionally would cause one commit per message. Their door
//! marks such requests as unhurried, and while only unhurried requests are queued, commits are 5 ms
//! apart:
//!
//! ```text
//! requests   a b  c d e  f g      h              i
//! commits    a        bcde     fg        h       i
//! ```
//! A sender counts as unhurried only after it has itself paused for longer than that, so it is only
//! ever delayed by another sender's commit. A commit for throttled senders, which exceed their
//! quota, delays only other throttled senders.
//!
//! On a fast disk, compressing a frame takes about as long as writing it. A single gateway then
//! builds the next frames while a write is in flight, and those frames share the next sync. They
//! are kept small, because the disk and the doors would sit idle while a large one is compressed.

use super::Appender;
use super::uncommitted::Next;
use crate::core::{Disk, Replica};
use crate::model::append::Urgency;
use crate::model::{AckLevel, Now};

/// Frames wait for senders only if the last write took at least this long. A faster write finishes
/// before a sender could send again.
const SLOW_MS: u64 = 5;

/// The longest wait for senders. A Java client needs most of this time to refill its window.
const WAIT_MS_MAX: u64 = 5;

/// Unhurried requests wait until the last commit is this old.
const SHARE_MS: u64 = 5;

/// After a write that took at most this long, frames are built during the next one.
const FAST_MS: u64 = 2;

/// Frames are no longer built during a write after this many longer writes in a row. Even a fast
/// disk has one now and then.
const SLOW_WRITES: u8 = 4;

/// The minimum size of a frame built during a write. A smaller one would compress less well.
const EARLY_BYTES_MIN: usize = 32 << 10;

/// The frame size limit on a fast disk. This much data takes about half a millisecond to compress.
const COMPRESS_BYTES_MAX: usize = 128 << 10;

/// Allows requests to be collected without waking the core, because they would only wait in its
/// queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gathering {
    /// The number of further bytes that make a frame due.
    bytes_left: usize,
    /// Whether hurried requests may be collected too, because a write is in flight.
    takes_hurried: bool,
    /// The requests must be passed to the core within this time.
    pub ms_max: u64,
}

impl Gathering {
    /// Accounts for a request. Returns false if it must be passed to the core immediately.
    pub fn takes(&mut self, level: AckLevel, bytes: usize, is_hurried: bool) -> bool {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.bytes_left > 0 && level > AckLevel::Memory && (self.takes_hurried || !is_hurried)
    }
}

/// Tracks the disk's speed and the senders that are expected to send again. Times are milliseconds
/// since boot.
#[derive(Debug, Default)]
pub(super) struct Linger {
    wait_ms: u64,
    /// The number of further consecutive slow writes after which the disk no longer counts as fast.
    fast_writes_left: u8,
    /// The number of requests just acknowledged, minus those that have arrived since.
    expected: usize,
    /// The end of the wait for the expected requests.
    until_ms: u64,
    /// The time until which unhurried requests wait.
    shared_until_ms: u64,
    /// Whether several unhurried requests shared the last proposal, so that more are likely before
    /// `shared_until_ms`.
    was_shared: bool,
    /// The time until which throttled requests wait.
    throttled_until_ms: u64,
}

impl Linger {
    /// Records the duration of a write.
    pub fn note_write(&mut self, took_ms: u64) {
        self.fast_writes_left = match took_ms <= FAST_MS {
            true => SLOW_WRITES,
            false => self.fast_writes_left.saturating_sub(1),
        };
        self.wait_ms = match took_ms < SLOW_MS {
            true => 0,
            false => (took_ms / 2).min(WAIT_MS_MAX),
        };
    }

    /// Records that a sender has been acknowledged, and is therefore expected to send again.
    pub fn note_answer(&mut self, now_ms: u64) {
        let until_ms = now_ms + self.wait_ms;
        if until_ms != self.until_ms {
            (self.expected, self.until_ms) = (0, until_ms);
        }
        self.expected += 1;
    }

    /// Records the arrival of a request whose sender waits for the commit.
    pub fn note_request(&mut self) {
        self.expected = self.expected.saturating_sub(1);
    }

    /// Records that `count` requests went into a proposal for which a sender waits.
    pub fn note_proposal(&mut self, now_ms: u64, count: usize, urgency: Urgency) {
        self.was_shared = count > 1 && urgency == Urgency::Unhurried;
        self.throttled_until_ms = now_ms + SHARE_MS;
        if urgency > Urgency::Throttled {
            self.shared_until_ms = self.throttled_until_ms;
        }
    }

    /// Returns when requests that have waited since `since_ms` may be proposed.
    pub fn ready_at_ms(&self, since_ms: u64, urgency: Urgency) -> u64 {
        let since_ms = match urgency {
            Urgency::Hurried => since_ms,
            Urgency::Unhurried => since_ms.max(self.shared_until_ms),
            Urgency::Throttled => since_ms.max(self.throttled_until_ms),
        };
        match self.expected {
            0 => since_ms,
            _ => since_ms.max(self.until_ms),
        }
    }
}

/// The leader's own work that is waiting for a frame. Times are milliseconds since boot.
#[derive(Default)]
pub struct Backlog {
    pub leads: bool,
    /// Whether an earlier frame or proposal is in flight, so that new appends can wait for the next
    /// one at no cost.
    pub is_busy: bool,
    pub has_controls: bool,
    /// The size of the proposals of other gateways.
    pub bytes: usize,
    /// When the oldest waiting proposal of another gateway arrived.
    pub submitted_since_ms: Option<u64>,
    /// When the oldest unwritten decision of the coordinator was made.
    pub decided_since_ms: Option<u64>,
    /// When an uplink's pending plan is due to get a frame of its own.
    pub plan_due_ms: Option<u64>,
}

impl Backlog {
    /// Returns when to write a frame for a pending plan. The wear budget can delay it by up to
    /// `commit_interval_ms_max`, as for a request.
    fn plan_at_ms(
        &self,
        now: Now,
        bytes: usize,
        replica: &Replica,
        disk: &mut Disk,
    ) -> Option<u64> {
        let due_ms = self.plan_due_ms?;
        let ready_ms = disk.wear_mut().ready_at_ms(now.mono_ms, bytes);
        Some(ready_ms.clamp(due_ms, due_ms + replica.config.site.commit_interval_ms_max))
    }
}

impl<T> Appender<T> {
    /// Records the duration of a write of log entries.
    pub fn note_write(&mut self, took_ms: u64) {
        self.linger.note_write(took_ms);
    }

    /// Lowers the urgency of the last append, so that it may wait for those of other senders.
    pub fn note_urgency(&mut self, urgency: Urgency) {
        self.pending.note_urgency(self.appends, urgency);
    }

    /// Returns a `Gathering` if further requests need not be passed to the core yet.
    pub fn gathering(&self, now: Now, replica: &Replica, disk: &mut Disk) -> Option<Gathering> {
        let has_waiters = self.pending.strict_since_ms.is_some();
        let ms_max = match has_waiters {
            true => SHARE_MS,
            false => self.shared_commit_in_ms(now, replica, disk)?,
        };
        let commit_bytes_max = replica.config.site.commit_bytes_max;
        let due_bytes = match self.builds_early(replica, disk) {
            true => commit_bytes_max.min(EARLY_BYTES_MIN),
            false => commit_bytes_max,
        };
        Some(Gathering {
            bytes_left: due_bytes.saturating_sub(self.pending.bytes),
            takes_hurried: has_waiters && disk.is_writing(),
            ms_max,
        })
    }

    /// Returns the time until the next shared commit, if unhurried requests are expected for it but
    /// none has arrived yet. Returns `None` while the wear budget delays commits: a request must
    /// then reach the core at once, because `commit_interval_ms_max` counts from its arrival there.
    fn shared_commit_in_ms(&self, now: Now, replica: &Replica, disk: &mut Disk) -> Option<u64> {
        let left_ms = self.linger.shared_until_ms.saturating_sub(now.mono_ms);
        let is_expected = self.linger.was_shared
            && (1..=replica.config.site.commit_interval_ms_max).contains(&left_ms)
            && disk.wear_mut().ready_at_ms(now.mono_ms, 0) <= now.mono_ms;
        is_expected.then_some(left_ms)
    }

    /// Whether a frame may be built now, although it has to wait for the write that is in flight.
    fn builds_early(&self, replica: &Replica, disk: &Disk) -> bool {
        disk.is_writing() && self.is_pipelined(replica)
    }

    fn is_pipelined(&self, replica: &Replica) -> bool {
        self.linger.fast_writes_left > 0 && replica.state.members.list.len() <= 1
    }

    /// The limit on the bytes to compress for the next frame. There is none while the wear budget
    /// is used up, because that calls for few, large commits.
    pub fn compress_bytes_max(&self, now: Now, replica: &Replica, disk: &mut Disk) -> usize {
        let bytes = self.pending.bytes;
        let is_divided = bytes > COMPRESS_BYTES_MAX
            && self.is_pipelined(replica)
            && disk.wear_mut().ready_at_ms(now.mono_ms, bytes) <= now.mono_ms;
        match is_divided {
            true => COMPRESS_BYTES_MAX,
            false => usize::MAX,
        }
    }

    /// Returns when the next frame is due, or on a follower the next proposal. `None` means that
    /// nothing is waiting, or that it cannot be proposed now.
    pub fn commit_at_ms(
        &self,
        now: Now,
        backlog: &Backlog,
        replica: &Replica,
        disk: &mut Disk,
    ) -> Option<u64> {
        if self.waits_for_spool(backlog) {
            return None;
        }
        let has_space = !disk.no_space();
        let bytes = self.pending.bytes + backlog.bytes;
        if has_space && bytes >= replica.config.site.commit_bytes_max {
            return Some(now.mono_ms);
        }
        if backlog.is_busy {
            let is_early = bytes >= EARLY_BYTES_MIN && self.builds_early(replica, disk);
            return is_early.then(|| self.strict_at_ms(now, bytes, backlog, replica, disk))?;
        }
        let has_records = has_space && !self.pending.queue.is_empty();
        let has_work = has_records || self.notes.since_ms.or(backlog.decided_since_ms).is_some();
        let has_unsent = backlog.leads && self.uncommitted.has_next();
        if backlog.has_controls || has_unsent || (replica.stopping && has_work) {
            return Some(now.mono_ms);
        }
        let relaxed_ms = replica.config.site.commit_interval_ms_relaxed;
        let relaxed = self.pending.relaxed_since_ms.filter(|_| has_space);
        let relaxed = relaxed.map(|since| since + relaxed_ms);
        let notes = self.notes.since_ms.map(|at| at + relaxed_ms.max(1000));
        let strict = self.strict_at_ms(now, bytes, backlog, replica, disk);
        let plan = backlog.plan_at_ms(now, bytes, replica, disk);
        [relaxed, notes, strict, plan].into_iter().flatten().min()
    }

    /// Returns when to propose the requests whose senders are waiting. The wear budget and
    /// lingering can delay them by up to `commit_interval_ms_max`.
    fn strict_at_ms(
        &self,
        now: Now,
        bytes: usize,
        backlog: &Backlog,
        replica: &Replica,
        disk: &mut Disk,
    ) -> Option<u64> {
        let has_space = !disk.no_space();
        let own = self.pending.strict_since_ms.filter(|_| has_space);
        let submitted = backlog.submitted_since_ms.filter(|_| has_space);
        let others = submitted.into_iter().chain(backlog.decided_since_ms).min();
        let since = own.into_iter().chain(others).min()?;
        let lingered = match others {
            Some(_) => since,
            None => self.linger.ready_at_ms(since, self.pending.urgency()),
        };
        let ready = match backlog.leads {
            true => lingered.max(disk.wear_mut().ready_at_ms(now.mono_ms, bytes)),
            false => lingered,
        };
        Some(ready.min(since + replica.config.site.commit_interval_ms_max))
    }

    /// Whether the leader has nothing to write until the spool has been read, or a topic for its
    /// next proposal has been created.
    fn waits_for_spool(&self, backlog: &Backlog) -> bool {
        let awaits_read = self.spool.reads && matches!(self.uncommitted.next(), Next::Spooled(_));
        let others = backlog.submitted_since_ms.or(backlog.decided_since_ms);
        let awaits_topic = !backlog.has_controls && self.is_next_unbound();
        backlog.leads && (awaits_read || awaits_topic) && others.is_none()
    }
}
