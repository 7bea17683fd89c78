//! Appends at the door of the core: which are let in, and when the next frame is due for them.
//!
//! `forming` makes the frame, `refusing` tells those who are not let in.

use std::borrow::Cow;

use edge_log::{TopicId, TopicPartition};

use super::intake::{Next, Sender};
use super::room::NO_ROOM;
use super::{FRAME_BYTES_MAX, Output, SiteCore, Waiting};
use crate::model::{
    AckLevel, AppendRequest, Appended, COMPACTED_PERCENT_MAX, Now, Refused, RefusedRecord, Topic,
    WhenFull,
};

/// The refusal of a record that compacted topics have no room for.
const NO_SHARE: Refused = Refused::Full {
    limit: Cow::Borrowed(COMPACTED_PERCENT_MAX),
};

impl<T> SiteCore<T> {
    /// Takes records. The ticket is spent when they reached their level, or are refused.
    pub fn handle_append(&mut self, now: Now, ticket: T, request: AppendRequest) {
        self.appends += 1;
        self.admit(now, ticket, request);
    }

    /// The same without a number of its own, for a request that overtakes some that have theirs.
    pub(crate) fn admit(&mut self, now: Now, ticket: T, mut request: AppendRequest) {
        let bytes = request.bytes();
        let refused = match self.judge(&request, bytes) {
            Ok(refused) => refused,
            Err(refused) => return self.refuse(now, ticket, &request, bytes, refused),
        };
        self.count_refused(now, &request, &refused);
        let out: Vec<usize> = refused.iter().map(|one| one.item).collect();
        request.take_out(&out);
        self.note_admitted(&request);
        let mut sender = Sender {
            ticket: Some(ticket),
            refused,
        };
        match request.level {
            AckLevel::Memory => self.answer_at_once(&mut sender),
            _ => self.gathering.note_request(),
        }
        self.pending.push(Waiting {
            number: self.appends,
            request,
            sender,
            bytes,
            since_ms: now.mono_ms,
        });
    }

    /// Taken is enough for this sender.
    fn answer_at_once(&mut self, sender: &mut Sender<T>) {
        let outcome = Ok(Appended {
            level: AckLevel::Memory,
            offsets: Vec::new(),
            refused: sender.refused.clone(),
        });
        let ticket = sender.ticket.take();
        let spent = ticket.map(|ticket| Output::Spent { ticket, outcome });
        self.out.extend(spent);
    }

    /// When the next frame is due, or the next proposal for another gateway that leads. `None` =
    /// nothing waits, or what waits cannot go now.
    pub(super) fn commit_at_ms(&mut self, now: Now) -> Option<u64> {
        if self.halted.is_some() || !self.has_room_in_flight() || self.waits_for_spool() {
            return None;
        }
        let room = !self.disk.no_room();
        let bytes = self.pending.bytes + self.handed.waiting().0;
        if room && bytes >= self.config.site.commit_bytes_max {
            return Some(now.mono_ms);
        }
        if self.is_busy() {
            return None;
        }
        let records = room && !self.pending.queue.is_empty();
        let decided = self.coordinating.since_ms;
        let waits = records || self.notes.since_ms.or(decided).is_some();
        let again = self.leads && self.intake.has_next();
        if !self.controls.is_empty() || again || (self.stopping && waits) {
            return Some(now.mono_ms);
        }
        let site = &self.config.site;
        let relaxed_ms = site.commit_interval_ms_relaxed;
        let relaxed = self.pending.relaxed_since_ms.filter(|_| room);
        let relaxed = relaxed.map(|since| since + relaxed_ms);
        let notes = self.notes.since_ms;
        let notes = notes.map(|since| since + relaxed_ms.max(1000));
        let strict = self.strict_at_ms(now, bytes);
        [relaxed, notes, strict].into_iter().flatten().min()
    }

    /// When requests go whose senders wait. The card's budget and senders that are expected back
    /// hold them up to `commit_interval_ms_max`.
    fn strict_at_ms(&mut self, now: Now, bytes: usize) -> Option<u64> {
        let room = !self.disk.no_room();
        let own = self.pending.strict_since_ms.filter(|_| room);
        let handed = self.handed.waiting().1.filter(|_| room);
        let others = handed.into_iter().chain(self.coordinating.since_ms).min();
        let since = own.into_iter().chain(others).min()?;
        let gathered = match others {
            Some(_) => since,
            None => self.gathering.ready_at_ms(since),
        };
        let ready = match self.leads {
            true => self.wear.ready_at_ms(now.mono_ms, bytes).max(gathered),
            false => gathered,
        };
        Some(ready.min(since + self.config.site.commit_interval_ms_max))
    }

