//! Session state (MQTT 5 §4.1): the part of a client's state that may outlive its connection.
//!
//! ```text
//! Session        filters, ids at QoS 2, messages in flight, will     plain values, may persist
//! Protocol       aliases, bytes to send, keep-alive, limits          ends with the socket
//! ```
//! Most sessions end with their connection. A *persistent* one is also stored in the site's log,
//! and `SessionStore` holds it until the client reconnects, even after a power cut.
//!
//! Each message in flight keeps its position in the log. In a persistent session the packet id is
//! derived from that position, so a message has the same id after a power cut, and a client that
//! has it at QoS 2 recognises the duplicate. If the id is in use, the later message waits.
//!
//! ```text
//! sent              7: frame 20    8: frame 20    9: frame 23
//! acknowledged 8    7: frame 20                   9: frame 23     the cursor stays at frame 20
//! acknowledged 7                                  9: frame 23     the cursor is at frame 23
//! ```
//!
//! This module does no I/O. The packets themselves are handled by `protocol`.

mod memory;
mod outbox;
mod retained;

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use door::accounts::Access;
use door::filter_matches;
use door::rights::{Action, Resource, Rights, is_history_name};
use edge_site::LossCause;

pub(crate) use self::memory::{text_bytes, will_bytes};
pub(crate) use self::outbox::{Outbox, Receipt, Sending};
pub(crate) use self::retained::{RetainedRest, WantedRetained};
use crate::codec::packet::{QoS, RetainHandling, SubscribeFilter, Will};
use crate::message::Message;
use crate::separation::session::PendingRepeats;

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

    /// Whether the filter is under `$history` or `$last`.
    pub(crate) fn is_replay(&self) -> bool {
        is_history_name(&self.filter.filter)
    }

    /// Whether its retained messages are sent.
    pub(crate) fn wants_retained(&self) -> bool {
        // Shared subscriptions get none (§4.8.2), as they would reach only one member.
        !self.is_shared() && !self.is_replay() && self.wants_earlier()
    }

    /// Whether Retain Handling asks for what was published before this SUBSCRIBE.
    pub(crate) fn wants_earlier(&self) -> bool {
        match self.filter.retain_handling {
            RetainHandling::Always => true,
            RetainHandling::IfNew => self.is_new,
            RetainHandling::Never => false,
        }
    }
}

/// The state of an incoming QoS 2 message whose packet id is still in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The message is being stored.
    Storing,
    /// The message is stored, and the client knows.
    Stored,
    /// The client has sent PUBREL, and the persistent session is recording that in the log.
    Releasing,
}

/// The maximum QoS of a shared subscription. QoS 2 is not possible, because after a power cut it is
/// unknown which member received a message.
pub(crate) const GROUP_QOS: QoS = QoS::AtLeastOnce;

/// How many messages of one group may be in flight to a client, so that other members get their
/// share.
pub(crate) const GROUP_WINDOW: usize = 16;

/// The state of a client that may outlive its connection.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) client_id: Bytes,
    /// How long the session outlives its connection. 0 means that it ends with the connection.
    pub(crate) expiry_s: u32,
    /// Whether a DISCONNECT has changed `expiry_s` and the change is not yet in the log.
    pub(crate) has_new_expiry: bool,
    /// The client's rights, or `None` if it has not logged in since the gateway started.
    pub(crate) access: Option<Access>,
    /// Rights of the user whose session this was, if the client of another user has taken it.
    pub(crate) taken_from: Option<Box<Rights>>,
    /// Whether its client is connected from this machine.
    pub(crate) is_local: bool,
    /// Whether an operator deleted the session while its client was connected.
    pub(crate) is_deleted: bool,
    /// Whether the site's leader checks the session's QoS 2 messages and its will. The log may then
    /// have packet ids that `marks` lacks.
    pub(crate) is_fenced: bool,
    /// Whether the disk has refused a subscription, so that the client has to subscribe again.
    pub(crate) lacks_subscriptions: bool,
    will: Option<Will>,
    will_bytes: usize,
    filters: HashSet<Bytes>,
    /// Bytes of all filters.
    filter_bytes: usize,
    /// Memory that the texts of the filters take.
    subscription_bytes: usize,
    /// Shared subscriptions, which are among the filters, too.
    pub(crate) shared: Vec<Subscription>,
    /// The state of each incoming QoS 2 message, by packet id.
    pub(crate) marks: HashMap<u16, Mark>,
    /// Messages on their way to the client.
    pub(crate) outbox: Outbox,
    /// The topics on which the client may be owed the newest message.
    pub(crate) repeats: Option<Box<PendingRepeats>>,
    /// The subscriptions whose retained messages have not all been delivered. Only persistent
    /// sessions track this.
    pub(crate) wants_retained: Vec<WantedRetained>,
    /// What the last connection has left of those messages, in the order of their delivery.
    pub(crate) retained_rests: Vec<RetainedRest>,
}

/// Up to this many filters, checking each one is faster than searching the subscription tree.
const FILTERS_SCANNED_MAX: usize = 8;

impl Session {
    /// Creates an empty session.
    pub(crate) fn new(client_id: Bytes, expiry_s: u32) -> Session {
        Session {
            client_id,
            expiry_s,
            outbox: Outbox::new(expiry_s > 0),
            ..Session::default()
        }
    }

