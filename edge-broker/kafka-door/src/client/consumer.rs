//! The fetch session that a client keeps between its requests.

use std::sync::Arc;

use edge_site::{FetchSession, TopicId};

use crate::budget::Permit;
use crate::read::ReadAhead;

/// The state of a consumer that persists between its requests.
pub struct Consumer {
    pub session: FetchSession<Key>,
    /// The memory permit for the fetch session.
    pub permit: Permit,
    pub ahead: ReadAhead,
}

/// A partition as a request names it: by the name of its topic, or by the id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub name: Option<Arc<str>>,
    pub id: TopicId,
    pub index: i32,
}

impl Consumer {
    pub fn new(permit: Permit) -> Consumer {
        Consumer {
            session: FetchSession::default(),
            permit,
            ahead: ReadAhead::default(),
        }
    }
}
