//! Handing proposals in: from the gateway that took the requests to the leader.
//!
//! Nothing here has to arrive. The gateway says which proposal comes before each, so the leader
//! knows a gap; and the gateway hands in again what the leader does not say to have.

use bytes::Bytes;
use edge_log::FrameHeader;

use super::intake::Next;
use super::words::PeerMessage;
use super::{Output, SiteCore};
use crate::model::{Now, Proposal};

/// A proposal that the leader does not have by then got lost.
const AGAIN_MS: u64 = 1000;

impl<T> SiteCore<T> {
    /// The leader and its term, as far as this gateway knows.
    pub fn leader(&self) -> Option<(u64, u64)> {
        let raft = &self.raw.as_ref()?.raft;
        (raft.leader_id != 0).then_some((raft.leader_id, raft.term))
    }

    /// Sends the leader what it has not got.
    pub(super) fn hand_in(&mut self, now: Now) {
        if self.leads || self.halted.is_some() || self.is_alone() {
            return;
        }
        let leader = self.leader().filter(|(id, _)| *id != self.store_id);
        self.intake.turn_to(leader);
        // A leader takes nothing before the first entry of its term is committed.
        let ready = leader.filter(|(_, term)| *term == self.state.applied_term);
        let Some((to, _)) = ready else { return };
        if self.intake.is_all_taken() {
            self.handed_in_at_ms = now.mono_ms;
        } else if now.mono_ms >= self.handed_in_at_ms + AGAIN_MS {
            self.intake.send_again();
            self.handed_in_at_ms = now.mono_ms;
        }
        while self.intake.has_next() && self.intake.may_send() && !self.is_next_unbound() {
            let (after, own) = match self.intake.next() {
                Next::Proposal(after, own) => (after, own),
                Next::Spooled(after) => return self.read_spool(after),
                Next::Nothing => return,
            };
            let (number, parcel) = (own.parcel.number, own.parcel.encode());
            let message = PeerMessage::HandIn { after, parcel };
            self.out.push_back(Output::Send(to, message));
            self.intake.note_sent(number);
        }
    }

    /// At the leader: takes a proposal that follows the last one of its gateway.
    pub(super) fn handle_hand_in(&mut self, now: Now, from: u64, after: u64, data: Bytes) {
        let header = FrameHeader::decode(&data);
        let number = match header {
            Ok(header) if header.store_id == from => header.first_intake,
            _ => return,
        };
        if !self.leads {
            if self.leader().is_some_and(|(id, _)| id == self.store_id) {
                self.handed.keep_early(from, after, data);
            }
            return;
        }
        let seen = self.state.intake.get(&from).copied().unwrap_or(0);
        let known = self.handed.known(from, seen);
        if after <= known && number > known {
            let bytes = data.len();
            match Proposal::decode(data) {
                Ok(parcel) => self.handed.push(now.mono_ms, parcel, bytes),
                Err(error) => return self.cannot_read(now, from, &error),
            }
        }
        let number = self.handed.known(from, seen);
        let term = self.term();
        let taken = PeerMessage::Taken { term, number };
        self.out.push_back(Output::Send(from, taken));
    }

    /// At a new leader: takes the proposals that came before it was ready.
    pub(super) fn take_early_parcels(&mut self, now: Now) {
        if self.leads {
            for (from, after, data) in self.handed.take_early() {
                self.handle_hand_in(now, from, after, data);
            }
        }
    }

    /// At the gateway: the leader has all proposals up to this one.
    pub(super) fn handle_taken(&mut self, now: Now, from: u64, term: u64, number: u64) {
        if self.leader() == Some((from, term)) && self.intake.note_taken(number) {
            self.handed_in_at_ms = now.mono_ms;
        }
    }
}
