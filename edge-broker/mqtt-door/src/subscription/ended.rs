//! The filters that a session has given up, for as long as their messages may wait.
//!
//! ```text
//! line/+/count   ├──────────────────────┤ UNSUBSCRIBE
//! line/#                     ├─────────────────────────
//! messages         1   2   3    4   5                      1 to 3 are still delivered
//! ```
//! A session holds positions and not messages. A message that has waited for an ended filter stays
//! while some filter matches it without a break. One that was sent and not acknowledged is sent
//! again even if none does (MQTT-3.10.4-3).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use door::filter_matches;
use edge_site::LogPosition;
use edge_site::state::{ENDED_BYTES_MAX, EndedFilter};

use super::mailbox::Mailbox;
use super::{Receiver, Subscriber, Subscriptions, Tree};
use crate::message::MqttRecord;
use crate::position::spool_cursor::Since;
use crate::protocol::{Subscription, text_bytes};
use crate::retained::Moment;

/// A subscription that has ended.
#[derive(Clone)]
pub(crate) struct Ended {
    pub(crate) filter: Bytes,
    subscriber: Subscriber,
    /// The last frame and proposal that it covers.
    until: Since,
    /// Its last frame, if that is earlier. It then stands for the start of a later subscription.
    last: Option<u64>,
    /// The number of filters that the session had given up before this one.
    number: u32,
}

impl Ended {
    /// The frame after which its messages began.
    pub(crate) fn since(&self) -> u64 {
        self.subscriber.since.frame
    }

    pub(crate) fn held_bytes(&self) -> usize {
        size_of::<Ended>() + text_bytes(&self.filter)
    }

    /// Whether a message of its filter came while it lasted.
    fn covers(&self, frame: u64, proposal: u64) -> bool {
        let last = self.last.unwrap_or(self.until.frame);
        let is_in_time = frame <= last || (1..=self.until.proposal).contains(&proposal);
        is_in_time && self.subscriber.is_after_start(frame, proposal)
    }
}

/// The ended subscriptions of a session, in the order in which they ended.
#[derive(Clone, Default)]
pub(crate) struct EndedList(Vec<Ended>);

impl EndedList {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.0.iter().map(Ended::held_bytes).sum()
    }

    /// The frame after which the messages of the oldest one began.
    pub(crate) fn since(&self) -> Option<u64> {
        self.0.iter().map(Ended::since).min()
    }

    fn push(&mut self, ended: Ended) {
        self.0.push(ended);
        while self.0.len() > 1 && self.held_bytes() > ENDED_BYTES_MAX {
            self.0.remove(0);
        }
    }

    /// Whether a message has waited for an ended filter, and was matched without a break until a
    /// subscription of this generation began.
    fn keeps(&self, frame: u64, record: &MqttRecord, generation: u32) -> bool {
        let mut kept_until = None;
        for ended in self.matching(record) {
            let is_heir = kept_until.is_some_and(|last| ended.subscriber.generation <= last);
            if is_heir || ended.covers(frame, record.proposal) {
                kept_until = Some(ended.number);
            }
        }
        kept_until.is_some_and(|last| generation <= last)
    }

    fn matching<'l>(&'l self, record: &MqttRecord) -> impl Iterator<Item = &'l Ended> {
        let all = self.0.iter();
        all.filter(|ended| filter_matches(&ended.filter, &record.topic))
    }
}

impl Mailbox {
    /// Whether a subscription has inherited a message from the filters that the session gave up.
    #[inline]
    pub(super) fn has_kept(&self, frame: u64, record: &MqttRecord, heir: &Subscriber) -> bool {
        let keeps = |ended: &EndedList| ended.keeps(frame, record, heir.generation);
        self.has_ended() && self.lock().ended().is_some_and(keeps)
    }

    fn set_ended(&self, change: impl FnOnce(&mut EndedList)) {
        let has_ended = self.lock().change_rare(|rare| {
            change(&mut rare.ended);
            !rare.ended.is_empty()
        });
        self.has_ended.store(has_ended, Ordering::Relaxed);
    }

    /// Restores an ended subscription. Those are restored in their order, and before all others.
    pub(crate) fn restore_ended(&self, subscription: &Subscription, stored: &EndedFilter) {
        let since = stored.subscribed.since;
        let start = (Moment::after(since), 0);
        let ended = Ended {
            filter: subscription.filter.filter.clone(),
            subscriber: Subscriber::new(subscription, start, self.generation_at(since)),
            until: Since {
                frame: stored.until,
                proposal: 0,
            },
            last: stored.last,
            number: self.generation.fetch_add(1, Ordering::Relaxed),
        };
        self.set_ended(|all| all.push(ended));
    }

    /// The generation of a restored subscription that began after this frame.
    pub(super) fn generation_at(&self, since: u64) -> u32 {
        let contents = self.lock();
        let all = contents.ended().into_iter().flat_map(|all| &all.0);
        let mut later = all.filter(|ended| ended.until.frame >= since);
        let current = self.generation.load(Ordering::Relaxed);
        later.next().map_or(current, |ended| ended.number)
    }
}

