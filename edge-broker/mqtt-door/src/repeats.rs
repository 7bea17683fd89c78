//! The requests of sessions that may be owed the newest messages of some topics, and the answers.
//!
//! `delivery::newest` serves the requests.

use std::collections::HashMap;

use edge_site::LogPosition;
use edge_site::state::Resent;
use smol::channel::Sender;

use crate::digest::Digest;
use crate::separation::session::PendingRepeat;

/// The requests that wait for a pass over the log. A connection has one at most.
#[derive(Default)]
pub(crate) struct SearchRequests {
    pub(crate) requests: Vec<SearchRequest>,
    pub(crate) is_searching: bool,
}

pub(crate) struct SearchRequest {
    pub(crate) session: u64,
    /// The pending repeats, by topic.
    pub(crate) pending: Vec<(Digest, PendingRepeat)>,
    /// Resent messages whose topics are wanted, and the frame at which to begin.
    pub(crate) resent: Option<(Resent, u64)>,
    pub(crate) answer: Sender<Findings>,
}

/// The answer to a request.
#[derive(Default)]
pub(crate) struct Findings {
    /// Each pending repeat, with the position of the message that the client is owed.
    pub(crate) pending: Vec<(RepeatId, Option<LogPosition>)>,
    pub(crate) resent: Option<ResentTopics>,
}

/// Names one pending repeat of a session.
#[derive(Clone, Copy)]
pub(crate) struct RepeatId {
    pub(crate) topic: Digest,
    pub(crate) number: u64,
}

/// The topics of resent messages.
pub(crate) struct ResentTopics {
    pub(crate) noted_in: u64,
    /// For each topic, the first frame that can have its newest message.
    pub(crate) topics: HashMap<Digest, u64>,
    /// The frame at which the search has to go on, because it has found too many.
    pub(crate) unread_from: Option<u64>,
}
