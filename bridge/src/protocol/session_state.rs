//! Session state (MQTT 5 §4.1): the part of a client's state that may outlive its connection.
//!
//! ```text
//! Session        filters, ids at QoS 2, messages in flight, will     plain values, may be kept
//! Protocol       aliases, bytes to send, keep-alive, limits          ends with the socket
//! ```
//! Most sessions end with their connection. A *persistent* one waits for its client, and is in the
//! log of the site, too: `SessionStore` has it until the client comes back, also after a power cut.
//!
//! Each message in flight keeps its position in the log. Of a persistent session the packet id
//! follows from that position, so the same message has the same id after a power cut: a client that
//! has it at QoS 2 does not take it for a new one. If another message has the id just then, the
//! later one waits.
//!
//! ```text
//! sent              7: frame 20    8: frame 20    9: frame 23
//! acknowledged 8    7: frame 20                   9: frame 23     the cursor stays at frame 20
//! acknowledged 7                                  9: frame 23     the cursor is at frame 23
//! ```
//!
//! Pure: the packets themselves are handled by `protocol`.

mod memory;
mod outbox;

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use door::accounts::Access;
use door::filter_matches;
use door::rights::{Action, Resource, Rights};
use edge_site::{LogPosition, LossCause};

pub(crate) use self::memory::{text_bytes, will_bytes};
pub(crate) use self::outbox::{Outbox, Progress, Receipt, Sending};
use crate::codec::packet::{QoS, RetainHandling, SubscribeFilter, Will};
use crate::message::Message;

/// A subscription as it was granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub(crate) filter: SubscribeFilter,
    pub(crate) subscription_id: Option<u32>,
    pub(crate) is_new: bool,
}

impl Subscription {
    /// Whether the filter is `$share/NAME/FILTER`.
    pub(crate) fn is_shared(&self) -> bool {
        self.filter.filter.starts_with(b"$share/")
    }

    /// Whether its retained messages are sent.
    pub(crate) fn wants_retained(&self) -> bool {
        match self.filter.retain_handling {
            // §4.8.2: they would come to one client of the group.
            _ if self.is_shared() => false,
            RetainHandling::Always => true,
            RetainHandling::IfNew => self.is_new,
            RetainHandling::Never => false,
        }
    }
}

/// A message that came from the client at QoS 2 and that it has not released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The message is being stored.
    Storing,
    /// The message is stored, and the client knows.
    Stored,
    /// The client released it; a persistent session says so in the log first.
    Releasing,
}

/// Messages of a shared subscription come at QoS 1 at most: which client of the group has one at
/// QoS 2 nobody could say after a power cut.
pub(crate) const GROUP_QOS: QoS = QoS::AtLeastOnce;

/// Messages of one group that a client may have at once, so that the others get their share.
pub(crate) const GROUP_WINDOW: usize = 16;

/// Things of a client that outlive its connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) client_id: Bytes,
    /// How long it is kept without a connection. 0 means that it ends with the connection.
    pub(crate) expiry_s: u32,
    /// A DISCONNECT has changed that time, and the log does not know yet.
    pub(crate) has_new_expiry: bool,
    /// Rights of its client; none until one logged in since the start of the gateway.
    pub(crate) access: Option<Access>,
    /// Rights of the user whose session this was, if the client of another user has taken it.
    pub(crate) taken_from: Option<Box<Rights>>,
    /// The operator ended it while its client was connected.
    pub(crate) is_deleted: bool,
    /// The leader of the site checks its messages at QoS 2 and its will. The log may then have
    /// packet ids that `marks` lacks.
    pub(crate) is_fenced: bool,
    will: Option<Will>,
    will_bytes: usize,
    filters: HashSet<Bytes>,
    /// Bytes of all filters.
    filter_bytes: usize,
    /// Memory that the texts of the filters take.
    subscription_bytes: usize,
    /// Shared subscriptions, which are among the filters, too.
    pub(crate) shared: Vec<Subscription>,
    /// By packet id.
    pub(crate) marks: HashMap<u16, Mark>,
    /// Messages on their way to the client.
    pub(crate) outbox: Outbox,
    /// Subscriptions whose retained messages are not all with the client, and the frame after which
    /// they were made. Of a persistent session only.
    pub(crate) wants_retained: Vec<(Subscription, u64)>,
}

