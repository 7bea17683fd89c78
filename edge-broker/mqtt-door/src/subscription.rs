//! The tree of subscriptions, which matches messages to the mailboxes of sessions.
//!
//! Each subscription belongs to a session, and matching messages go to that session's mailbox.
//! While the client is offline, its mailbox only records where in the log the messages are.
//!
//! Lock order: the subscriptions, then the index of retained messages or one mailbox.

mod early;
mod listing;
pub(crate) mod mailbox;
mod missed;
mod recent;
pub(crate) mod shared;
mod starting;
pub(crate) mod sys;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use door::Trie;
use edge_site::heap::slot_bytes;
use edge_site::{Held, LogPosition, Site};

use self::early::DeliveredEarly;
pub use self::listing::SubscriptionInfo;
use self::mailbox::{Mailbox, PauseEnd, PushOutcome, Source};
pub(crate) use self::missed::StaleRetained;
use self::recent::RecentSubscriptions;
use self::starting::Starting;
use crate::codec::packet::QoS;
use crate::codec::topic::check_name;
use crate::message::{Delivery, Message, MqttRecord};
use crate::position::spool_cursor::Since;
use crate::protocol::Subscription;
use crate::retained::{Moment, Retained};
use crate::router::Router;
use crate::spool::Spool;

/// All subscriptions.
pub(crate) struct Subscriptions {
    site: Site,
    router: Arc<Router>,
    spool: Arc<Spool>,
    tree: RwLock<Tree>,
    pub(crate) delivered_early: DeliveredEarly,
    /// Incremented on every change, so that data derived from the subscriptions can be cached.
    version: AtomicU64,
    /// The frame that the live dispatcher is delivering. Sessions that are catching up compare
    /// their position with it.
    dispatching: AtomicU64,
    /// The last frame that the dispatcher has delivered completely.
    dispatched: AtomicU64,
}

struct Tree {
    /// The subscriptions, by filter and session id.
    subscribers: Trie<Subscriber>,
    /// The mailboxes, by session id.
    mailboxes: HashMap<u64, Arc<Mailbox>>,
    /// New subscriptions whose frame the dispatcher has not passed yet, by session id and filter.
    starting: BTreeMap<(u64, Bytes), Starting>,
    recent: RecentSubscriptions,
    /// The tree's charge against the memory budget.
    held: Held,
}

impl Tree {
    /// Updates the tree's charge against the memory budget after a change.
    fn charge(&mut self) {
        let mailboxes = self.mailboxes.len() * slot_bytes::<(u64, Arc<Mailbox>)>();
        let subscriptions = self.subscribers.held_bytes() + self.recent.held_bytes();
        self.held.set(subscriptions + mailboxes);
    }
}

/// One subscription in the tree.
struct Subscriber {
    qos: QoS,
    no_local: bool,
    retain_as_published: bool,
    subscription_id: Option<u32>,
    /// When the subscription was made. Older messages must not be delivered to it, although the
    /// dispatcher, or a session that is catching up, may still be reading them.
    since: Moment,
    /// The counterpart of `since` for this gateway's proposals, which may enter the log much later.
    since_proposal: u64,
    /// Whether the log has a later start for the subscription than its client was promised.
    is_stored_late: bool,
}

impl Subscriber {
    /// Whether a frame's messages of a topic are for this subscription of a session.
    #[inline]
    fn wants_frame(&self, frame: u64, topic: &[u8], mailbox: &Mailbox) -> bool {
        self.since.frame < frame && !mailbox.floor.covers(frame, topic, self.is_stored_late)
    }
}

impl Subscriptions {
    pub(crate) fn new(site: Site, router: Arc<Router>, spool: Arc<Spool>) -> Subscriptions {
        let tree = Tree {
            subscribers: Trie::default(),
            mailboxes: HashMap::new(),
            starting: BTreeMap::new(),
            recent: RecentSubscriptions::default(),
            held: Held::of(site.memory().kept()),
        };
        Subscriptions {
            site,
            router,
            spool,
            tree: RwLock::new(tree),
            delivered_early: DeliveredEarly::default(),
            version: AtomicU64::new(0),
            dispatching: AtomicU64::new(0),
            dispatched: AtomicU64::new(0),
        }
    }

    /// Records that the dispatcher is about to deliver this frame.
    pub(crate) fn set_dispatching(&self, index: u64) {
        self.dispatching.store(index, Ordering::SeqCst);
    }

    /// The frame that the dispatcher is at.
    pub(crate) fn dispatching(&self) -> u64 {
        self.dispatching.load(Ordering::SeqCst)
    }

    /// The last proposal that was dispatched from the spool.
    pub(crate) fn last_spooled(&self) -> u64 {
        self.spool.dispatched()
    }

