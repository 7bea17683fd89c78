//! Compares one partition of the log with the same partition at central. Does no I/O.
//!
//! Central assigns different offsets, and may interleave records from other producers. So a
//! [`Window`] slides over the local records, and each record from central is looked up in it, in
//! this order:
//!
//! 1. by its header `edge-src`, which names the local offset, if `edge-id` agrees. The id does not
//!    depend on the site's name, so it also identifies what was sent under an earlier one;
//! 2. by its content (key, value and headers) and its timestamp;
//! 3. by its content alone, because timestamps are corrected on the way or set by central.
//!
//! The first two kinds of match are *certain*, and replace a match of the third kind. Each local
//! record is paired with one record at central, so equal records that were published twice are not
//! duplicates. A local record is counted when it leaves the window.
//!
//! If more consecutive records are missing than the window holds, central is read to its end
//! without a match. The window then moves on, and central is read again from the last match.
//!
//! Resent records can be anywhere at central. Further *rounds* therefore compare only what is left
//! on both sides: the absent local records and the dead letters against the *spare* records at
//! central, which have no certain match yet.

mod compaction;
mod earlier;
mod tally;
#[cfg(test)]
mod tests;
mod window;

use std::{mem::take, ops::Range};

use edge_site::state::INCARNATION_JUMP;

use self::{
    earlier::{Earlier, Sample},
    tally::Tally,
    window::{Found, Repeat, Window},
};
use super::findings::{Findings, Runs};

/// Limits rereading to this multiple of the range at central, or to the number of local records if
/// that is greater, so that the cost stays linear.
const REREADS_MAX: i64 = 3;

/// The maximum number of further rounds. Each one finds one more series of resent records.
const ROUNDS_MAX: u32 = 16;

/// A record, reduced to what is compared.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Digest {
    pub offset: i64,
    pub timestamp_ms: i64,
    /// Central replaced the timestamp (`LogAppendTime`).
    pub is_restamped: bool,
    /// A hash of key, value and headers, without `edge-id` and this site's `edge-src`.
    pub content: u64,
    /// A hash of the key.
    pub key: u64,
    pub is_tombstone: bool,
    /// The offset that `edge-src` names in a partition with this topic name and index.
    pub source: Option<i64>,
    /// Whether that header has another site's name, which may be an earlier one of this site.
    pub names_other_site: bool,
    /// A hash of the `edge-id` that the record has at central, or would get there. 0 means none.
    pub id: u32,
}

impl Digest {
    /// A hash of content and timestamp.
    fn stamped(&self) -> u64 {
        self.content ^ (self.timestamp_ms as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

/// The facts about a partition that the comparison needs.
#[derive(Debug, Clone, Default)]
pub(super) struct Scope {
    /// The local offsets to account for.
    pub local: Range<i64>,
    /// The first local offset that does not count as forwarded.
    pub mark: i64,
    /// The offsets to read at central.
    pub central: Range<i64>,
    /// The local offsets of dead letters.
    pub letters: Runs,
    /// Absent records that precede the first match and are older than this may have been removed by
    /// central's retention.
    pub expired_before_ms: Option<i64>,
    /// Whether central may have records of this site from before `local` that are not passed to the
    /// comparison.
    pub lacks_earlier: bool,
    pub compacts_here: bool,
    pub compacts_there: bool,
    pub has_source_headers: bool,
    /// Whether other sites may write to the topic, because its name at central lacks `{site}`.
    pub may_be_shared: bool,
    /// The number of local records that are kept on each side of the last match.
    pub reach: usize,
}

/// The input that the comparison needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The next local record. Records before the scope may come first, and are not counted.
    Local,
    /// The first record at central at or after this offset.
    Central(i64),
    /// The caller must restart reading the local records at this offset.
    Rewind(i64),
    /// The comparison is complete. Call [`Comparison::finish`].
    Nothing,
}

/// The state of one pass over central's records.
#[derive(Debug, Default)]
struct Pass {
    /// The next offset to read at central.
    next: i64,
    /// Records before this offset were read, and counted, in an earlier pass.
    read_before: i64,
    /// The offset after the last record that moved the window.
    resume_at: i64,
    /// The oldest timestamp among the unmatched records since `resume_at`.
    unmatched_ms: Option<i64>,
    /// Local records older than this cannot match in this pass.
    floor_ms: i64,
    /// How many more offsets may be read again.
    rereads_left: i64,
}

/// The comparison of one partition.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    scope: Scope,
    window: Window,
    earlier: Earlier,
    /// A sample of the matched records that have left the window, used to detect late duplicates.
    evicted: Sample,
    tally: Tally,
    pass: Pass,
    /// The offset after the last local record that was passed in.
    local_next: i64,
    has_all_local: bool,
    has_all_central: bool,
    /// A record from central whose lookup is deferred until the window is full again.
    held: Option<Digest>,
    /// The greatest local offset with a certain match.
    last_certain_local: i64,
    /// The offset at central of the first certain match.
    first_certain: Option<i64>,
    /// The number of records read from central since the last certain match.
    since_certain: usize,
    has_seen_source: bool,
    /// The offsets at central of records that may still match an absent local record.
    spare: Runs,
    /// The number of completed rounds.
    rounds: u32,
    /// The number of local records that have entered the window in this round.
    sought: usize,
    /// How many of the `sought` records were found. Not counted in the first round.
    found: usize,
}

impl Comparison {
    pub fn new(scope: Scope) -> Self {
        let Range { start, end } = scope.central;
        // Offsets skip `INCARNATION_JUMP` after a data loss, and that gap holds no records.
        let records = (scope.local.end - scope.local.start) % INCARNATION_JUMP;
        Self {
            evicted: Sample::new(scope.reach),
            tally: Tally::new(&scope),
            pass: Pass {
                next: start,
                read_before: start,
                resume_at: start,
                unmatched_ms: None,
                floor_ms: i64::MIN,
                rereads_left: (end - start).saturating_mul(REREADS_MAX).max(records),
            },
            local_next: scope.local.start,
            last_certain_local: -1,
            since_certain: usize::MAX,
            scope,
            ..Self::default()
        }
    }

