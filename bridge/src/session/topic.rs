//! The sending state of one topic. When the broker rejects messages, it decides whether the
//! messages or the broker are at fault.
//!
//! A denied message is held back until that is known. If the broker accepts a later message, the
//! denied one becomes a dead letter. After a hundred denials in a row, or when a message keeps
//! failing for no stated reason (a *suspect*), the cursor stops and a [`Search`] begins. The search
//! ends when a message is accepted, or at the next retry.

use std::collections::BTreeMap;

use mqtt_door::message::name;
use uplink::{Backoff, Ms};

use super::partition::Partition;
use super::reconnect::CONNECTION_BYTES;
use super::search::{Search, Step};
use super::types::{Cause, Outcome, Outgoing, Suspicion};

/// This many denials in a row park a topic.
const DENIALS_MAX: u32 = 100;
/// A topic is parked when this many probes after a suspect have failed.
const FAILED_PROBES_MAX: u32 = 2;
/// At most this many probes that have failed are remembered.
const REMEMBERED_PROBES_MAX: usize = 128;
/// The backoff range for a broker that may only be busy, and so may recover by itself.
const BUSY_MS_MIN: Ms = 20_000;
const BUSY_MS_MAX: Ms = 120_000;

#[derive(Default)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) is_high_priority: bool,
    /// Distinguishes this period from an earlier one in which the uplink forwarded the same topic.
    pub(super) epoch: u64,
    pub(super) partitions: BTreeMap<u32, Partition>,
    /// Messages that were taken for sending, and whose outcome is not known.
    pub(super) taken: usize,
    pub(super) forwarded: u64,
    held: Vec<Held>,
    /// The number of denials since the last accepted message.
    denials: u32,
    /// The number of searches since a message was last accepted outside a search.
    searches: u32,
    /// The time of the first of those searches.
    searched_since: Ms,
    /// Whether the topic was parked for denials, and no message has been accepted since.
    was_denied: bool,
    /// The pending or running search. It starts once no message is in flight, at which point
    /// `retry_at` is set.
    search: Option<Search>,
    /// The partition and offset of the last search's suspect, and the evidence against it.
    suspect: Option<((u32, i64), Suspicion)>,
    /// The positions of the probes that have failed since a message was last accepted outside a
    /// search.
    failed_probes: Vec<(u32, i64)>,
    /// The approximate traffic spent on failed messages since the last search began.
    wasted_bytes: usize,
    is_retry_due: bool,
    /// When the topic was parked.
    pub(super) parked_at: Option<Ms>,
    pub(super) retry_at: Option<Ms>,
    /// The newest refusal, while messages are held or a search runs.
    pub(super) refusal: Option<String>,
}

/// A denied message that is held back.
struct Held {
    partition: u32,
    offset: i64,
    reason: String,
}

fn with_topic(message: &Outgoing, reason: &str) -> String {
    format!("{reason} (MQTT topic {})", name(&message.publish.topic))
}

impl Topic {
    pub(super) fn new(epoch: u64) -> Topic {
        Topic {
            epoch,
            ..Topic::default()
        }
    }

    /// Whether the topic is waiting for its messages in flight to settle, so that it can be reread
    /// from its cursor.
    pub(super) fn is_draining(&self) -> bool {
        let has_too_many = !self.held.is_empty() && self.denials >= DENIALS_MAX;
        self.retry_at.is_none() && (has_too_many || self.search.is_some() || self.is_retry_due)
    }

    /// Whether the topic may read and send.
    pub(super) fn is_open(&self) -> bool {
        let may_probe = |search: &Search| self.taken == 0 && !search.is_over();
        !self.is_draining() && !self.is_retry_due && self.search.as_ref().is_none_or(may_probe)
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty() || self.search.is_some() || self.is_retry_due
    }

    /// Whether an accepted message of any topic would be evidence against this topic's suspect.
    pub(super) fn awaits_any_pass(&self) -> bool {
        self.search
            .as_ref()
            .is_some_and(|it| it.cause == Cause::Unknown)
    }

    pub(super) fn waiting_bytes(&self) -> usize {
        self.partitions
            .values()
            .map(|partition| partition.waiting_bytes)
            .sum()
    }

