//! The part of the core that sends requests to the leader, and that answers those who made them.
//!
//! | Request | If the leader stays silent | If another gateway leads | Response |
//! |---|---|---|---|
//! | `topics` | is sent again | goes there, for 30 s | a message |
//! | `coordinator` | is asked after | fails | a message |
//! | `proposals` | is sent again | goes there | the log itself |
//!
//! `table` has the mechanism: numbers, retries, and responses that wait until this gateway has
//! applied what the leader had. Proposals share only its retry time, because they are confirmed in
//! order and kept by `append`.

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
    /// Outcomes of the core's own requests for topics: the name, when it asked, and the error.
    ensured: Vec<(String, u64, Option<TopicError>)>,
    calls: RequestTable<T, Outcome>,
    /// The last call of each other gateway: none is carried out twice, or after a later one.
    last_calls: BTreeMap<u64, u64>,
    /// When the leader last confirmed a proposal, or got it.
    submitted_at_ms: u64,
}

impl<T> Rpc<T> {
    pub fn new(now: Now, boot_count: u64) -> Self {
        Rpc {
            topics: RequestTable::new(0),
            ensured: Vec::new(),
            // The numbers of calls begin after all that this store ever gave.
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
