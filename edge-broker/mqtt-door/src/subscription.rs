//! The tree of subscriptions, which matches messages to the mailboxes of sessions.
//!
//! Each subscription belongs to a session, and matching messages go to that session's mailbox.
//! While the client is offline, its mailbox only records where in the log the messages are.
//!
//! Lock order: the subscriptions, then one mailbox, then the index of retained messages.

mod early;
pub(crate) mod ended;
pub(crate) mod ending;
mod listing;
pub(crate) mod mailbox;
mod missed;
mod recent;
pub(crate) mod shared;
mod starting;
pub(crate) mod sys;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use door::Trie;
use edge_site::heap::{slot_bytes, tree_bytes};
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
    /// Whether the tree has ever had unanswered messages, so that most gateways never look.
    has_unanswered: AtomicBool,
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
    /// The unacknowledged messages of the sessions that have ended filters, with their session ids.
    unanswered: BTreeSet<(LogPosition, u64)>,
    /// The tree's charge against the memory budget.
    held: Held,
}

impl Tree {
    /// Updates the tree's charge against the memory budget after a change.
    fn charge(&mut self) {
        let mailboxes = self.mailboxes.len() * slot_bytes::<(u64, Arc<Mailbox>)>();
        let subscriptions = self.subscribers.held_bytes() + self.recent.held_bytes();
        let unanswered = tree_bytes::<(LogPosition, u64)>(self.unanswered.len());
        self.held.set(subscriptions + mailboxes + unanswered);
    }
}

/// One subscription in the tree.
#[derive(Clone)]
struct Subscriber {
    qos: QoS,
    no_local: bool,
    retain_as_published: bool,
    is_live_replay: bool,
    subscription_id: Option<u32>,
    /// When the subscription was made. Older messages must not be delivered to it, although the
    /// dispatcher, or a session that is catching up, may still be reading them.
    since: Moment,
    /// The counterpart of `since` for this gateway's proposals, which may enter the log much later.
    since_proposal: u64,
    /// Whether the log has a later start for the subscription than its client was promised.
    is_stored_late: bool,
    /// The number of filters that its session had given up when it began.
    generation: u32,
}

impl Subscriber {
    fn new(subscription: &Subscription, start: (Moment, u64), generation: u32) -> Subscriber {
        let filter = &subscription.filter;
        Subscriber {
            qos: filter.qos,
            no_local: filter.no_local,
            retain_as_published: filter.retain_as_published,
            is_live_replay: filter.is_live_replay(),
            subscription_id: subscription.subscription_id,
            since: start.0,
            since_proposal: start.1,
            is_stored_late: false,
            generation,
        }
    }

    fn start(&self) -> (Moment, u64) {
        (self.since, self.since_proposal)
    }

    /// Whether a message of this frame came after the subscription began. `proposal` is 0 unless
    /// the message was in this gateway's spool.
    #[inline]
    fn is_after_start(&self, frame: u64, proposal: u64) -> bool {
        self.since.frame < frame && !(1..=self.since_proposal).contains(&proposal)
    }
}

/// Why a message concerns a subscription.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Interest {
    New,
    /// The client got it from the spool, as a retained message.
    Known,
}

