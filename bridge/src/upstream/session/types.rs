//! The values that pass between the parts of the session, and to its shell.

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;
use edge_site::{LossCause, TopicId, TopicPartition};
use uplink::Ms;

use super::checkpoint::Checkpoint;
use crate::codec::packet::Publish;
use crate::message::ENTRY_BYTES;
use crate::upstream::position::ReadPosition;

/// Work for the shell.
#[derive(Debug)]
pub(in crate::upstream) enum Output {
    /// Open a connection to the address with this number, and answer by `handle_dialed`.
    Dial(usize),
    /// Close the connection, after an attempt to write these last bytes.
    Close(Bytes),
    /// Read messages from the log, and answer by `handle_read`.
    Read(ReadRequest),
    /// Read retained messages whose topics come after this one, and answer by `handle_retained`.
    ReadRetained { number: u64, after: Option<Bytes> },
    /// Copy records to the dead letters, each with its reason, and answer by `handle_letters`.
    Letters(TopicPartition, Vec<(i64, String)>),
    /// Store messages from the broker, in their order, and answer by `handle_stored`.
    Store(Vec<Incoming>),
    /// Move the cursor to these offsets.
    Progress(Vec<(TopicPartition, i64)>),
    /// Count messages in the ledger.
    Dropped(LossCause, Option<TopicId>, u64),
    /// Keep this for the next start, and for the next leader.
    Checkpoint(Checkpoint),
}

/// A topic of the log that the uplink takes.
#[derive(Clone, Debug)]
pub(in crate::upstream) struct LocalTopic {
    pub(in crate::upstream) id: TopicId,
    pub(in crate::upstream) name: String,
    pub(in crate::upstream) is_high: bool,
}

#[derive(Clone, Debug)]
pub(in crate::upstream) struct ReadRequest {
    pub(in crate::upstream) tp: TopicPartition,
    pub(in crate::upstream) number: u64,
    pub(in crate::upstream) position: ReadPosition,
    /// The end of the partition when the request was made.
    pub(in crate::upstream) end: i64,
}

/// The result of a read. Offsets that it does not name have nothing for this uplink.
#[derive(Debug, Default)]
pub(in crate::upstream) struct Read {
    pub(in crate::upstream) messages: Vec<Outgoing>,
    /// Records that cannot be decoded, each with the error.
    pub(in crate::upstream) unreadable: Vec<(i64, String)>,
    /// The position after them.
    pub(in crate::upstream) position: ReadPosition,
}

impl Read {
    pub(in crate::upstream) fn ending_at(self, position: ReadPosition) -> Read {
        Read { position, ..self }
    }
}

/// Some of the retained messages.
#[derive(Debug, Default)]
pub(in crate::upstream) struct RetainedPage {
    pub(in crate::upstream) messages: Vec<Outgoing>,
    /// The topic after which the others come, if there are more.
    pub(in crate::upstream) rest_after: Option<Bytes>,
}

/// The partition of a message, and the epoch of its topic in the outbox.
pub(super) type Source = (TopicPartition, u64);

/// A message on its way to the broker.
#[derive(Debug, Default)]
pub(in crate::upstream) struct Outgoing {
    pub(in crate::upstream) publish: Publish,
    pub(in crate::upstream) offset: i64,
    pub(in crate::upstream) expires_at: Option<Ms>,
    pub(in crate::upstream) retention: Option<Box<Retention>>,
    /// The number of its chunk if it is sent again on request, or else 0.
    pub(super) chunk: u64,
    /// Such a message has none, and neither has one of the retained set.
    pub(super) source: Option<Source>,
    pub(super) suspicion: Suspicion,
}

impl Outgoing {
    pub(in crate::upstream) fn new(publish: Publish, offset: i64, expires_at: Option<Ms>) -> Self {
        Outgoing {
            publish,
            offset,
            expires_at,
            ..Outgoing::default()
        }
    }

    /// Takes its retain flag off.
    pub(super) fn unretain(&mut self) {
        self.publish.retain = false;
        self.retention = None;
    }

    /// The memory that it takes.
    pub(in crate::upstream) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.publish.bytes()
    }

    /// A number that is equal for messages with the same topic and flag, and about the same size.
    pub(super) fn kind(&self) -> u64 {
        let size = (self.publish.payload.len() >> 8).next_power_of_two() as u64;
        hash(&self.publish.topic) ^ (size << 1) ^ u64::from(self.publish.retain)
    }
}

/// Stands for a topic or a payload in memory. It may differ in another version of the program.
pub(in crate::upstream) fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// The end of a message's way.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// The message was sent at QoS 0.
    Written,
    Expired,
    /// The message can never pass, for a fault of its own.
    Unfit(String),
    /// The broker refuses its topic.
    Denied(String),
    /// The message keeps failing on a healthy link, and no other message has passed since.
    Suspected(Cause, String),
}

/// A retained message of the log, compared with the retained message of its topic here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::upstream) enum Freshness {
    #[default]
    Current,
    /// There is a newer value, which the uplink sends as well.
    Superseded,
    /// The topic has no value any more.
    Cleared,
    /// The topic has another value that the uplink does not send, such as one from the broker.
    Replaced,
}

/// The facts about an outgoing message that was retained here.
#[derive(Debug, Default)]
pub(in crate::upstream) struct Retention {
    /// The local topic of the message.
    pub(in crate::upstream) topic: Bytes,
    pub(in crate::upstream) stored_ms: i64,
    pub(in crate::upstream) freshness: Freshness,
    /// The last frame of the log when its freshness was found.
    pub(in crate::upstream) frame: u64,
}

/// A message that is to be stored here.
#[derive(Debug)]
pub(in crate::upstream) struct Incoming {
    pub(in crate::upstream) publish: Publish,
    pub(in crate::upstream) arrival: Arrival,
}

/// The condition under which it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::upstream) enum Arrival {
    Always,
    IfChanged,
    /// The message may be replayed on the connection that began at this time, by so many
    /// subscriptions. If it `may_have_waited` in the broker's queue, the replay may also follow it.
    InReplay {
        connection: Ms,
        subscriptions: u8,
        may_have_waited: bool,
    },
    /// The message is a value from here that the broker retains. It replaces only one from the
    /// broker.
    Own {
        if_cleared: bool,
    },
}

/// The way in which the broker does not take a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The broker refuses the topic, for its name or for lack of a right.
    Denied,
    /// The broker closes the connection, ignores the message, or gives an unspecified error.
    Unknown,
    /// The broker answers 0x83, with which many brokers say that they or the topic's queue are
    /// busy.
    Busy,
}

/// The evidence against one message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Suspicion {
    /// The message is sent alone, after an answered ping.
    pub(super) is_alone: bool,
    /// The message is sent ahead of its turn, only to see whether the broker takes any message.
    pub(super) is_probe: bool,
    pub(super) has_failed_as_probe: bool,
    /// The operator wants it given up if it fails again.
    pub(super) is_skipped: bool,
    /// The way in which it has kept failing, and the messages that have passed in between.
    pub(super) cause: Option<Cause>,
    pub(super) passes: u8,
    /// Whether no other message has passed since it was last held back.
    pub(super) awaits_pass: bool,
    pub(super) closes: u8,
    pub(super) strikes: u8,
    pub(super) codes: u8,
    /// The failures since the rest of the evidence against the message was complete.
    pub(super) last_tries: u8,
    /// The time from sending it to the last close.
    pub(super) close_ms: Ms,
    pub(super) first_code_at: Ms,
}
