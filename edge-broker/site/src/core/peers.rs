//! Messages between the gateways of a site, as raft's side of the core sees them.

use raft::eraftpb::{self, MessageType};

use super::{FRAME_BYTES_MAX, Message, Output, PeerMessage, SiteCore};
use crate::core::window::to_raft;
use crate::model::{ApplyError, Now, node_id};

/// Pieces that wait: one for each of the other gateways.
const FETCHES_MAX: usize = 4;

impl<T> SiteCore<T> {
    /// A message of another gateway.
    pub fn handle_message(&mut self, now: Now, from: u64, message: PeerMessage) {
        match message {
            // Before its first hello nobody knows whether this disk is as it was.
            PeerMessage::Raft(_) if self.heard(from).is_none() => {}
            PeerMessage::Raft(message) if self.overrules(from, &message) => {}
            PeerMessage::Raft(message) => return self.handle_raft(now, message),
            PeerMessage::Hello(hello) => self.handle_hello(now, from, hello),
            PeerMessage::Gateways {
                changed_index,
                list,
            } => self.handle_gateways(changed_index, list),
            PeerMessage::Starts(starts) => self.handle_starts(&starts),
            PeerMessage::Stopping { boot_count, leaves } => {
                self.handle_stopping(from, boot_count, leaves);
            }
            PeerMessage::HandIn { .. } if self.has_left(from) => {}
            PeerMessage::HandIn { after, parcel } => self.handle_hand_in(now, from, after, parcel),
            PeerMessage::Taken { term, number } => self.handle_taken(now, from, term, number),
            PeerMessage::Call { id, term, call } => self.handle_called(now, (from, id), term, call),
            PeerMessage::Replied { id, index, outcome } => {
                self.handle_replied(now, id, index, outcome);
            }
            PeerMessage::NoReferee => self.handle_no_referee(),
            PeerMessage::Ask { id, op } => self.handle_ask(from, id, op),
            PeerMessage::Answered { id, index, outcome } => {
                self.handle_answered(id, index, outcome);
            }
        }
        self.advance(now);
    }

    fn handle_raft(&mut self, now: Now, message: Message) {
        if self.halted.is_some() || self.went_back(now, &message) || !self.is_safe(&message) {
            return;
        }
        let heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let known = heartbeat.then_some((message.from, message.commit));
        if let Some(raw) = &mut self.raw {
            // Refused messages are raft's normal business: a peer not known, a stale answer.
            let _ = raw.step(message);
        }
        if let Some((leader, index)) = known {
            self.say_index(leader, index);
        }
        self.pin();
        self.advance(now);
    }

    /// Tells a leader how far this log goes. Below its own log the leader has nothing to ask with,
    /// so after a copy it would never know.
    fn say_index(&mut self, leader: u64, known_index: u64) {
        let index = self.state.applied_index.min(self.durable_index);
        let Some(raw) = &self.raw else { return };
        if raw.raft.leader_id != leader || known_index >= index {
            return;
        }
        let mut answer = Message {
            from: self.store_id,
            to: leader,
            term: raw.raft.term,
            index,
            commit: index,
            ..Default::default()
        };
        answer.set_msg_type(MessageType::MsgAppendResponse);
        self.send(vec![answer]);
    }

    /// A person named the leader of this gateway's log. One that has not heard of it may answer, so
    /// that its term is known, and nothing else.
    fn overrules(&self, from: u64, message: &Message) -> bool {
        let reign = self.state.members.line.reign();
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

    /// A leader counts only on what this store acknowledged. If that is not there, somebody put an
    /// older image of the disk back: taking part would change records that were read already.
    fn went_back(&mut self, now: Now, message: &Message) -> bool {
        let Some(raw) = &self.raw else { return false };
        let last_index = raw.raft.raft_log.last_index();
        let counts = message.get_msg_type() == MessageType::MsgHeartbeat;
        let went_back = counts && message.term >= raw.raft.term && message.commit > last_index;
        if went_back {
            self.halt(ApplyError::WentBack { last_index }, now);
        }
        went_back
    }

    /// Keeps away what the raft crate would answer with a panic or by forwarding.
    fn is_safe(&self, message: &Message) -> bool {
        let Some(raw) = &self.raw else { return false };
        let log = &raw.raft.raft_log;
        match message.get_msg_type() {
            // Copies of the log come by another way.
            MessageType::MsgPropose | MessageType::MsgSnapshot => false,
            MessageType::MsgHeartbeat => message.commit <= log.last_index(),
            MessageType::MsgTimeoutNow => !self.is_stopping(self.store_id),
            MessageType::MsgAppend if self.copying.stands_still() => false,
            MessageType::MsgAppend if self.has_left(message.from) => false,
            MessageType::MsgAppend => {
                let conflicts = |e: &eraftpb::Entry| {
                    e.index <= log.committed && log.term(e.index).is_ok_and(|term| term != e.term)
                };
                !message.entries.iter().any(conflicts)
            }
            _ => true,
        }
    }

    /// Entries for [`Output::Fetch`]; empty if they cannot be read.
    pub fn handle_fetched(&mut self, now: Now, entries: Vec<edge_log::Entry>) {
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
            self.out.push_back(Output::Fetch(*next));
        }
        self.advance(now);
    }

    pub(super) fn send(&mut self, mut messages: Vec<Message>) {
        // Raft forwards proposals of a deposed leader: one offset would be committed twice.
        messages.retain(|message| message.get_msg_type() != MessageType::MsgPropose);
        let beats = [MessageType::MsgHeartbeat, MessageType::MsgHeartbeatResponse];
        let mut kinds = messages.iter().map(Message::get_msg_type);
        self.hellos.has_ride |= kinds.any(|kind| beats.contains(&kind));
        // Frames that come in one message share a sync at the other gateway, too.
        messages.sort_by_key(|message| message.to);
        messages.dedup_by(|later, earlier| join(earlier, later));
        let messages = messages.into_iter();
        self.out
            .extend(messages.map(|message| Output::Send(message.to, PeerMessage::Raft(message))));
    }

    /// A member of a later version says something that this one cannot read.
    pub(super) fn cannot_read(&mut self, now: Now, from: u64, error: &ApplyError) {
        let text = format!(
            "gateway {} hands in what cannot be read: {error}",
            node_id(from)
        );
        let fix = "update edge-broker on this gateway to the version that the other one runs";
        self.raise(now, "site.unreadable", text, fix);
    }

    /// Has entries read for followers, one piece at a time. Raft asks anew with each heartbeat and
    /// each append, and would get as many pieces: what is asked for already is left out.
    pub(super) fn want_fetches(&mut self) {
        let Some(raw) = &self.raw else { return };
        for (fetch, context) in raw.store().take_wanted() {
            let mut known = self.fetching.iter();
            let is_known = known.any(|(known, _)| known.from_index == fetch.from_index);
            if is_known || self.fetching.len() == FETCHES_MAX {
                continue;
            }
            if self.fetching.is_empty() {
                self.out.push_back(Output::Fetch(fetch));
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