impl Subscriptions {
    pub(crate) fn new(site: Site, router: Arc<Router>, spool: Arc<Spool>) -> Subscriptions {
        let tree = Tree {
            subscribers: Trie::default(),
            mailboxes: HashMap::new(),
            starting: BTreeMap::new(),
            recent: RecentSubscriptions::default(),
            unanswered: BTreeSet::new(),
            held: Held::of(site.memory().kept()),
        };
        Subscriptions {
            site,
            router,
            spool,
            tree: RwLock::new(tree),
            delivered_early: DeliveredEarly::default(),
            has_unanswered: AtomicBool::new(false),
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
        self.insert(&mut tree, mailbox, subscription, (now, proposal), None);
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
        let generation = mailbox.generation_at(since.frame);
        self.insert(&mut tree, mailbox, subscription, start, Some(generation));
        mailbox.add_unscanned_proposals(self.spool.logged() + 1, self.spool.dispatched());
    }

    /// Adds or replaces a subscription. Only a restored one brings its `generation`.
    fn insert(
        &self,
        tree: &mut Tree,
        mailbox: &Arc<Mailbox>,
        subscription: &Subscription,
        now: (Moment, u64),
        generation: Option<u32>,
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
        let subscriber = match tree.subscribers.remove(&filter.filter, mailbox.id) {
            Some(old) => Subscriber {
                is_stored_late: old.is_stored_late,
                ..Subscriber::new(subscription, old.start(), old.generation)
            },
            None => {
                mailbox.toggle_filter(&filter.filter, now.1);
                let current = mailbox.generation.load(Ordering::Relaxed);
                Subscriber::new(subscription, now, generation.unwrap_or(current))
            }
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
        let filter = &subscription.filter;
        let is_same = |old: &mut Subscriber| {
            (old.qos, old.no_local) == (filter.qos, filter.no_local)
                && old.retain_as_published == filter.retain_as_published
                && old.is_live_replay == filter.is_live_replay()
                && old.subscription_id == subscription.subscription_id
        };
        self.tree_mut().change(session, &filter.filter, is_same) == Some(true)
    }

    /// Removes subscriptions of a session. Returns each removed filter with its beginning.
    pub(crate) fn remove<'a>(
        &self,
        session: u64,
        filters: impl Iterator<Item = &'a Bytes>,
    ) -> Vec<(&'a Bytes, Since)> {
        let removed = self.take_out(&mut self.tree_mut(), session, filters);
        let beginning = |(filter, old): (_, Subscriber)| {
            let (frame, proposal) = (old.since.frame, old.since_proposal);
            (filter, Since { frame, proposal })
        };
        removed.into_iter().map(beginning).collect()
    }

    fn take_out<'a>(
        &self,
        tree: &mut Tree,
        session: u64,
        filters: impl Iterator<Item = &'a Bytes>,
    ) -> Vec<(&'a Bytes, Subscriber)> {
        let remove = |filter: &'a Bytes| {
            tree.starting.remove(&(session, filter.clone()));
            let removed = tree.subscribers.remove(filter, session)?;
            if let Some(mailbox) = tree.mailboxes.get(&session) {
                mailbox.toggle_filter(filter, self.spool.dispatched());
                if !tree.recent.is_empty() {
                    let key = (mailbox.client_id.clone(), filter.clone());
                    tree.recent.handle_unsubscribed(&key, session);
                }
            }
            Some((filter, removed))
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
        if let Some(mailbox) = tree.mailboxes.remove(&session) {
            tree.forget_unanswered(&mailbox);
        }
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
        let wants =
            |one: &Subscriber, _: &Mailbox| (!one.since.includes(moment)).then_some(Interest::New);
        let receivers = self.receivers(topic, client_id, None, wants);
        if receivers.is_empty() {
            return None;
        }
        self.put_live(&receivers, &[(self.live(), make())])
    }

    /// Delivers a message once more at QoS 0. For a group it would be a second job.
    pub(crate) fn deliver_again(&self, message: Message) {
        let is_group = |it: &Mailbox| shared::filter_of(&it.client_id).is_some();
        let wants = |_: &_, it: &Mailbox| (!is_group(it)).then_some(Interest::New);
        let receivers = self.receivers(&message.publish.topic, &message.client_id, None, wants);
        self.put_live(&receivers, &[(self.live(), message.into())]);
    }

    /// Delivers unretained QoS 0 messages of one topic and sender with one lookup.
    pub(crate) fn deliver_all_live(
        &self,
        topic: &[u8],
        client_id: &[u8],
        messages: impl Iterator<Item = Arc<Message>>,
    ) -> Option<PauseEnd> {
        let receivers = self.receivers(topic, client_id, None, |_, _| Some(Interest::New));
        if receivers.is_empty() {
            return None;
        }
        let source = self.live();
        let messages: Vec<_> = messages.map(|it| (source, it)).collect();
        self.put_live(&receivers, &messages)
    }

    fn live(&self) -> Source {
        let after_frame = self.dispatching();
        Source::Live { after_frame }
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
        let receivers = self.receivers_of_record(position, record, Some(session));
        let receiver = receivers.first()?;
        let message = Arc::new(record.message()?);
        Some(receiver.delivery(&message, Some(position)))
    }

    /// Builds the delivery of a record that a session is to get once more, at QoS 1 at most.
    pub(crate) fn repeat_for(
        &self,
        session: u64,
        position: LogPosition,
        record: &MqttRecord,
    ) -> Option<Delivery> {
        let receivers = self.subscribers_of(position.frame, record, Some(session));
        let message = Arc::new(record.message()?);
        let mut delivery = receivers.first()?.delivery(&message, Some(position));
        delivery.qos = delivery.qos.min(QoS::AtLeastOnce);
        Some(delivery)
    }