    /// The input that is needed next.
    pub fn poll_need(&mut self) -> Need {
        loop {
            if self.has_all_central {
                let is_done = self.has_all_local || self.local_next >= self.scope.mark;
                return if is_done {
                    self.end_round()
                } else {
                    Need::Local
                };
            }
            if !self.has_all_local && self.window.len() < 2 * self.scope.reach {
                return Need::Local;
            }
            match self.held {
                None if self.rounds == 0 => return Need::Central(self.pass.next),
                None => match self.spare.next_from(self.pass.next) {
                    Some(offset) => return Need::Central(offset),
                    None => self.end_pass(),
                },
                Some(record) if self.is_expired_before(&record) => self.evict(),
                Some(record) => {
                    self.held = None;
                    self.look_up(&record);
                }
            }
        }
    }

    /// Handles the next local record. `None` signals the end.
    pub fn handle_local(&mut self, record: Option<Digest>) {
        let Some(record) = record else {
            self.has_all_local = true;
            return;
        };
        if record.offset < self.scope.local.start {
            return self.earlier.add(&record);
        }
        self.local_next = record.offset + 1;
        if self.rounds > 0 {
            self.has_all_local = self.tally.absent.next_from(self.local_next).is_none();
            if !self.tally.absent.contains(record.offset) {
                return;
            }
        } else if self.scope.letters.contains(record.offset) {
            return self.tally.count_dead_letter(record.offset);
        }
        self.sought += 1;
        let is_too_old = self.window.len() == 0 && record.timestamp_ms < self.pass.floor_ms;
        self.window.push(record);
        if is_too_old || self.has_all_central {
            self.evict();
        }
    }

    /// Handles the next record from central. `None` signals the end.
    pub fn handle_central(&mut self, record: Option<Digest>) {
        match record {
            Some(record) => (self.pass.next, self.held) = (record.offset + 1, Some(record)),
            None => self.end_pass(),
        }
    }

    /// The result, once nothing more is needed.
    pub fn finish(self) -> Findings {
        self.tally.finish()
    }

