//! Resends all retained messages to a broker that may lack them, because it has lost the session or
//! missed part of the backlog. When `out` lines are added, only their retained messages are sent.
//!
//! These messages follow the backlog. A topic is skipped if a retained message for it has already
//! crossed the link in either direction during the new session, so the broker receives no
//! duplicates or stale values. For this reason, a topic that an `in` line also matches waits until
//! the broker's replay has ended.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use uplink::Ms;

use super::checkpoint::Served;
use super::types::{Outgoing, Output, RetainedPage, hash};
use crate::mapping::Mapping;

/// At most this many topics are remembered. Beyond that, a retained message may be sent twice.
const CROSSED_MAX: usize = 100_000;
/// The wait after a read has failed.
const PAUSE_MS: Ms = 5000;

/// One pass over the retained messages.
#[derive(Default)]
pub(super) struct RetainedSet {
    /// Distinguishes the reads of this pass from those of earlier passes.
    number: u64,
    /// The `out` lines to skip, if this pass is only for newly added lines.
    pub(super) except: Option<Served>,
    /// The hashes of the remote topics to skip.
    crossed: BTreeSet<u64>,
    waiting: VecDeque<Outgoing>,
    after: Option<Bytes>,
    is_reading: bool,
    is_fully_read: bool,
    pub(super) paused_until: Option<Ms>,
}

impl RetainedSet {
    pub(super) fn new(number: u64, except: Option<Served>) -> RetainedSet {
        RetainedSet {
            number,
            except,
            ..RetainedSet::default()
        }
    }

    /// Skips a topic because a retained message for it has crossed the link. Returns false if it
    /// was already skipped.
    pub(super) fn exclude(&mut self, topic: &[u8]) -> bool {
        if self.crossed.len() >= CROSSED_MAX {
            self.crossed.clear();
        }
        self.crossed.insert(hash(topic))
    }

    pub(super) fn poll_read(&mut self, now: Ms) -> Option<Output> {
        self.paused_until.take_if(|at| *at <= now);
        let is_busy = self.is_reading || self.paused_until.is_some() || !self.waiting.is_empty();
        if is_busy || self.is_fully_read {
            return None;
        }
        self.is_reading = true;
        Some(Output::ReadRetained {
            number: self.number,
            after: self.after.clone(),
        })
    }

    pub(super) fn handle_page(&mut self, number: u64, page: Option<RetainedPage>, now: Ms) {
        if number != self.number {
            return;
        }
        self.is_reading = false;
        match page {
            Some(page) => {
                self.is_fully_read = page.rest_after.is_none();
                (self.waiting, self.after) = (page.messages.into(), page.rest_after);
            }
            None => self.paused_until = Some(now + PAUSE_MS),
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn take(&mut self, mapping: &Mapping, is_replayed: bool) -> Option<Outgoing> {
        let is_served = |message: &Outgoing| {
            let line = mapping.out_line(&message.retention.as_ref()?.topic, b"")?;
            Some(self.except.as_ref()?.has_line(line))
        };
        let is_needless = |it: &mut Outgoing| {
            self.crossed.contains(&hash(&it.publish.topic)) || is_served(it) == Some(true)
        };
        while self.waiting.pop_front_if(is_needless).is_some() {}
        self.waiting
            .pop_front_if(|it| is_replayed || !mapping.matches_in_line(&it.publish.topic))
    }

    /// Whether every message has been taken.
    pub(super) fn is_exhausted(&self) -> bool {
        self.is_fully_read && self.waiting.is_empty()
    }
}
