//! Handles the store's usage reports, which drive retention, compaction and the storage alarms.

use alarm_codes::AlarmCode;
use edge_log::{StoreConfig, Usage};

use super::Disk;
use crate::core::retention::{Plan, Reuse, Situation, plan_for_slices, waiting_bytes_max};
use crate::core::{Outbox, Output, Replica, Room, compaction};
use crate::model::Now;

pub const STORE_FULL_FIX: &str = "lower retention, let the uplinks catch up, or raise \
                                  storage.bytes_max if the filesystem has space";

pub const FILESYSTEM_FULL_FIX: &str =
    "free space on the filesystem (df -h), lower retention, or set storage.bytes_max to what fits";

const SHORTAGE_FIX: &str = "delete other files on the filesystem (df -h)";

const SESSION_FIX: &str = "if that client will not return, delete its session with edge-broker \
                           kick --forget, or edge-broker device revoke";

/// The approximate time that another gateway needs to free deleted records and report its new
/// usage.
const FREEING_MS: u64 = 1000;

impl Disk {
    /// Handles a usage report, and returns the plan of what retention may delete.
    pub fn handle_usage<T>(
        &mut self,
        now: Now,
        usage: Usage,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) -> Plan {
        self.note_space(now, usage.append_bytes_left, out);
        self.usage = usage;
        self.report_wanted = false;
        self.bytes_since_report = 0;
        self.checkpoints.may_save = true;
        self.schedule_checkpoint(now);
        self.filesystem_full = self.usage.filesystem_full;
        let mut wanted_bytes = replica.config.site.store.wanted_bytes();
        self.update_search(replica);
        self.search.check_progress(now, false);
        self.limit_waiting(now, replica);
        if let Some(shortage) = self.usage.shortage {
            // A small log must not lose much of its history only to have space in advance.
            wanted_bytes = wanted_bytes.min(shortage.limit_bytes / 32 + 1);
        }
        let planned = self.plan(now, &self.usage, wanted_bytes, replica);
        self.search_for(&planned, replica);
        self.full = planned.refuse;
        (self.harms, self.pinned_bytes) = (planned.harms, planned.kept_bytes);
        planned
    }

    /// Gives up the sessions whose waiting messages a full log has no room for.
    pub(super) fn limit_waiting(&mut self, now: Now, replica: &Replica) {
        if self.search.found.bytes() > 0 {
            let situation = self.situation(now, &self.usage, 0, replica);
            let bytes_max = waiting_bytes_max(&situation, &self.search.found);
            self.search.found.limit_to(bytes_max, &replica.state);
        }
    }