    /// Takes the next message of a partition. The size of every dequeued message is subtracted from
    /// `waiting_bytes`.
    pub(super) fn take(&mut self, index: u32, waiting_bytes: &mut usize) -> Option<Outgoing> {
        let partition = self.partitions.get_mut(&index)?;
        loop {
            let mut message = partition.take(waiting_bytes)?;
            if let Some(search) = &mut self.search {
                message.suspicion.has_failed_as_probe =
                    self.failed_probes.contains(&(index, message.offset));
                let step = search.step(index, &message);
                if step != Step::Probe {
                    partition.pass_over(message.offset);
                    search.pass_over(index, message);
                    self.is_retry_due |= step == Step::Retry;
                    continue;
                }
                message.suspicion.is_probe = true;
            }
            let is_suspect = |it: &mut (_, _)| it.0 == (index, message.offset);
            if let Some((_, suspicion)) = self.suspect.take_if(is_suspect) {
                message.suspicion = suspicion;
            }
            message.suspicion.is_skipped = message.offset < partition.skip_before;
            partition.taken += 1;
            self.taken += 1;
            return Some(message);
        }
    }

    /// Applies the outcome of a message. Returns false if the message is to be read again.
    pub(super) fn settle(&mut self, index: u32, message: &Outgoing, outcome: Outcome) -> bool {
        let offset = message.offset;
        let Some(partition) = self.partitions.get_mut(&index) else {
            return false;
        };
        partition.taken -= 1;
        self.taken -= 1;
        self.wasted_bytes = match outcome {
            // A suspect was sent at least twice, perhaps on a new connection each time.
            Outcome::Suspected(..) => self.wasted_bytes + 2 * (message.bytes() + CONNECTION_BYTES),
            Outcome::Denied(_) => self.wasted_bytes.saturating_add(message.bytes()),
            _ => 0,
        };
        match (outcome, &mut self.search) {
            (outcome @ (Outcome::Acknowledged | Outcome::Written), _) => {
                partition.handle_pass(offset);
                self.forwarded += 1;
                if outcome == Outcome::Acknowledged && self.search.is_none() {
                    (self.denials, self.searches, self.was_denied) = (0, 0, false);
                    self.failed_probes.clear();
                    self.dead_letter_held();
                }
            }
            (outcome, Some(search)) => {
                if outcome != Outcome::Expired {
                    search.handle_failure(message);
                }
                if !message.suspicion.has_failed_as_probe
                    && self.failed_probes.len() < REMEMBERED_PROBES_MAX
                {
                    self.failed_probes.push((index, offset));
                }
                partition.pass_over(offset);
                return false;
            }
            (Outcome::Expired, None) => partition.settle(offset),
            (Outcome::Denied(reason) | Outcome::Suspected(_, reason), None)
                if offset < partition.skip_before =>
            {
                partition.add_letter(offset, reason)
            }
            (Outcome::Denied(reason), None) if offset >= partition.overtaken_before => {
                self.denials += 1;
                self.refusal = Some(with_topic(message, &reason));
                self.held.push(Held {
                    partition: index,
                    offset,
                    reason,
                });
            }
            (Outcome::Denied(reason) | Outcome::Undeliverable(reason), None) => {
                partition.add_letter(offset, reason)
            }
            (Outcome::Suspected(cause, reason), None) => {
                let search = self.search.insert(Search::new(cause, self.searches));
                // The probes right after a suspect may use up all the time of a search, so every
                // second search goes straight to the newest message.
                let last_search_failed =
                    message.suspicion.awaits_pass && !self.failed_probes.is_empty();
                if last_search_failed && self.searches % 2 == 1 {
                    search.skip_to_newest();
                }
                search.suspect = Some((index, offset));
                let (_, suspicion) = self.suspect.insert(((index, offset), message.suspicion));
                suspicion.hold(cause);
                search.handle_failure(message);
                self.refusal = Some(with_topic(message, &reason));
            }
        }
        true
    }

    /// Handles the resend of a message that later ones have overtaken. Those are read and sent
    /// again, so that they arrive after it.
    pub(super) fn handle_overtaken(&mut self, index: u32, offset: i64) {
        let partition = self
            .partitions
            .get(&index)
            .filter(|_| self.search.is_none());
        self.is_retry_due |= partition.is_some_and(|it| it.can_repeat_after(offset));
    }

    pub(super) fn partition_of_suspect(&self) -> Option<u32> {
        self.suspect.map(|((partition, _), _)| partition)
    }