    /// Records that all messages of this frame are in the mailboxes.
    pub(crate) fn set_dispatched(&self, index: u64) {
        self.dispatched.store(index, Ordering::SeqCst);
    }

    /// Returns the first frame whose messages may not all be in the mailboxes yet.
    pub(crate) fn next_frame(&self) -> u64 {
        let dispatching = self.dispatching();
        let is_done = self.dispatched.load(Ordering::SeqCst) >= dispatching;
        dispatching + u64::from(is_done)
    }

    /// Adds a subscription, or replaces the session's subscription with the same filter. Returns
    /// the moment as of which its retained messages must be read.
    pub(crate) fn add(
        &self,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        retained: &Retained,
    ) -> Moment {
        let mut tree = self.tree_mut();
        // Increment the version before taking the moment, so that the dispatcher does not filter a
        // later frame with an outdated set of wanted topics.
        self.version.fetch_add(1, Ordering::Release);
        // Take the moment under the lock, so that any later QoS 0 message finds the subscription.
        let (now, proposal) = retained.now_with_proposal();
        // The index of retained messages stands still before the frames that were missed.
        let retained_at = self.site.deliverable_index().min(now.frame);
        let start = Since {
            frame: now.frame,
            proposal,
        };
        self.note_recent(&mut tree, mailbox, subscription, (start, retained_at));
        self.insert(&mut tree, mailbox, subscription, (now, proposal));
        now.at_frame(retained_at)
    }

    /// Adds a subscription of a restored session. It receives the messages of the frames after
    /// `since`.
    pub(crate) fn restore(&self, mailbox: &Arc<Mailbox>, subscription: &Subscription, since: u64) {
        let since = Since {
            frame: since,
            proposal: 0,
        };
        self.restore_after(mailbox, subscription, since);
    }

    /// Like `restore`, for a subscription that does not get all of the spool either.
    pub(crate) fn restore_after(
        &self,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        since: Since,
    ) {
        let mut tree = self.tree_mut();
        let start = (Moment::after(since.frame), since.proposal);
        self.insert(&mut tree, mailbox, subscription, start);
        mailbox.add_unscanned_proposals(self.spool.logged() + 1, self.spool.dispatched());
    }