impl Tree {
    /// The sessions that were sent the message at this position under a filter that has ended, and
    /// have not acknowledged it.
    pub(super) fn unanswered_by(
        &self,
        position: LogPosition,
        record: &MqttRecord,
    ) -> impl Iterator<Item = Receiver> {
        let sessions = self.unanswered.range((position, 0)..=(position, u64::MAX));
        sessions.filter_map(|(_, session)| {
            let mailbox = self.mailboxes.get(session)?;
            let contents = mailbox.lock();
            let ended = contents.ended()?.matching(record).last()?;
            Some(Receiver::new(mailbox, &ended.subscriber))
        })
    }

    pub(super) fn forget_unanswered(&mut self, mailbox: &Mailbox) {
        if mailbox.has_ended() {
            self.unanswered.retain(|(_, id)| *id != mailbox.id);
        }
    }
}

impl Subscriptions {
    /// Ends subscriptions that a client has given up, and returns them. Shared ones are left out.
    pub(crate) fn end(&self, mailbox: &Mailbox, filters: &[Bytes]) -> Vec<Ended> {
        let mut tree = self.tree_mut();
        let dispatched = self.spool.dispatched();
        let dispatched = self.spool.is_ahead().then_some(dispatched);
        let until = Since {
            frame: self.site.committed_index(),
            proposal: dispatched.unwrap_or(0),
        };
        let mut all = Vec::new();
        for (filter, subscriber) in self.take_out(&mut tree, mailbox.id, filters.iter()) {
            all.push(Ended {
                // A filter is copied, because a slice would keep the whole read buffer alive.
                filter: Bytes::copy_from_slice(filter),
                subscriber,
                until,
                last: None,
                number: mailbox.generation.fetch_add(1, Ordering::Relaxed),
            });
        }
        mailbox.set_ended(|list| all.iter().for_each(|ended| list.push(ended.clone())));
        all
    }

    /// Gives the ended subscriptions of a session to a closed mailbox, with all that they inherit.
    pub(crate) fn revive(&self, holder: &Arc<Mailbox>, of: &Mailbox, all: &[Ended]) {
        let mut earlier = of.lock().ended().cloned().unwrap_or_default();
        earlier
            .0
            .retain(|it| all.iter().all(|ended| it.number < ended.number));
        holder.set_ended(|list| *list = earlier);
        let last = all.iter().map(|ended| ended.number + 1).max();
        holder
            .generation
            .store(last.unwrap_or(0), Ordering::Relaxed);
        let mut tree = self.tree_mut();
        tree.mailboxes.insert(holder.id, holder.clone());
        for ended in all {
            let subscriber = Subscriber {
                no_local: false,
                since_proposal: 0,
                ..ended.subscriber.clone()
            };
            tree.subscribers
                .insert(&ended.filter, holder.id, subscriber);
        }
        tree.charge();
    }

    /// Whether a message of a holder's subscriptions has outlasted them. Its session still gets it,
    /// or has given up a further filter since, whose holder counts it.
    pub(crate) fn has_outlasted(
        &self,
        holder: &Mailbox,
        session: u64,
        position: LogPosition,
        record: &MqttRecord,
    ) -> bool {
        let generation = |mailbox: &Mailbox| mailbox.generation.load(Ordering::Relaxed);
        let is_later = |other: &Mailbox| generation(other) > generation(holder);
        let has_later = (self.tree().mailboxes.get(&session)).is_some_and(|it| is_later(it));
        let only = (!has_later).then_some(session);
        let receivers = self.receivers_of_record(position, record, only);
        receivers.iter().any(|Receiver { mailbox, .. }| {
            mailbox.id == session || (mailbox.client_id == holder.client_id && is_later(mailbox))
        })
    }

    /// Lets a session find its unacknowledged messages again, if it has ended filters.
    pub(crate) fn keep_unanswered(&self, mailbox: &Arc<Mailbox>) {
        if !mailbox.has_ended() {
            return;
        }
        let mut tree = self.tree_mut();
        tree.forget_unanswered(mailbox);
        tree.mailboxes.insert(mailbox.id, mailbox.clone());
        if let Some(acknowledged) = mailbox.lock().acknowledged() {
            self.has_unanswered.store(true, Ordering::Relaxed);
            let open = acknowledged.open.iter();
            tree.unanswered.extend(open.map(|at| (*at, mailbox.id)));
        }
        tree.charge();
    }

    /// Forgets the ended subscriptions of a session once none of their messages is left.
    pub(crate) fn pass_ended(&self, mailbox: &Mailbox) {
        // The dispatcher is asked first, because what it has finished is in the mailbox by then.
        let (next_frame, logged) = (self.next_frame(), self.spool.logged());
        let first = mailbox.first_frame();
        let is_passed = |Ended { until, .. }: &Ended| {
            // The frame of a proposal is not known.
            let is_left = |frame: u64| frame <= until.frame || until.proposal > 0;
            let is_dispatched = next_frame > until.frame.min(self.site.committed_index());
            is_dispatched && logged >= until.proposal && !first.is_some_and(is_left)
        };
        if mailbox
            .lock()
            .ended()
            .is_some_and(|all| all.0.iter().all(is_passed))
        {
            let mut tree = self.tree_mut();
            tree.forget_unanswered(mailbox);
            tree.charge();
            mailbox.set_ended(|all| all.0.clear());
        }
    }
}
