//! Follows what subscribers get ahead of the log, for a feed of last values.
//!
//! A feed that cannot keep up with the journal goes on with the log alone, which drops nothing.
//! Each topic returns to the journal once the log has brought what was left to it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_site::{SpoolWatch, SpooledProposal};
use smol::future::FutureExt;

use super::frames::{Convert, New, digest, stored};
use super::merge::{Digest, LARGE, Merge, Stored};
use crate::early::journal::{Entry, Mark};
use crate::early::spool::{self, Progress};
use crate::early::{Noted, is_wanted};
use crate::{Filter, Found, History};

/// A feed that is behind by more of its messages has not kept up.
const NOTED_MAX: usize = 4096;
/// What it has missed then is committed within this time.
const COMMITTED_WITHIN: Duration = Duration::from_secs(3);
/// The messages of other topics wake a feed at most this often.
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A message from memory or from the spool.
pub(super) struct Unlogged<T> {
    pub after: Mark,
    pub topic: Bytes,
    message: Option<T>,
    stored: Stored,
    /// Whether it is left to the log.
    is_skipped: bool,
}

pub(super) struct Ahead {
    history: History,
    filter: Filter,
    /// The next entry of the journal.
    next_entry: u64,
    /// Until then, the journal is left to the log.
    behind_until: Instant,
    looks_at: Instant,
    pub spool: Progress,
    spool_watch: SpoolWatch,
    pub merge: Merge,
    opened: Instant,
}

impl Ahead {
    /// Begins after the messages that the first values stand for.
    pub fn new(history: &History, filter: Filter, noted: &Noted, spool: Progress) -> Ahead {
        let (mut merge, now) = (Merge::default(), Instant::now());
        for entry in noted.entries().filter(|it| filter.matches(it.topic)) {
            let value = noted.value_of(entry);
            if let Some(digest) = value.and_then(|it| it.visit(|found| Some(digest(found)))) {
                merge.handle_early(&Bytes::copy_from_slice(entry.topic), digest, true, 0);
            }
        }
        Ahead {
            history: history.clone(),
            filter,
            next_entry: noted.numbers.end,
            behind_until: now,
            looks_at: now,
            spool,
            spool_watch: history.site().watch_spool(),
            merge,
            opened: now,
        }
    }

    fn now_ms(&self) -> u64 {
        self.opened.elapsed().as_millis() as u64
    }

    /// Takes the next messages of the journal, for as long as `is_due` accepts their marks.
    pub fn take_noted<T>(
        &mut self,
        convert: Convert<T>,
        is_due: impl Fn(Mark) -> bool,
    ) -> Vec<Unlogged<T>> {
        let noted = self.history.early().noted_from(self.next_entry);
        let (routes, now) = ((self.history.0.routes)(), Instant::now());
        let mut has_missed = noted.numbers.start > self.next_entry;
        self.next_entry = noted.numbers.start;
        let due = noted.entries().take_while(|it| is_due(it.after));
        let due = due.inspect(|it| self.next_entry = it.number + 1);
        let mut wanted = Vec::from_iter(due.filter(|it| self.filter.matches(it.topic)));
        if wanted.is_empty() && self.next_entry > noted.numbers.start {
            self.looks_at = now + LOOK_INTERVAL;
        }
        has_missed |= wanted.len() > NOTED_MAX || !wanted.is_empty() && self.merge.is_full();
        if has_missed {
            self.behind_until = now + COMMITTED_WITHIN;
            self.looks_at = now + LOOK_INTERVAL;
        }
        // The log makes up for what is skipped, unless the disk takes nothing.
        let may_skip = !noted.is_disk_failing;
        wanted.retain(|it| !(has_missed && may_skip) && is_wanted(it.topic, &self.filter, &routes));
        let mut all = Vec::new();
        for entry in wanted {
            let of = |found: &Found<'_>| Some(Unlogged::of(found, entry.after, convert));
            let one = match noted.value_of(entry) {
                Some(value) => value.visit(of),
                None => (may_skip && entry.parts.is_empty()).then(|| Unlogged::large(entry)),
            };
            let Some(mut one) = one else { continue };
            one.is_skipped |= may_skip && now < self.behind_until;
            if !may_skip {
                self.merge.forget_skipped(&one.topic);
            }
            all.push(one);
        }
        all
    }

