//! Sends this gateway's requests to the leader, and returns the responses to the requesters.
//!
//! | Request | If the leader stays silent | If another gateway leads | Response |
//! |---|---|---|---|
//! | `topics` | is sent again | goes there, for 30 s | a message |
//! | `coordinator` | is polled | fails | a message |
//! | `proposals` | is sent again | goes there | the log itself |
//!
//! `table` assigns request ids, retries requests, and holds each response back until this gateway
//! has applied the log as far as the leader had. Proposals share only its retry interval, because
//! they are confirmed in order and `append` stores them.

mod coordinator;
mod proposals;
mod table;
mod topics;

use std::collections::BTreeMap;

use edge_log::TopicId;

pub use self::coordinator::{CALLS_MAX, UNAVAILABLE};
use self::table::RequestTable;
pub use self::table::Requester;
use self::topics::Operation;
pub use self::topics::{TopicOutcome, TopicRequester};
use crate::core::coordinator::Outcome;
use crate::model::{Now, TopicError};

/// The requests of this gateway that the leader has not answered.
pub struct Rpc<T> {
    topics: RequestTable<Operation<T>, Option<TopicId>>,
    /// The outcomes of the core's own `Ensure` requests: the topic name, the time of the request,
    /// and any error.
    ensured: Vec<(String, u64, Option<TopicError>)>,
    calls: RequestTable<T, Outcome>,
    /// The id of the last call from each other gateway, so that no call runs twice or out of order.
    last_calls: BTreeMap<u64, u64>,
    /// When proposals were last submitted or confirmed. The retry interval counts from this time.
    submitted_at_ms: u64,
}

impl<T> Rpc<T> {
    pub fn new(now: Now, boot_count: u64) -> Self {
        Rpc {
            topics: RequestTable::new(0),
            ensured: Vec::new(),
            // Call ids start above all ids that this store used in earlier runs.
            calls: RequestTable::new(boot_count << 40),
            last_calls: BTreeMap::new(),
            submitted_at_ms: now.mono_ms,
        }
    }

    /// Whether an operation on topics or a call to the coordinator is open.
    pub fn has_requests(&self) -> bool {
        !self.topics.open.is_empty() || !self.calls.open.is_empty()
    }
}
