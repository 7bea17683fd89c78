//! Finds and counts the records that an uplink will no longer send after a change to its settings
//! or to a topic. This module does no I/O.
//!
//! Such records are *abandoned*. A configuration *on trial* may still be rolled back, so changes
//! are compared with an uplink's `lasting` selection, the last one that was not on trial.

use edge_log::TopicId;

use super::{Applied, State, TopicState, partitions_of};
use crate::model::ledger::LossCause;
use crate::model::resend::{
    Abandoned, Cause, ResendChange, ResendState, Selection, Selections, Span, StoredJob, TrialPhase,
};

/// The most `Abandoned` entries across all uplinks and topics. Beyond it, the oldest remain only as
/// counts in the ledger.
const ABANDONED_MAX: usize = 4096;

fn named<'s>(all: &'s [Selection], name: &str) -> Option<&'s Selection> {
    all.iter().find(|it| it.cursor.name == name)
}

fn takes(uplink: Option<&Selection>, topic: &TopicState) -> bool {
    uplink.is_some_and(|it| it.cursor.takes(&topic.name, &topic.config))
}

impl Abandoned {
    /// Whether this entry is known to be empty without reading the log.
    fn is_empty(&self) -> bool {
        let is_excepted = |only: &Vec<String>| only.iter().all(|it| self.except.contains(it));
        self.count == Some(0)
            || self.spans.iter().all(|span| span.from >= span.to)
            || self.only.as_ref().is_some_and(is_excepted)
    }

    fn first_offset_in(&self, partition: u32) -> i64 {
        let span = self.spans.get(partition as usize);
        span.map_or(0, |span| span.from)
    }

    fn has_same_uplink_and_topic(&self, other: &Abandoned) -> bool {
        self.topic == other.topic && self.uplink == other.uplink
    }

    /// Clears the entry's number and count, because it now covers a different set of records.
    fn invalidate(&mut self) {
        self.number = 0;
        self.count = None;
    }
}

fn add_filters(filters: &mut Vec<String>, more: &[String]) {
    filters.retain(|filter| !more.contains(filter));
    filters.extend_from_slice(more);
}

impl ResendState {
    pub(super) fn forget_uplink(&mut self, name: &str) {
        self.lasting.retain(|it| it.cursor.name != name);
        self.abandoned.retain(|it| it.uplink != name);
        self.jobs.retain(|it| it.uplink != name);
    }

    fn by_number(&mut self, number: u64) -> Option<&mut Abandoned> {
        self.abandoned.iter_mut().find(|it| it.number == number)
    }

    fn store_job(&mut self, job: StoredJob) {
        if self.job(&job.uplink).map_or(0, |it| it.revision) + 1 == job.revision {
            self.jobs.retain(|it| it.uplink != job.uplink);
            self.jobs.push(job);
        }
    }

    /// Adds the records that an uplink has skipped under the filters of a trial.
    fn add_skipped(&mut self, backlog: &Abandoned, filters: &[String]) {
        let mut starts = self.trial_starts.iter();
        let start = starts.rfind(|it| it.has_same_uplink_and_topic(backlog));
        let mut skipped = backlog.clone();
        skipped.cause = Cause::Trial;
        skipped.except = filters.to_vec();
        for span in &mut skipped.spans {
            span.to = span.from;
            span.from = start.map_or(0, |it| it.first_offset_in(span.partition));
        }
        self.abandoned.push(skipped);
    }

    /// Moves the records that earlier filters abandoned back to the backlog if the uplink has not
    /// reached them yet, because the new filters apply to them.
    fn reclaim_unreached(&mut self, backlog: &mut Abandoned) {
        for earlier in &mut self.abandoned {
            if earlier.cause != Cause::Filters || !earlier.has_same_uplink_and_topic(backlog) {
                continue;
            }
            let mut is_cut = false;
            for span in &mut earlier.spans {
                let mark = backlog.first_offset_in(span.partition);
                is_cut |= span.to > mark;
                span.to = span.to.min(mark);
            }
            if is_cut {
                earlier.invalidate();
                match (&mut backlog.only, &earlier.only) {
                    (Some(only), Some(more)) => add_filters(only, more),
                    (only, _) => *only = None,
                }
            }
            if earlier.is_on_trial {
                // The rest is among the records that the trial has skipped.
                earlier.spans.clear();
            }
        }
    }

