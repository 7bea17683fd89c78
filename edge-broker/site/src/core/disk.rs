//! The store's figures and what follows from them: retention, compaction, a full disk.

use std::collections::BTreeMap;

use edge_log::{CompactTo, TopicPartition, Usage};

use super::hellos::Room;
use super::{AWAY_MS, Output, PendingControl, SiteCore, room};
use crate::core::compaction;
use crate::core::retention::{Plan, Situation, plan};
use crate::model::age::Moment;
use crate::model::{Control, LossCause, Now};

pub(super) const STORE_FULL_FIX: &str = "lower retention, let central catch up, or raise \
                                         storage.bytes_max while the filesystem has room";

pub(super) const FILESYSTEM_FULL_FIX: &str =
    "free space on the filesystem (df -h), lower retention, or set storage.bytes_max to what fits";

/// Another gateway needs about so long to free what goes, and to say so.
const FREEING_MS: u64 = 1000;

/// The store's figures and what follows from them.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) usage: Usage,
    pub(super) append_bytes_left: Option<u64>,
    pub(super) first_report: Option<(u64, u64)>,
    pub(super) bytes_since_report: u64,
    pub(super) report_wanted: bool,
    pub(super) room: room::RoomWait,
    pub(super) moves_proposed: bool,
    /// When records went for the sake of another gateway.
    pub(super) tightened_at_ms: u64,
    /// As the store was told last.
    pub(super) compaction: BTreeMap<TopicPartition, CompactTo>,
    pub(super) compacted: super::compacted::Compacted,
    pub(super) full: bool,
    /// Somebody misses what goes, or is refused, because it is full.
    pub(super) harms: bool,
    pub(super) kept_bytes: u64,
    pub(super) filesystem_full: bool,
    /// The filesystem takes no writes.
    pub(super) read_only: bool,
    /// The last loss that was found, in words.
    pub(super) lost: Option<String>,
    /// The records that a copy is to bring back.
    pub(super) damage: Option<super::damage::Damage>,
    /// This is the first start on a copy: records that it lacks are missing at its source, too.
    pub(super) is_copy: bool,
    /// Ends that the slices must reach; taken once that was looked at.
    pub(super) ends_at_start: Option<BTreeMap<TopicPartition, i64>>,
}

impl<T> SiteCore<T> {
    /// The store's figures: retention and the order of a full disk follow from them.
    pub fn handle_disk_report(&mut self, now: Now, usage: Usage) {
        self.note_room(now, usage.append_bytes_left);
        self.disk.usage = usage;
        self.disk.report_wanted = false;
        self.disk.bytes_since_report = 0;
        self.checkpoints.cooled = true;
        self.disk.filesystem_full = self.disk.usage.filesystem_full;
        let wanted_bytes = self.config.site.store.wanted_bytes();
        let planned = self.plan(now, &self.disk.usage, wanted_bytes);
        self.disk.full = planned.refuse;
        (self.disk.harms, self.disk.kept_bytes) = (planned.harms, planned.kept_bytes);
        self.look_for_holes(now);
        self.judge_room(now, &planned);
        self.storage_alarms(now);
        let tightest = self.tightest(now, wanted_bytes);
        let of_tightest = tightest.map(|usage| self.plan(now, &usage, 2 * wanted_bytes));
        self.propose_moves(now, &of_tightest.unwrap_or(planned));
        self.tell_compaction(now);
        self.look_at_compacted();
        if let Some(refused) = self.refusal() {
            self.refuse_pending(now, &refused);
        }
        self.follow_window();
        self.advance(now);
    }

    fn plan(&self, now: Now, usage: &Usage, wanted_bytes: u64) -> Plan {
        plan(&Situation {
            state: &self.state,
            usage,
            now: self.moment(now),
            when_full: self.config.site.when_full,
            forwarding: self.config.site.forwarding,
            wanted_bytes,
            waited: self.disk.room.has_waited(now),
        })
    }

    /// The log of a site has to fit on each of its disks: these figures, as if this disk were the
    /// smallest one and the fullest one.
    fn tightest(&mut self, now: Now, wanted_bytes: u64) -> Option<Usage> {
        let heard = self.hellos.heard.values();
        let there = heard.filter(|heard| now.mono_ms < heard.at_ms + AWAY_MS);
        let tightest = there.map(|heard| heard.hello.room).reduce(Room::min)?;
        let own = &self.disk.usage;
        let lacks = |bytes_max: u64| own.bytes_max.saturating_sub(bytes_max);
        let mut append_bytes_left = own
            .append_bytes_left
            .saturating_sub(lacks(tightest.now_bytes_max));
        let mut own_bytes_left = own.own_bytes_left.saturating_sub(lacks(tightest.bytes_max));
        // The same log takes a little more there, or much, if that disk does not let go of it: then
        // half of what fits there stays.
        let counts = own.bytes_used > tightest.bytes_max / 2;
        if counts && now.mono_ms >= self.disk.tightened_at_ms + FREEING_MS {
            append_bytes_left = append_bytes_left.min(tightest.append_bytes_left);
            own_bytes_left = own_bytes_left.min(tightest.own_bytes_left);
        }
        if !self.leads || append_bytes_left >= wanted_bytes.min(own.append_bytes_left) {
            return None;
        }
        self.disk.tightened_at_ms = now.mono_ms;
        self.cover_slices();
        Some(Usage {
            append_bytes_left,
            own_bytes_left,
            ..self.disk.usage.clone()
        })
    }