/// Looking at so many filters is faster than asking the tree.
const FILTERS_LOOKED_AT: usize = 8;

impl Session {
    /// A session of a client that has nothing here yet.
    pub(crate) fn new(client_id: Bytes, expiry_s: u32) -> Session {
        Session {
            client_id,
            expiry_s,
            outbox: Outbox::new(expiry_s > 0),
            ..Session::default()
        }
    }

    /// Records that a connection in a site has claimed the session. Until the log has confirmed
    /// that, its packet ids may be out of date, so the leader alone decides which messages at QoS 2
    /// are repeats.
    pub(crate) fn handle_claimed(&mut self, has_epochs: bool, is_confirmed: bool) {
        let is_on_hold = has_epochs && !is_confirmed && self.was_persistent();
        self.is_fenced = has_epochs;
        self.outbox.set_on_hold(is_on_hold);
        if is_on_hold {
            self.marks.clear();
        }
    }

    /// Whether the session outlives its connection.
    pub(crate) fn is_persistent(&self) -> bool {
        self.expiry_s > 0
    }

    /// Why messages are dropped that wait for it when it ends with its connection.
    pub(crate) fn cause_of_end(&self) -> LossCause {
        match self.is_deleted {
            true => LossCause::SessionDeleted,
            false if self.taken_from.is_some() => LossCause::SessionTaken,
            false => LossCause::SessionExpired,
        }
    }

    /// Replaces the rights of the client and of its will.
    pub(crate) fn set_access(&mut self, access: Access) {
        if let Some(will) = &mut self.will {
            will.owner = Some(door::accounts::Identity::of(&access));
        }
        self.access = Some(access);
    }

    /// Sets the client's will, replacing an earlier one.
    pub(crate) fn set_will(&mut self, will: Option<Will>) {
        // A copy: the slices would keep all that was read with the CONNECT.
        self.will = will.map(|will| Will {
            publish: will.publish.unpinned(),
            ..will
        });
        self.will_bytes = self.will.as_ref().map_or(0, will_bytes);
    }

    /// Whether the session waited for its client before, or may wait for it after this connection.
    pub(crate) fn was_persistent(&self) -> bool {
        self.outbox.is_persistent()
    }

    /// The will, if it is due when the client is away for so long; once.
    pub(crate) fn take_will_after(&mut self, away_s: u64) -> Option<Will> {
        let is_due = |will: &Will| !self.is_persistent() || u64::from(will.delay_s) <= away_s;
        match self.will.as_ref().is_some_and(is_due) {
            true => self.take_will(),
            false => None,
        }
    }

    /// Whether the session has a will that waits for some time after the connection.
    pub(crate) fn delays_will(&self) -> bool {
        self.is_persistent() && self.will.as_ref().is_some_and(|will| will.delay_s > 0)
    }

    /// The topic of its will, if that is retained.
    pub(crate) fn retained_will_topic(&self) -> Option<&[u8]> {
        let publish = &self.will.as_ref()?.publish;
        publish.retain.then_some(&publish.topic[..])
    }

    /// The will; once. Its right is checked when it is sent.
    pub(crate) fn take_will(&mut self) -> Option<Will> {
        self.will_bytes = 0;
        self.will.take()
    }

    /// Whether its client may publish to a topic.
    pub(crate) fn may_publish(&self, topic: &[u8]) -> bool {
        self.allows(Action::Write, Resource::Topic(topic))
    }

    /// Whether its client may get a message.
    pub(crate) fn may_read(&self, message: &Message) -> bool {
        let is_open = |topic| self.allows(Action::Read, Resource::Records(topic));
        self.allows(Action::Read, Resource::Topic(&message.publish.topic))
            && (message.publish.properties.is_none() || message.input_topics().all(is_open))
    }