    /// Finds the sessions that get the message of a record, or have had it in any way. A retained
    /// message is the topic's value even if it predates a subscription.
    pub(crate) fn subscribers_of(
        &self,
        frame: u64,
        record: &MqttRecord,
        only: Option<u64>,
    ) -> Vec<Receiver> {
        let wants = |one: &Subscriber, mailbox: &Mailbox| {
            let is_wanted = record.is_retained() || one.is_after_start(frame, record.proposal);
            (is_wanted || mailbox.has_kept(frame, record, one)).then_some(Interest::New)
        };
        self.audience_of(record, only, wants)
    }

    /// Finds the sessions that get the message of a record in the log or the spool. If `only` is
    /// set, no other session is considered.
    pub(crate) fn receivers_of_record(
        &self,
        position: LogPosition,
        record: &MqttRecord,
        only: Option<u64>,
    ) -> Vec<Receiver> {
        let frame = position.frame;
        if self.delivered_early.has(frame, record) {
            return Vec::new();
        }
        let wants = |one: &Subscriber, mailbox: &Mailbox| {
            if mailbox.floor.covers(frame, one.is_stored_late) {
                return None;
            }
            if one.is_after_start(frame, record.proposal) || mailbox.has_kept(frame, record, one) {
                return Some(Interest::New);
            }
            let is_logged_later = (one.since.frame + 1..u64::MAX).contains(&frame);
            (is_logged_later && record.is_retained()).then_some(Interest::Known)
        };
        let mut all = self.audience_of(record, only, wants);
        if self.has_unanswered.load(Ordering::Relaxed) {
            for receiver in self.tree().unanswered_by(position, record) {
                let id = receiver.mailbox.id;
                if only.is_none_or(|only| only == id) && all.iter().all(|it| it.mailbox.id != id) {
                    all.push(receiver);
                }
            }
        }
        all
    }

    /// Like `receivers`, for a record.
    fn audience_of(
        &self,
        record: &MqttRecord,
        only: Option<u64>,
        wants: impl Fn(&Subscriber, &Mailbox) -> Option<Interest>,
    ) -> Vec<Receiver> {
        // A record written through another door may not have a valid MQTT topic.
        if std::str::from_utf8(&record.topic).is_err() || check_name(&record.topic).is_err() {
            return Vec::new();
        }
        let mut all = self.receivers(&record.topic, record.client_id, only, wants);
        if record.only_for.is_some() {
            all.retain(|one| record.is_for(&one.mailbox.client_id));
        }
        all
    }

    /// Finds the sessions that receive a message. Each appears once, with its overlapping
    /// subscriptions merged. `wants` returns `None` for a subscription that does not get the
    /// message.
    fn receivers(
        &self,
        topic: &[u8],
        client_id: &[u8],
        only: Option<u64>,
        wants: impl Fn(&Subscriber, &Mailbox) -> Option<Interest>,
    ) -> Vec<Receiver> {
        let mut all: Vec<Receiver> = Vec::new();
        let tree = self.tree();
        let add = |session, subscriber: &Subscriber| {
            let Some(mailbox) = tree.mailboxes.get(&session) else {
                return;
            };
            let Some(interest) = wants(subscriber, mailbox) else {
                return;
            };
            if subscriber.no_local && mailbox.client_id == client_id {
                return;
            }
            let mut receiver = Receiver::new(mailbox, subscriber);
            if interest == Interest::Known {
                receiver.known_from = NonZeroU64::new(subscriber.since.frame + 1);
            }
            all.push(receiver);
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
    /// As in [`Delivery::known_from`].
    known_from: Option<NonZeroU64>,
    subscription_ids: Vec<u32>,
}

impl Receiver {
    fn new(mailbox: &Arc<Mailbox>, subscriber: &Subscriber) -> Receiver {
        Receiver {
            mailbox: mailbox.clone(),
            qos: subscriber.qos,
            retain_as_published: subscriber.retain_as_published,
            known_from: None,
            subscription_ids: subscriber.subscription_id.into_iter().collect(),
        }
    }

    /// Builds a delivery at the lower of the published and the subscribed QoS. The retain flag is
    /// cleared unless the subscription has Retain As Published.
    #[inline]
    pub(crate) fn delivery(
        &self,
        message: &Arc<Message>,
        position: Option<LogPosition>,
    ) -> Delivery {
        Delivery {
            message: message.clone(),
            qos: self.qos.min(message.publish.qos),
            retain: self.retain_as_published && message.publish.retain,
            is_job: false,
            known_from: self.known_from,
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
        kept.known_from = kept.known_from.min(next.known_from);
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
