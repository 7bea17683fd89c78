//! Tracks the records that were timestamped by a wrong clock, and computes corrections for them.
//!
//! A gateway without a battery-backed clock boots in 1970 and stamps records with that date until a
//! time service sets the clock. The time since boot is not affected, so the size of the step
//! reveals the error. For each boot, the state stores **stretches**: periods in which the
//! difference between the wall clock and the time since boot was constant. For each partition, it
//! stores the **spans** of offsets that were appended during a stretch:
//!
//! ```text
//!  boot 1  ├─ 1970 ───────┤ off            a record at ms 500 of boot 1: at the latest
//!  boot 2  ├─ 1970 ─┤ step ├─ right ──▶      (wall at ms 0 of boot 2) − (end of boot 1 − 500)
//!                                          a record at ms 500 of boot 2: right − 1970 later
//! ```
//!
//! | the clock of a boot | stamp that central gets |
//! |---|---|
//! | was set later in the same boot | the right one: the stored one plus the step |
//! | was never set, but a later boot knows the time | the latest possible, as for boot 1 above |
//! | was ahead, and was set back in the same boot | the stored one less the step |
//! | was ahead, and a boot as trusted begins over an hour before its end | the latest possible |
//! | was behind, and a confirmed date has replaced it in the same boot | the right one |
//! | was never corrected | the stored one; nothing is guessed |
//!
//! The gateway's log keeps the original timestamps. A timestamp that the gateway's clock cannot
//! have produced came from a client, and goes to central unchanged.
//!
//! **A clock that is set back was ahead.** If a trusted clock is set from 17:00 to 14:00, records
//! stamped 16:50 are corrected to 13:50. The same applies if a boot ends at 17:00 and the next one
//! begins at 14:00. Without internet, no time service ever confirms a clock, so a date set by hand
//! is trusted as much as the previous one. A forward jump from a plausible date proves nothing,
//! because the machine may have slept. Such timestamps stay unchanged unless the gateway
//! **refutes** the clock, by recording a zero-length stretch in which it counts as unset.
//!
//! This module does no I/O. Its input comes from control entries and frame headers, so all gateways
//! of a site agree. A gateway whose clock is right reports that once per boot. Its spans are
//! recorded only when a stretch ends, and only for records that wait for central.
//!
//! The gateway remembers 256 boots, or as few as 32 with hundreds of partitions. Records of earlier
//! boots without a clock are dated just before those, and may lose their order in time.

mod bounds;

use std::collections::BTreeMap;
use std::sync::Arc;

use edge_log::TopicPartition;
use serde::{Deserialize, Serialize};

use crate::model::collect::CollectTree;

/// Clock steps smaller than this are not worth correcting.
const STEP_MS: i64 = 1000;

/// The longest expected delay between a record's timestamp and its frame, and between a clock step
/// and its detection.
const SLACK_MS: i64 = 60_000;

/// A boot's clock was ahead if the boot appears to overlap the next one by more than this. A
/// smaller overlap is blamed on the next boot, because a machine without a battery-backed clock may
/// start from a time that was saved up to an hour earlier.
const SAVED_TIME_AGE_MS_MAX: i64 = 3_600_000;

/// A stretch index that stands for all stretches of a boot.
const ALL_STRETCHES: u32 = u32::MAX;

/// How far the wall clock can be trusted. The order of the variants is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClockTrust {
    /// The clock has not been set, because it shows a date before this program was built.
    Unset,
    /// The date is plausible, but a time service reports that it has not set the clock yet.
    Unsynced,
    /// A time service has set the clock, or the date is plausible and no time service reports a
    /// status.
    Right,
}

/// A period in which the wall clock did not jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stretch {
    /// The time since boot at which the stretch was first observed.
    pub from_ms: u64,
    /// Wall clock at the moment of the boot.
    pub offset_ms: i64,
    /// How far the clock can be trusted during the stretch.
    pub trust: ClockTrust,
}

/// One boot of one gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Boot {
    id: u64,
    store_id: u64,
    /// The stretches in order of time. There is always at least one.
    stretches: Vec<Stretch>,
    /// Time since boot of its newest frame.
    last_ms: u64,
    /// The latest moment this boot can have begun, learned from a later one.
    bound_ms: Option<i64>,
}