    /// Makes the current selections permanent, unless they are on trial.
    fn end_trial(&mut self) {
        let Selections { uplinks, trial } = &self.selections;
        if *trial == TrialPhase::On {
            return;
        }
        self.trial_starts.clear();
        // A named uplink that has left the configuration may come back with other filters.
        self.lasting
            .retain(|it| !it.cursor.is_central() && named(uplinks, &it.cursor.name).is_none());
        self.lasting.extend_from_slice(uplinks);
        for one in self.abandoned.iter_mut().filter(|it| it.is_on_trial) {
            one.is_on_trial = false;
            // After a rollback, the topic's settings are restored a moment later, so nothing is
            // lost.
            one.is_in_ledger |= *trial == TrialPhase::Off && one.cause == Cause::NotForwarded;
        }
    }
}

impl State {
    /// The abandoned records, and the jobs that send records again.
    pub fn resend(&self) -> &ResendState {
        &self.cursors().resend
    }

    pub(super) fn apply_to_resend(&mut self, change: ResendChange, applied: &mut Applied) {
        let mut resend = std::mem::take(&mut self.ledger.cursors.resend);
        match change {
            ResendChange::Selected(new) => {
                for lasting in &resend.lasting.clone() {
                    self.compare_topics(&mut resend, lasting, &new);
                    self.compare_filters(&mut resend, lasting, &new);
                }
                resend.selections = new;
                resend.end_trial();
                applied.selections_changed = true;
            }
            ResendChange::Counted(number, count) => {
                if let Some(one) = resend.by_number(number) {
                    one.count = Some(count);
                }
            }
            ResendChange::SentMatching(number, filters) => {
                if let Some(one) = resend.by_number(number) {
                    add_filters(&mut one.except, &filters);
                    one.invalidate();
                    if one.cause == Cause::Trial {
                        one.cause = Cause::Filters;
                    }
                }
            }
            ResendChange::Job(job) if self.cursors().knows(&job.uplink) => resend.store_job(job),
            ResendChange::Job(_) => {}
        }
        self.ledger.cursors.resend = resend;
        self.tidy_abandoned();
    }

    /// Abandons each uplink's backlog of a topic that is about to stop being forwarded.
    pub(super) fn abandon_topic(&mut self, id: TopicId) {
        let Some(topic) = self.topics.get(&id) else {
            return;
        };
        let Selections { uplinks, trial } = self.resend().selections.clone();
        for uplink in uplinks.iter().filter(|it| takes(Some(it), topic)) {
            let backlog = self.backlog_of(uplink, id, Cause::NotForwarded, trial);
            self.ledger.cursors.resend.abandoned.push(backlog);
        }
    }

    /// The records of a topic that wait for an uplink, with a span for each partition.
    fn backlog_of(
        &self,
        uplink: &Selection,
        topic: TopicId,
        cause: Cause,
        trial: TrialPhase,
    ) -> Abandoned {
        let name = &uplink.cursor.name;
        let partitions = self.topics.get(&topic).map_or(&[][..], |it| &it.partitions);
        let all = partitions_of(topic, partitions.len()).zip(partitions);
        let spans = all.map(|(tp, it)| Span {
            partition: tp.partition,
            from: self.cursor_mark(name, tp).unwrap_or(it.end).max(it.start),
            to: it.end,
        });
        Abandoned {
            number: 0,
            uplink: name.clone(),
            topic,
            cause,
            spans: spans.collect(),
            only: uplink.filters.clone(),
            except: Vec::new(),
            count: None,
            is_on_trial: trial == TrialPhase::On,
            is_in_ledger: false,
        }
    }