    /// Ends a round, and begins another if some absent record has not yet been compared with all
    /// spare records.
    fn end_round(&mut self) -> Need {
        let is_first = self.rounds == 0;
        if is_first {
            let unread = self.local_next..self.scope.local.end;
            self.tally.has_unknown_past |= self.pass.read_before > self.scope.central.start;
            (self.tally).end_first_round((!self.has_all_local).then_some(unread));
        }
        let has_moved = self.sought >= 2 * self.scope.reach;
        let may_find_more = match is_first {
            true => has_moved || !self.scope.letters.ranges().is_empty(),
            false => has_moved && self.found > 0 && self.rounds < ROUNDS_MAX,
        };
        let first = self.tally.absent.next_from(0);
        let continues =
            may_find_more && self.tally.verdict_may_change() && !self.spare.ranges().is_empty();
        let Some(first) = first.filter(|_| continues) else {
            return Need::Nothing;
        };
        *self = Self {
            tally: take(&mut self.tally),
            spare: take(&mut self.spare),
            rounds: self.rounds + 1,
            ..Self::new(take(&mut self.scope))
        };
        Need::Rewind(first)
    }

    /// Whether the whole window is older than central's first record, and has begun to expire.
    fn is_expired_before(&self, first: &Digest) -> bool {
        let Some((oldest, newest)) = self.window.ends() else {
            return false;
        };
        let is_older = !first.is_restamped && newest.timestamp_ms < first.timestamp_ms;
        let is_untouched = self.window.found() == 0 && !self.has_all_local;
        is_older && is_untouched && self.tally.is_expired(oldest)
    }

    /// Decides by its id whether a record with another site's name is ours. If it is not, its
    /// `source` means nothing here.
    fn attribute(&mut self, record: &Digest) -> Digest {
        let Some(offset) = record.source.filter(|_| record.names_other_site) else {
            return *record;
        };
        if let Some(entry) = self.window.get(offset)
            && record.id != 0
            && record.id == entry.record.id
        {
            let content = entry.record.content;
            return Digest { content, ..*record };
        }
        if self.tally.absent.contains(offset) {
            self.spare.cover(record.offset);
        }
        Digest {
            source: None,
            ..*record
        }
    }

    fn look_up(&mut self, record: &Digest) {
        self.since_certain = self.since_certain.saturating_add(1);
        self.spare.remove(record.offset);
        let record = &self.attribute(record);
        let is_ours = match record.source {
            Some(offset) => self.match_source(record, offset),
            // This site's records carry `edge-src` by now, so one without it is another producer's.
            None if self.has_seen_source && self.scope.has_source_headers => false,
            None => self.match_timestamp(record) || self.match_content(record),
        };
        if self.rounds == 0 {
            let is_reread = record.offset < self.pass.read_before;
            self.tally.count_central(record, is_ours, is_reread);
        } else if is_ours {
            self.tally.uncount_spare(record.offset);
        }
        if is_ours {
            self.slide();
        } else {
            let original_ms = (!record.is_restamped).then_some(record.timestamp_ms);
            let oldest_ms = self.pass.unmatched_ms.get_or_insert(i64::MAX);
            *oldest_ms = original_ms.unwrap_or(i64::MIN).min(*oldest_ms);
        }
    }

    fn match_source(&mut self, record: &Digest, offset: i64) -> bool {
        self.has_seen_source = true;
        let Some(entry) = self.window.get(offset) else {
            let is_before_window =
                (self.window.ends()).is_some_and(|(first, _)| offset < first.offset);
            let may_match_later = offset >= self.local_next || self.tally.absent.contains(offset);
            if may_match_later {
                self.spare.cover(record.offset);
            } else if (is_before_window || self.rounds > 0) && offset >= self.scope.local.start {
                self.count_late_repeat(record, offset);
            }
            return !may_match_later;
        };
        // A restored or new data folder reuses offsets for different records.
        let ids = [entry.record.id, record.id];
        if entry.record.content != record.content || ids[0] != ids[1] && !ids.contains(&0) {
            return false;
        }
        match entry.found {
            Found::Certainly => self.repeat(offset, Repeat::Certain, record.offset),
            _ => self.confirm(offset, record),
        }
        true
    }

    fn match_timestamp(&mut self, record: &Digest) -> bool {
        if record.is_restamped {
            return false;
        }
        if let Some(offset) = self.window.unconfirmed(record) {
            self.confirm(offset, record);
        } else if self.earlier.has(record) {
            // The record precedes the scope, so it is not counted.
        } else if let Some(offset) = self.window.confirmed(record) {
            // Local compaction may have removed an equal record with the same timestamp.
            let repeat = match self.scope.compacts_here {
                true => Repeat::Alike,
                false => Repeat::Certain,
            };
            self.repeat(offset, repeat, record.offset);
        } else if let Some(offset) = self.evicted.take(record) {
            self.tally.is_sampled |= !self.evicted.is_complete();
            self.count_late_repeat(record, offset);
        } else {
            return false;
        }
        true
    }

