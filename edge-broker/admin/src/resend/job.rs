//! The state of a resend job as stored in the log: the remaining offsets, and the counts so far.

use edge_site::resend::{ResendChange, ResendState, Span, StoredJob, TrialPhase};
use edge_site::state::INCARNATION_JUMP;
use edge_site::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::api::Resent;

/// The maximum number of ranges in `settled_letters`. Older ranges are forgotten, so a later job
/// would resend their dead letters.
const LETTER_RANGES_MAX: usize = 4096;

/// The most recent job of an uplink. Its fields are stored in the log by position.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Job {
    /// The stored revision on which this value is based.
    #[serde(skip)]
    pub revision: u64,
    pub report: Resent,
    /// The result of the previous job, for a command that has not seen it yet.
    pub previous: Resent,
    /// The work that is left, in order.
    pub parts: Vec<Part>,
    /// The number of offsets that the job covered when it began.
    pub offsets: u64,
    /// The MQTT filters that the uplink has had throughout the job.
    pub filters: Option<Vec<String>>,
    /// Whether the job was requested during a configuration trial, and so is meant for the trial's
    /// settings.
    pub is_of_trial: bool,
    /// Whether a runner has already worked on the job, in which case the next runner may repeat
    /// records.
    pub has_run: bool,
    /// The offsets of the dead letters that have been dealt with. Each job inherits them from the
    /// previous one.
    pub settled_letters: Offsets,
    /// The topics of the finished parts that had `is_whole` set.
    pub whole_topics: Vec<String>,
}

/// The work in one topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Part {
    pub topic: TopicId,
    pub spans: Vec<Span>,
    /// Only records that match one of these filters are sent, if there is a list.
    pub only: Option<Vec<String>>,
    /// Records that match one of these filters were sent before.
    pub except: Vec<String>,
    /// The numbers of the `Abandoned` entries whose records the spans cover.
    pub settles: Vec<u64>,
    /// Whether the part covers all of the topic's stored records that the cursor has passed.
    pub is_whole: bool,
    /// Whether some records were left out as `unchecked`. If so, none of the abandoned records
    /// count as sent.
    pub has_unchecked: bool,
}

impl Job {
    /// The last job of an uplink, or an empty one with the number 0.
    pub fn of(state: &ResendState, uplink: &str) -> Job {
        let Some(stored) = state.job(uplink) else {
            return Job::default();
        };
        Job {
            revision: stored.revision,
            ..postcard::from_bytes(&stored.bytes).unwrap_or_default()
        }
    }

    /// Returns the job's next revision.
    pub fn to_stored(&self) -> StoredJob {
        StoredJob {
            uplink: self.report.uplink.clone(),
            revision: self.revision + 1,
            bytes: postcard::to_vec(self).unwrap_or_default().into(),
        }
    }

    pub fn is_running(&self) -> bool {
        self.report.job > 0 && !self.report.done
    }

    /// Whether the job must wait for a configuration trial to end, because the trial's settings
    /// could make it skip records.
    pub fn is_paused(&self, state: &ResendState) -> bool {
        state.selections.trial == TrialPhase::On && !self.is_of_trial
    }

    /// Returns the job's report. If no runner can work on the job, `problem` is set to the reason.
    pub fn progress(&self, state: &ResendState) -> Resent {
        let mut report = self.report.clone();
        let mut uplinks = state.selections.uplinks.iter();
        if !self.is_running() {
            return report;
        } else if self.is_paused(state) {
            report.problem = Some("a configuration is on trial".into());
        } else if uplinks.all(|it| it.cursor.name != report.uplink) {
            report.problem = Some("the leader's configuration lacks the uplink".into());
        }
        report
    }

    pub fn offsets_left(&self) -> u64 {
        let spans = self.parts.iter().flat_map(|part| &part.spans);
        spans.map(|span| offsets_between(span.from, span.to)).sum()
    }

