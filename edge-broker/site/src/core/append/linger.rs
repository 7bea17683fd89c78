//! Linger: how long appends wait for others that can share their frame and its sync.
//!
//! After a slow sync the next frame waits a moment for the senders that were just answered.
//!
//! A sender with a window sends more when it is answered. Without the wait it just misses the next
//! sync, and the window stays split in two for ever. Five requests of a Kafka producer:
//!
//! ```text
//! without   │ 1 │ 2 3 4 5 │ 6 │ 7 8 9 10 │          five in two syncs
//! with      │ 1 │ 2 3 4 5 6 │ 7 8 9 10 11 │         five in each
//! ```
//! The wait ends when as many requests have come as were answered, so a sender alone never waits.
//! Senders that do not come back cost the others half a sync, and at most 5 ms. A queue
//! that fills `commit_bytes_max` waits for nobody.
//!
//! Devices that send a message now and then would get a commit each. Their door calls them
//! unhurried, and while only such requests wait, commits are 5 ms apart:
//!
//! ```text
//! requests   a b  c d e  f g      h              i
//! commits    a        bcde     fg        h       i
//! ```
//! A sender is unhurried only after a pause of its own that is longer, so the commit that it waits
//! behind is always that of another sender. A commit for senders that exceed their quota makes
//! only such senders wait.
//!
//! On a fast disk, compressing a frame takes about as long as writing it. A gateway alone then
//! builds the next frames while a write is in flight, and they share the next sync. It keeps
//! them small, because the disk and the doors run out of work while a large one is compressed.

use super::Appender;
use super::uncommitted::Next;
use crate::core::{Disk, Replica};
use crate::model::append::Urgency;
use crate::model::{AckLevel, Now};

/// A faster write is over before a sender is back.
const SLOW_MS: u64 = 5;

/// A Java client needs most of this to send its window again.
const WAIT_MS_MAX: u64 = 5;

/// Unhurried requests wait until the last commit is this old.
const SHARE_MS: u64 = 5;

/// After a write that took at most this long, frames are built during the next one.
const FAST_MS: u64 = 2;

/// Frames are no longer built during a write after this many longer writes in a row. Even a fast
/// disk has one now and then.
const SLOW_WRITES: u8 = 4;

/// An early frame has at least this size, because a smaller one would compress worse.
const EARLY_BYTES_MIN: usize = 32 << 10;

/// A frame for a fast disk ends at this size, which takes about half a millisecond to compress.
const COMPRESS_BYTES_MAX: usize = 128 << 10;

/// Further requests would only wait in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gathering {
    /// With so many more bytes a frame is due.
    bytes_left: usize,
    /// A hurried request would wait as well, because a write is in flight.
    takes_hurried: bool,
    /// The core has to get the requests within this time.
    pub ms_max: u64,
}

impl Gathering {
    /// Counts a request in. False means that the core has to get it at once.
    pub fn takes(&mut self, level: AckLevel, bytes: usize, is_hurried: bool) -> bool {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.bytes_left > 0 && level > AckLevel::Memory && (self.takes_hurried || !is_hurried)
    }
}

/// The senders that are expected back. Times are milliseconds since boot.
#[derive(Debug, Default)]
pub(super) struct Linger {
    wait_ms: u64,
    /// The disk counts as fast until so many more writes in a row were not.
    fast_writes_left: u8,
    /// Requests that were answered, less those that came since.
    expected: usize,
    until_ms: u64,
    /// Unhurried requests wait until then.
    shared_until_ms: u64,
    /// Several of them shared the last proposal, so more are likely to come before that time.
    was_shared: bool,
    /// Throttled ones wait until then.
    throttled_until_ms: u64,
}

impl Linger {
    /// A write took so long.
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

    /// A sender hears that its request is in the log.
    pub fn note_answer(&mut self, now_ms: u64) {
        let until_ms = now_ms + self.wait_ms;
        if until_ms != self.until_ms {
            (self.expected, self.until_ms) = (0, until_ms);
        }
        self.expected += 1;
    }

