//! The tree of subscriptions, which matches messages to the mailboxes of sessions.
//!
//! A subscription names its session. Messages go to the session's mailbox. That of a client that is
//! away only notes where they are.
//!
//! Lock order: the subscriptions, then the index of retained messages or one mailbox.

pub(crate) mod backlog;
mod listing;
pub(crate) mod mailbox;
pub(crate) mod shared;
mod starting;
pub(crate) mod sys;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use door::Trie;
use edge_site::heap::slot_bytes;
use edge_site::{Gauge, Held, LogPosition};

pub use self::listing::SubscriptionInfo;
use self::mailbox::{Mailbox, Put, Relief, Source};
use self::starting::Starting;
use crate::codec::packet::QoS;
use crate::codec::topic::check_name;
use crate::message::{Delivery, Message, MqttRecord};
use crate::protocol::Subscription;
use crate::retained::{Moment, Retained};
use crate::router::Router;
use crate::spool::Spool;

/// All subscriptions.
pub(crate) struct Subscriptions {
    router: Arc<Router>,
    spool: Arc<Spool>,
    tree: RwLock<Tree>,
    /// Counts changes, so that what is derived from the subscriptions can be kept.
    version: AtomicU64,
    /// The frame the live dispatcher is at; sessions that catch up compare with it.
    dispatching: AtomicU64,
    /// The last frame that it is done with.
    dispatched: AtomicU64,
}

struct Tree {
    /// By filter and session.
    subscribers: Trie<Subscriber>,
    /// By session.
    mailboxes: HashMap<u64, Arc<Mailbox>>,
    /// By session and filter.
    starting: BTreeMap<(u64, Bytes), Starting>,
    held: Held,
}

impl Tree {
    /// Charges its memory after a change.
    fn charge(&mut self) {
        let mailboxes = self.mailboxes.len() * slot_bytes::<(u64, Arc<Mailbox>)>();
        self.held.set(self.subscribers.held_bytes() + mailboxes);
    }
}

/// One subscription in the tree.
struct Subscriber {
    qos: QoS,
    no_local: bool,
    retain_as_published: bool,
    subscription_id: Option<u32>,
    /// The subscription was made then. The dispatcher may be behind that moment, a session that
    /// catches up is further behind: messages that are older are not for it.
    since: Moment,
    /// The counterpart of `since` for this gateway's proposals, which may enter the log much later.
    since_proposal: u64,
}

