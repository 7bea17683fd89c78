//! The retained messages that the client of a persistent session still lacks.
//!
//! The log only stores which subscriptions await theirs. How far they have come is kept in memory,
//! so after a restart, or at another gateway, they begin again.

use bytes::Bytes;
use edge_site::heap::block_bytes;

use super::{Subscription, text_bytes};

/// A subscription whose retained messages have not all been delivered.
#[derive(Debug)]
pub(crate) struct WantedRetained {
    pub(crate) subscription: Subscription,
    /// The frame after which the subscription was made.
    pub(crate) since: u64,
    /// Whether an earlier connection began to send them. If any are left, a [`RetainedRest`] has
    /// them.
    pub(crate) is_begun: bool,
}

impl WantedRetained {
    pub(crate) fn new(subscription: Subscription, since: u64) -> WantedRetained {
        WantedRetained {
            subscription,
            since,
            is_begun: false,
        }
    }
}

/// What was left of a subscription's retained messages when a connection ended.
#[derive(Debug)]
pub(crate) struct RetainedRest {
    pub(crate) subscription: Subscription,
    /// The frame after which the subscription was made.
    pub(crate) since: u64,
    /// The topics that were found and not acknowledged, each with its message's offset in the log.
    pub(crate) found: Vec<(Bytes, Option<i64>)>,
    /// The topic after which the search goes on, or `None` if it is complete.
    pub(crate) after: Option<Bytes>,
}

impl RetainedRest {
    pub(super) fn heap_bytes(&self) -> usize {
        let topics = self.found.iter().map(|(topic, _)| topic).chain(&self.after);
        let texts: usize = topics.map(|topic| text_bytes(topic)).sum();
        texts + block_bytes(self.found.capacity() * size_of::<(Bytes, Option<i64>)>())
    }
}