    /// The partition and the span that are next, unless the first part is finished.
    pub fn next_span(&self) -> Option<(TopicPartition, Span)> {
        let part = self.parts.first()?;
        let span = *part.spans.first()?;
        let tp = TopicPartition {
            topic: part.topic,
            partition: span.partition,
        };
        Some((tp, span))
    }

    /// Marks the current span as done up to `offset`.
    pub fn advance_to(&mut self, offset: i64) {
        if let Some(part) = self.parts.first_mut()
            && let Some(span) = part.spans.first_mut()
        {
            debug_assert!(offset >= span.from, "a job never goes back");
            span.from = offset;
            part.spans.retain(|span| span.from < span.to);
        }
        let passed = self.offsets.saturating_sub(self.offsets_left());
        self.report.percent = passed * 100 / self.offsets.max(1);
    }

    /// Counts a record of the current part as `unchecked`, with `doubt` as the reason.
    pub fn note_unchecked(&mut self, doubt: &str) {
        self.report.unchecked += 1;
        self.report.doubt = Some(doubt.to_owned());
        if let Some(part) = self.parts.first_mut() {
            part.is_whole = false;
            part.has_unchecked = true;
        }
    }

    /// Restricts `filters` to those that are also among the uplink's `current` filters.
    pub fn narrow(&mut self, current: Option<Vec<String>>) {
        match (&mut self.filters, current) {
            (Some(filters), Some(current)) => filters.retain(|it| current.contains(it)),
            (Some(_), None) => {}
            (None, current) => self.filters = current,
        }
    }

    /// Ends the job early, and returns the changes that go with that.
    pub fn cancel(&mut self) -> Vec<ResendChange> {
        self.report.done = true;
        self.report.cancelled = true;
        self.report.problem = None;
        let parts = self.parts.drain(..);
        parts.flat_map(|it| it.settlement(Some(&[]))).collect()
    }
}

impl Part {
    /// The state changes to commit once the part's records that match `filters` have been sent. The
    /// other records count as abandoned from then on.
    pub fn settlement(&self, filters: Option<&[String]>) -> Vec<ResendChange> {
        let filters = if self.has_unchecked {
            Some(&[][..])
        } else {
            filters
        };
        let change = |&number: &u64| match filters {
            Some(filters) => ResendChange::SentMatching(number, filters.to_vec()),
            None => ResendChange::Counted(number, 0),
        };
        self.settles.iter().map(change).collect()
    }
}

/// The number of offsets in `from..to`, excluding the gap of `INCARNATION_JUMP` that a restore
/// leaves.
pub fn offsets_between(from: i64, to: i64) -> u64 {
    ((to - from).max(0) % INCARNATION_JUMP).unsigned_abs()
}

/// Offsets of `_dead_letter`, as ascending ranges `from..to`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Offsets(Vec<(i64, i64)>);

impl Offsets {
    pub fn contains(&self, offset: i64) -> bool {
        let at = self.0.partition_point(|range| range.1 <= offset);
        self.0.get(at).is_some_and(|range| range.0 <= offset)
    }

    pub fn insert(&mut self, offset: i64) {
        let at = self.0.partition_point(|range| range.1 < offset);
        let mut joined = (offset, offset + 1);
        while self.0.get(at).is_some_and(|range| range.0 <= joined.1) {
            let range = self.0.remove(at);
            joined = (joined.0.min(range.0), joined.1.max(range.1));
        }
        self.0.insert(at, joined);
        if self.0.len() > LETTER_RANGES_MAX {
            self.0.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_join_with_their_neighbours_in_any_order() {
        let mut offsets = Offsets::default();
        for offset in [5, 1, 3, 2, 2, 7, 0] {
            offsets.insert(offset);
        }
        assert_eq!(offsets.0, [(0, 4), (5, 6), (7, 8)]);
        let absent: Vec<_> = (0..9).filter(|it| !offsets.contains(*it)).collect();
        assert_eq!(absent, [4, 6, 8]);
    }
}