impl Subscriptions {
    pub(crate) fn new(router: Arc<Router>, spool: Arc<Spool>, kept: &Arc<Gauge>) -> Subscriptions {
        let tree = Tree {
            subscribers: Trie::default(),
            mailboxes: HashMap::new(),
            starting: BTreeMap::new(),
            held: Held::of(kept),
        };
        Subscriptions {
            router,
            spool,
            tree: RwLock::new(tree),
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

    /// Records that all of this frame is in the mailboxes.
    pub(crate) fn set_dispatched(&self, index: u64) {
        self.dispatched.store(index, Ordering::SeqCst);
    }

    /// The first frame of which something may be in no mailbox yet.
    pub(crate) fn next_frame(&self) -> u64 {
        let dispatching = self.dispatching();
        let is_done = self.dispatched.load(Ordering::SeqCst) >= dispatching;
        dispatching + u64::from(is_done)
    }

    /// Adds a subscription, or replaces the one with its filter; the moment is for its retained
    /// messages.
    pub(crate) fn add(
        &self,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        retained: &Retained,
    ) -> Moment {
        let mut tree = self.tree_mut();
        // Before the moment: a frame after it is not looked at with what was wanted earlier.
        self.version.fetch_add(1, Ordering::Release);
        // Under the lock: a message at QoS 0 that is delivered later finds the subscription.
        let now = retained.now_with_proposal();
        self.insert(&mut tree, mailbox, subscription, now);
        now.0
    }

    /// Adds the subscription of a session that was there before this start: messages of frames
    /// after `since` are for it.
    pub(crate) fn restore(&self, mailbox: &Arc<Mailbox>, subscription: &Subscription, since: u64) {
        let mut tree = self.tree_mut();
        self.insert(&mut tree, mailbox, subscription, (Moment::after(since), 0));
        mailbox.look_back_in_spool(self.spool.logged() + 1, self.spool.dispatched());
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
            (starting.subscription, starting.is_acknowledged) = (subscription.clone(), true);
        }
        let replaced = tree.subscribers.remove(&filter.filter, mailbox.id);
        let (since, since_proposal) = replaced.map_or(now, |one| (one.since, one.since_proposal));
        let subscriber = Subscriber {
            qos: filter.qos,
            no_local: filter.no_local,
            retain_as_published: filter.retain_as_published,
            subscription_id: subscription.subscription_id,
            since,
            since_proposal,
        };
        let known = tree.mailboxes.entry(mailbox.id);
        known.or_insert_with(|| mailbox.clone());
        tree.subscribers
            .insert(&filter.filter, mailbox.id, subscriber);
        tree.charge();
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Removes subscriptions of a session. Returns each with the proposal after which it began.
    pub(crate) fn remove<'a>(
        &self,
        session: u64,
        filters: impl Iterator<Item = &'a Bytes>,
    ) -> Vec<(&'a Bytes, u64)> {
        let mut tree = self.tree_mut();
        let remove = |filter: &'a Bytes| {
            tree.starting.remove(&(session, filter.clone()));
            let removed = tree.subscribers.remove(filter, session)?;
            Some((filter, removed.since_proposal))
        };
        let removed: Vec<_> = filters.filter_map(remove).collect();
        // Without a change the dispatcher need not find out anew which topics are wanted.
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
    ) -> Vec<(&'a Bytes, u64)> {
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

    /// Subscriptions there are.
    pub(crate) fn len(&self) -> usize {
        self.tree().subscribers.len()
    }

    /// Grows with each change.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Calls `found` with each filter subscribed to.
    pub(crate) fn any_filter(&self, found: impl FnMut(&[u8]) -> bool) -> bool {
        self.tree().subscribers.any_filter(found)
    }

    /// Delivers a QoS 0 message at once to subscriptions that were made before a moment; sheds
    /// where a subscriber is slow. Returns the pause that its publisher should make.
    pub(crate) fn deliver_live(
        &self,
        topic: &[u8],
        client_id: &[u8],
        moment: Moment,
        make: impl FnOnce() -> Arc<Message>,
    ) -> Option<Relief> {
        let receivers = self.receivers(topic, client_id, None, |s| !s.since.includes(moment));
        if receivers.is_empty() {
            return None;
        }
        let behind = self.dispatching();
        self.put_live(&receivers, &[(Source::Live { behind }, make())])
    }

    /// Delivers unretained QoS 0 messages of one topic and sender with one lookup.
    pub(crate) fn deliver_all_live(
        &self,
        topic: &[u8],
        client_id: &[u8],
        messages: impl Iterator<Item = Arc<Message>>,
    ) -> Option<Relief> {
        let receivers = self.receivers(topic, client_id, None, |_| true);
        if receivers.is_empty() {
            return None;
        }
        let behind = self.dispatching();
        let messages: Vec<_> = messages.map(|it| (Source::Live { behind }, it)).collect();
        self.put_live(&receivers, &messages)
    }

    fn put_live(
        &self,
        receivers: &[Receiver],
        messages: &[(Source, Arc<Message>)],
    ) -> Option<Relief> {
        let mut relief = None;
        for receiver in receivers {
            if self.put(receiver, messages).is_backed_up {
                relief = receiver.mailbox.pause_publishers().or(relief);
            }
        }
        relief
    }

    /// Puts messages of one topic and sender into the mailboxes of those who get them; says
    /// whether one of these has become crowded.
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
    fn put(&self, receiver: &Receiver, messages: &[(Source, Arc<Message>)]) -> Put {
        let messages = messages.iter();
        let deliveries = messages
            .map(|(source, message)| (*source, receiver.delivery(message, source.position())));
        let put = receiver.mailbox.push_all(deliveries);
        if !put.shed.is_empty() {
            // A leased message goes back to its group.
            let shed = put.shed.iter().filter(|one| one.lease.is_none());
            shed.for_each(|one| self.router.lost_by_slow(&one.message));
            self.router.warn_of_slow(&receiver.mailbox.client_id);
        }
        put
    }

    /// The delivery of a record's message to one session that catches up.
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
        // Records come by other doors, too.
        if std::str::from_utf8(&record.topic).is_err() || check_name(&record.topic).is_err() {
            return Vec::new();
        }
        let is_earlier = |one: &Subscriber| {
            (1..=one.since_proposal).contains(&record.proposal)
                && !self.spool.comes_again(&record.topic, record.proposal)
        };
        let wants = |one: &Subscriber| one.since.frame < frame && !is_earlier(one);
        let mut all = self.receivers(&record.topic, record.client_id, only, wants);
        if record.only_for.is_some() {
            all.retain(|one| record.is_for(&one.mailbox.client_id));
        }
        all
    }

    /// Finds the sessions that get a message: each once, with the best of its subscriptions.
    fn receivers(
        &self,
        topic: &[u8],
        client_id: &[u8],
        only: Option<u64>,
        wants: impl Fn(&Subscriber) -> bool,
    ) -> Vec<Receiver> {
        let mut all: Vec<Receiver> = Vec::new();
        let tree = self.tree();
        let add = |session, subscriber: &Subscriber| {
            if !wants(subscriber) {
                return;
            }
            let Some(mailbox) = tree.mailboxes.get(&session) else {
                return;
            };
            if subscriber.no_local && mailbox.client_id == client_id {
                return;
            }
            all.push(Receiver {
                mailbox: mailbox.clone(),
                qos: subscriber.qos,
                retain_as_published: subscriber.retain_as_published,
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

/// A session that gets the messages of a topic, and how.
pub(crate) struct Receiver {
    pub(crate) mailbox: Arc<Mailbox>,
    qos: QoS,
    retain_as_published: bool,
    subscription_ids: Vec<u32>,
}

impl Receiver {
    /// Quality is the lower of published and subscribed; a live message is not a retained one.
    #[inline]
    fn delivery(&self, message: &Arc<Message>, position: Option<LogPosition>) -> Delivery {
        Delivery {
            message: message.clone(),
            qos: self.qos.min(message.publish.qos),
            retain: self.retain_as_published && message.publish.retain,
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
        kept.subscription_ids.append(&mut next.subscription_ids);
        true
    });
}

#[cfg(test)]
mod tests {
    use super::Moment;

    /// Each kept a list of up to 1,024 topics, for as long as it was there: 5,000 took 100 MB.
    #[test]
    fn a_subscription_remembers_a_moment_and_nothing_on_the_heap() {
        fn is_plain<T: Copy>(_: &T) {}
        let since = Moment::MAX;
        is_plain(&since);
        assert!(size_of_val(&since) <= 24);
    }
}
