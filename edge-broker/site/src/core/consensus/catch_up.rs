//! Decides when this gateway lags so far that it must copy the log from another gateway, and
//! supports other gateways that are copying.
//!
//! ```text
//! the leader's log    500 ─────────── 900     Raft can replicate these
//! here            … 120                       121 to 499 can only be copied
//! ```
//! The copy itself is made by [`crate::copy`]. Meanwhile this gateway's Raft log is frozen, and the
//! copy replaces it at the next start.

use alarm_codes::AlarmCode;

use super::Consensus;
use super::heartbeat::AWAY_MS;
use crate::core::{Disk, Lack, Outbox, Output, Replica};
use crate::model::Now;

/// How long a gateway must make no progress, while lacking entries that the leader no longer has,
/// before it requests a copy.
const STALLED_MS: u64 = 5000;

/// How long extra log is retained after a copying gateway's last request, so that it can restart
/// and find the leader.
const KEEP_MS: u64 = 60_000;

const BEHIND_FIX: &str = "wait: this gateway copies what is missing and restarts; if the alarm \
                          stays, check the link and the free space on the disk";

/// The state of log copies to and from this gateway.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The applied index at which replication has stalled, and since when.
    stuck: Option<(u64, u64)>,
    is_behind: bool,
    freeze: Freeze,
    /// When another gateway last copied from this one.
    served_at_ms: Option<u64>,
    /// Whether the store is retaining extra log for a copy.
    retains_log: bool,
    /// The last wall-clock time at which Raft could replicate to every gateway.
    pub(super) all_in_sync_ms: i64,
}

/// Whether Raft's log is frozen because a copy is about to replace it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Freeze {
    #[default]
    No,
    /// The log is frozen, and the import begins once the pending writes have finished.
    Soon,
    Yes,
}

impl CatchUp {
    pub(super) fn is_frozen(&self) -> bool {
        self.freeze != Freeze::No
    }
}

impl Consensus {
    /// Freezes the log in preparation for a copy. Returns false if this gateway needs no copy.
    pub fn prepare_copy(&mut self, leads: bool, replica: &Replica) -> bool {
        let has_leader = self.remote_leader().is_some();
        let needs_copy =
            !leads && !self.is_alone(replica) && (has_leader || self.catch_up.is_behind);
        if needs_copy {
            self.catch_up.freeze = Freeze::Soon;
        }
        needs_copy
    }

    /// Whether this gateway is about to replace its log with a copy, or is doing so, and has heard
    /// another gateway within this time.
    pub fn can_copy(&self, heard_within_ms: u64) -> bool {
        let wants_copy = self.catch_up.is_behind || self.catch_up.is_frozen();
        let mut others = self.heartbeats.heard.keys();
        wants_copy && others.any(|id| self.silent_ms(*id) < heard_within_ms)
    }

    /// Records that another gateway is copying the log from this one.
    pub fn handle_copy_served(&mut self, now: Now) {
        self.catch_up.served_at_ms = Some(now.mono_ms);
    }

    /// Unfreezes the log after a copy was abandoned.
    pub fn handle_copy_over(&mut self) {
        self.catch_up.freeze = Freeze::No;
    }

    /// Begins the import of a copy once all writes have finished, because a later write of entries
    /// would abort it.
    pub fn begin_import<T>(&mut self, replica: &Replica, disk: &Disk, out: &mut Outbox<T>) {
        let has_writes = disk.is_writing() || disk.has_queued_entries();
        let Some(raw) = &self.raw else { return };
        if self.catch_up.freeze != Freeze::Soon || has_writes {
            return;
        }
        self.catch_up.freeze = Freeze::Yes;
        let committed_index = replica.state.applied_index;
        let last_index = raw.raft.raft_log.last_index();
        // Other gateways may rely on entries that are not yet known here to be committed, so the
        // copy must extend past them.
        let reach_index = match last_index > committed_index {
            true => last_index + 1,
            false => committed_index,
        };
        out.push(Output::Import {
            committed_index,
            reach_index,
        });
    }

