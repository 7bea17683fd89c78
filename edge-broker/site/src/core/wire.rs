//! Encodes and decodes the messages between gateways.
//!
//! Raft's protobuf encoding is not used, because a Raft message is only a dozen numbers and its
//! entries. The bytes of entries and proposals are not inspected, and decoding does not copy them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{TopicId, TopicPartition};
use raft::eraftpb::{Entry, MessageType};
use serde::{Deserialize, Serialize};

use crate::core::coordinator::{Call, Outcome};
use crate::core::{Hello, Message, PeerMessage, SiteOp};
use crate::model::{Member, Raw, TopicError};

/// The wire format of a `PeerMessage`. New variants must be added at the end.
#[derive(Serialize, Deserialize)]
enum Form<'a> {
    Hello(Hello),
    Raft(#[serde(borrow)] RaftForm<'a>),
    HandIn(u64, #[serde(borrow)] Raw<'a>),
    Taken(u64, u64),
    Ask(u64, SiteOp),
    Answered(u64, u64, Result<Option<TopicId>, TopicError>),
    Gateways(u64, BTreeMap<u64, Member>),
    Starts(BTreeMap<TopicPartition, i64>),
    Call(u64, u64, Option<Call>),
    Replied(u64, u64, Outcome),
    Stopping(u64, bool),
    NoReferee,
}

#[derive(Serialize, Deserialize)]
struct RaftForm<'a> {
    kind: u8,
    from: u64,
    to: u64,
    term: u64,
    log_term: u64,
    index: u64,
    commit: u64,
    commit_term: u64,
    reject: bool,
    reject_hint: u64,
    request_snapshot: u64,
    priority: i64,
    #[serde(borrow)]
    context: Raw<'a>,
    /// The index, term and data of each entry.
    #[serde(borrow)]
    entries: Vec<(u64, u64, Raw<'a>)>,
}

impl PeerMessage {
    /// Encodes the message for sending to another gateway.
    pub fn encode(&self) -> Bytes {
        let form = match self {
            PeerMessage::Hello(hello) => Form::Hello(hello.clone()),
            PeerMessage::Raft(message) => Form::Raft(raft_form(message)),
            PeerMessage::HandIn { after, proposal } => Form::HandIn(*after, raw(proposal)),
            PeerMessage::Taken { term, number } => Form::Taken(*term, *number),
            PeerMessage::Starts(starts) => Form::Starts(starts.clone()),
            PeerMessage::Gateways {
                changed_index,
                list,
            } => Form::Gateways(*changed_index, list.clone()),
            PeerMessage::Call { id, term, call } => Form::Call(*id, *term, call.clone()),
            PeerMessage::Replied { id, index, outcome } => {
                Form::Replied(*id, *index, outcome.clone())
            }
            PeerMessage::Stopping { boot_count, leaves } => Form::Stopping(*boot_count, *leaves),
            PeerMessage::NoReferee => Form::NoReferee,
            PeerMessage::Ask { id, op } => Form::Ask(*id, op.clone()),
            PeerMessage::Answered { id, index, outcome } => {
                Form::Answered(*id, *index, outcome.clone())
            }
        };
        // Serialising plain data into memory fails only on a bug of ours.
        let out = postcard::to_vec(&form).unwrap_or_default();
        assert!(!out.is_empty(), "a message can be encoded");
        out.into()
    }

    /// Decodes a message. Returns `None` if it is incomplete or needs a later version of the
    /// program.
    pub fn decode(bytes: &Bytes) -> Option<PeerMessage> {
        let (form, rest) = postcard::take_from_bytes::<Form<'_>>(bytes).ok()?;
        // A later version may append fields to `Hello`. Such a heartbeat must still be accepted,
        // because a site is updated one gateway at a time.
        if !rest.is_empty() && !matches!(form, Form::Hello(_)) {
            return None;
        }
        Some(match form {
            Form::Hello(hello) => PeerMessage::Hello(hello),
            Form::Raft(form) => PeerMessage::Raft(raft_message(bytes, &form)?),
            Form::HandIn(after, proposal) => PeerMessage::HandIn {
                after,
                proposal: part(bytes, &proposal),
            },
            Form::Taken(term, number) => PeerMessage::Taken { term, number },
            Form::Starts(starts) => PeerMessage::Starts(starts),
            Form::Gateways(changed_index, list) => PeerMessage::Gateways {
                changed_index,
                list,
            },
            Form::Call(id, term, call) => PeerMessage::Call { id, term, call },
            Form::Replied(id, index, outcome) => PeerMessage::Replied { id, index, outcome },
            Form::Stopping(boot_count, leaves) => PeerMessage::Stopping { boot_count, leaves },
            Form::NoReferee => PeerMessage::NoReferee,
            Form::Ask(id, op) => PeerMessage::Ask { id, op },
            Form::Answered(id, index, outcome) => PeerMessage::Answered { id, index, outcome },
        })
    }
}

fn raft_form(message: &Message) -> RaftForm<'_> {
    let entries = message.entries.iter();
    let entries = entries.map(|entry| (entry.index, entry.term, raw(&entry.data)));
    RaftForm {
        kind: message.get_msg_type() as u8,
        from: message.from,
        to: message.to,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        priority: message.priority,
        context: raw(&message.context),
        entries: entries.collect(),
    }
}

/// The types of Raft message that gateways exchange.
const KINDS: [MessageType; 9] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

fn raft_message(bytes: &Bytes, form: &RaftForm<'_>) -> Option<Message> {
    let kind = KINDS.into_iter().find(|kind| *kind as u8 == form.kind)?;
    let entries = form.entries.iter().map(|(index, term, data)| Entry {
        index: *index,
        term: *term,
        data: part(bytes, data),
        ..Default::default()
    });
    let mut message = Message {
        from: form.from,
        to: form.to,
        term: form.term,
        log_term: form.log_term,
        index: form.index,
        commit: form.commit,
        commit_term: form.commit_term,
        reject: form.reject,
        reject_hint: form.reject_hint,
        request_snapshot: form.request_snapshot,
        priority: form.priority,
        context: part(bytes, &form.context),
        entries: entries.collect::<Vec<_>>().into(),
        ..Default::default()
    };
    message.set_msg_type(kind);
    Some(message)
}

fn raw(bytes: &Bytes) -> Raw<'_> {
    Raw(Cow::Borrowed(bytes))
}

/// Returns `part` as a slice of `whole`, without copying if it was borrowed.
fn part(whole: &Bytes, part: &Raw<'_>) -> Bytes {
    match &part.0 {
        Cow::Borrowed(part) => whole.slice_ref(part),
        Cow::Owned(part) => Bytes::copy_from_slice(part),
    }
}

#[cfg(test)]
mod tests;