    fn insert(
        &self,
        tree: &mut Tree,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        now: (Moment, u64),
    ) {
        let filter = &subscription.filter;
        let key = (mailbox.id, filter.filter.clone());
        if self.dispatching() >= now.0.frame {
            // The dispatcher has found no frame between the stored start and now.
            tree.starting.remove(&key);
        } else if let Some(starting) = tree.starting.get_mut(&key) {
            starting.subscription = subscription.clone();
            starting.is_acknowledged = true;
        }
        let replaced = tree.subscribers.remove(&filter.filter, mailbox.id);
        let is_stored_late = replaced.as_ref().is_some_and(|one| one.is_stored_late);
        let (since, since_proposal) = replaced.map_or(now, |one| (one.since, one.since_proposal));
        let subscriber = Subscriber {
            qos: filter.qos,
            no_local: filter.no_local,
            retain_as_published: filter.retain_as_published,
            subscription_id: subscription.subscription_id,
            since,
            since_proposal,
            is_stored_late,
        };
        let entry = tree.mailboxes.entry(mailbox.id);
        entry.or_insert_with(|| mailbox.clone());
        tree.subscribers
            .insert(&filter.filter, mailbox.id, subscriber);
        tree.charge();
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Whether a session already has this subscription, with the same options.
    pub(crate) fn has_same(&self, session: u64, subscription: &Subscription) -> bool {
        if subscription.is_new || subscription.is_shared() {
            return !subscription.is_new;
        }
        let (mut tree, filter) = (self.tree_mut(), &subscription.filter);
        let Some(old) = tree.subscribers.remove(&filter.filter, session) else {
            return false;
        };
        let is_same = (old.qos, old.no_local) == (filter.qos, filter.no_local)
            && old.retain_as_published == filter.retain_as_published
            && old.subscription_id == subscription.subscription_id;
        tree.subscribers.insert(&filter.filter, session, old);
        is_same
    }

    /// Removes subscriptions of a session. Returns each removed filter with its beginning.
    pub(crate) fn remove<'a>(
        &self,
        session: u64,
        filters: impl Iterator<Item = &'a Bytes>,
    ) -> Vec<(&'a Bytes, Since)> {
        let mut tree = self.tree_mut();
        let remove = |filter: &'a Bytes| {
            tree.starting.remove(&(session, filter.clone()));
            let removed = tree.subscribers.remove(filter, session)?;
            if !tree.recent.is_empty()
                && let Some(mailbox) = tree.mailboxes.get(&session)
            {
                let key = (mailbox.client_id.clone(), filter.clone());
                tree.recent.handle_unsubscribed(&key, session);
            }
            let frame = removed.since.frame;
            let proposal = removed.since_proposal;
            Some((filter, Since { frame, proposal }))
        };
        let removed: Vec<_> = filters.filter_map(remove).collect();
        // If nothing changed, the dispatcher need not recompute the set of wanted topics.
        if !removed.is_empty() {
            tree.charge();
            self.version.fetch_add(1, Ordering::Release);
        }
        removed
    }

    /// Like `remove`, but also removes the session itself.
    pub(crate) fn leave<'a>(
        &self,
        session: u64,
        filters: impl Iterator<Item = &'a Bytes>,
    ) -> Vec<(&'a Bytes, Since)> {
        let removed = self.remove(session, filters);
        let mut tree = self.tree_mut();
        tree.mailboxes.remove(&session);
        tree.charge();
        removed
    }

    fn tree(&self) -> RwLockReadGuard<'_, Tree> {
        self.tree.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn tree_mut(&self) -> RwLockWriteGuard<'_, Tree> {
        self.tree.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of subscriptions.
    pub(crate) fn len(&self) -> usize {
        self.tree().subscribers.len()
    }

    /// Returns a counter that increases with every change to the subscriptions.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Whether `predicate` returns true for any subscribed filter.
    pub(crate) fn any_filter(&self, predicate: impl FnMut(&[u8]) -> bool) -> bool {
        self.tree().subscribers.any_filter(predicate)
    }

    /// Delivers a QoS 0 message immediately to the subscriptions made before `moment`. The
    /// mailboxes of slow subscribers may shed messages. Returns a `PauseEnd` to wait for if the
    /// publisher should pause.
    pub(crate) fn deliver_live(
        &self,
        topic: &[u8],
        client_id: &[u8],
        moment: Moment,
        make: impl FnOnce() -> Arc<Message>,
    ) -> Option<PauseEnd> {
        let wants = |one: &Subscriber, _: &Mailbox| (!one.since.includes(moment)).then_some(false);
        let receivers = self.receivers(topic, client_id, None, wants);
        if receivers.is_empty() {
            return None;
        }
        let after_frame = self.dispatching();
        self.put_live(&receivers, &[(Source::Live { after_frame }, make())])
    }

    /// Delivers unretained QoS 0 messages of one topic and sender with one lookup.
    pub(crate) fn deliver_all_live(
        &self,
        topic: &[u8],
        client_id: &[u8],
        messages: impl Iterator<Item = Arc<Message>>,
    ) -> Option<PauseEnd> {
        let receivers = self.receivers(topic, client_id, None, |_, _| Some(false));
        if receivers.is_empty() {
            return None;
        }
        let after_frame = self.dispatching();
        let messages: Vec<_> = messages
            .map(|it| (Source::Live { after_frame }, it))
            .collect();
        self.put_live(&receivers, &messages)
    }

    fn put_live(
        &self,
        receivers: &[Receiver],
        messages: &[(Source, Arc<Message>)],
    ) -> Option<PauseEnd> {
        let mut relief = None;
        for receiver in receivers {
            if self.put(receiver, messages).is_backed_up {
                relief = receiver.mailbox.pause_publishers().or(relief);
            }
        }
        relief
    }

    /// Puts messages of one topic and sender into the mailboxes of `receivers`. Returns whether any
    /// of these mailboxes has become crowded.
    pub(crate) fn deliver<'r>(
        &self,
        receivers: impl IntoIterator<Item = &'r Receiver>,
        messages: &[(Source, Arc<Message>)],
    ) -> bool {
        let mut is_crowded = false;
        for receiver in receivers {
            is_crowded |= self.put(receiver, messages).is_crowded;
        }
        is_crowded
    }

    /// Puts messages into one mailbox, and counts those that it sheds.
    fn put(&self, receiver: &Receiver, messages: &[(Source, Arc<Message>)]) -> PushOutcome {
        let messages = messages.iter();
        let deliveries = messages
            .map(|(source, message)| (*source, receiver.delivery(message, source.position())));
        let put = receiver.mailbox.push_all(deliveries);
        if !put.shed.is_empty() {
            // A leased message goes back to its group.
            let shed = put.shed.iter().filter(|one| one.lease.is_none());
            shed.for_each(|one| self.router.count_slow_loss(&one.message));
            self.router
                .warn_slow_subscriber(&receiver.mailbox.client_id);
        }
        put
    }

    /// Builds the delivery of a record for a session that is catching up, or returns `None` if the
    /// session does not receive it.
    pub(crate) fn delivery_for(
        &self,
        session: u64,
        position: LogPosition,
        record: &MqttRecord,
    ) -> Option<Delivery> {
        let receivers = self.receivers_of_record(position.frame, record, Some(session));
        let receiver = receivers.first()?;
        let message = Arc::new(record.message()?);
        Some(receiver.delivery(&message, Some(position)))
    }

    /// Finds the sessions that get the message of a record in a frame. If `only` is set, no other
    /// session is considered.
    pub(crate) fn receivers_of_record(
        &self,
        frame: u64,
        record: &MqttRecord,
        only: Option<u64>,
    ) -> Vec<Receiver> {
        // A record written through another door may not have a valid MQTT topic.
        if std::str::from_utf8(&record.topic).is_err() || check_name(&record.topic).is_err() {
            return Vec::new();
        }
        if self.delivered_early.has(frame, record) {
            return Vec::new();
        }
        let overtaken_in = self.spool.overtaken_in(&record.topic, record.proposal);
        let wants = |one: &Subscriber, mailbox: &Mailbox| {
            let wants_frame = |frame| one.wants_frame(frame, &record.topic, mailbox);
            let is_redelivered = overtaken_in.is_some_and(wants_frame);
            let is_earlier = (1..=one.since_proposal).contains(&record.proposal);
            let is_wanted = wants_frame(frame) && (!is_earlier || is_redelivered);
            is_wanted.then_some(is_redelivered)
        };
        let mut all = self.receivers(&record.topic, record.client_id, only, wants);
        if record.only_for.is_some() {
            all.retain(|one| record.is_for(&one.mailbox.client_id));
        }
        all
    }

    /// Finds the sessions that receive a message. Each appears once, with its overlapping
    /// subscriptions merged. `wants` returns `None` for a subscription that does not get the
    /// message, and otherwise [`Delivery::is_redelivered`].
    fn receivers(
        &self,
        topic: &[u8],
        client_id: &[u8],
        only: Option<u64>,
        wants: impl Fn(&Subscriber, &Mailbox) -> Option<bool>,
    ) -> Vec<Receiver> {
        let mut all: Vec<Receiver> = Vec::new();
        let tree = self.tree();
        let add = |session, subscriber: &Subscriber| {
            let Some(mailbox) = tree.mailboxes.get(&session) else {
                return;
            };
            let Some(is_redelivered) = wants(subscriber, mailbox) else {
                return;
            };
            if subscriber.no_local && mailbox.client_id == client_id {
                return;
            }
            all.push(Receiver {
                mailbox: mailbox.clone(),
                qos: subscriber.qos,
                retain_as_published: subscriber.retain_as_published,
                is_redelivered,
                subscription_ids: subscriber.subscription_id.into_iter().collect(),
            });
        };
        match only {
            Some(session) => tree.subscribers.matches_of(session, topic, add),
            None => tree.subscribers.matches(topic, add),
        }
        drop(tree);
        if all.len() > 1 {
            merge_overlapping(&mut all);
        }
        all
    }
}