impl Stretch {
    /// Whether the clock has not jumped since `before`, and is trusted equally.
    pub fn continues(&self, before: &Stretch) -> bool {
        self.trust == before.trust && self.has_offset(before.offset_ms)
    }

    /// Whether no clock step lies between this clock and one with that offset.
    pub fn has_offset(&self, offset_ms: i64) -> bool {
        (self.offset_ms - offset_ms).abs() < STEP_MS
    }
}

/// Offsets of a partition that were appended during one stretch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    from: i64,
    to: i64,
    boot: u64,
    stretch: u32,
}

/// The most recent boots and the spans of their records, as part of the replicated state. A span
/// stays for as long as its records do, because a message expires by its corrected timestamp even
/// after the uplinks have sent it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clocks {
    boots: Vec<Boot>,
    spans: BTreeMap<TopicPartition, Vec<Span>>,
}

/// A correction for the timestamps of a range of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Correction {
    /// The first offset of the range.
    pub from: i64,
    /// The offset after the end of the range.
    pub to: i64,
    /// The earliest timestamp that the wrong clock could have produced. Earlier ones are not
    /// corrected.
    pub stamped_from_ms: i64,
    /// The latest timestamp that the wrong clock could have produced. Later ones are not corrected.
    pub stamped_to_ms: i64,
    /// The amount to add to a timestamp, or `None` while the right time is unknown.
    pub add_ms: Option<i64>,
}

impl Correction {
    /// Whether this correction applies to a record.
    pub fn fits(&self, offset: i64, timestamp_ms: i64) -> bool {
        (self.from..self.to).contains(&offset)
            && (self.stamped_from_ms..=self.stamped_to_ms).contains(&timestamp_ms)
    }
}

/// All corrections, by partition. If several match a record, the first one applies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Corrections(BTreeMap<TopicPartition, Arc<[Correction]>>);

impl Corrections {
    /// The timestamp corrections of one partition.
    pub fn of(&self, tp: TopicPartition) -> Arc<[Correction]> {
        self.0.get(&tp).cloned().unwrap_or_default()
    }
}

/// Returns the corrected timestamp of a record.
pub fn corrected_ms(corrections: &[Correction], offset: i64, timestamp_ms: i64) -> i64 {
    let correction = corrections
        .iter()
        .find(|correction| correction.fits(offset, timestamp_ms));
    let add_ms = correction
        .and_then(|correction| correction.add_ms)
        .unwrap_or(0);
    timestamp_ms.saturating_add(add_ms)
}

impl Boot {
    /// The time since boot at which a stretch ended, or `None` if it has not ended.
    fn end_of(&self, stretch: usize) -> Option<u64> {
        let next = self.stretches.get(stretch + 1).map(|next| next.from_ms);
        next.or(self.bound_ms.map(|_| self.last_ms))
    }

    /// The uptime during which the log may still have been on another machine. A machine that
    /// restores a backup can have been up for months.
    fn foreign_ms(&self) -> i64 {
        let first_ms = self.stretches.first().map_or(0, |it| it.from_ms as i64);
        if first_ms > SAVED_TIME_AGE_MS_MAX {
            first_ms
        } else {
            0
        }
    }

    /// The stretch at a time since boot.
    fn stretch_at(&self, boot_ms: u64) -> usize {
        let begun = self.stretches.partition_point(|s| s.from_ms <= boot_ms);
        begun.saturating_sub(1)
    }

    /// Whether all records appended in this stretch have correct timestamps, as far as was known at
    /// the time.
    ///
    /// This is false just after a clock step, because a record may have been stamped before the
    /// step.
    fn is_settled(&self, stretch: usize) -> bool {
        let current = &self.stretches[stretch];
        let before = stretch.checked_sub(1).map(|at| &self.stretches[at]);
        current.trust == ClockTrust::Right && before.is_none_or(|before| current.continues(before))
    }

