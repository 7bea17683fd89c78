//! Counts each local record in one category, once the search for it at central has ended.

use std::ops::Range;

use edge_site::state::INCARNATION_JUMP;

use super::{
    Digest, Scope,
    compaction::Keys,
    window::{Entry, Found, Repeat},
};
use crate::verify::findings::{Findings, Runs};

/// The findings so far, and what is needed to judge the next record.
#[derive(Debug, Default)]
pub(super) struct Tally {
    findings: Findings,
    /// The first local offset that has not been forwarded.
    mark: i64,
    /// Records older than this may have expired at central. Cleared at the first match.
    expired_before_ms: Option<i64>,
    compacts_here: bool,
    may_be_shared: bool,
    /// Whether central has replaced timestamps.
    is_restamped: bool,
    /// The keys, if central compacts the topic.
    keys: Option<Keys>,
    /// The number of records with a possible duplicate at central (`Repeat::Alike`).
    alike: u64,
    /// The local offsets of the records counted in `alike`.
    alike_offsets: Runs,
    /// The offsets at central of the possible duplicates.
    alike_copies: Runs,
    /// The number of possible duplicates at central.
    surplus: u64,
    /// The offsets of forwarded records and dead letters that have not been found at central.
    pub absent: Runs,
    /// The offset after the last record that counts as expired.
    expired_to: i64,
    has_counted: bool,
    /// A waiting record had no certain match, so no later one can be adopted.
    has_gap: bool,
    /// Whether a possible duplicate may instead be a record of this site that is no longer in the
    /// log, or one that was read twice.
    pub has_unknown_past: bool,
    /// The search has ended early, and the remaining records are not compared.
    pub has_given_up: bool,
    /// Whether duplicates were detected from a sample only, so that their count is a lower bound.
    pub is_sampled: bool,
}

impl Tally {
    pub fn new(scope: &Scope) -> Self {
        Self {
            mark: scope.mark,
            expired_before_ms: scope.expired_before_ms,
            compacts_here: scope.compacts_here,
            may_be_shared: scope.may_be_shared,
            keys: scope.compacts_there.then(Keys::default),
            ..Self::default()
        }
    }

    /// Whether central's retention explains that a record is absent.
    pub fn is_expired(&self, record: &Digest) -> bool {
        record.offset < self.mark && Some(record.timestamp_ms) < self.expired_before_ms
    }

    pub fn count_dead_letter(&mut self, offset: i64) {
        self.absent.add(offset);
        self.findings.counts.dead_letters += 1;
    }

    /// Counts the waiting records that did not have to be read, and the keys that central lacks.
    pub fn end_first_round(&mut self, unread: Option<Range<i64>>) {
        let counts = &mut self.findings.counts;
        // Offsets skip `INCARNATION_JUMP` after a data loss, and that gap holds no records.
        let records = unread.map_or(0, |it| (it.end - it.start).max(0) % INCARNATION_JUMP);
        counts.waiting += records as u64;
        for offset in self.keys.take().iter().flat_map(Keys::missing) {
            counts.compacted -= 1;
            counts.missing += 1;
            self.findings.missing_offsets.cover(offset);
        }
        self.expired_before_ms = None;
    }

    /// Whether a record that was sent again could change the verdict.
    pub fn verdict_may_change(&self) -> bool {
        let counts = &self.findings.counts;
        !self.has_given_up && counts.missing + counts.dead_letters + self.alike > 0
    }

    /// Removes a record at central from the possible duplicates or from `others`, because a later
    /// round has matched it.
    pub fn uncount_spare(&mut self, central_offset: i64) {
        self.alike_copies.remove(central_offset);
        let others = &mut self.findings.counts.others;
        match self.surplus {
            0 => *others = others.saturating_sub(1),
            _ => self.surplus -= 1,
        }
    }

    /// Reclassifies a local record as present after a later round has found it.
    pub fn count_resent(&mut self, entry: &Entry, is_dead_letter: bool) {
        let offset = entry.record.offset;
        let counts = &mut self.findings.counts;
        let old_category = if is_dead_letter {
            &mut counts.dead_letters
        } else if self.findings.missing_offsets.remove(offset) {
            &mut counts.missing
        } else if offset < self.expired_to {
            &mut counts.expired
        } else {
            &mut counts.compacted
        };
        *old_category = old_category.saturating_sub(1);
        self.absent.remove(offset);
        self.count_present(entry);
    }

