//! Finds the retained values that were set or cleared in the frames which a subscription skips,
//! because its gateway had missed them.

use std::sync::Arc;

use bytes::Bytes;

use super::{Entry, Moment, Page, PageLimits, RetainedIndex, Source};
use crate::message::Message;

/// The last frame before the skipped ones, and the start of the subscription.
type Skipped = (u64, Moment);

impl RetainedIndex {
    /// Like `page`, for only the topics that have changed in the skipped frames.
    pub(crate) fn page_of_changes(
        &self,
        filter: &[u8],
        skipped: Skipped,
        after: Option<&Bytes>,
        limits: &PageLimits,
    ) -> Page {
        let change_of = |topic: &[u8], entry: &Entry| self.change_of(topic, entry, skipped);
        self.page_by(filter, after, limits, change_of)
    }

    /// Like `find`, if the topic has changed in the skipped frames and not since. A topic that was
    /// cleared gives an empty message.
    pub(crate) fn find_change(&self, topic: &[u8], skipped: Skipped) -> Option<Source> {
        self.change_of(topic, self.entries.get(topic)?, skipped)
    }

    fn change_of(&self, topic: &[u8], entry: &Entry, (from, start): Skipped) -> Option<Source> {
        let logged = entry.logged.as_ref()?;
        // The client has had a message that was visible before it was logged. But if that came from
        // the spool after the subscription, the log may have taken it over before it was sent.
        let is_from_log = match logged.frames_in_spool {
            0 => logged.since.live == 0,
            _ => logged.since.live > start.live,
        };
        let is_skipped = is_from_log && (from + 1..=start.frame).contains(&logged.frame());
        let spooled = self.spooled.get(topic);
        let is_replaced = entry.ahead(self.append).is_some()
            || self.in_memory.contains_key(topic)
            || spooled.is_some_and(|one| one.is_newer_than(logged.stamp()));
        if !is_skipped || is_replaced {
            return None;
        }
        if logged.is_message {
            return Some(Source::Logged(logged.offset));
        }
        Some(Source::Memory(Arc::new(Message::clearing(topic))))
    }
}