    /// Starts a new stretch. After a step to the right time, a settled stretch follows `SLACK_MS`
    /// later.
    fn step(&mut self, to: Stretch) {
        // Drop the settled stretch that an earlier step scheduled, if it has not begun yet.
        self.stretches.retain(|s| s.from_ms <= to.from_ms);
        let settled = Stretch {
            from_ms: to.from_ms.saturating_add_signed(SLACK_MS),
            ..to
        };
        let settles = to.trust == ClockTrust::Right && !self.stretches.is_empty();
        self.stretches.push(to);
        self.stretches.extend(settles.then_some(settled));
    }

    /// Whether the gateway later found out that the clock of this stretch was wrong.
    fn is_refuted(&self, stretch: &Stretch) -> bool {
        let mut later = self
            .stretches
            .iter()
            .filter(|s| s.from_ms > stretch.from_ms);
        stretch.trust != ClockTrust::Unset
            && later.any(|s| s.trust == ClockTrust::Unset && s.has_offset(stretch.offset_ms))
    }

    fn is_confirmed(&self) -> bool {
        let is_right = |it: &Stretch| it.trust == ClockTrust::Right && !self.is_refuted(it);
        self.stretches.iter().any(is_right)
    }

    /// The true wall-clock time at which the boot began, as used to correct this stretch.
    fn true_boot_time_ms(&self, stretch: usize) -> Option<i64> {
        let target = self.stretches.get(stretch)?;
        let right = |s: &&Stretch| s.trust == ClockTrust::Right && !self.is_refuted(s);
        let (before, rest) = self.stretches.split_at(stretch);
        let reference = rest.iter().find(right);
        let reference = reference.or_else(|| before.iter().rfind(right));
        let is_plausible = target.trust != ClockTrust::Unset;
        let reference = reference.or(is_plausible.then_some(target));
        // If the clock has been set back since, it was ahead. Less trusted dates are ignored.
        let unrefuted = self.stretches.iter().filter(|s| !self.is_refuted(s));
        let newest = |reference: &Stretch| unrefuted.clone().rfind(|s| s.trust >= reference.trust);
        let reference = reference.map(|it| it.offset_ms.min(newest(it).unwrap_or(it).offset_ms));
        match (reference, self.bound_ms) {
            (Some(reference), Some(bound)) if reference - bound <= SAVED_TIME_AGE_MS_MAX => {
                Some(reference)
            }
            (reference, bound) => bound.or(reference),
        }
    }

    /// The correction for stamps of a stretch.
    fn correction(&self, span: &Span, stretch: usize) -> Option<Correction> {
        let target = self.stretches.get(stretch)?;
        let stamp = |ms: u64| target.offset_ms.saturating_add_unsigned(ms);
        let add_ms = self
            .true_boot_time_ms(stretch)
            .map(|true_ms| true_ms - target.offset_ms);
        Some(Correction {
            from: span.from,
            to: span.to,
            stamped_from_ms: stamp(target.from_ms) - SLACK_MS,
            stamped_to_ms: self
                .end_of(stretch)
                .map_or(i64::MAX, |ms| stamp(ms).saturating_add(SLACK_MS)),
            add_ms: add_ms.map(|add| if add.abs() < STEP_MS { 0 } else { add }),
        })
    }
}

impl Clocks {
    /// Whether a gateway should report the state of its clock, which it does once per boot and
    /// after each clock step.
    pub fn wants(&self, boot_id: u64, now: &Stretch) -> bool {
        let last = self.boot(boot_id).and_then(|boot| boot.stretches.last());
        last.is_none_or(|last| !now.continues(last))
    }

    /// What the clock of a boot shows at a time since that boot, unless it has jumped unreported.
    pub fn shown_ms(&self, boot_id: u64, boot_ms: u64) -> Option<i64> {
        let last = self.boot(boot_id)?.stretches.last()?;
        Some(last.offset_ms.saturating_add_unsigned(boot_ms))
    }