    /// Abandons the backlog of the topics that an uplink no longer forwards.
    fn compare_topics(&self, resend: &mut ResendState, lasting: &Selection, new: &Selections) {
        let name = &lasting.cursor.name;
        let old = &resend.selections.uplinks;
        let is_central = lasting.cursor.is_central();
        let before = named(old, name).or((!is_central).then_some(lasting));
        let after = named(&new.uplinks, name);
        let cause = match after {
            Some(_) => Cause::Topics,
            None if is_central => Cause::Removed,
            // A removed uplink's cursor holds the backlog until the cursor is forgotten.
            None => return,
        };
        for (&id, topic) in &self.topics {
            if !takes(Some(lasting), topic) || !takes(before, topic) || takes(after, topic) {
                continue;
            }
            let mut backlog = self.backlog_of(lasting, id, cause, new.trial);
            // An uplink that replaces `central` sends everything from its own first offset on.
            let is_successor = |it: &&Selection| {
                let is_new = named(old, &it.cursor.name).is_none();
                after.is_none() && is_new && it.filters.is_none() && takes(Some(it), topic)
            };
            for successor in new.uplinks.iter().filter(is_successor) {
                for (tp, span) in partitions_of(id, backlog.spans.len()).zip(&mut backlog.spans) {
                    span.to = span.to.min(self.cursor_origin(&successor.cursor.name, tp));
                }
            }
            resend.abandoned.push(backlog);
        }
    }

    /// Abandons the backlog that the new filters exclude, and the records that a trial's filters
    /// have skipped.
    fn compare_filters(&self, resend: &mut ResendState, lasting: &Selection, new: &Selections) {
        let name = &lasting.cursor.name;
        let filters_in = |all: &Selections| {
            let uplink = named(&all.uplinks, name).unwrap_or(lasting);
            uplink.filters.clone()
        };
        let before = filters_in(&resend.selections);
        let after = filters_in(new);
        if before == after {
            return;
        }
        let was_on_trial = resend.selections.trial == TrialPhase::On;
        let uplink = named(&new.uplinks, name).or(Some(lasting));
        for (&id, topic) in self.topics.iter().filter(|it| takes(Some(lasting), it.1)) {
            let mut backlog = self.backlog_of(lasting, id, Cause::Filters, new.trial);
            if let Some(filters) = before.as_ref().filter(|_| was_on_trial) {
                resend.add_skipped(&backlog, filters);
            }
            resend
                .trial_starts
                .retain(|it| !it.has_same_uplink_and_topic(&backlog));
            resend.trial_starts.push(backlog.clone());
            backlog.except = after.clone().unwrap_or_default();
            // If this change abandons nothing itself, an earlier one has counted the records.
            backlog.is_in_ledger = backlog.is_empty();
            resend.reclaim_unreached(&mut backlog);
            if after.is_some() && takes(uplink, topic) {
                resend.abandoned.push(backlog);
            }
        }
    }

    /// Removes obsolete entries, numbers the new ones, and adds counts to the ledger.
    pub(super) fn tidy_abandoned(&mut self) {
        let mut all = std::mem::take(&mut self.ledger.cursors.resend.abandoned);
        all.retain_mut(|one| self.tidy_one(one));
        all.drain(..all.len().saturating_sub(ABANDONED_MAX));
        self.ledger.cursors.resend.abandoned = all;
    }

    /// Returns whether the entry stays.
    fn tidy_one(&mut self, entry: &mut Abandoned) -> bool {
        let Some(topic) = self.topics.get(&entry.topic) else {
            return false;
        };
        if entry.count.is_none() && entry.only.is_none() && entry.except.is_empty() {
            let spans = entry.spans.iter().zip(&topic.partitions);
            let counts = spans.map(|(span, it)| it.records_between(span.from, span.to));
            entry.count = Some(counts.sum());
        }
        let resend = &mut self.ledger.cursors.resend;
        let uplink = named(&resend.selections.uplinks, &entry.uplink);
        if entry.is_empty() || entry.cause.keeps_mark() && takes(uplink, topic) {
            return false;
        }
        if entry.number == 0 {
            resend.last_number += 1;
            entry.number = resend.last_number;
        }
        let is_due = !entry.is_in_ledger && !entry.is_on_trial && entry.cause != Cause::Trial;
        if let Some(count) = entry.count.filter(|_| is_due) {
            entry.is_in_ledger = true;
            let cause = LossCause::Unsubscribed;
            (self.ledger).add(
                cause,
                Some(entry.topic),
                &topic.name,
                count,
                self.site_time_ms,
            );
        }
        true
    }
}
