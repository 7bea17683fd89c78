//! The interface by which rules publish. The MQTT door implements it.

use std::pin::Pin;

use bytes::Bytes;
use edge_site::{AppendRequest, TopicError};

use crate::Partial;

/// The client id of a message that a rule publishes is this prefix followed by the rule's name.
pub const RULE_SENDER_PREFIX: &str = "\0rule/";

/// A message that a rule publishes at QoS 1.
#[derive(Clone, Debug, Default)]
pub struct RuleMessage {
    /// The client id stored in the message's record.
    pub sender: Bytes,
    /// The message's MQTT topic.
    pub topic: Bytes,
    /// The message's payload.
    pub payload: Bytes,
    /// The `edge-via` of the rule's input, or empty.
    pub via: Bytes,
    /// The result of [`guarding_inputs`](crate::guarding_inputs).
    pub input_topics: Vec<Bytes>,
    /// The message's retain flag.
    pub retain: bool,
    /// The time at which the rule produced the message.
    pub timestamp_ms: i64,
    /// The own time of the reading that it was made of, or the beginning of its window.
    pub own_time_ms: Option<i64>,
    /// The mark of a partial row.
    pub partial: Option<Partial>,
    /// The message's expiry interval, which counts from the timestamp.
    pub expiry_s: Option<u32>,
}

/// An append that ends when it is committed or refused.
pub type Appending<'a> = Pin<Box<dyn Future<Output = Result<(), TopicError>> + Send + 'a>>;

/// Stores the messages of rules like those of clients.
pub trait Publisher: Send + Sync {
    /// Returns an upper bound on a message's size in a frame, or `None` if the settings forbid the
    /// message.
    fn frame_bytes(&self, message: &RuleMessage) -> Option<usize>;

    /// Adds the messages to `request`, and appends the whole request atomically.
    fn append(&self, messages: Vec<RuleMessage>, request: AppendRequest) -> Appending<'_>;
}