    /// Records that a connection in a site has claimed the session. Until the log has confirmed the
    /// claim, the session's packet ids may be out of date, so the leader alone decides which QoS 2
    /// messages are duplicates.
    pub(crate) fn handle_claimed(&mut self, is_confirmed: bool) {
        let is_on_hold = !is_confirmed && self.was_persistent();
        self.is_fenced = true;
        self.outbox.set_on_hold(is_on_hold);
        if is_on_hold {
            self.marks.clear();
        }
    }

    /// Whether the session outlives its connection.
    pub(crate) fn is_persistent(&self) -> bool {
        self.expiry_s > 0
    }

    /// The cause under which queued messages are counted if the session ends with its connection.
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
        // Copy the will, because slices would keep the CONNECT's whole read buffer alive.
        self.will = will.map(|will| Will {
            publish: will.publish.unpinned(),
            ..will
        });
        self.will_bytes = self.will.as_ref().map_or(0, will_bytes);
    }

    /// Whether the session was created as persistent, even if its expiry has since been set to 0.
    pub(crate) fn was_persistent(&self) -> bool {
        self.outbox.is_persistent()
    }

    /// Takes the will if it is due after the client has been offline for `away_s` seconds.
    pub(crate) fn take_will_after(&mut self, away_s: u64) -> Option<Will> {
        let is_due = |will: &Will| !self.is_persistent() || u64::from(will.delay_s) <= away_s;
        match self.will.as_ref().is_some_and(is_due) {
            true => self.take_will(),
            false => None,
        }
    }

    /// Whether the session has a will that is delayed after the connection ends.
    pub(crate) fn delays_will(&self) -> bool {
        self.is_persistent() && self.will.as_ref().is_some_and(|will| will.delay_s > 0)
    }

    /// The topic of the will, if it has the retain flag.
    pub(crate) fn retained_will_topic(&self) -> Option<&[u8]> {
        let publish = &self.will.as_ref()?.publish;
        publish.retain.then_some(&publish.topic[..])
    }

    /// Takes the will. The permission to publish it is checked when it is sent.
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
        message.may_be_read(|resource| self.allows(Action::Read, resource))
    }

    /// Whether its client may read a filter or a topic under `$history` or `$last`.
    pub(crate) fn may_replay(&self, name: &[u8]) -> bool {
        let access = self.access.as_ref();
        access.is_none_or(|access| access.allows_history(name, self.is_local))
    }

    /// Whether its client may read any topic of a filter.
    pub(crate) fn may_read_part_of(&self, filter: &[u8]) -> bool {
        self.allows(Action::Read, Resource::PartOf(filter))
    }

    /// Whether its client may subscribe to a filter.
    pub(crate) fn may_subscribe(&self, filter: &[u8]) -> bool {
        self.ignores_denials() || self.allows(Action::Read, Resource::Filter(filter))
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

    /// Whether unauthorised requests are silently ignored instead of refused.
    pub(crate) fn ignores_denials(&self) -> bool {
        self.access.as_ref().is_some_and(|it| it.are_silent())
    }

    /// Adds a filter, and returns whether it is new.
    pub(crate) fn subscribe(&mut self, filter: &Bytes) -> bool {
        let is_new = self.filters.insert(filter.clone());
        if is_new {
            self.filter_bytes += filter.len();
            self.subscription_bytes += text_bytes(filter);
        }
        is_new
    }

    /// Adds a shared subscription, or replaces its options.
    pub(crate) fn share(&mut self, subscription: &Subscription) {
        let filter = &subscription.filter.filter;
        self.shared.retain(|one| one.filter.filter != *filter);
        self.shared.push(subscription.clone());
    }

    /// Removes a filter, and returns whether it was present.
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
                .retain(|one| one.subscription.filter.filter != *filter);
        }
        was_there
    }

    pub(crate) fn has_filter(&self, filter: &Bytes) -> bool {
        self.filters.contains(filter)
    }

    /// Filters subscribed to.
    pub(crate) fn filters(&self) -> impl ExactSizeIterator<Item = &Bytes> {
        self.filters.iter()
    }

    /// A quick check that returns false only if no filter matches the topic. With many filters it
    /// always returns true.
    pub(crate) fn may_want(&self, topic: &[u8]) -> bool {
        let mut filters = self.filters.iter();
        filters.len() > FILTERS_SCANNED_MAX || filters.any(|filter| filter_matches(filter, topic))
    }

    /// The number and total size of the filters if `filter` were added.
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

    /// The number of stored QoS 2 messages whose release is not complete. They still count against
    /// the client's send quota (MQTT 5 §4.9).
    pub(crate) fn unreleased(&self) -> usize {
        let stored = self.marks.values().filter(|mark| **mark != Mark::Storing);
        stored.count()
    }

    /// The oldest frame that holds the position because the client may be owed a message.
    #[inline]
    pub(crate) fn repeats_from(&self) -> Option<u64> {
        self.repeats.as_ref()?.first_frame()
    }

    /// Parks the session after its connection has ended. Messages in flight are sent again on the
    /// next one.
    pub(crate) fn park(&mut self) {
        self.outbox.park();
        self.repeats
            .iter_mut()
            .for_each(|it| it.handle_disconnect());
        self.taken_from = None;
        self.shrink();
        // The client resends its PUBREL, whether or not the release was stored.
        for mark in self.marks.values_mut() {
            if *mark == Mark::Releasing {
                *mark = Mark::Stored;
            }
        }
    }
}

#[cfg(test)]
mod tests;