    /// Counts a record from central. A reread record has already been counted as another
    /// producer's.
    pub fn count_central(&mut self, record: &Digest, is_ours: bool, is_reread: bool) {
        self.is_restamped |= record.is_restamped;
        let others = &mut self.findings.counts.others;
        match (is_ours, is_reread) {
            (false, false) => *others += 1,
            (true, true) => *others = others.saturating_sub(1),
            _ => {}
        }
        if let Some(keys) = &mut self.keys {
            keys.handle_central(record, is_ours);
        }
    }

    /// Notes the offset at central of a further copy.
    pub fn note_copy(&mut self, repeat: Repeat, central_offset: i64) {
        self.surplus += u64::from(repeat == Repeat::Alike);
        match repeat {
            Repeat::Certain => self.findings.copies_at_central.add(central_offset),
            _ => self.alike_copies.add(central_offset),
        };
    }

    /// Counts the copy of a record that was counted already.
    pub fn count_late_repeat(&mut self, offset: i64, central_offset: i64) {
        let findings = &mut self.findings;
        if findings.missing_offsets.contains(offset) {
            return;
        }
        findings.copies_at_central.add(central_offset);
        if !findings.twice_offsets.contains(offset) && findings.counts.once > 0 {
            findings.twice_offsets.add(offset);
            findings.counts.once -= 1;
            findings.counts.twice += 1;
        }
    }

    /// Counts a local record. Records must be passed in offset order.
    pub fn count_local(&mut self, entry: &Entry) {
        let offset = entry.record.offset;
        self.findings.lacks_first |= !self.has_counted && entry.found == Found::No;
        self.has_counted = true;
        if offset >= self.mark {
            self.has_gap |= entry.found != Found::Certainly;
            if !self.has_gap {
                self.findings.adoptable.0 += 1;
                self.findings.adoptable.1 = offset + 1;
            }
        }
        match entry.found {
            Found::No => self.count_absent(&entry.record),
            _ => self.count_present(entry),
        }
    }

    fn count_present(&mut self, entry: &Entry) {
        self.expired_before_ms = None;
        let first = (self.findings.first_present).get_or_insert(entry.record.offset);
        *first = entry.record.offset.min(*first);
        if let Some(keys) = &mut self.keys {
            keys.handle_present(&entry.record);
        }
        let counts = &mut self.findings.counts;
        counts.by_content += u64::from(entry.found != Found::Certainly);
        match entry.repeat {
            Repeat::No => counts.once += 1,
            Repeat::Alike => {
                self.alike += 1;
                self.alike_offsets.add(entry.record.offset);
            }
            Repeat::Certain => {
                counts.twice += 1;
                self.findings.twice_offsets.add(entry.record.offset);
            }
        }
    }

    fn count_absent(&mut self, record: &Digest) {
        let is_expired = self.is_expired(record);
        let counts = &mut self.findings.counts;
        if record.offset >= self.mark {
            counts.waiting += 1;
            return;
        } else if self.has_given_up {
            counts.not_compared += 1;
            return self.findings.unproven.cover(record.offset);
        } else if is_expired {
            counts.expired += 1;
            self.expired_to = record.offset + 1;
        } else if let Some(keys) = &mut self.keys {
            if !keys.handle_absent(record) {
                counts.not_compared += 1;
                return self.findings.unproven.cover(record.offset);
            }
            counts.compacted += 1;
        } else {
            counts.missing += 1;
            self.findings.missing_offsets.cover(record.offset);
        }
        self.absent.add(record.offset);
    }

    /// Returns the findings. A possible duplicate counts as a real one if no other producer can
    /// have written it.
    pub fn finish(mut self) -> Findings {
        let mut findings = self.findings;
        let counts = &mut findings.counts;
        counts.once += self.alike.saturating_sub(self.surplus);
        self.alike = self.alike.min(self.surplus);
        // A record that is sent again keeps its timestamp, so another one suggests another site.
        let suggests_other_site = self.may_be_shared && !self.is_restamped;
        if self.compacts_here || self.alike == 0 {
            counts.once += self.alike;
        } else if counts.others > 0 || self.has_unknown_past || suggests_other_site {
            counts.once += self.alike;
            counts.unsure += self.alike;
        } else {
            counts.twice += self.alike;
            counts.restamped = self.alike;
            findings.twice_offsets.extend(&self.alike_offsets);
            findings.copies_at_central.extend(&self.alike_copies);
        }
        findings.is_twice_a_minimum = self.is_sampled;
        findings
    }
}
