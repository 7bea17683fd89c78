//! Raft's messages: which ones are let in, how they are sent, and the entries that they need.

use edge_log::Entry;
use raft::eraftpb::{self, Message, MessageType};

use super::Consensus;
use crate::core::window::to_raft;
use crate::core::{Disk, FRAME_BYTES_MAX, Outbox, Output, PeerMessage, Replica};

/// Pieces that wait: one for each of the other gateways.
const FETCHES_MAX: usize = 4;

impl Consensus {
    /// Whether a message of this gateway is looked at at all.
    pub fn listens_to(&self, from: u64, message: &Message, replica: &Replica) -> bool {
        // Before its first hello nobody knows whether this disk is as it was.
        self.heard(from).is_some() && !self.overrules(from, message, replica)
    }

    /// Gives a message to Raft. Returns false if it is dropped instead.
    pub fn step<T>(
        &mut self,
        message: Message,
        is_kept: bool,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) -> bool {
        if !self.is_safe(&message, is_kept) {
            return false;
        }
        let heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let known = heartbeat.then_some((message.from, message.commit));
        if let Some(raw) = &mut self.raw {
            // Refused messages are raft's normal business: a peer not known, a stale answer.
            let _ = raw.step(message);
        }
        if let Some((leader, index)) = known {
            self.send_index(leader, index, replica, disk, out);
        }
        self.pin();
        true
    }

    /// Entries for [`Output::Fetch`]; empty if they cannot be read.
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

    /// Tells a leader how far this log goes. Below its own log the leader has nothing to ask with,
    /// so after a copy it would never know.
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

    /// A person named the leader of this gateway's log. One that has not heard of it may answer, so
    /// that its term is known, and nothing else.
    fn overrules(&self, from: u64, message: &Message, replica: &Replica) -> bool {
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

    /// Keeps away what the raft crate would answer with a panic or by forwarding.
    fn is_safe(&self, message: &Message, is_kept: bool) -> bool {
        let Some(raw) = &self.raw else { return false };
        let log = &raw.raft.raft_log;
        match message.get_msg_type() {
            // Copies of the log come by another way.
            MessageType::MsgPropose | MessageType::MsgSnapshot => false,
            MessageType::MsgHeartbeat => message.commit <= log.last_index(),
            MessageType::MsgTimeoutNow => !self.is_stopping(self.id),
            MessageType::MsgAppend if self.catch_up.stands_still() => false,
            MessageType::MsgAppend if self.has_left(message.from, is_kept) => false,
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
        // Raft forwards proposals of a deposed leader: one offset would be committed twice.
        messages.retain(|message| message.get_msg_type() != MessageType::MsgPropose);
        let beats = [MessageType::MsgHeartbeat, MessageType::MsgHeartbeatResponse];
        let mut kinds = messages.iter().map(Message::get_msg_type);
        self.heartbeats.has_ride |= kinds.any(|kind| beats.contains(&kind));
        // Frames that come in one message share a sync at the other gateway, too.
        messages.sort_by_key(|message| message.to);
        messages.dedup_by(|later, earlier| join(earlier, later));
        let messages = messages.into_iter();
        out.extend(messages.map(|message| Output::Send(message.to, PeerMessage::Raft(message))));
    }

    /// Has entries read for followers, one piece at a time. Raft asks anew with each heartbeat and
    /// each append, and would get as many pieces: what is asked for already is left out.
    pub fn want_fetches<T>(&mut self, out: &mut Outbox<T>) {
        let Some(raw) = &self.raw else { return };
        for (fetch, context) in raw.store().take_wanted() {
            let mut known = self.fetching.iter();
            let is_known = known.any(|(known, _)| known.from_index == fetch.from_index);
            if is_known || self.fetching.len() == FETCHES_MAX {
                continue;
            }
            if self.fetching.is_empty() {
                out.push(Output::Fetch(fetch));
            }
            self.fetching.push_back((fetch, context));
        }
    }
}

/// Moves the entries of an append to the one right before it, if they fit there.
fn join(earlier: &mut Message, later: &mut Message) -> bool {
    let way = |message: &Message| (message.get_msg_type(), message.to, message.term);
    let end = earlier.entries.last().map(|last| (last.index, last.term));
    let follows = way(earlier) == way(later) && end == Some((later.index, later.log_term));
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
