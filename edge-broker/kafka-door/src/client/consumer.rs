//! The fetch session that a client keeps between its requests.

use std::sync::Arc;

use edge_site::{Awaiting, FetchSession, RationedBy, Site, TopicId, TopicPartition};

use crate::budget::Permit;
use crate::read::ReadAhead;

/// The state of a consumer that persists between its requests.
pub struct Consumer {
    pub session: FetchSession<Key>,
    /// The memory permit for the fetch session.
    pub permit: Permit,
    pub ahead: ReadAhead,
    /// The partitions of its last fetch that waited, in order.
    awaiting: Option<(Arc<[TopicPartition]>, Awaiting)>,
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
            awaiting: None,
        }
    }

    /// Asks for early commits of QoS 0 messages in these partitions. That also holds between two
    /// fetches.
    pub fn await_early_commits(&mut self, site: &Site, partitions: &[TopicPartition]) {
        let mut partitions = partitions.to_vec();
        partitions.sort_unstable();
        partitions.dedup();
        self.awaiting.take_if(|(known, _)| **known != *partitions);
        self.awaiting.get_or_insert_with(|| {
            let partitions = Arc::<[TopicPartition]>::from(partitions);
            let awaited = partitions.clone();
            let awaiting = site.await_early_commits(RationedBy::Site, move |message| {
                awaited.binary_search(&message.partition).is_ok()
            });
            (partitions, awaiting)
        });
    }
}