    pub(super) fn moment(&self, now: Now) -> Moment {
        Moment {
            store_id: self.store_id,
            boot_id: self.config.boot_id,
            boot_ms: now.mono_ms,
        }
    }

    /// How old the oldest record is, by the running time that retention counts: a clock that was
    /// wrong when it was stamped does not make it older.
    pub fn oldest_age_ms(&self, now: Now) -> Option<u64> {
        let mut slices = self.disk.usage.slices.iter();
        let oldest = slices.find(|slice| !slice.partitions.is_empty())?;
        Some(self.state.ages.age_ms(oldest.first_index, self.moment(now)))
    }

    /// Tells the store what it may compact, and up to where.
    fn tell_compaction(&mut self, now: Now) {
        let forwarding = self.config.site.forwarding;
        // Not the site's time: once a clock was ahead, that stays ahead, and no tombstone is young.
        let time_ms = self.tombstone_time_ms(now);
        let to = compaction::plan(&self.state, time_ms, forwarding);
        if self.disk.compaction != to {
            self.disk.compaction.clone_from(&to);
            self.out.push_back(Output::Compaction(to));
        }
    }

    fn follow_window(&mut self) {
        // Before index 1 nothing has a term; elsewhere the first entry only gives its term.
        let first = match self.disk.usage.first_index {
            first @ ..=1 => first,
            first => first + 1,
        };
        let has_peers = self.has_peers();
        if let (Some(raw), true) = (&mut self.raw, has_peers) {
            raw.mut_store()
                .set_first(first.min(self.state.applied_index));
        }
    }

    fn propose_moves(&mut self, now: Now, planned: &Plan) {
        if planned.moves.is_empty() || self.disk.moves_proposed || !self.leads {
            return;
        }
        self.disk.moves_proposed = true;
        let mut causes: Vec<Option<LossCause>> = planned.moves.values().map(|m| m.1).collect();
        causes.sort_unstable();
        causes.dedup();
        for loss in causes {
            let of_cause = planned.moves.iter().filter(|(_, m)| m.1 == loss);
            let starts: Vec<_> = of_cause.map(|(&tp, &(start, _))| (tp, start)).collect();
            if planned.urgent {
                let entries = self.moves_of_full_store(starts, loss).into_iter();
                self.controls.extend(entries.map(PendingControl::silent));
            } else {
                self.handle_note(now, Control::StartsMoved { starts, loss });
            }
        }
    }

    fn storage_alarms(&mut self, now: Now) {
        self.alarm_full(now);
        let (kept, bytes_max) = (self.disk.kept_bytes, self.disk.usage.bytes_max);
        if bytes_max > 0 && kept >= bytes_max / 5 * 4 {
            let percent = kept * 100 / bytes_max;
            let days = self.days_left(now);
            let text = format!("{percent} % of storage.bytes_max used by what must stay{days}");
            let fix = "raise storage.bytes_max, lower retention, or let central catch up";
            self.raise(now, "storage.filling", text, fix);
        } else {
            self.clear("storage.filling");
        }
        self.damage_alarm(now);
    }

    /// Two things that are full, and two remedies.
    fn alarm_full(&mut self, now: Now) {
        if self.disk.filesystem_full {
            let text = format!(
                "the filesystem is full: {} MB free, {} MB are left to other programs",
                megabytes(self.disk.usage.free_bytes),
                megabytes(self.config.site.store.free_bytes_min)
            );
            self.raise(now, "storage.full", text, FILESYSTEM_FULL_FIX);
        } else if self.disk.is_stuck() || self.disk.harms {
            let text = format!(
                "the store is full: {} of {} MB used, {} MB free on the filesystem",
                megabytes(self.disk.usage.bytes_used),
                megabytes(self.disk.usage.bytes_max),
                megabytes(self.disk.usage.free_bytes)
            );
            self.raise(now, "storage.full", text, STORE_FULL_FIX);
        } else {
            self.clear("storage.full");
        }
    }

    fn days_left(&mut self, now: Now) -> String {
        let kept = self.disk.kept_bytes;
        let (first_kept, since_ms) = *self.disk.first_report.get_or_insert((kept, now.mono_ms));
        let elapsed_ms = now.mono_ms.saturating_sub(since_ms) as f64;
        let grown = kept.saturating_sub(first_kept) as f64;
        let left = self.disk.usage.bytes_max.saturating_sub(kept) as f64;
        if elapsed_ms < 60_000.0 || grown < 1.0 {
            return String::new();
        }
        format!(
            ", full in {:.1} days at this rate",
            left / (grown / elapsed_ms) / 86_400_000.0
        )
    }
}

/// As the program shows sizes: powers of ten.
fn megabytes(bytes: u64) -> u64 {
    bytes / 1_000_000
}