    /// Records the new state of a gateway's clock. `waiting` gives the offsets `from..to` of each
    /// partition that central lacks. Returns true if [`Self::corrections`] changed.
    pub fn note(
        &mut self,
        store_id: u64,
        boot_id: u64,
        to: Stretch,
        waiting: impl Iterator<Item = (TopicPartition, i64, i64)>,
    ) -> bool {
        if !self.wants(boot_id, &to) {
            return false;
        }
        self.end_stretch(store_id, waiting);
        self.make_room_for_step(boot_id);
        match self.boots.iter_mut().find(|boot| boot.id == boot_id) {
            Some(boot) => {
                boot.step(to);
                boot.last_ms = boot.last_ms.max(to.from_ms);
            }
            None => self.boots.push(Boot {
                id: boot_id,
                store_id,
                stretches: vec![to],
                last_ms: to.from_ms,
                bound_ms: None,
            }),
        }
        if to.trust == ClockTrust::Right {
            self.bound_earlier_boots(store_id, boot_id, to.offset_ms);
        }
        self.tidy();
        self.limit_boots();
        true
    }

    /// Dates the boots that never knew the time, for gateways that have left the site or whose SD
    /// card was replaced. Those boots must have ended before the correct clock `now` was recorded.
    pub fn bound_departed(&mut self, now: &Stretch, is_member: impl Fn(u64) -> bool) {
        if now.trust != ClockTrust::Right {
            return;
        }
        let now_ms = now.offset_ms.saturating_add_unsigned(now.from_ms);
        let mut began_ms = BTreeMap::new();
        let departed = self.boots.iter_mut().filter(|it| !is_member(it.store_id));
        for boot in departed.rev() {
            let next_ms = began_ms.entry(boot.store_id).or_insert(now_ms);
            let bound_ms = next_ms.saturating_sub_unsigned(boot.last_ms);
            if boot.true_boot_time_ms(0).is_none() {
                boot.bound_ms = Some(bound_ms);
            }
            *next_ms = boot.true_boot_time_ms(0).unwrap_or(bound_ms) + boot.foreign_ms();
        }
    }

    /// Adds spans for the waiting records of the stretch that has just ended, in case its clock
    /// proves to have been wrong. An unsettled stretch already has its spans.
    fn end_stretch(
        &mut self,
        store_id: u64,
        waiting: impl Iterator<Item = (TopicPartition, i64, i64)>,
    ) {
        let Some(boot) = self.boots.iter().rfind(|boot| boot.store_id == store_id) else {
            return;
        };
        let (boot_id, stretch) = (boot.id, boot.stretch_at(boot.last_ms));
        if !boot.is_settled(stretch) {
            return;
        }
        for (tp, from, to) in waiting {
            let last = self.spans.get(&tp).and_then(|spans| spans.last());
            let from = last.map_or(from, |last| last.to.max(from));
            if from < to {
                self.add_span(tp, from, to, (boot_id, stretch));
            }
        }
    }

    fn add_span(&mut self, tp: TopicPartition, from: i64, to: i64, of: (u64, usize)) {
        let spans = self.spans.entry(tp).or_default();
        bounds::make_room_for_span(spans);
        let (boot, stretch) = (of.0, of.1 as u32);
        spans.push(Span {
            from,
            to,
            boot,
            stretch,
        });
    }

    /// Sets the latest possible start of a gateway's earlier boots, given that each ended before
    /// the next began. The date of an unconfirmed boot bounds no confirmed one, but its length
    /// does.
    fn bound_earlier_boots(&mut self, store_id: u64, boot_id: u64, began_ms: i64) {
        let mut began_ms = began_ms + self.boot(boot_id).map_or(0, Boot::foreign_ms);
        let mut confirmed_ms = began_ms;
        let later = |boot: &&mut Boot| boot.id != boot_id;
        let earlier = self.boots.iter_mut().rev().skip_while(later).skip(1);
        for boot in earlier.filter(|boot| boot.store_id == store_id) {
            let is_confirmed = boot.is_confirmed();
            let next_ms = if is_confirmed { confirmed_ms } else { began_ms };
            let bound_ms = next_ms.saturating_sub_unsigned(boot.last_ms);
            boot.bound_ms = Some(bound_ms);
            began_ms = boot.true_boot_time_ms(0).unwrap_or(bound_ms) + boot.foreign_ms();
            confirmed_ms = if is_confirmed {
                began_ms
            } else {
                confirmed_ms.saturating_sub_unsigned(boot.last_ms) + boot.foreign_ms()
            };
        }
    }

    /// Records that a frame was proposed `boot_ms` into this boot.
    pub fn seen(&mut self, boot: u64, boot_ms: u64) {
        if let Some(entry) = self.boots.iter_mut().rfind(|entry| entry.id == boot) {
            entry.last_ms = entry.last_ms.max(boot_ms);
        }
    }