    fn match_content(&mut self, record: &Digest) -> bool {
        self.spare.cover(record.offset);
        // A resent record keeps its local timestamp, so it would have matched by timestamp.
        if self.rounds > 0 && !record.is_restamped {
            return false;
        }
        let ahead = self
            .window
            .absent(record.content, self.last_certain_local + 1);
        let is_new = self.window.present(record.content).is_none();
        let passed = || self.window.absent(record.content, 0).filter(|_| is_new);
        let Some(offset) = ahead.or_else(passed) else {
            return self.rounds == 0 && self.count_surplus(record.content, record.offset);
        };
        if record.is_restamped {
            self.spare.remove(record.offset);
        }
        self.window
            .set_found(offset, Found::ByContent(record.offset));
        true
    }

    /// Notes a certain match.
    fn confirm(&mut self, offset: i64, record: &Digest) {
        self.first_certain.get_or_insert(record.offset);
        if let Found::ByContent(displaced) = self.window.set_found(offset, Found::Certainly) {
            self.count_surplus(record.content, displaced);
        }
        (self.last_certain_local, self.since_certain) = (self.last_certain_local.max(offset), 0);
        (self.pass.resume_at, self.pass.unmatched_ms) = (self.pass.next, None);
    }

    /// Accounts for a record at central that has no unmatched local counterpart, either as a record
    /// from before the scope or as a possible duplicate. Returns false if no local record has its
    /// content.
    fn count_surplus(&mut self, content: u64, central_offset: i64) -> bool {
        let is_leading = (self.first_certain).is_none_or(|first| central_offset < first);
        if is_leading && self.earlier.take(content) {
            self.spare.remove(central_offset);
            return true;
        }
        let Some(offset) = self.window.present(content) else {
            return false;
        };
        self.tally.has_unknown_past |= is_leading && self.scope.lacks_earlier;
        self.repeat(offset, Repeat::Alike, central_offset);
        true
    }

    fn repeat(&mut self, offset: i64, repeat: Repeat, central_offset: i64) {
        self.window.set_repeat(offset, repeat);
        self.tally.note_copy(repeat, central_offset);
    }

    /// Counts the copy of a record that has left the window.
    fn count_late_repeat(&mut self, record: &Digest, offset: i64) {
        if record.offset >= self.pass.read_before {
            self.tally.count_late_repeat(offset, record.offset);
        }
    }

    /// Keeps the last certain match in the middle of the window. Matches by content move it only
    /// while there are no certain ones, because other sites may send equal records.
    fn slide(&mut self) {
        let reach = self.scope.reach;
        while !self.has_all_local {
            if self.since_certain > reach / 2 && self.window.found() > reach {
                (self.pass.resume_at, self.pass.unmatched_ms) = (self.pass.next, None);
            } else if self.window.count_before(self.last_certain_local) <= reach {
                return;
            }
            self.evict();
        }
    }

    fn evict(&mut self) {
        if let Some(entry) = self.window.pop() {
            if entry.found == Found::Certainly && entry.repeat == Repeat::No {
                self.evicted.add(&entry.record);
            }
            if self.rounds == 0 {
                self.tally.count_local(&entry);
            } else if entry.found != Found::No {
                self.found += 1;
                let is_letter = self.scope.letters.contains(entry.record.offset);
                self.tally.count_resent(&entry, is_letter);
            }
        }
    }

    /// Ends a pass over central's records. Central is read again if its unmatched records may lie
    /// beyond the window.
    fn end_pass(&mut self) {
        while self.window.len() > 0 {
            self.evict();
        }
        let has_more = !self.has_all_local && self.local_next < self.scope.mark;
        let Some(floor_ms) = self.pass.unmatched_ms.take().filter(|_| has_more) else {
            self.has_all_central = true;
            return;
        };
        let pass = &mut self.pass;
        pass.rereads_left -= self.scope.central.end - pass.resume_at;
        (pass.next, pass.floor_ms) = (pass.resume_at, floor_ms);
        pass.read_before = self.scope.central.end;
        if pass.rereads_left < 0 {
            self.has_all_central = true;
            self.tally.has_given_up |= self.rounds == 0;
        }
    }
}
