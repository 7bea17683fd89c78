//! Applies committed entries, and takes up or gives up the leader role when Raft's role changes.

use alarm_codes::AlarmCode;
use raft::{StateRole, eraftpb};

use crate::core::rpc::TopicRequester;
use crate::core::{Lack, Leader, Output, SiteCore};
use crate::model::{Applied, ApplyError, Control, Level, Now, UnknownControl};

impl<T> SiteCore<T> {
    /// Processes all of Raft's pending `Ready`s.
    pub(super) fn pump(&mut self, now: Now) {
        while let Some((role, committed)) =
            self.consensus
                .poll_ready(now, &self.replica, &mut self.disk, &mut self.out)
        {
            // Raft reports no new role if it has deposed a leader and elected it again meanwhile.
            let is_new_term =
                self.leads() && self.consensus.term() != self.replica.state.applied_term;
            if is_new_term || role.is_some_and(|role| role != StateRole::Leader) {
                let requesters = self.step_down().into_iter();
                requesters.for_each(|requester| self.rpc.requeue(requester));
                self.appender.uncommitted_mut().set_leader(None);
            }
            for entry in committed {
                self.apply(now, &entry);
            }
            self.consensus.finish_ready(&self.replica, &self.disk);
        }
        self.consensus
            .debug_assert_invariants(self.leads(), &self.replica);
    }

    fn apply(&mut self, now: Now, entry: &eraftpb::Entry) {
        if self.replica.halted.is_some() {
            return;
        }
        debug_assert!(
            entry.index == self.replica.state.applied_index + 1,
            "no entry is skipped"
        );
        debug_assert!(
            entry.term >= self.replica.state.applied_term,
            "the terms in the log never go back"
        );
        let (line, state) = (self.replica.state.members.line, &mut self.replica.state);
        let applied = match state.apply(entry.index, entry.term, &entry.data) {
            Ok(applied) => applied,
            Err(error) => return self.halt(error, now),
        };
        self.replica.update_forwarding();
        self.disk.note_log_bytes(entry.data.len());
        self.disk.note_applied(entry.index, &applied);
        if !entry.data.is_empty() {
            self.replica.note_frame(now);
            self.appender.note_frame(now, &applied, &self.replica);
        }
        let (replica, out) = (&self.replica, &mut self.out);
        self.consensus.note_applied(&applied, line, replica, out);
        self.publish(&applied);
        let last_append = self.complete(now, &applied);
        self.out
            .push_committed(self.replica.store_id, entry, applied, last_append);
        self.lead_if_ready(now);
        if let Some(leader) = &mut self.leader {
            leader.declare_cursors(&self.replica);
        }
        self.check_level(now);
    }

    /// Completes all requests that were waiting for an entry. Returns the number of the last append
    /// among them.
    fn complete(&mut self, now: Now, applied: &Applied) -> u64 {
        let (replica, rpc, out) = (&self.replica, &mut self.rpc, &mut self.out);
        if rpc.has_requests() {
            rpc.complete_operations(replica, out);
            rpc.complete_calls(replica, out);
        }
        if let Some(leader) = &mut self.leader {
            leader.handle_applied(applied, replica, out);
        }
        self.proposer.complete_frames(applied, replica, rpc, out);
        self.appender
            .complete_proposals(now, applied, replica, &self.consensus, out)
    }

    /// Notifies the shell of the sessions, offsets and topics that an entry has changed.
    fn publish(&mut self, applied: &Applied) {
        let moves = applied.moves.iter();
        let own = moves.filter(|one| one.gateway == self.replica.store_id);
        let own: Vec<_> = own.map(|one| (one.client.clone(), one.what)).collect();
        if !own.is_empty() {
            self.out.push(Output::Sessions(own));
        }
        self.out.touch(applied.batches.iter().map(|(tp, _)| *tp));
        self.out.touch(applied.touched.iter().copied());
        self.reported.handle_applied(applied, &self.replica.state);
        self.out.note_corrections(applied.corrections_changed);
        if applied.cursors_changed {
            self.out.push(Output::Topics(self.replica.refresh_table()));
        } else if applied.topics_changed {
            self.out.push(Output::Topics(self.replica.update_table()));
        }
        if applied.starts_changed {
            self.out.push(Output::Starts(self.replica.state.starts()));
        }
    }

    /// Starts accepting appends as the leader, once an entry of its own term has been applied.
    fn lead_if_ready(&mut self, now: Now) {
        let (leads, replica, consensus) = (self.leads(), &self.replica, &mut self.consensus);
        let term = consensus.term();
        let is_due = !leads && consensus.is_elected() && replica.state.applied_term == term;
        // A new store id or format level is announced first. This function then runs again when
        // that entry is applied.
        if is_due && !self.proposer.announce_id_and_level(now, replica, consensus) {
            let leader = self.leader.get_or_insert_with(Leader::new);
            leader.begin(&replica.state);
            self.appender
                .uncommitted_mut()
                .set_leader(Some((replica.store_id, term)));
        }
    }

    /// Drops the leader state. Returns the requesters whose operations had not been proposed yet.
    fn step_down(&mut self) -> Vec<TopicRequester<T>> {
        let leader = self.leader.take();
        leader.map_or_else(Vec::new, |leader| {
            leader.resign(&self.replica, &mut self.out)
        })
    }

    /// Handles the news that all gateways support this format level. The leader records it in the
    /// log.
    pub fn handle_level(&mut self, now: Now, level: Level) {
        let level = level.min(self.replica.config.site.level);
        if self.leads() && level > self.replica.state.level {
            let (entries, consensus) = ([Control::Level { level }], &mut self.consensus);
            self.proposer
                .announce(now, &entries, &self.replica, consensus);
            self.advance(now);
        }
    }

    /// Halts if the site's format level is higher than this program supports.
    pub(super) fn check_level(&mut self, now: Now) {
        let Level(level) = self.replica.state.level;
        if self.replica.state.level > self.replica.config.site.level
            && self.replica.halted.is_none()
        {
            self.halt(ApplyError::Control(UnknownControl { level }), now);
        }
    }

    /// Stops applying entries and accepting writes, rather than skip an entry. Stored data can
    /// still be read.
    pub(super) fn halt(&mut self, error: ApplyError, now: Now) {
        self.out.raise(
            now,
            AlarmCode::StorageReadOnly,
            error.to_string(),
            error.fix(),
        );
        if error.requires_rejoin() {
            self.out.push(Output::Lacks(Lack::Place));
        }
        self.replica.halted = Some(error);
        let unproposed = self.step_down();
        self.appender.refuse_all(now, &mut self.out);
        let mut requesters = self.proposer.take_frame_waiters();
        requesters.extend(unproposed);
        self.rpc
            .refuse_requesters(requesters, &self.replica, &mut self.out);
        self.proposer.forget_frames();
    }
}
