//! The memory that a session takes, whether its client is connected or away.
//!
//! A filter is in up to three places, and each place charges its own copy: the session, the tree of
//! all subscriptions, and the state of the site if the session is persistent.

use bytes::Bytes;
use edge_site::heap::{block_bytes, table_bytes};

use super::{Mark, RetainedRest, Session, Subscription, WantedRetained};
use crate::codec::packet::Will;

/// The estimated memory of a new filter in the session and the subscription tree. Like the
/// estimates below, it excludes the filter's text.
const SUBSCRIPTION_BYTES: usize = 450;
/// The estimated memory of a filter's entry in the site's state.
const STORED_BYTES: usize = 150;
/// The estimated memory of a new shared subscription group.
const GROUP_BYTES: usize = 3000;

impl Session {
    /// The heap memory of the session.
    pub(crate) fn heap_bytes(&self) -> usize {
        let lists = block_bytes(self.shared.capacity() * size_of::<Subscription>())
            + block_bytes(self.wants_retained.capacity() * size_of::<WantedRetained>())
            + block_bytes(self.retained_rests.capacity() * size_of::<RetainedRest>());
        let rests = self.retained_rests.iter().map(RetainedRest::heap_bytes);
        let tables = table_bytes::<Bytes>(self.filters.capacity())
            + table_bytes::<(u16, Mark)>(self.marks.capacity());
        let texts = text_bytes(&self.client_id) + self.will_bytes + self.subscription_bytes;
        let repeats = self.repeats.as_ref().map_or(0, |it| it.held_bytes());
        lists + rests.sum::<usize>() + tables + texts + self.outbox.held_bytes() + repeats
    }

    /// Estimates the memory that subscribing to a filter needs, which is 0 if the session already
    /// has it.
    pub(crate) fn cost_of(&self, filter: &[u8]) -> usize {
        if self.filters.contains(filter) {
            return 0;
        }
        let (is_persistent, is_shared) = (self.is_persistent(), filter.starts_with(b"$share/"));
        (SUBSCRIPTION_BYTES + 2 * filter.len())
            + usize::from(is_persistent) * (STORED_BYTES + filter.len())
            + usize::from(is_shared) * (GROUP_BYTES + 3 * filter.len())
    }

    /// Frees the spare capacity of the collections.
    pub(crate) fn shrink(&mut self) {
        self.filters.shrink_to_fit();
        self.marks.shrink_to_fit();
        self.shared.shrink_to_fit();
        self.wants_retained.shrink_to_fit();
    }
}

/// The memory of a string in its own `Bytes` allocation, including the reference count.
pub(crate) fn text_bytes(text: &[u8]) -> usize {
    block_bytes(text.len()) + block_bytes(3 * size_of::<usize>())
}

/// The heap memory of a will.
pub(crate) fn will_bytes(will: &Will) -> usize {
    let owner = will.owner.as_ref().map_or(0, |owner| owner.as_str().len());
    will.publish.bytes() + 2 * text_bytes(b"") + owner
}