    /// Whether its client may subscribe to a filter.
    pub(crate) fn may_subscribe(&self, filter: &[u8]) -> bool {
        self.is_told_nothing() || self.allows(Action::Read, Resource::Filter(filter))
    }

    #[inline(always)]
    fn allows(&self, action: Action, resource: Resource<'_>) -> bool {
        let access = self.access.as_ref();
        access.is_none_or(|access| access.allows(action, resource))
    }

    /// Why a message that its client may not read is dropped.
    pub(crate) fn cause_of_denial(&self, topic: &[u8]) -> LossCause {
        let could_read = |rights: &Rights| rights.allows(Action::Read, Resource::Topic(topic));
        match self.taken_from.as_deref().is_some_and(could_read) {
            true => LossCause::SessionTaken,
            false => LossCause::ReadDenied,
        }
    }

    /// Whether its client is told nothing of what it has no right to.
    pub(crate) fn is_told_nothing(&self) -> bool {
        self.access
            .as_ref()
            .is_some_and(|access| access.are_silent())
    }

    /// Adds a filter; says whether it is new.
    pub(crate) fn subscribe(&mut self, filter: &Bytes) -> bool {
        let is_new = self.filters.insert(filter.clone());
        if is_new {
            self.filter_bytes += filter.len();
            self.subscription_bytes += text_bytes(filter);
        }
        is_new
    }

    /// Remembers how a client takes part in a group.
    pub(crate) fn share(&mut self, subscription: &Subscription) {
        let filter = &subscription.filter.filter;
        self.shared.retain(|one| one.filter.filter != *filter);
        self.shared.push(subscription.clone());
    }

    /// Removes a filter; says whether it was there.
    pub(crate) fn unsubscribe(&mut self, filter: &Bytes) -> bool {
        let was_there = self.filters.remove(filter);
        if was_there {
            self.filter_bytes -= filter.len();
            self.subscription_bytes -= text_bytes(filter);
            if self.filters.len() <= self.filters.capacity() / 4 {
                self.shrink();
            }
            self.shared.retain(|one| one.filter.filter != *filter);
            self.wants_retained
                .retain(|(one, _)| one.filter.filter != *filter);
        }
        was_there
    }

    /// Filters subscribed to.
    pub(crate) fn filters(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.filters.iter()
    }

    /// False means that no filter is for this topic. A quick look: with many filters it is always
    /// true.
    pub(crate) fn may_want(&self, topic: &[u8]) -> bool {
        let mut filters = self.filters.iter();
        filters.len() > FILTERS_LOOKED_AT || filters.any(|filter| filter_matches(filter, topic))
    }

    /// The number and the bytes of all filters once this one is among them.
    pub(crate) fn filters_with(&self, filter: &Bytes) -> (usize, usize) {
        match self.filters.contains(filter) {
            true => (self.filters.len(), self.filter_bytes),
            false => (self.filters.len() + 1, self.filter_bytes + filter.len()),
        }
    }

    /// Forgets all subscriptions.
    pub(crate) fn unsubscribe_all(&mut self) {
        self.filters = HashSet::new();
        (self.filter_bytes, self.subscription_bytes) = (0, 0);
    }

    /// Messages at QoS 2 that the client has not released: they count as long as it may send no
    /// other in their place (MQTT 5 §4.9).
    pub(crate) fn unreleased(&self) -> usize {
        let known = self.marks.values().filter(|mark| **mark != Mark::Storing);
        known.count()
    }

    /// The oldest frame of the log with something that the client has not acknowledged.
    pub(crate) fn cursor(&self) -> Option<LogPosition> {
        self.outbox.cursor()
    }

    /// Parks the session after its connection has ended. Messages in flight are sent again on the
    /// next one.
    pub(crate) fn park(&mut self) {
        self.outbox.park();
        self.taken_from = None;
        self.shrink();
        // Stored or not, the client says it again.
        for mark in self
            .marks
            .values_mut()
            .filter(|mark| **mark == Mark::Releasing)
        {
            *mark = Mark::Stored;
        }
    }
}

#[cfg(test)]
mod tests;
