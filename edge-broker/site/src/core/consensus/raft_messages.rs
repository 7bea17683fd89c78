//! Filters incoming Raft messages, sends outgoing ones, and reads the log entries that they need.

use edge_log::Entry;
use raft::eraftpb::{self, Message, MessageType};

use super::Consensus;
use crate::core::window::to_raft;
use crate::core::{Disk, FRAME_BYTES_MAX, Outbox, Output, PeerMessage, Replica};

/// The maximum number of queued reads of entries: one for each of the other gateways.
const FETCHES_MAX: usize = 4;

impl Consensus {
    /// Whether a Raft message from gateway `from` should be processed at all.
    pub fn listens_to(&self, from: u64, message: &Message, replica: &Replica) -> bool {
        // Wait for the sender's first hello, which reveals whether this disk was rolled back.
        self.heard(from).is_some() && !self.missed_promotion(from, message, replica)
    }

    /// Passes a message to Raft. Returns false if it is dropped instead.
    pub fn step<T>(
        &mut self,
        message: Message,
        is_persisted: bool,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) -> bool {
        if !self.is_safe(&message, is_persisted) {
            return false;
        }
        let heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let leader_commit = heartbeat.then_some((message.from, message.commit));
        if let Some(raw) = &mut self.raw {
            // Raft routinely rejects messages, such as stale responses or those of an unknown peer.
            let _ = raw.step(message);
        }
        if let Some((leader, index)) = leader_commit {
            self.send_index(leader, index, replica, disk, out);
        }
        self.pin_timeout();
        true
    }

    /// Handles the entries read for [`Output::Fetch`]. The list is empty if the read failed.
    pub fn handle_fetched<T>(&mut self, entries: Vec<Entry>, out: &mut Outbox<T>) {
        let fetched = self.fetching.pop_front();
        let Some(raw) = &mut self.raw else { return };
        // Entries that cannot be read now are asked for again with the next heartbeat.
        if let Some((_, context)) = fetched.filter(|_| !entries.is_empty()) {
            raw.mut_store()
                .set_fetched(entries.into_iter().map(to_raft).collect());
            raw.on_entries_fetched(context);
            raw.mut_store().set_fetched(Vec::new());
        }
        if let Some((next, _)) = self.fetching.front() {
            out.push(Output::Fetch(*next));
        }
    }

    /// Reports this log's end to the leader with an unsolicited append response. The leader cannot
    /// probe below the start of its own log, so it would otherwise never learn that this gateway
    /// has caught up by a copy.
    fn send_index<T>(
        &mut self,
        leader: u64,
        known_index: u64,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) {
        let index = replica.state.applied_index.min(disk.durable_index());
        let Some(raw) = &self.raw else { return };
        if raw.raft.leader_id != leader || known_index >= index {
            return;
        }
        let mut answer = Message {
            from: self.id,
            to: leader,
            term: raw.raft.term,
            index,
            commit: index,
            ..Default::default()
        };
        answer.set_msg_type(MessageType::MsgAppendResponse);
        self.send(vec![answer], out);
    }

    /// Whether to ignore a message because its sender has missed a manual promotion. Responses are
    /// still accepted, so that the sender's term becomes known.
    fn missed_promotion(&self, from: u64, message: &Message, replica: &Replica) -> bool {
        let reign = replica.state.members.line.reign();
        let is_answer = matches!(
            message.get_msg_type(),
            MessageType::MsgAppendResponse
                | MessageType::MsgHeartbeatResponse
                | MessageType::MsgRequestVoteResponse
                | MessageType::MsgRequestPreVoteResponse
        );
        let heard = self.heard(from);
        reign > 0 && !is_answer && heard.is_some_and(|heard| heard.hello.reign < reign)
    }

    /// Whether a message is safe to pass to the raft crate, which would panic on some and forward
    /// others.
    fn is_safe(&self, message: &Message, is_persisted: bool) -> bool {
        let Some(raw) = &self.raw else { return false };
        let log = &raw.raft.raft_log;
        match message.get_msg_type() {
            // Proposals and copies of the log are not sent through Raft.
            MessageType::MsgPropose | MessageType::MsgSnapshot => false,
            MessageType::MsgHeartbeat => message.commit <= log.last_index(),
            MessageType::MsgTimeoutNow => !self.is_stopping(self.id),
            MessageType::MsgAppend if self.catch_up.is_frozen() => false,
            MessageType::MsgAppend if self.has_left(message.from, is_persisted) => false,
            MessageType::MsgAppend => {
                let conflicts = |e: &eraftpb::Entry| {
                    e.index <= log.committed && log.term(e.index).is_ok_and(|term| term != e.term)
                };
                !message.entries.iter().any(conflicts)
            }
            _ => true,
        }
    }

    pub(super) fn send<T>(&mut self, mut messages: Vec<Message>, out: &mut Outbox<T>) {
        if messages.is_empty() {
            return;
        }
        // Raft would forward a deposed leader's proposals, which would commit the same offset
        // twice.
        messages.retain(|message| message.get_msg_type() != MessageType::MsgPropose);
        let beats = [MessageType::MsgHeartbeat, MessageType::MsgHeartbeatResponse];
        let mut kinds = messages.iter().map(Message::get_msg_type);
        self.heartbeats.can_piggyback |= kinds.any(|kind| beats.contains(&kind));
        // Merge consecutive appends, so that their frames also share a sync on the receiving
        // gateway.
        messages.sort_by_key(|message| message.to);
        messages.dedup_by(|later, earlier| merge_appends(earlier, later));
        let messages = messages.into_iter();
        out.extend(messages.map(|message| Output::Send(message.to, PeerMessage::Raft(message))));
    }

    /// Queues the reads of entries that Raft needs for followers, which run one at a time. Raft
    /// repeats its request with each heartbeat and append, so duplicates are skipped.
    pub fn queue_fetches<T>(&mut self, out: &mut Outbox<T>) {
        let Some(raw) = &self.raw else { return };
        for (fetch, context) in raw.store().take_wanted() {
            let mut queued = self.fetching.iter();
            let is_queued = queued.any(|(queued, _)| queued.from_index == fetch.from_index);
            if is_queued || self.fetching.len() == FETCHES_MAX {
                continue;
            }
            if self.fetching.is_empty() {
                out.push(Output::Fetch(fetch));
            }
            self.fetching.push_back((fetch, context));
        }
    }
}

/// Merges an append message into the one directly before it, if its entries continue that message
/// and fit. Returns whether it did.
fn merge_appends(earlier: &mut Message, later: &mut Message) -> bool {
    let envelope = |message: &Message| (message.get_msg_type(), message.to, message.term);
    let end = earlier.entries.last().map(|last| (last.index, last.term));
    let follows =
        envelope(earlier) == envelope(later) && end == Some((later.index, later.log_term));
    let entries = earlier.entries.iter().chain(&later.entries);
    if !follows || entries.map(|entry| entry.data.len()).sum::<usize>() > FRAME_BYTES_MAX {
        return false;
    }
    earlier.commit = later.commit;
    for entry in later.take_entries().into_vec() {
        earlier.entries.push(entry);
    }
    true
}