/// A session that receives the messages of a topic, with its subscription options.
pub(crate) struct Receiver {
    pub(crate) mailbox: Arc<Mailbox>,
    qos: QoS,
    retain_as_published: bool,
    is_redelivered: bool,
    subscription_ids: Vec<u32>,
}

impl Receiver {
    /// Builds a delivery at the lower of the published and the subscribed QoS. The retain flag is
    /// cleared unless the subscription has Retain As Published.
    #[inline]
    fn delivery(&self, message: &Arc<Message>, position: Option<LogPosition>) -> Delivery {
        Delivery {
            message: message.clone(),
            qos: self.qos.min(message.publish.qos),
            retain: self.retain_as_published && message.publish.retain,
            is_redelivered: self.is_redelivered,
            subscription_ids: match self.subscription_ids.is_empty() {
                true => Vec::new(),
                false => self.subscription_ids.clone(),
            },
            position,
            expiry_s: None,
            lease: None,
        }
    }
}

fn merge_overlapping(all: &mut Vec<Receiver>) {
    all.sort_by_key(|receiver| receiver.mailbox.id);
    all.dedup_by(|next, kept| {
        if next.mailbox.id != kept.mailbox.id {
            return false;
        }
        kept.qos = kept.qos.max(next.qos);
        kept.retain_as_published |= next.retain_as_published;
        kept.is_redelivered |= next.is_redelivered;
        kept.subscription_ids.append(&mut next.subscription_ids);
        true
    });
}

#[cfg(test)]
mod tests {
    use super::Moment;

    /// The memory of a subscription must not grow with the number of topics that it matches.
    #[test]
    fn the_moment_of_a_subscription_is_small_and_needs_no_heap() {
        fn is_plain<T: Copy>(_: &T) {}
        let since = Moment::MAX;
        is_plain(&since);
        assert!(size_of_val(&since) <= 24);
    }
}