    /// Reads the next proposals of the spool. Returns `None` if it has not grown, and otherwise
    /// also the last proposal that the read covers.
    pub async fn read_spool(&self) -> Option<(Vec<SpooledProposal>, u64)> {
        let end = Some(self.spool_watch.end().proposal).filter(|it| *it > self.spool.passed)?;
        let proposals = spool::read(self.history.site(), self.spool.passed).await;
        let last = proposals.last().map_or(end, |it| it.number);
        Some((proposals, last))
    }

    /// The messages to send of some proposals, and of the journal up to them.
    pub fn merge_spooled<T>(
        &mut self,
        (proposals, last): (Vec<SpooledProposal>, u64),
        convert: Convert<T>,
        next_frame: u64,
    ) -> Vec<T> {
        let mut messages = Vec::new();
        for proposal in proposals {
            let is_before = |it: Mark| it.frame < next_frame && it.proposal < proposal.number;
            let noted = self.take_noted(convert, is_before);
            messages.extend(noted.into_iter().filter_map(|it| self.merge_noted(it)));
            let (mut spooled, now_ms) = (Vec::new(), self.now_ms());
            let is_wanted = |topic: &[u8]| self.filter.matches(topic);
            spool::each_message(self.history.site(), &proposal, is_wanted, |_, value| {
                spooled.extend(value.visit(|it| Some(Unlogged::of(it, value.after, convert))));
            });
            spooled.retain(|it| self.merge.handle_spooled(&it.topic, it.stored, now_ms));
            messages.extend(spooled.into_iter().filter_map(|it| it.message));
            self.spool.handle_read(proposal.number);
        }
        self.spool.passed = last;
        messages
    }

    /// The message to send of an entry of the journal.
    pub fn merge_noted<T>(&mut self, one: Unlogged<T>) -> Option<T> {
        let (digest, now_ms) = (one.stored.digest, self.now_ms());
        let is_new = (self.merge).handle_early(&one.topic, digest, !one.is_skipped, now_ms);
        one.message.filter(|_| is_new)
    }

    /// The messages to send of the log and the journal, in the order in which subscribers got them.
    pub fn merge_logged<T>(&mut self, logged: Vec<New<T>>, noted: Vec<Unlogged<T>>) -> Vec<T> {
        let (mut messages, now_ms) = (Vec::new(), self.now_ms());
        let mut noted = noted.into_iter().peekable();
        for one in logged {
            while let Some(early) = noted.next_if(|it| it.after.frame < one.position.frame) {
                messages.extend(self.merge_noted(early));
            }
            let is_new = match self.spool.has_read(one.proposal) {
                true => self.merge.handle_unspooled(&one.topic, one.stored),
                false => self.merge.handle_logged(&one.topic, one.stored, now_ms),
            };
            messages.extend(one.message.filter(|_| is_new));
        }
        messages.extend(noted.filter_map(|it| self.merge_noted(it)));
        messages
    }

    /// Whether nothing that was sent has to be compared with the log any more.
    pub fn is_settled(&self) -> bool {
        self.merge.is_empty() && !self.spool.is_ahead_of_log()
    }

    /// Takes the topics to check, each with what was sent last.
    pub fn poll_checks(&mut self) -> HashMap<Bytes, Digest> {
        (self.merge).poll_checks(self.now_ms(), !self.spool.is_ahead_of_log())
    }

    /// Waits until the spool has grown, or `noted` says that the journal has.
    pub async fn grown(&mut self, noted: impl Future<Output = ()>) {
        let looks_at = self.looks_at;
        let journal = async {
            noted.await;
            smol::Timer::at(looks_at).await;
        };
        journal.or(self.spool_watch.grown()).await;
    }
}

impl<T> Unlogged<T> {
    fn of(found: &Found<'_>, after: Mark, convert: Convert<T>) -> Unlogged<T> {
        Unlogged {
            after,
            topic: Bytes::copy_from_slice(found.mqtt_topic()),
            message: convert(found),
            stored: stored(found),
            is_skipped: false,
        }
    }

    fn large(entry: Entry<'_>) -> Unlogged<T> {
        let stored = Stored {
            digest: LARGE,
            was_live: true,
            is_outdated: false,
        };
        Unlogged {
            after: entry.after,
            topic: Bytes::copy_from_slice(entry.topic),
            message: None,
            stored,
            is_skipped: true,
        }
    }
}