    /// Ends the search because a message was accepted. Returns the partition of the suspect.
    pub(super) fn end_search(&mut self, passed: &Suspicion) -> Option<u32> {
        let search = self.search.as_ref()?;
        self.is_retry_due = true;
        if let Some((_, suspicion)) = &mut self.suspect {
            suspicion.handle_other_pass(passed);
        }
        if search.cause == Cause::Denied {
            (self.searches, self.was_denied) = (0, false);
            for partition in self.partitions.values_mut() {
                partition.overtaken_before = partition.first_untaken();
            }
        }
        search.suspect.map(|(partition, _)| partition)
    }

    /// Turns the held messages into dead letters.
    fn dead_letter_held(&mut self) {
        for held in std::mem::take(&mut self.held) {
            if let Some(partition) = self.partitions.get_mut(&held.partition) {
                partition.add_letter(held.offset, held.reason);
            }
        }
        self.refusal = None;
    }

    /// Decides what to do with the held messages when no message in flight can settle the question.
    /// Returns whether the topic's partitions have changed.
    pub(super) fn decide(&mut self, now: Ms) -> bool {
        if self.taken > 0 {
            return false;
        }
        let has_more = self.partitions.values().any(Partition::has_more);
        if std::mem::take(&mut self.is_retry_due) {
            self.rewind();
            (self.search, self.retry_at, self.parked_at) = (None, None, None);
            (self.refusal, self.denials) = (None, 0);
        } else if self.is_draining() || self.search.is_none() && self.was_denied && !has_more {
            self.begin_search(now);
        } else if let Some(search) = &mut self.search {
            if search.failed_probes >= FAILED_PROBES_MAX {
                self.parked_at.get_or_insert(now);
            }
            if let Some((index, newest)) = search.newest.take_if(|_| !has_more) {
                self.partitions.entry(index).or_default().push(newest);
                return true;
            }
            if !has_more {
                search.handle_idle();
            }
            // Free the messages read ahead, so that they do not block reads of other topics.
            if search.is_over() {
                self.rewind();
            }
            return false;
        } else if has_more {
            return false;
        } else {
            self.dead_letter_held();
        }
        true
    }

    fn begin_search(&mut self, now: Ms) {
        let wasted_bytes = std::mem::take(&mut self.wasted_bytes);
        if self.searches == 0 {
            self.searched_since = now;
        }
        let age_ms = now - self.searched_since;
        let wait_ms = if self.search.is_some() {
            let ms_max = BUSY_MS_MAX.max(Backoff::for_bytes(wasted_bytes));
            let wait_ms = Backoff::new(BUSY_MS_MIN, ms_max, now).wait(self.searches + 1);
            wait_ms.min(Backoff::for_age(age_ms))
        } else {
            self.search = Some(Search::new(Cause::Denied, self.searches));
            self.parked_at = Some(now);
            self.was_denied = true;
            self.suspect = None;
            Backoff::for_parked(self.searches + 1, age_ms, wasted_bytes)
        };
        self.searches += 1;
        self.retry_at = Some(now + wait_ms);
        self.rewind();
    }

    fn rewind(&mut self) {
        self.held.clear();
        self.partitions.values_mut().for_each(Partition::rewind);
    }

    /// Whether the broker refuses the topic's next message. This stays true during a retry.
    pub(super) fn is_blocked(&self) -> bool {
        self.searches > 0 && self.partitions.values().any(|it| it.mark() < it.end)
    }

    /// Allows each message of a partition before `end` only one more attempt. Those already held
    /// become dead letters immediately.
    pub(super) fn skip(&mut self, index: u32, end: i64) {
        let Some(partition) = self.partitions.get_mut(&index) else {
            return;
        };
        (self.suspect, partition.skip_before) = (None, end.min(partition.end));
        let is_skipped = |it: &mut Held| it.partition == index && it.offset < end;
        for held in self.held.extract_if(.., is_skipped) {
            partition.add_letter(held.offset, held.reason);
        }
        self.refusal.take_if(|_| self.held.is_empty());
    }

    /// Retries the refused messages. A manual retry also resets the backoff.
    pub(super) fn retry(&mut self, is_manual: bool) {
        self.is_retry_due |= self.retry_at.is_some();
        if is_manual && self.is_retry_due {
            (self.searches, self.was_denied) = (0, false);
        }
    }
}
