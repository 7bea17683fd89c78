//! Refusing: what is not let in or does not get into a frame, who is told, what is counted.
//!
//! ```text
//! handle_append ─▶ judge ──────▶ refused: all of it, or records that stand apart
//! propose ───────▶ leave_out ──▶ the same again by the leader: a topic may have gone meanwhile
//! ```
//! A sender that waits for its ticket is told. One that has its answer already (level `memory`), or
//! does not listen (QoS 0), cannot be told: its records are counted in the ledger.

use edge_log::{TopicId, TopicPartition};

use super::fences::Fences;
use super::repeats::Rows;
use super::room::NO_ROOM;
use super::{Output, SiteCore};
use crate::model::{
    AckLevel, AppendRequest, Control, FREE_BYTES_MIN, LossCause, Now, Refused, RefusedRecord, Why,
};

/// Records by topic; neighbours mostly are of one.
#[derive(Default)]
pub(super) struct Counts(Vec<(TopicId, u64)>);

impl Counts {
    fn add(&mut self, topic: TopicId, count: u64) {
        match self.0.last_mut() {
            Some((last, counted)) if *last == topic => *counted += count,
            _ => self.0.push((topic, count)),
        }
    }

    /// One record or batch of a request, or all of them.
    pub(super) fn add_part(&mut self, request: &AppendRequest, part: Option<usize>) {
        let items = request.items.iter().map(|item| (item.partition, 1));
        let batches = request.batches.iter();
        let batches = batches.map(|(tp, batch)| (*tp, u64::from(batch.record_count())));
        let parts = items.chain(batches).enumerate();
        let parts = parts.filter(|(number, _)| part.is_none_or(|part| part == *number));
        parts.for_each(|(_, (tp, count))| self.add(tp.topic, count));
    }
}

/// Parts of a request that are not in the frame, and the changes that are.
#[derive(Default)]
pub(super) struct Left {
    /// Numbers of records or batches, in order.
    pub(super) items: Vec<(usize, Why)>,
    pub(super) changes: Vec<Control>,
}

impl Left {
    pub(super) fn has(&self, number: usize) -> bool {
        let found = |items: &[(usize, Why)]| items.binary_search_by_key(&number, |one| one.0);
        !self.items.is_empty() && found(&self.items).is_ok()
    }
}

/// Why records are lost whose senders have their answer.
pub(super) fn cause_of_loss(refused: &Refused) -> LossCause {
    match refused {
        Refused::Full { .. } => LossCause::StorageFull,
        Refused::UnknownTopic => LossCause::TopicDeleted,
        Refused::Poisoned { .. } | Refused::ReadOnly => LossCause::DiskLoss,
        _ => LossCause::QueueLimit,
    }
}

/// Nobody follows its ticket.
fn is_unheard(request: &AppendRequest) -> bool {
    request.relaxed && request.level == AckLevel::Memory
}