    fn situation<'a>(
        &self,
        now: Now,
        usage: &'a Usage,
        wanted_bytes: u64,
        replica: &'a Replica,
    ) -> Situation<'a> {
        Situation {
            state: &replica.state,
            usage,
            now: replica.moment(now),
            when_full: replica.config.site.when_full,
            forwarding: replica.config.site.forwarding,
            wanted_bytes,
            waited: self.space_wait.has_waited(now),
        }
    }

    fn plan(&self, now: Now, usage: &Usage, wanted_bytes: u64, replica: &Replica) -> Plan {
        let situation = self.situation(now, usage, wanted_bytes, replica);
        let slice_bytes = replica.config.site.store.slice_bytes;
        let reuse = usage.reuses_space.then(|| Reuse {
            history_bytes_min: self.history_bytes_min(replica),
        });
        let waiting = &self.search.found;
        plan_for_slices(
            &situation,
            slice_bytes,
            self.obsolete_bytes(),
            reuse,
            waiting,
        )
    }

    /// The size down to which a shortage may delete records that nobody needs. None are deleted
    /// while the log lacks an uplink or a rule of the configuration, which may need them.
    fn history_bytes_min(&self, replica: &Replica) -> Option<u64> {
        let peak_bytes = self.usage.shortage?.peak_bytes;
        let configs = replica.declared_cursors();
        let is_undeclared = configs.is_some_and(|it| replica.state.cursors().differ_from(&it));
        (!is_undeclared).then_some(peak_bytes.div_ceil(2))
    }

    /// Sets the smallest log size limit among the other members.
    pub fn handle_peer_limit<T>(&mut self, bytes_max: Option<u64>, out: &mut Outbox<T>) {
        let smaller = bytes_max.filter(|it| *it < self.usage.bytes_max);
        if std::mem::replace(&mut self.peer_bytes_max, smaller) != smaller {
            self.handle_new_limit(out);
        }
    }

    /// The size that the site's log may have, which is the smallest limit of any member.
    pub fn site_bytes_max(&self) -> u64 {
        self.peer_bytes_max.unwrap_or(self.usage.bytes_max)
    }

    /// Returns a retention plan for the gateway with the least space, if that is not this one. The
    /// site's log must fit on every member's disk.
    pub fn plan_for_tightest<T>(
        &mut self,
        now: Now,
        peers: impl Iterator<Item = Room>,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) -> Option<Plan> {
        let config = &replica.config.site.store;
        let with_limit = |bytes_max| StoreConfig {
            bytes_max,
            ..config.clone()
        };
        let own = &self.usage;
        let (mut append_bytes_left, mut own_bytes_left) =
            (own.append_bytes_left, own.own_bytes_left);
        let mut wanted_bytes = config.wanted_bytes();
        let mut is_peer_full = false;
        for peer in peers {
            is_peer_full |= peer.append_bytes_left == 0;
            // A peer's figures lag behind, so its space is estimated from the size of this log.
            let store = with_limit(peer.bytes_max);
            let left = store.append_bytes_left(own.bytes_used);
            own_bytes_left = own_bytes_left.min(left);
            append_bytes_left = append_bytes_left.min(left.saturating_sub(peer.taken_by_others()));
            wanted_bytes = wanted_bytes.min(store.wanted_bytes());
            // The same log can take more space on the peer, so also use its own figures. But never
            // shrink the log below half of the peer's limit, even if that disk frees nothing.
            if own.bytes_used > peer.bytes_max / 2
                && now.mono_ms >= self.tightened_at_ms + FREEING_MS
            {
                append_bytes_left = append_bytes_left.min(peer.append_bytes_left);
                own_bytes_left = own_bytes_left.min(peer.own_bytes_left);
            }
        }
        if append_bytes_left >= wanted_bytes.min(own.append_bytes_left) {
            return None;
        }
        self.tightened_at_ms = now.mono_ms;
        self.search.check_progress(now, is_peer_full);
        self.cover_slices(replica, out);
        let mut usage = self.usage.clone();
        (usage.append_bytes_left, usage.own_bytes_left) = (append_bytes_left, own_bytes_left);
        let planned = self.plan(now, &usage, 2 * wanted_bytes, replica);
        self.search_for(&planned, replica);
        Some(planned)
    }

    /// The age of the oldest record in running time, as retention counts it. A wrong timestamp does
    /// not affect it.
    pub fn oldest_age_ms(&self, now: Now, replica: &Replica) -> Option<u64> {
        let mut slices = self.usage.slices.iter();
        let oldest = slices.find(|slice| !slice.partitions.is_empty())?;
        let ages = &replica.state.ages;
        Some(ages.age_ms(oldest.first_index, replica.moment(now)))
    }

    /// Sends the store its compaction limits if they have changed. Tombstones expire relative to
    /// `time_ms`.
    pub fn update_compaction_limits<T>(
        &mut self,
        time_ms: i64,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let forwarding = replica.config.site.forwarding;
        let limits = compaction::plan(&replica.state, time_ms, forwarding);
        if self.compaction != limits {
            self.compaction.clone_from(&limits);
            out.push(Output::Compaction(limits));
        }
    }

    /// Raises and clears the alarms that follow from the usage.
    pub fn storage_alarms<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        self.alarm_full(now, replica, out);
        self.alarm_shortage(now, out);
        let (pinned, bytes_max) = (self.pinned_bytes, self.site_bytes_max());
        if bytes_max > 0 && pinned >= bytes_max / 5 * 4 {
            let percent = pinned * 100 / bytes_max;
            let days = self.days_left(now);
            let whose = self.peer_bytes_max.map_or("", |_| "the site's smallest ");
            let text = format!(
                "{percent} % of {whose}storage.bytes_max is used by messages that cannot be \
                 deleted yet{days}"
            );
            let fix = "raise storage.bytes_max, lower retention, or let the uplinks catch up";
            out.raise(now, AlarmCode::StorageFilling, text, fix);
        } else {
            out.clear(AlarmCode::StorageFilling);
        }
        self.damage_alarm(now, out);
    }

    /// Updates the alarm for a full filesystem or a full store, which have different remedies.
    fn alarm_full<T>(&mut self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        // A log that is within its own limit does harm only because of the filesystem.
        let is_within_limit = self.usage.own_bytes_left > self.usage.append_bytes_left;
        let shortage_harms = self.usage.shortage.is_some() && self.harms && is_within_limit;
        if self.filesystem_full || shortage_harms {
            let text = format!(
                "the filesystem is full: {} MB free, {} MB are reserved for other programs",
                megabytes(self.usage.free_bytes),
                megabytes(replica.config.site.store.free_bytes_min)
            );
            self.raise_with_session(now, AlarmCode::StorageFull, text, FILESYSTEM_FULL_FIX, out);
        } else if self.is_stuck() || self.harms {
            let text = format!(
                "the store is full: {} of {} MB used, {} MB free on the filesystem",
                megabytes(self.usage.bytes_used),
                megabytes(self.usage.bytes_max),
                megabytes(self.usage.free_bytes)
            );
            out.raise(now, AlarmCode::StorageFull, text, STORE_FULL_FIX);
        } else {
            out.clear(AlarmCode::StorageFull);
        }
    }

    /// Raises `storage.shortage` while the gateway stores messages only by deleting old ones.
    fn alarm_shortage<T>(&self, now: Now, out: &mut Outbox<T>) {
        let is_reusing = !self.filesystem_full && self.usage.append_bytes_left > 0;
        let is_waiting = self.no_space() && !self.is_stuck();
        match self.usage.shortage {
            Some(shortage) if is_reusing => {
                let text = format!(
                    "the filesystem is nearly full, so the log stays below {} MB, and its oldest \
                     messages are deleted early",
                    megabytes(shortage.limit_bytes) + 1
                );
                self.raise_with_session(now, AlarmCode::StorageShortage, text, SHORTAGE_FIX, out);
            }
            // The alarm stays as it is until the wait for space has ended.
            Some(_) if is_waiting => {}
            _ => out.clear(AlarmCode::StorageShortage),
        }
    }

    /// Raises an alarm about the filesystem, which names the session that holds the most space.
    fn raise_with_session<T>(
        &self,
        now: Now,
        code: AlarmCode,
        text: String,
        fix: &str,
        out: &mut Outbox<T>,
    ) {
        let Some((holder, bytes)) = self.search.found.largest() else {
            return out.raise(now, code, text, fix);
        };
        let session = holder.describe();
        let size = match megabytes(bytes) {
            0 => format!("{} kB", bytes.div_ceil(1000)),
            megabytes => format!("{megabytes} MB"),
        };
        let text = format!("{text}; {size} of old messages wait for {session}");
        out.raise(now, code, text, &format!("{fix}; {SESSION_FIX}"));
    }

    fn days_left(&mut self, now: Now) -> String {
        let pinned = self.pinned_bytes;
        let (first_pinned, since_ms) = *self.first_report.get_or_insert((pinned, now.mono_ms));
        let elapsed_ms = now.mono_ms.saturating_sub(since_ms) as f64;
        let grown = pinned.saturating_sub(first_pinned) as f64;
        let left = self.site_bytes_max().saturating_sub(pinned) as f64;
        if elapsed_ms < 60_000.0 || grown < 1.0 {
            return String::new();
        }
        format!(
            ", full in {:.1} days at this rate",
            left / (grown / elapsed_ms) / 86_400_000.0
        )
    }
}

/// Converts to decimal megabytes, as used in all of the program's output.
fn megabytes(bytes: u64) -> u64 {
    bytes / 1_000_000
}
