//! The types that the parts of the session exchange with each other and with the driver.

use std::hash::{DefaultHasher, Hasher};

use bytes::Bytes;
use edge_site::{LossCause, TopicId, TopicPartition};
use mqtt_door::codec::packet::Publish;
use mqtt_door::message::ENTRY_BYTES;
use uplink::Ms;

use super::checkpoint::Checkpoint;
use crate::position::ReadPosition;

/// An action for the driver to perform.
#[derive(Debug)]
pub(crate) enum Output {
    /// Connect to the address with this index, then call `handle_dialed`.
    Dial(usize),
    /// Close the connection, after an attempt to write these last bytes.
    Close(Bytes),
    /// Read messages from the log, then call `handle_read`.
    Read(ReadRequest),
    /// Read the retained messages whose topics sort after `after`, then call `handle_retained`.
    ReadRetained { number: u64, after: Option<Bytes> },
    /// Copy the records at these offsets to the dead letters, each with its reason, then call
    /// `handle_dead_letters`.
    Letters(TopicPartition, Vec<(i64, String)>),
    /// Store messages from the broker in order, then call `handle_stored`.
    Store(Vec<Incoming>),
    /// Move the cursor to these offsets.
    Progress(Vec<(TopicPartition, i64)>),
    /// Count messages in the ledger.
    Dropped(LossCause, Option<TopicId>, u64),
    /// Store this checkpoint for the next start and the next leader.
    Checkpoint(Checkpoint),
}

/// A topic of the log that the uplink forwards.
#[derive(Clone, Debug)]
pub(crate) struct LocalTopic {
    pub(crate) id: TopicId,
    pub(crate) name: String,
    /// Whether the topic has high priority.
    pub(crate) is_high_priority: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) tp: TopicPartition,
    /// Identifies the request, so that the result of a superseded read can be ignored.
    pub(crate) number: u64,
    pub(crate) position: ReadPosition,
    /// The end of the partition when the request was made.
    pub(crate) end: i64,
}

/// The result of a read. Records that the uplink does not send are omitted.
#[derive(Debug, Default)]
pub(crate) struct Read {
    pub(crate) messages: Vec<Outgoing>,
    /// Records that cannot be decoded, each with the error.
    pub(crate) unreadable: Vec<(i64, String)>,
    /// The position at which the next read starts.
    pub(crate) position: ReadPosition,
}

impl Read {
    pub(crate) fn ending_at(self, position: ReadPosition) -> Read {
        Read { position, ..self }
    }
}

/// One page of the retained messages.
#[derive(Debug, Default)]
pub(crate) struct RetainedPage {
    pub(crate) messages: Vec<Outgoing>,
    /// The topic after which the next page starts, or `None` on the last page.
    pub(crate) rest_after: Option<Bytes>,
}

/// The partition of a message, and the epoch of its topic in the outbox.
pub(super) type Source = (TopicPartition, u64);

/// A message on its way to the broker.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    pub(crate) publish: Publish,
    pub(crate) offset: i64,
    pub(crate) expires_at: Option<Ms>,
    /// When the message exceeds the `age_s_max` of its line. Unlike its expiry, this does not
    /// concern the broker, and spares the newest retained message of a topic.
    pub(crate) too_old_at: Option<Ms>,
    pub(crate) retention: Option<Box<Retention>>,
    /// The number of the resend chunk that the message belongs to, or 0 if there is none.
    pub(super) chunk: u64,
    /// The message's origin in the outbox. `None` for messages of a resend or of the `RetainedSet`.
    pub(super) source: Option<Source>,
    pub(super) suspicion: Suspicion,
}

impl Outgoing {
    pub(crate) fn new(publish: Publish, offset: i64, expires_at: Option<Ms>) -> Self {
        Outgoing {
            publish,
            offset,
            expires_at,
            ..Outgoing::default()
        }
    }

    /// Clears the retain flag.
    pub(super) fn unretain(&mut self) {
        self.publish.retain = false;
        self.retention = None;
    }

    /// Returns the memory that the message uses.
    pub(crate) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.publish.bytes()
    }

    /// Returns a key that is equal for messages with the same topic and retain flag and a similar
    /// size.
    pub(super) fn kind(&self) -> u64 {
        let size = (self.publish.payload.len() >> 8).next_power_of_two() as u64;
        hash(&self.publish.topic) ^ (size << 1) ^ u64::from(self.publish.retain)
    }
}

/// Hashes a topic or a payload, for use in memory only. The result may differ between versions of
/// the program.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// The result of trying to send a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// The message was sent at QoS 0.
    Written,
    Expired,
    /// The broker will never accept the message, because the message itself is at fault.
    Undeliverable(String),
    /// The broker refuses the message's topic.
    Denied(String),
    /// The message keeps failing on a healthy link, and no other message has been accepted since.
    Suspected(Cause, String),
}

/// How a retained message from the log relates to its topic's current local retained value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Freshness {
    #[default]
    Current,
    /// There is a newer value, which the uplink sends as well.
    Superseded,
    /// The topic has no value any more.
    Cleared,
    /// The topic has another value that the uplink does not send, such as one from the broker.
    Replaced,
}

/// Additional state of an outgoing message that was retained locally.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// The local topic of the message.
    pub(crate) topic: Bytes,
    pub(crate) stored_ms: i64,
    pub(crate) freshness: Freshness,
    /// The last frame of the log when `freshness` was determined.
    pub(crate) frame: u64,
}

/// A message that is to be stored locally.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) publish: Publish,
    pub(crate) arrival: Arrival,
}

/// The condition under which an incoming message is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    Always,
    IfChanged,
    /// The message may be part of the broker's replay of retained messages. `connection` is the
    /// start time of its connection, and `subscriptions` is the number of matching subscriptions,
    /// each of which may replay it. If it `may_have_waited` in the broker's queue, the replay may
    /// still follow.
    InReplay {
        connection: Ms,
        subscriptions: u8,
        may_have_waited: bool,
    },
    /// The message is this site's own value, which the broker retains. It replaces only a value
    /// that came from the broker. If the topic has no value, it is stored only if `if_cleared` is
    /// set.
    Own {
        if_cleared: bool,
    },
}

/// How the broker rejects a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The broker refuses the topic as invalid or not authorised.
    Denied,
    /// The broker closes the connection, ignores the message, or gives an unspecified error.
    Unknown,
    /// The broker returns 0x83, which many brokers use when they or the topic's queue are busy.
    Busy,
}

/// The evidence that a message is the cause of failures (see `evidence`).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Suspicion {
    /// The message is sent alone, after an answered ping.
    pub(super) is_alone: bool,
    /// The message is sent out of order, only to test whether the broker accepts any message.
    pub(super) is_probe: bool,
    pub(super) has_failed_as_probe: bool,
    /// The operator has asked to give the message up if it fails again.
    pub(super) is_skipped: bool,
    /// How the message has kept failing.
    pub(super) cause: Option<Cause>,
    /// The number of other messages that were accepted between its failures.
    pub(super) passes: u8,
    /// Whether no other message has been accepted since this one was last held back.
    pub(super) awaits_pass: bool,
    /// The number of times that the connection closed after the message was sent.
    pub(super) closes: u8,
    /// The number of failures that count against the message, such as closes after a similar delay.
    pub(super) strikes: u8,
    /// The number of unspecific error codes that the broker has returned for the message.
    pub(super) codes: u8,
    /// The failures since the rest of the evidence against the message was complete.
    pub(super) last_tries: u8,
    /// The delay between sending the message and the last close.
    pub(super) close_ms: Ms,
    pub(super) first_code_at: Ms,
}