/// Why records are lost that were never taken.
fn cause_at_the_door(refused: &Refused) -> LossCause {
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

impl<T> SiteCore<T> {
    /// Why an append would be refused now, whatever its topic.
    pub(super) fn refusal(&self) -> Option<Refused> {
        if self.halted.is_some() || self.disk.read_only {
            return Some(Refused::ReadOnly);
        }
        if self.persisting.failures >= 2 {
            return Some(Refused::Poisoned {
                retry_after_ms: self.persisting.retry_after_ms(),
            });
        }
        if self.disk.filesystem_full {
            return Some(Refused::Full {
                limit: FREE_BYTES_MIN.into(),
            });
        }
        if self.disk.is_stuck() {
            return Some(NO_ROOM);
        }
        None
    }

    /// Finds what of a request of the gateway `by` will not be in the frame: repeats, records of
    /// outdated connections, and those whose topic has gone. An error if that is all of it.
    pub(super) fn leave_out(
        &self,
        by: u64,
        request: &AppendRequest,
        rows: &mut Rows,
        fences: &mut Fences,
    ) -> Result<Left, Refused> {
        let mut left = Left {
            items: self.gone(request),
            changes: Vec::new(),
        };
        if !left.items.is_empty() && !request.apart {
            return Err(Refused::UnknownTopic);
        }
        self.fence(by, request, fences, &mut left.items)?;
        self.leave_out_repeats(request, rows, &mut left)?;
        left.items.sort_unstable_by_key(|&(item, _)| item);
        Ok(left)
    }

    /// Records of topics that do not exist any more.
    fn gone(&self, request: &AppendRequest) -> Vec<(usize, Why)> {
        let mut there = None;
        let mut is_gone = |tp: TopicPartition| {
            // Neighbours mostly go to one partition: it is looked up once.
            if there != Some(tp) && !self.deleting.contains(&tp.topic) {
                there = self.state.partition(tp).map(|_| tp);
            }
            there != Some(tp)
        };
        let partitions = request.partitions().copied().enumerate();
        let gone = partitions.filter(|&(_, tp)| is_gone(tp));
        gone.map(|(item, _)| (item, Why::TopicGone)).collect()
    }

    /// Refuses a request that was not let in.
    pub(super) fn refuse(
        &mut self,
        now: Now,
        ticket: T,
        request: &AppendRequest,
        bytes: usize,
        refused: Refused,
    ) {
        if is_unheard(request) {
            let mut all = Counts::default();
            all.add_part(request, None);
            self.count_lost(now, cause_at_the_door(&refused), all);
        }
        let outcome = Err(refused);
        self.out.push_back(Output::Spent { ticket, outcome });
        self.out.push_back(Output::Released { bytes, count: 1 });
    }

    /// Counts records that were refused by themselves and whose ticket nobody follows.
    pub(super) fn count_refused(
        &mut self,
        now: Now,
        request: &AppendRequest,
        refused: &[RefusedRecord],
    ) {
        if is_unheard(request) {
            for one in refused {
                let cause = cause_at_the_door(&one.why);
                self.shed(now, cause, one.partition.topic, 1);
            }
        }
    }

    /// Counts records of a request that had been taken: at the level `memory`, or at QoS 0.
    pub(super) fn count_taken(
        &mut self,
        now: Now,
        request: &AppendRequest,
        cause: LossCause,
        counts: Counts,
    ) {
        if is_unheard(request) {
            return self.count_lost(now, cause, counts);
        }
        for (topic, count) in counts.0 {
            let topic = Some(topic);
            self.handle_note(
                now,
                Control::Dropped {
                    cause,
                    topic,
                    count,
                },
            );
        }
    }

    fn count_lost(&mut self, now: Now, cause: LossCause, counts: Counts) {
        for (topic, count) in counts.0 {
            self.shed(now, cause, topic, count);
        }
    }

    fn shed(&mut self, now: Now, cause: LossCause, topic: TopicId, count: u64) {
        let topic = Some(topic);
        let note = Control::Shed {
            cause,
            topic,
            count,
        };
        self.handle_note(now, note);
    }

    /// Refuses what waits but is in no proposal yet. With a ticket, the sender is told. Without one
    /// it has its answer already (level `memory`), so the loss goes into the ledger.
    pub(super) fn refuse_pending(&mut self, now: Now, refused: &Refused) {
        while let Some(waiting) = self.pending.pop() {
            match waiting.sender.ticket {
                Some(ticket) => {
                    let outcome = Err(refused.clone());
                    self.out.push_back(Output::Spent { ticket, outcome });
                }
                None => {
                    let mut lost = Counts::default();
                    lost.add_part(&waiting.request, None);
                    self.count_taken(now, &waiting.request, cause_of_loss(refused), lost);
                }
            }
            let (bytes, count) = (waiting.bytes, 1);
            self.out.push_back(Output::Released { bytes, count });
        }
        self.pending.refresh();
    }
}