    /// Detects that the leader can no longer send the next entry through Raft, and requests a copy.
    pub fn check_gap<T>(&mut self, now: Now, leads: bool, replica: &Replica, out: &mut Outbox<T>) {
        let leader = self.leader().and_then(|(id, _)| self.heard(id));
        let first = leader.map_or(0, |heard| heard.hello.first_index);
        let applied = replica.state.applied_index;
        if leads || first <= applied + 1 {
            self.catch_up.stuck = None;
            if std::mem::take(&mut self.catch_up.is_behind) {
                out.clear(AlarmCode::SiteBehind);
                out.push(Output::Lacks(Lack::Nothing));
            }
            return;
        }
        let since = match self.catch_up.stuck {
            Some((at, since)) if at == applied => since,
            _ => self.catch_up.stuck.insert((applied, now.mono_ms)).1,
        };
        if now.mono_ms >= since + STALLED_MS && !self.catch_up.is_behind {
            self.catch_up.is_behind = true;
            let text = format!(
                "this gateway was offline for too long: it has the log up to {applied}, and the \
                 others from {first} on"
            );
            out.raise(now, AlarmCode::SiteBehind, text, BEHIND_FIX);
            out.push(Output::Lacks(Lack::Entries));
        }
    }

    /// Whether a gateway recently copied from this one. Hellos report this, because any gateway may
    /// be the leader when the copy is done.
    pub(super) fn serves_copy(&self, now: Now) -> bool {
        let served = self.catch_up.served_at_ms;
        served.is_some_and(|at| now.mono_ms < at + KEEP_MS)
    }

    /// Makes the store retain more of the log intact while any gateway of the site is serving a
    /// copy.
    pub fn keep_for_copies<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        let is_served = self.present(now).any(|(_, hello)| hello.serves_copy);
        let retains_log = self.serves_copy(now) || is_served;
        if std::mem::replace(&mut self.catch_up.retains_log, retains_log) != retains_log {
            let bytes = match retains_log {
                true => replica.config.site.copy_keep_bytes_max,
                false => 0,
            };
            out.push(Output::KeepWhole(bytes));
        }
    }

    /// Returns the time against which tombstones expire. It stops advancing while a gateway is
    /// unreachable or needs a copy. That gateway must find the tombstones in its copy, or it would
    /// resurrect keys that were deleted in its absence.
    pub fn tombstone_time_ms(&mut self, now: Now, replica: &Replica) -> i64 {
        // This uses the wall clock, because the site's time can be ahead of the clock that stamped
        // the tombstones.
        let first = self.first_index();
        let can_replicate = |id: &u64| {
            let heard = self.heard(*id);
            let heard = heard.filter(|heard| now.mono_ms < heard.at_ms + AWAY_MS);
            heard.is_some_and(|heard| heard.hello.applied_index + 1 >= first)
        };
        let mut members = replica.state.members.list.keys();
        if members.all(|id| *id == self.id || can_replicate(id)) {
            self.catch_up.all_in_sync_ms = now.wall_ms;
        }
        now.wall_ms.min(self.catch_up.all_in_sync_ms)
    }

    /// The index of the last frame that every member has applied and synced, according to their
    /// latest hellos.
    pub fn min_member_index(&self, replica: &Replica) -> u64 {
        let others = replica.state.members.list.keys();
        let others = others.filter(|id| **id != self.id).map(|id| {
            let hello = self.heard(*id).map(|heard| &heard.hello);
            hello.map_or(0, |hello| hello.applied_index.min(hello.durable_index))
        });
        others.fold(replica.state.applied_index, u64::min)
    }

    /// The index of the first entry that this gateway can replicate through Raft.
    pub(super) fn first_index(&self) -> u64 {
        let raw = self.raw.as_ref();
        raw.map_or(0, |raw| raw.raft.raft_log.first_index())
    }
}