    /// A request came whose sender waits for the log.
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

/// The leader's work that waits for a frame, too. Times are milliseconds since boot.
#[derive(Default)]
pub struct Backlog {
    pub leads: bool,
    /// Something is in flight, so that new appends can join the next frame at no cost.
    pub is_busy: bool,
    pub has_controls: bool,
    /// The size of the proposals of other gateways.
    pub bytes: usize,
    pub submitted_since_ms: Option<u64>,
    pub decided_since_ms: Option<u64>,
    /// When the plan of an uplink has waited long enough for a frame.
    pub plan_due_ms: Option<u64>,
}

impl Backlog {
    /// When a plan gets a frame. The card's budget holds it as long as it holds a request.
    fn plan_at_ms(&self, now: Now, bytes: usize, of: &Replica, disk: &mut Disk) -> Option<u64> {
        let due_ms = self.plan_due_ms?;
        let ready_ms = disk.wear_mut().ready_at_ms(now.mono_ms, bytes);
        Some(ready_ms.clamp(due_ms, due_ms + of.config.site.commit_interval_ms_max))
    }
}

impl<T> Appender<T> {
    /// A write of entries took so long.
    pub fn note_write(&mut self, took_ms: u64) {
        self.linger.note_write(took_ms);
    }

    /// The last append may wait for those of other senders.
    pub fn note_urgency(&mut self, urgency: Urgency) {
        self.pending.note_urgency(self.appends, urgency);
    }

    /// Whether further requests would change nothing for now.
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

    /// The time until the next commit of unhurried senders, if one is expected although none of
    /// them has come yet. A request that the card's budget delays must reach the core at once,
    /// because `commit_interval_ms_max` counts from then.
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

    /// The next frame ends once it has so many bytes to compress. A spent budget of the card needs
    /// few and large commits instead.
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

    /// When the next frame is due, or the next proposal for another gateway that leads. `None`
    /// means that nothing waits, or what waits cannot go now.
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
        let room = !disk.no_space();
        let bytes = self.pending.bytes + backlog.bytes;
        if room && bytes >= replica.config.site.commit_bytes_max {
            return Some(now.mono_ms);
        }
        if backlog.is_busy {
            let is_early = bytes >= EARLY_BYTES_MIN && self.builds_early(replica, disk);
            return is_early.then(|| self.strict_at_ms(now, bytes, backlog, replica, disk))?;
        }
        let records = room && !self.pending.queue.is_empty();
        let waits = records || self.notes.since_ms.or(backlog.decided_since_ms).is_some();
        let again = backlog.leads && self.uncommitted.has_next();
        if backlog.has_controls || again || (replica.stopping && waits) {
            return Some(now.mono_ms);
        }
        let relaxed_ms = replica.config.site.commit_interval_ms_relaxed;
        let relaxed = self.pending.relaxed_since_ms.filter(|_| room);
        let relaxed = relaxed.map(|since| since + relaxed_ms);
        let notes = self.notes.since_ms.map(|at| at + relaxed_ms.max(1000));
        let strict = self.strict_at_ms(now, bytes, backlog, replica, disk);
        let plan = backlog.plan_at_ms(now, bytes, replica, disk);
        [relaxed, notes, strict, plan].into_iter().flatten().min()
    }

    /// When requests go whose senders wait. The card's budget and senders that are expected back
    /// hold them up to `commit_interval_ms_max`.
    fn strict_at_ms(
        &self,
        now: Now,
        bytes: usize,
        backlog: &Backlog,
        replica: &Replica,
        disk: &mut Disk,
    ) -> Option<u64> {
        let room = !disk.no_space();
        let own = self.pending.strict_since_ms.filter(|_| room);
        let submitted = backlog.submitted_since_ms.filter(|_| room);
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

    /// The leader has nothing to write before its spool is read, or a topic for it is created.
    fn waits_for_spool(&self, backlog: &Backlog) -> bool {
        let reads = self.spool.reads && matches!(self.uncommitted.next(), Next::Spooled(_));
        let others = backlog.submitted_since_ms.or(backlog.decided_since_ms);
        let binds = !backlog.has_controls && self.is_next_unbound();
        backlog.leads && (reads || binds) && others.is_none()
    }
}