    /// The leader has nothing to write before its spool is read, or a topic for it is created.
    fn waits_for_spool(&self) -> bool {
        let reads = self.spooling.reads && matches!(self.intake.next(), Next::Spooled(_));
        let others = self.handed.waiting().1.or(self.coordinating.since_ms);
        let binds = self.controls.is_empty() && self.is_next_unbound();
        self.leads && (reads || binds) && others.is_none()
    }

    /// Something is under way: what arrives meanwhile joins the next frame for nothing.
    fn is_busy(&self) -> bool {
        match self.leads {
            // Also until other gateways have it: each frame costs them a sync.
            true => self.persisting.flying.is_some() || self.indexes().0 > self.state.applied_index,
            false => !self.intake.is_empty(),
        }
    }

    pub(super) fn has_room_in_flight(&self) -> bool {
        if !self.leads {
            // A gateway alone leads within milliseconds: what comes before waits for that.
            return !self.is_alone() && self.intake.may_send();
        }
        let bytes_max = self.config.site.raft_memory_bytes_max / 2;
        let fits = self.inflight.is_empty() || self.inflight_bytes + FRAME_BYTES_MAX <= bytes_max;
        // Raft takes nothing while the lead is given away.
        let raft = self.raw.as_ref().map(|raw| &raw.raft);
        fits && raft.is_none_or(|raft| raft.lead_transferee.is_none())
    }

    /// Whether a request may come in; tells which of its records may not, where they stand apart.
    fn judge(&self, request: &AppendRequest, bytes: usize) -> Result<Vec<RefusedRecord>, Refused> {
        if let Some(refused) = self.why_not(request, bytes) {
            return Err(refused);
        }
        let batches = request.batches.iter();
        let batches = batches.map(|(tp, batch)| (tp, batch.bytes().len()));
        let items = request.items.iter();
        let items = items.map(|item| (&item.partition, item.bytes()));
        let (mut last, mut refused) = (None, Vec::new());
        let beyond_share = self.beyond_share(request);
        for (item, (tp, bytes)) in items.chain(batches).enumerate() {
            // Neighbours mostly go to one topic: it is looked up once.
            let topic = match last {
                Some((known, topic)) if known == tp.topic => topic,
                _ => self.topic_for_records(tp.topic),
            };
            last = Some((tp.topic, topic));
            let no_share = || beyond_share.binary_search(&item).ok().map(|_| NO_SHARE);
            if let Some(why) = self.why_not_there(topic, *tp, bytes).or_else(no_share) {
                if !request.apart {
                    return Err(why);
                }
                refused.push(RefusedRecord::of(item, *tp, why));
            }
        }
        let all = request.items.len() + request.batches.len();
        match refused.first() {
            Some(first) if refused.len() == all => Err(first.why.clone()),
            _ => Ok(refused),
        }
    }

    fn topic_for_records(&self, id: TopicId) -> Option<&Topic> {
        let topic = self.table.by_id(id).or_else(|| self.provisional.by_id(id));
        topic.map(|topic| &**topic)
    }

    fn why_not(&self, request: &AppendRequest, bytes: usize) -> Option<Refused> {
        if self.stopping {
            return Some(Refused::Stopping);
        }
        if let Some(refused) = self.refusal() {
            return Some(refused);
        }
        let parts = request.items.len() + request.batches.len();
        if bytes > FRAME_BYTES_MAX && parts > 1 {
            return Some(Refused::TooLarge {
                bytes,
                bytes_max: FRAME_BYTES_MAX,
            });
        }
        None
    }

    fn why_not_there(
        &self,
        topic: Option<&Topic>,
        tp: TopicPartition,
        bytes: usize,
    ) -> Option<Refused> {
        let topic = match topic {
            Some(topic) if tp.partition < topic.partitions => topic,
            _ => return Some(Refused::UnknownTopic),
        };
        if self.deleting.contains(&tp.topic) {
            return Some(Refused::UnknownTopic);
        }
        let bytes_max = topic.config.max_message_bytes as usize;
        if bytes > bytes_max {
            return Some(Refused::TooLarge { bytes, bytes_max });
        }
        let refuses = topic.config.when_full(self.config.site.when_full) == WhenFull::Refuse;
        if self.disk.full && refuses && !topic.is_internal() {
            return Some(NO_ROOM);
        }
        None
    }
}
