//! Refuses appends, by notifying their senders or counting their records as lost.
//!
//! A sender that is waiting on its ticket gets an error. A sender that was already acknowledged
//! (level `memory`) or expects no response (QoS 0) cannot be notified, so its records are counted
//! in the ledger.

use edge_log::TopicId;

use super::Appender;
use crate::core::{Outbox, Output};
use crate::model::{AckLevel, AppendRequest, Control, LossCause, Now, Refused, RefusedRecord};

/// Record counts by topic. Consecutive records usually have the same topic, and share an entry.
#[derive(Default)]
pub(super) struct Counts(Vec<(TopicId, u64)>);

impl Counts {
    fn add(&mut self, topic: TopicId, count: u64) {
        match self.0.last_mut() {
            Some((last, counted)) if *last == topic => *counted += count,
            _ => self.0.push((topic, count)),
        }
    }

    /// Counts the record or batch at index `part` of a request, or all of them for `None`.
    pub(super) fn add_part(&mut self, request: &AppendRequest, part: Option<usize>) {
        let items = request.items.iter().map(|item| (item.partition, 1));
        let batches = request.batches.iter();
        let batches = batches.map(|(tp, batch)| (*tp, u64::from(batch.record_count())));
        let parts = items.chain(batches).enumerate();
        let parts = parts.filter(|(number, _)| part.is_none_or(|part| part == *number));
        parts.for_each(|(_, (tp, count))| self.add(tp.topic, count));
    }
}

/// The ledger cause for records that are refused after their sender was acknowledged.
pub(super) fn cause_of_loss(refused: &Refused) -> LossCause {
    match refused {
        Refused::Full { .. } => LossCause::StorageFull,
        Refused::UnknownTopic => LossCause::TopicDeleted,
        Refused::Poisoned { .. } | Refused::ReadOnly => LossCause::DiskLoss,
        _ => LossCause::QueueLimit,
    }
}

/// Whether nobody waits for the request's ticket.
fn is_fire_and_forget(request: &AppendRequest) -> bool {
    request.relaxed && request.level == AckLevel::Memory
}

/// The ledger cause for records that are refused on admission.
fn cause_on_admission(refused: &Refused) -> LossCause {
    match refused {
        Refused::TooLarge { .. } => LossCause::TooLarge,
        Refused::UnknownTopic => LossCause::TopicDeleted,
        Refused::Full { .. } | Refused::Poisoned { .. } | Refused::ReadOnly => {
            LossCause::StorageFull
        }
        Refused::NoLeader | Refused::Unknown | Refused::Stopping => LossCause::QosZeroOverload,
        Refused::OutOfOrder { .. } | Refused::Fenced | Refused::NoTransaction => {
            LossCause::QueueLimit
        }
    }
}

impl<T> Appender<T> {
    /// Refuses a request that was not admitted.
    pub(super) fn refuse(
        &mut self,
        now: Now,
        ticket: T,
        request: &AppendRequest,
        bytes: usize,
        refused: Refused,
        out: &mut Outbox<T>,
    ) {
        if is_fire_and_forget(request) {
            let mut all = Counts::default();
            all.add_part(request, None);
            self.count_lost(now, cause_on_admission(&refused), all.0);
        }
        let outcome = Err(refused);
        out.push(Output::Spent { ticket, outcome });
        out.push(Output::Released { bytes, count: 1 });
    }

    /// Counts individually refused records as lost, if nobody waits for the request's ticket.
    pub(super) fn count_refused(
        &mut self,
        now: Now,
        request: &AppendRequest,
        refused: &[RefusedRecord],
    ) {
        if is_fire_and_forget(request) {
            for one in refused {
                let cause = cause_on_admission(&one.why);
                self.count_lost(now, cause, [(one.partition.topic, 1)]);
            }
        }
    }

    /// Counts the lost records of a request that had already been accepted, at level `memory` or
    /// QoS 0.
    pub(super) fn count_dropped(
        &mut self,
        now: Now,
        request: &AppendRequest,
        cause: LossCause,
        counts: Counts,
    ) {
        if is_fire_and_forget(request) {
            return self.count_lost(now, cause, counts.0);
        }
        for (topic, count) in counts.0 {
            let topic = Some(topic);
            self.add_note(
                now,
                Control::Dropped {
                    cause,
                    topic,
                    count,
                },
            );
        }
    }

    fn count_lost(
        &mut self,
        now: Now,
        cause: LossCause,
        counts: impl IntoIterator<Item = (TopicId, u64)>,
    ) {
        for (topic, count) in counts {
            let topic = Some(topic);
            self.notes.push(
                now,
                Control::Shed {
                    cause,
                    topic,
                    count,
                },
            );
        }
    }

    /// Refuses all queued appends that are not in a proposal yet. A sender with a ticket gets an
    /// error. One without was already acknowledged (level `memory`), so the loss goes into the
    /// ledger.
    pub fn refuse_pending(&mut self, now: Now, refused: &Refused, out: &mut Outbox<T>) {
        while let Some(waiting) = self.pending.pop() {
            match waiting.sender.ticket {
                Some(ticket) => {
                    let outcome = Err(refused.clone());
                    out.push(Output::Spent { ticket, outcome });
                }
                None => {
                    let mut lost = Counts::default();
                    lost.add_part(&waiting.request, None);
                    self.count_dropped(now, &waiting.request, cause_of_loss(refused), lost);
                }
            }
            let (bytes, count) = (waiting.bytes, 1);
            out.push(Output::Released { bytes, count });
        }
        self.pending.refresh();
    }

    /// Fails the tickets of all proposals while the filesystem is read-only. The proposals remain,
    /// so their records are stored if it becomes writable again, and duplicated if the senders have
    /// retried.
    pub fn refuse_senders(&mut self, out: &mut Outbox<T>) {
        let senders = self.uncommitted.all_mut().flat_map(|own| &mut own.senders);
        let tickets = senders.filter_map(|sender| sender.ticket.take());
        out.extend(tickets.map(|ticket| Output::Spent {
            ticket,
            outcome: Err(Refused::ReadOnly),
        }));
    }

    /// Refuses the queue and gives up all proposals, because nothing is applied any more.
    pub fn refuse_all(&mut self, now: Now, out: &mut Outbox<T>) {
        self.refuse_pending(now, &Refused::ReadOnly, out);
        for own in self.uncommitted.drain() {
            self.give_up(own, &Refused::Unknown, out);
        }
    }
}
