//! Decides which value of a topic is the newest, where the order of the log does not.
//!
//! ```text
//! _retained   closed, at 12:05 │ open, at 12:00, from a spool │ closed, at 12:05, by the leader
//! retained    closed           │ closed                       │ closed
//! ```
//! Compaction keeps the last record of a topic, and a gateway that starts has only the stamps of
//! the records. So the leader writes the newest message again. `births` decides about wills.

pub(crate) mod births;

use std::collections::BTreeMap;

use edge_site::Stamp;

use crate::digest::Digest;
use crate::position::moment::Moment;

/// A gateway can hear a connection for this long after its client has announced itself at another
/// one, because a kernel retransmits.
const CROSSING_MS: i64 = 10_000;
/// An older birth is not sought, because the newest commands since then would be repeated with it.
const SILENT_MS_MAX: i64 = 120_000;

/// The newest record of a topic in the spool.
pub(crate) struct Spooled {
    pub(crate) proposal: u64,
    pub(crate) since: Moment,
    /// False if the record clears its topic.
    pub(crate) is_message: bool,
    /// The message was published at QoS 0.
    pub(crate) was_live: bool,
    /// If it is a will, the site time at which its connection was last heard.
    pub(crate) heard_ms: Option<i64>,
    pub(crate) stamp: Stamp,
    pub(crate) payload: Digest,
}

impl Spooled {
    /// Whether it will replace the record that the log has.
    pub(crate) fn is_newer_than(&self, logged: Stamp) -> bool {
        !self.stamp.is_older_than(logged)
    }

    pub(crate) fn is_retained_at(&self, moment: Moment) -> bool {
        self.is_message && moment.includes(self.since)
    }

    /// Whether the leader may leave this will out for the record that the log has.
    pub(crate) fn may_yield_to(&self, logged: Stamp) -> bool {
        let since_ms = (self.heard_ms.unwrap_or(0)).max(self.stamp.site_ms - SILENT_MS_MAX);
        logged.gateway != self.stamp.gateway && logged.site_ms + CROSSING_MS > since_ms
    }
}

/// The topics on which the subscribers here may have ended on another message than the retained
/// one. No session knows that, because a message at QoS 0 or a discarded will is among them.
#[derive(Default)]
pub(crate) struct Corrections(BTreeMap<Box<[u8]>, Digest>);

impl Corrections {
    /// Records that the subscribers were sent this payload out of the order of the log.
    pub(crate) fn handle_sent(&mut self, topic: &[u8], payload: Digest) {
        self.0.insert(topic.into(), payload);
    }

    /// Records that they are sent a message which is new now.
    pub(crate) fn handle_newest(&mut self, topic: &[u8]) {
        self.0.remove(topic);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The topics whose value `is_decided`, each with the payload that was sent last. They stay
    /// until they are taken, so that a new message can still make their correction needless.
    pub(crate) fn due(&self, is_decided: impl Fn(&[u8]) -> bool) -> Vec<(Box<[u8]>, Digest)> {
        let due = self.0.iter().filter(|(topic, _)| is_decided(topic));
        Vec::from_iter(due.map(|(topic, payload)| (topic.clone(), *payload)))
    }

    /// Ends the correction of a topic. Returns false if another message has been sent meanwhile.
    pub(crate) fn take(&mut self, topic: &[u8], last_sent: Digest) -> bool {
        self.0.get(topic) == Some(&last_sent) && self.0.remove(topic).is_some()
    }
}
