//! The way of a frame from its proposal to its tickets.
//!
//! ```text
//! propose_to_raft ─▶ raft's log ─▶ Persist ─▶ handle_persisted ─▶ apply ─▶ settling: tickets
//! ```
//! Every `Ready` is taken at once: its entries go into the window (raft may read them from there)
//! and into the queue of the next `Persist`; messages that must not be sent before they are durable
//! wait with it. One write is out at a time; `persist` says what happens when one fails.

use std::sync::Arc;

use edge_log::{Durable, HardState, PersistError};
use raft::eraftpb::{self, MessageType};

use super::persist::Flying;
use super::{LAZY_MS, Message, Output, PersistJob, SiteCore, topic};
use crate::core::window::to_log;
use crate::model::committed_frame::CommittedFrame;
use crate::model::{Applied, Now};

impl<T> SiteCore<T> {
    /// Hands one frame to raft: its index and term, or `None` if raft did not take it.
    pub(super) fn propose_to_raft(&mut self, data: bytes::Bytes) -> Option<(u64, u64)> {
        let raw = self.raw.as_mut()?;
        let before = raw.raft.raft_log.last_index();
        let entry = eraftpb::Entry {
            data,
            ..Default::default()
        };
        let mut message = Message {
            from: self.store_id,
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        message.set_entries(vec![entry].into());
        raw.raft.step(message).ok()?;
        let index = raw.raft.raft_log.last_index();
        (index == before + 1).then_some((index, raw.raft.term))
    }

    /// Everything that follows from what changed: frames, messages, writes, applies.
    pub(super) fn advance(&mut self, now: Now) {
        loop {
            self.pump(now);
            let before = self.inflight.len();
            self.form_frames(now);
            if self.inflight.len() == before {
                break;
            }
        }
        self.hand_in(now);
        self.spool(now);
        self.start_persist(now);
        self.begin_import();
        self.want_fetches();
        self.save_checkpoint(false);
        if !self.touched.is_empty() {
            let mut touched = std::mem::take(&mut self.touched);
            touched.sort_unstable();
            touched.dedup();
            self.out.push_back(Output::Touched(touched));
        }
    }

    fn pump(&mut self, now: Now) {
        while let Some(raw) = &mut self.raw
            && self.halted.is_none()
        {
            if !raw.has_ready() {
                self.settle_without_disk();
                return;
            }
            let mut ready = raw.ready();
            let role = ready.ss().map(|soft| soft.raft_state);
            let messages = ready.take_messages();
            let entries = ready.take_entries();
            let hard_state = ready.hs().cloned();
            let after_persist = ready.take_persisted_messages();
            let committed = ready.take_committed_entries();
            let number = ready.number();
            if !entries.is_empty() {
                raw.mut_store().append(&entries);
            }
            raw.advance_append_async(ready);
            self.queue(now, number, &entries, hard_state, after_persist);
            self.follow_log(&entries);
            // A gateway that votes alone leads at once. After a power cut it would lead in the same
            // term again, with other entries. And one that took the other's vote, and lost that
            // entry, would need it again: from a gateway that has the entry and cannot vote for it.
            let drops = self.is_alone() && !self.ahead.is_empty();
            match self.persisting.term_waits() || drops {
                true => self.persisting.queued.messages.extend(messages),
                false => self.send(messages),
            }
            self.send_signs_of_life();
            if let Some(role) = role {
                self.change_role(role);
            }
            for entry in committed {
                self.apply(now, &entry);
            }
            let has_peers = self.has_peers();
            if let Some(raw) = &mut self.raw {
                let settled = self.state.applied_index.min(self.durable_index);
                raw.advance_apply_to(self.state.applied_index);
                raw.mut_store().evict(settled, has_peers);
            }
            self.pin();
        }
    }

    fn queue(
        &mut self,
        now: Now,
        number: u64,
        entries: &[eraftpb::Entry],
        hard_state: Option<eraftpb::HardState>,
        messages: Vec<Message>,
    ) {
        let queued = &mut self.persisting.queued;
        if let Some(first) = entries.first() {
            queued.entries.retain(|entry| entry.index < first.index);
            queued.entries.extend(entries.iter().map(to_log));
            queued.bytes += entries.iter().map(|entry| entry.data.len()).sum::<usize>();
        }
        if let (Some(hs), Some(raw)) = (hard_state, &mut self.raw) {
            let new = HardState {
                term: hs.term,
                vote: hs.vote,
                commit: hs.commit,
            };
            let old = raw.store().hard_state();
            queued.must_sync |= (old.term, old.vote) != (new.term, new.vote);
            queued.hard_state = Some(new);
            queued.lazy_since_ms.get_or_insert(now.mono_ms);
            raw.mut_store().set_hard_state(new);
        }
        queued.messages.extend(messages);
        queued.ready_number = number;
    }

    /// Hands the next write out, if none is out and there is something to write.
    fn start_persist(&mut self, now: Now) {
        if self.persisting.flying.is_some() || self.halted.is_some() {
            return;
        }
        let queued = &self.persisting.queued;
        let lazy = queued
            .lazy_since_ms
            .is_some_and(|since| now.mono_ms >= since + LAZY_MS);
        if queued.entries.is_empty() && !queued.must_sync && !lazy && !self.stopping {
            return;
        }
        if queued.entries.is_empty() && queued.hard_state.is_none() {
            return;
        }
        let queued = std::mem::take(&mut self.persisting.queued);
        self.persisting.number += 1;
        self.persisting.flying_since_ms = now.mono_ms;
        let job = Arc::new(PersistJob {
            number: self.persisting.number,
            entries: queued.entries,
            hard_state: queued.hard_state,
            must_sync_hard_state: queued.must_sync,
        });
        self.persisting.flying = Some(Flying {
            job: job.clone(),
            ready_number: queued.ready_number,
            messages: queued.messages,
            bytes: queued.bytes,
        });
        self.out.push_back(Output::Persist(job));
    }

    /// Answers that need no write and wait for none leave at once; a new commit index can wait.
    fn settle_without_disk(&mut self) {
        let queued = &mut self.persisting.queued;
        let writes = !queued.entries.is_empty() || queued.must_sync;
        if self.persisting.flying.is_some() || writes || queued.ready_number == 0 {
            return;
        }
        let number = std::mem::take(&mut queued.ready_number);
        let messages = std::mem::take(&mut queued.messages);
        if let Some(raw) = &mut self.raw {
            raw.on_persist_ready(number);
        }
        self.send(messages);
    }

    /// The outcome of a [`PersistJob`]. After a failure the same job comes again by itself.
    pub fn handle_persisted(
        &mut self,
        now: Now,
        number: u64,
        outcome: Result<Durable, PersistError>,
    ) {
        let Some(flying) = self.persisting.flying.take_if(|f| f.job.number == number) else {
            return;
        };
        match outcome {
            Ok(durable) => self.persisted(now, flying, durable),
            Err(error) => {
                self.persisting.flying = Some(flying);
                self.persist_failed(now, error);
            }
        }
        self.advance(now);
    }

    fn persisted(&mut self, now: Now, flying: Flying, durable: Durable) {
        self.persisting.failures = 0;
        self.clear("storage.poisoned");
        self.note_writable();
        // The disk counts everything since it was opened, maintenance too.
        let written = durable
            .device_bytes
            .saturating_sub(self.counters.device_bytes);
        self.counters.device_bytes += written;
        self.note_room(now, durable.append_bytes_left);
        if let Some(last) = flying.job.entries.last() {
            self.durable_index = last.index;
            self.counters.commits += 1;
            let took_ms = now.mono_ms.saturating_sub(self.persisting.flying_since_ms);
            self.gathering.note_write(took_ms);
            self.disk.bytes_since_report += written.max(flying.bytes as u64);
            self.wear.spend(now.mono_ms, flying.bytes, written);
            self.want_report();
        } else {
            self.durable_index = self.durable_index.max(durable.last_index);
            self.wear.charge(now.mono_ms, written);
        }
        if let Some(raw) = &mut self.raw {
            raw.on_persist_ready(flying.ready_number);
        }
        self.send(flying.messages);
    }

    fn apply(&mut self, now: Now, entry: &eraftpb::Entry) {
        if self.halted.is_some() {
            return;
        }
        let line = self.state.members.line;
        let applied = match self.state.apply(entry.index, entry.term, &entry.data) {
            Ok(applied) => applied,
            Err(error) => return self.halt(error, now),
        };
        self.checkpoints.log_bytes += entry.data.len() as u64;
        if !entry.data.is_empty() {
            self.frame_seen_ms = now.mono_ms;
        }
        self.ahead.retain(|(index, _)| *index > entry.index);
        if applied.members_changed {
            self.follow_line(line);
            self.out.push_back(Output::Members);
        }
        self.tell_moves(&applied);
        self.publish(&applied);
        self.settle_asked();
        self.settle_calls();
        self.release_replies();
        self.settle_frames(entry, &applied);
        let last_append = self.settle_intake(now, &applied);
        self.show(entry, applied, last_append);
        self.proposed.retain(|_, (last, _)| *last > entry.index);
        self.fences.forget_up_to(entry.index);
        self.lead_if_ready();
        self.check_level(now);
    }

    /// Readers get the records of a frame.
    fn show(&mut self, entry: &eraftpb::Entry, applied: Applied, last_append: u64) {
        if !applied.batches.is_empty() {
            if applied.gateway == self.store_id {
                self.own_parcels.push((entry.index, applied.parcel));
            }
            self.out.push_back(Output::Committed(CommittedFrame {
                index: entry.index,
                term: entry.term,
                gateway: applied.gateway,
                site_time_ms: applied.site_time_ms,
                last_append,
                batches: applied.batches,
            }));
        }
    }

    fn publish(&mut self, applied: &Applied) {
        self.touched
            .extend(applied.batches.iter().map(|(tp, _)| *tp));
        self.touched.extend(&applied.touched);
        for &tp in &applied.touched {
            let marks = self.state.partition(tp);
            let is_applied = |told: &i64| marks.is_none_or(|marks| marks.forwarded >= *told);
            if self.reported.get(&tp).is_some_and(is_applied) {
                self.reported.remove(&tp);
            }
        }
        self.clock.mends_changed |= applied.mends_changed;
        if applied.topics_changed {
            self.publish_topics();
        }
        for (id, _) in &applied.not_created {
            self.creating.retain(|_, (other, _)| other != id);
        }
        if applied.starts_changed {
            self.disk.moves_proposed = false;
            self.out.push_back(Output::Starts(self.state.starts()));
        }
    }

    fn publish_topics(&mut self) {
        let topics = &self.state.topics;
        self.reported.retain(|tp, _| topics.contains_key(&tp.topic));
        self.table = Arc::new(topic::table(&self.state));
        self.deleting
            .retain(|id| self.state.topics.contains_key(id));
        self.creating
            .retain(|_, (id, _)| !self.state.topics.contains_key(id));
        self.altered
            .retain(|id, _| self.state.topics.contains_key(id));
        self.tell_coordinator_topics();
        self.out.push_back(Output::Topics(self.table.clone()));
    }

    /// The frame at this index is committed, or it overtook another one.
    fn settle_frames(&mut self, entry: &eraftpb::Entry, applied: &Applied) {
        while let Some((&at, _)) = self.inflight.first_key_value()
            && at.0 <= entry.index
        {
            let Some(frame) = self.inflight.remove(&at) else {
                break;
            };
            self.inflight_bytes -= frame.frame_bytes;
            if at == (entry.index, entry.term) && !applied.foreign_term {
                // Its batches were written by this leader, which knew of every deleted topic.
                assert!(applied.dropped.is_empty(), "a batch has its topic");
                for (asker, id) in frame.topics {
                    let outcome = self.outcome_of(id, applied);
                    self.answer(asker, outcome);
                }
            } else {
                let askers = frame.topics.into_iter().map(|(asker, _)| asker);
                askers.for_each(|asker| self.ask_again(asker));
            }
        }
    }
}
