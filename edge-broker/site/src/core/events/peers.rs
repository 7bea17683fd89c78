//! Events from the other gateways and from the referee, and the timers that concern them.

use alarm_codes::AlarmCode;
use raft::eraftpb::Message;

use crate::core::consensus::{LocalState, Step};
use crate::core::leader::was_held_up;
use crate::core::rpc::Requester;
use crate::core::{Hello, Leader, PeerMessage, SiteCore};
use crate::model::referee::Line;
use crate::model::{ApplyError, Level, Now, node_id};

impl<T> SiteCore<T> {
    /// Handles a message from another gateway.
    pub fn handle_message(&mut self, now: Now, from: u64, message: PeerMessage) {
        if !self.admits(now, from, &message) {
            return;
        }
        let (leads, replica, out) = (self.leads(), &self.replica, &mut self.out);
        let (consensus, appender, rpc) = (&mut self.consensus, &mut self.appender, &mut self.rpc);
        match message {
            PeerMessage::Raft(message) if !consensus.listens_to(from, &message, replica) => {}
            PeerMessage::Raft(message) => return self.handle_raft(now, message),
            PeerMessage::Hello(hello) => self.receive_hello(now, from, hello),
            PeerMessage::Gateways {
                changed_index,
                list,
            } => consensus.handle_gateways(changed_index, list, out),
            PeerMessage::Starts(_) if leads => {}
            PeerMessage::Starts(starts) => {
                consensus.handle_starts(&starts, replica, &self.disk, out)
            }
            PeerMessage::Stopping { boot_count, leaves } => {
                consensus.handle_stopping(from, boot_count, leaves, replica);
            }
            PeerMessage::HandIn { .. } if consensus.has_left(from, appender.is_persisted()) => {}
            PeerMessage::HandIn { .. } if !leads && !consensus.is_elected() => {}
            // The gateway submits it again, with the receipts that it has collected meanwhile.
            PeerMessage::HandIn { proposal, .. }
                if consensus.is_returning(now, from)
                    && was_held_up(
                        &proposal,
                        self.proposer.site_time_ms(now, replica),
                        replica,
                    ) => {}
            PeerMessage::HandIn { after, proposal } => {
                let leader = self.leader.get_or_insert_with(Leader::new);
                leader.handle_submission(now, from, (after, proposal), replica, consensus, out);
            }
            PeerMessage::Taken { term, number } => {
                rpc.handle_taken(now, from, term, number, consensus, appender);
            }
            PeerMessage::Call { id, term, call } => {
                self.handle_remote_call(now, (from, id), term, call)
            }
            PeerMessage::Replied { id, index, outcome } => {
                rpc.handle_replied(now, id, index, outcome, replica, out);
            }
            PeerMessage::NoReferee => consensus.handle_no_referee(),
            // No reply is needed, because the requester notices the change of leader itself.
            PeerMessage::Ask { .. } if !leads => {}
            PeerMessage::Ask { id, op } => self.operate(Requester::Remote(from, id), op),
            PeerMessage::Answered { id, index, outcome } => {
                rpc.handle_answered(id, index, outcome, replica, out);
            }
        }
        self.advance(now);
    }

    /// Refuses the messages of a gateway whose version cannot read what this one writes. In a log
    /// from such a version, every peer has to show its own first.
    fn admits(&mut self, now: Now, from: u64, message: &PeerMessage) -> bool {
        if let PeerMessage::Hello(hello) = message {
            let is_supported = hello.level >= Level::WRITTEN_MIN;
            if self.supported.insert(from, is_supported) != Some(is_supported) {
                self.report_unsupported(now);
            }
        }
        let is_log_supported = self.replica.state.level >= Level::WRITTEN_MIN;
        *self.supported.get(&from).unwrap_or(&is_log_supported)
    }

    fn report_unsupported(&mut self, now: Now) {
        let unsupported = self
            .supported
            .iter()
            .find(|(_, is_supported)| !**is_supported);
        let alarm = unsupported.map(|(id, _)| {
            let text = format!("gateway {} runs version 0.3 or earlier", node_id(*id));
            (text, "stop all gateways, and update them together")
        });
        self.out.set_alarm(now, AlarmCode::SiteVersion, alarm);
    }

    /// Handles a new link to another gateway. The next tick sends a hello.
    pub fn handle_link_opened(&mut self) {
        self.consensus.hasten_hello();
    }

    fn handle_raft(&mut self, now: Now, message: Message) {
        let (replica, consensus, out) = (&self.replica, &mut self.consensus, &mut self.out);
        if replica.halted.is_some() {
            return;
        }
        if let Some(error) = consensus.check_heartbeat(&message) {
            self.halt(error, now);
        } else if consensus.step(
            message,
            self.appender.is_persisted(),
            replica,
            &self.disk,
            out,
        ) {
            self.advance(now);
        }
    }