    /// Records the offsets of a committed batch. Returns true if [`Self::corrections`] changed.
    pub fn stamp(&mut self, tp: TopicPartition, span: (i64, i64), boot: u64, boot_ms: u64) -> bool {
        let Some(entry) = self.boot(boot) else {
            return false;
        };
        let at = entry.stretch_at(boot_ms);
        let is_settled = entry.is_settled(at);
        let (from, to) = span;
        let last = self.spans.get_mut(&tp).and_then(|spans| spans.last_mut());
        let last = last.filter(|last| last.boot == boot);
        if is_settled {
            // This batch closes the last span, which was open-ended in the corrections.
            return last.is_some_and(|last| last.to == from);
        }
        if let Some(last) = last.filter(|last| last.stretch == at as u32) {
            last.to = to;
            return false;
        }
        self.add_span(tp, from, to, (boot, at));
        true
    }

    /// Forgets records below `offset`. True if [`Self::corrections`] changed.
    pub fn passed(&mut self, tp: TopicPartition, offset: i64) -> bool {
        let Some(spans) = self.spans.get_mut(&tp) else {
            return false;
        };
        let before = spans.len();
        spans.retain(|span| span.to > offset);
        let changed = spans.len() != before;
        if changed {
            self.tidy();
        }
        changed
    }

    /// Forgets the partitions that no longer exist. Returns true if [`Self::corrections`] changed.
    pub fn retain(&mut self, exists: impl Fn(TopicPartition) -> bool) -> bool {
        let before = self.spans.len();
        self.spans.retain(|tp, _| exists(*tp));
        before != self.spans.len()
    }

    /// Removes empty span lists and old boots that no span refers to.
    fn tidy(&mut self) {
        self.spans.retain(|_, spans| !spans.is_empty());
        // Remove boots only from the front, because the boots that follow an undated one are needed
        // to date it.
        while let Some(oldest) = self.boots.first() {
            let used = |spans: &Vec<Span>| spans.iter().any(|span| span.boot == oldest.id);
            if self.is_newest(oldest) || self.spans.values().any(used) {
                return;
            }
            self.boots.remove(0);
        }
    }

    fn boot(&self, id: u64) -> Option<&Boot> {
        self.boots.iter().rfind(|boot| boot.id == id)
    }

    /// Whether `boot` is the latest boot of its gateway.
    fn is_newest(&self, boot: &Boot) -> bool {
        let mut boots = self.boots.iter();
        let newest = boots.rfind(|other| other.store_id == boot.store_id);
        newest.is_some_and(|newest| newest.id == boot.id)
    }

    /// Corrections for all records that were stamped wrongly.
    pub fn corrections(&self) -> Corrections {
        let corrections_for = |spans: &Vec<Span>| {
            let mut list: Vec<Correction> = Vec::new();
            for (n, span) in spans.iter().enumerate() {
                let Some(boot) = self.boot(span.boot) else {
                    continue;
                };
                let covers_all = span.stretch == ALL_STRETCHES;
                let newest = boot.stretches.len().saturating_sub(1);
                let (mut span, stretch) = (span.clone(), newest.min(span.stretch as usize));
                let is_settled = boot.is_settled(stretch) && !covers_all;
                let is_current = boot.stretch_at(boot.last_ms) == stretch && self.is_newest(boot);
                if n + 1 == spans.len() && is_current && !is_settled {
                    // The span is still growing. An open end avoids rebuilding the list at every
                    // commit.
                    span.to = i64::MAX;
                }
                let first = if is_settled { stretch } else { 0 };
                let earlier = (first..=stretch).rev();
                list.extend(earlier.filter_map(|stretch| boot.correction(&span, stretch)));
            }
            // Spans of several gateways may overlap, and an unknown correction must not hide a
            // known one.
            list.sort_by_key(|correction| correction.add_ms.is_none());
            list.into()
        };
        Corrections(
            self.spans
                .iter()
                .map(|(tp, spans)| (*tp, corrections_for(spans)))
                .collect_tree(),
        )
    }
}

#[cfg(test)]
mod tests;
