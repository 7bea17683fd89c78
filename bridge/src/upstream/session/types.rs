//! The values that pass between the session and its shell.

use std::hash::{DefaultHasher, Hasher};

use bytes::{BufMut, Bytes, BytesMut};
use edge_site::{LossCause, TopicId, TopicPartition};
use uplink::Ms;

use super::evidence::{Cause, Suspicion};
use crate::codec::packet::Publish;
use crate::message::ENTRY_BYTES;
use crate::upstream::place::Place;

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
    Store(Vec<Publish>),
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
    pub(in crate::upstream) place: Place,
    /// The end of the partition when the request was made.
    pub(in crate::upstream) end: i64,
}

/// The result of a read. Offsets that it does not name have nothing for this uplink.
#[derive(Debug, Default)]
pub(in crate::upstream) struct Read {
    pub(in crate::upstream) messages: Vec<Outgoing>,
    /// Records that cannot be decoded, each with the error.
    pub(in crate::upstream) unreadable: Vec<(i64, String)>,
    /// The place behind them.
    pub(in crate::upstream) place: Place,
}

impl Read {
    pub(in crate::upstream) fn ending_at(self, place: Place) -> Read {
        Read { place, ..self }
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
    /// A message of the retained set has none.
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
    /// It was sent at QoS 0.
    Written,
    Expired,
    /// It can never pass, for a fault of its own.
    Unfit(String),
    /// The broker refuses its topic.
    Denied(String),
    /// It keeps failing on a healthy link, and no other message has passed since.
    Suspected(Cause, String),
}

/// The state of the session at the broker that outlives a run of the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::upstream) struct Checkpoint {
    /// The broker has lost its session, and has not got all retained messages since.
    pub(super) is_retained_due: bool,
    /// The broker has not confirmed a subscription to topics that the uplink also sends.
    pub(super) is_unconfirmed: bool,
    /// A broker has accepted a session that it was asked to keep.
    pub(super) had_session: bool,
    /// The filters that the session may be subscribed to.
    pub(super) filters: Vec<Bytes>,
}

/// The filters that fit into this size are stored.
const CHECKPOINT_BYTES_MAX: usize = 60_000;

impl Checkpoint {
    /// Its flags in the order of their stored bits.
    pub(super) fn flags(&self) -> [bool; 3] {
        [self.is_retained_due, self.is_unconfirmed, self.had_session]
    }

    /// The stored form: a byte of flags, then each filter with a NUL after it.
    pub(in crate::upstream) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        let flags = (0..).zip(self.flags()).map(|(bit, on)| u8::from(on) << bit);
        bytes.put_u8(flags.sum());
        for filter in &self.filters {
            if bytes.len() + filter.len() < CHECKPOINT_BYTES_MAX {
                bytes.put_slice(filter);
                bytes.put_u8(0);
            }
        }
        bytes.freeze()
    }

    pub(in crate::upstream) fn decode(bytes: &[u8]) -> Checkpoint {
        let (flags, rest) = bytes.split_first().unwrap_or((&0, &[]));
        let filters = rest
            .split(|byte| *byte == 0)
            .filter(|text| !text.is_empty());
        Checkpoint {
            is_retained_due: flags & 1 != 0,
            is_unconfirmed: flags & 2 != 0,
            had_session: flags & 4 != 0,
            filters: filters.map(Bytes::copy_from_slice).collect(),
        }
    }
}