    fn receive_hello(&mut self, now: Now, from: u64, hello: Hello) {
        let (replica, consensus) = (&self.replica, &mut self.consensus);
        let (reached, known) = (hello.reached, hello.known);
        if consensus.handle_hello(now, from, hello, replica) {
            return self.halt(ApplyError::Overruled, now);
        }
        let rollback = known.and_then(|known| consensus.check_rollback(known, replica, &self.disk));
        if let Some(error) = rollback {
            self.halt(error, now);
        }
        let (replica, consensus) = (&self.replica, &mut self.consensus);
        if let Some(reached) = reached {
            consensus.note_reached(from, reached, replica);
        }
        consensus.send_recovery_hints(now, from, replica, &mut self.out);
        self.follow_level(now);
    }

    pub(in crate::core) fn tick_peers(&mut self, now: Now) {
        let (local, replica, disk) = (self.local_state(now), &self.replica, &self.disk);
        let (consensus, out) = (&mut self.consensus, &mut self.out);
        consensus.check_gap(now, local.leads, replica, out);
        let lost = consensus.ask_for_copy(now, local.leads, replica, disk, out);
        consensus.keep_for_copies(now, replica, out);
        let reached = consensus.send_hellos(now, local, replica, disk, out);
        self.appender
            .add_notes(now, lost.into_iter().chain(reached));
        consensus.tick_transfer(now, local.leads, replica, disk, out);
        if let Some(leader) = self.leader.as_mut().filter(|_| local.leads) {
            leader.take_early_proposals(now, replica, consensus, out);
            if let Some(promotion) = consensus.promote(now, local, replica) {
                leader.push_control(promotion);
            }
        }
        self.tick_pair(now);
    }

    fn local_state(&self, now: Now) -> LocalState {
        let leader = self.leader.as_ref().filter(|leader| leader.is_ready());
        LocalState {
            leads: leader.is_some(),
            may_change: leader.is_some_and(|leader| !leader.is_changing_members(&self.consensus)),
            is_stuck: self.disk.is_write_stuck(now),
            spools: self.spools(),
        }
    }

    /// Takes the next step for the line, the record of which gateway of a pair may continue alone,
    /// and updates the related alarms.
    fn tick_pair(&mut self, now: Now) {
        let (mut local, replica) = (self.local_state(now), &self.replica);
        let (consensus, out) = (&mut self.consensus, &mut self.out);
        if replica.halted.is_none() && consensus.has_peers() {
            match consensus.next_step(now, local, replica) {
                Step::Poll => consensus.poll_referee(now, replica, out),
                Step::Ask(intent) => consensus.ask_referee(now, intent, replica, out),
                Step::ContinueAlone => self.continue_alone(now),
                Step::Write(line) if let Some(leader) = &mut self.leader => {
                    leader.push_control(consensus.line_entry(line, replica));
                }
                Step::Wait | Step::Write(_) => {}
            }
            self.consensus
                .report_missing_referee(&self.replica, &mut self.out);
            local = self.local_state(now);
        }
        self.consensus
            .member_alarms(now, local, &self.replica, &mut self.out);
    }

    fn continue_alone(&mut self, now: Now) {
        let (replica, consensus) = (&self.replica, &mut self.consensus);
        let Some(others) = consensus.campaign_alone(replica) else {
            return;
        };
        let entries = consensus.sole_voter_entries(&others, replica);
        if consensus.is_elected() && self.proposer.announce(now, &entries, replica, consensus) {
            consensus.set_promoted(false);
        }
        self.advance(now);
    }

    /// Makes this gateway continue alone, because an operator has declared all others to be off.
    /// Any that are in fact continuing too will halt when they learn of this. Records that only
    /// they have are missing from this log.
    pub fn promote_by_hand(&mut self, now: Now) {
        self.consensus.set_promoted(self.consensus.has_peers());
        self.tick_pair(now);
    }

    /// Handles the response to [`Output::AskReferee`](crate::core::Output::AskReferee), which is
    /// the referee's record or an error.
    pub fn handle_referee(&mut self, now: Now, answer: Result<Line, String>) {
        if self.consensus.handle_referee(now, answer, &self.replica) {
            self.tick_pair(now);
        }
    }

    /// Announces that this gateway is going to stop. It keeps working, but no longer takes over
    /// from other gateways.
    pub fn handle_stop_announced(&mut self, now: Now) {
        if let Some(leader) = &mut self.leader {
            leader.withdraw_line(&self.replica, &self.consensus);
        }
        self.consensus
            .announce_stop(now, &self.replica, &mut self.out);
    }

    /// Handles a request to replace this log with a copy. Returns false if this gateway needs none.
    /// Otherwise the log is frozen, and [`Output::Import`](crate::core::Output::Import) follows.
    pub fn handle_copy_wanted(&mut self, now: Now) -> bool {
        let needs_copy = self.consensus.prepare_copy(self.leads(), &self.replica);
        if needs_copy {
            self.advance(now);
        }
        needs_copy
    }

    /// Records that another gateway is copying the log from this one.
    pub fn handle_copy_served(&mut self, now: Now) {
        self.consensus.handle_copy_served(now);
    }

    /// Unfreezes the log after a copy was abandoned.
    pub fn handle_copy_over(&mut self) {
        self.consensus.handle_copy_over();
    }

    /// Pins the election timeout in ticks, which the raft crate would draw at random.
    pub fn pin_election_ticks(&mut self, ticks: Option<usize>) {
        self.consensus.pin_election_ticks(ticks);
    }
}
