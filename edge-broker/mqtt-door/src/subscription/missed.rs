//! Moves the starts of new subscriptions past the older frames that this gateway has missed.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;

use super::mailbox::Mailbox;
use super::recent::{Recent, Start};
use super::{Subscriber, Subscriptions, Tree};
use crate::codec::packet::{RetainHandling, SubscribeFilter};
use crate::message::string;
use crate::position::spool_cursor::Since;
use crate::protocol::Subscription;
use crate::retained::Moment;

/// A subscription that has to get the retained values which missed frames have changed.
pub(crate) struct StaleRetained {
    pub(crate) subscription: Subscription,
    /// The client has the values as of this frame.
    pub(crate) known_at: u64,
    /// The start of the subscription. Later values are delivered live.
    pub(crate) moment: Moment,
}

impl Tree {
    /// Applies `change` to a subscription, if it exists.
    pub(super) fn change<T>(
        &mut self,
        session: u64,
        filter: &[u8],
        change: impl FnOnce(&mut Subscriber) -> T,
    ) -> Option<T> {
        let mut subscriber = self.subscribers.remove(filter, session)?;
        let outcome = change(&mut subscriber);
        self.subscribers.insert(filter, session, subscriber);
        Some(outcome)
    }

    /// Undoes [`Subscriptions::restore_start`], so that the subscription begins after this frame.
    fn revert_start(&mut self, session: u64, filter: Bytes, after: u64) {
        let skipped_to = self.change(session, &filter, |one| {
            one.since = Moment::after(after);
            one.is_stored_late = false;
            std::mem::take(&mut one.since_proposal)
        });
        if let Some((mailbox, proposal)) = self.mailboxes.get(&session).zip(skipped_to) {
            mailbox.expect_spooled(filter, proposal);
        }
    }
}

impl Subscriptions {
    /// Remembers a subscription that is made now, unless this gateway cannot miss frames.
    /// `retained_at` is the frame as of which it gets its retained messages.
    pub(super) fn note_recent(
        &self,
        tree: &mut Tree,
        mailbox: &Mailbox,
        subscription: &Subscription,
        (start, retained_at): (Since, u64),
    ) {
        let is_concerned = match subscription.is_new {
            true => self.site.has_peers(),
            false => subscription.wants_retained() && self.site.missed_after().is_some(),
        };
        if !is_concerned {
            return;
        }
        let retained_at = subscription.wants_retained().then_some(retained_at);
        let recent = Recent::new(mailbox.id, Instant::now(), start, retained_at);
        let filter = subscription.filter.filter.clone();
        let key = (mailbox.client_id.clone(), filter);
        match subscription.is_new {
            true => tree.recent.handle_subscribed(key, recent),
            false => tree.recent.handle_resubscribed(key, recent),
        }
    }

    /// Records that a resumed session is sent the retained messages that it lacks according to this
    /// gateway's log. If that lags, the client may have had newer ones elsewhere.
    pub(crate) fn note_retained_resumed(&self, mailbox: &Mailbox, filter: &Bytes) {
        let Some(frame) = self.site.missed_after() else {
            return;
        };
        let start = Since { frame, proposal: 0 };
        let recent = Recent::new(mailbox.id, Instant::now(), start, Some(frame));
        let key = (mailbox.client_id.clone(), filter.clone());
        self.tree_mut().recent.handle_resubscribed(key, recent);
    }

    /// Keeps the starts of a session whose copy is about to be dropped. Its client has the frames
    /// before `position`.
    pub(crate) fn keep_starts(&self, client_id: &Bytes, position: u64) {
        self.tree_mut().recent.handle_dropped(client_id, position);
    }

    /// Gives a subscription that was loaded from the log the start that its client was promised, if
    /// that is earlier. Returns the frame after which it then begins.
    pub(crate) fn restore_start(&self, mailbox: &Arc<Mailbox>, filter: &Bytes) -> Option<u64> {
        let mut tree = self.tree_mut();
        if tree.recent.is_empty() {
            return None;
        }
        let stored_after = tree.change(mailbox.id, filter, |one| one.since.frame)?;
        let key = (mailbox.client_id.clone(), filter.clone());
        let restored = (tree.recent).handle_restored(&key, mailbox.id, stored_after)?;
        if restored.has_stale_retained {
            mailbox.note_stale_retained();
        }
        let start = restored.start?;
        mailbox.floor.except_up_to(stored_after);
        mailbox.note_filter_start(start.proposal);
        tree.change(mailbox.id, filter, |one| {
            one.since = Moment::after(start.frame);
            one.since_proposal = start.proposal;
            one.is_stored_late = true;
            start.frame
        })
    }

    /// When the subscriptions were made whose start may lie among missed frames.
    pub(crate) fn unsettled(&self) -> Vec<Instant> {
        self.tree().recent.unsettled().collect()
    }

    /// Makes these starts final, and returns each new one with its client and filter. `missed_by`
    /// gives the last missed frame before a moment.
    pub(crate) fn settle(
        &self,
        missed_by: impl Fn(Instant) -> Option<u64>,
    ) -> Vec<(String, String, u64)> {
        let (mut tree, now) = (self.tree_mut(), Instant::now());
        for one in tree.recent.handle_caught_up(now, missed_by) {
            match one.start {
                Start::Unchanged => {}
                Start::After(after) => {
                    tree.change(one.session, &one.filter, |subscriber| {
                        subscriber.since.frame = subscriber.since.frame.max(after);
                    });
                }
                Start::Stored(after) => tree.revert_start(one.session, one.filter, after),
            }
            if one.has_stale_retained
                && let Some(mailbox) = tree.mailboxes.get(&one.session)
            {
                mailbox.note_stale_retained();
            }
        }
        let starts = tree.recent.settled_at(now);
        starts
            .map(|((client, filter), after)| (string(client), string(filter), after))
            .collect()
    }

    /// Leaves these starts to the log, which knows how far their sessions come elsewhere.
    pub(crate) fn note_starts_stored(&self, starts: &[(String, String, u64)]) {
        let recent = &mut self.tree_mut().recent;
        for (client, filter, _) in starts {
            recent.handle_stored(&(client.clone().into(), filter.clone().into()));
        }
    }

    /// Takes the subscriptions of a session whose retained values may be outdated.
    pub(crate) fn take_stale_retained(&self, mailbox: &Mailbox) -> Vec<StaleRetained> {
        let mut tree = self.tree_mut();
        let mut all = Vec::new();
        for (filter, known_at, start) in tree.recent.take_stale_retained(&mailbox.client_id) {
            let describe = |one: &mut Subscriber| StaleRetained {
                subscription: one.subscription(filter.clone()),
                known_at,
                moment: one.since.at_frame(start),
            };
            all.extend(tree.change(mailbox.id, &filter, describe));
        }
        all
    }

    /// Forgets the subscriptions that no missed frame can concern. Runs once a second.
    pub(crate) fn forget_settled(&self) {
        if !self.tree().recent.is_empty() {
            let is_complete = self.site.missed_after().is_none();
            let mut tree = self.tree_mut();
            tree.recent.handle_tick(Instant::now(), is_complete);
            tree.charge();
        }
    }
}

impl Subscriber {
    pub(super) fn subscription(&self, filter: Bytes) -> Subscription {
        Subscription {
            filter: SubscribeFilter {
                filter,
                qos: self.qos,
                no_local: self.no_local,
                retain_as_published: self.retain_as_published,
                retain_handling: RetainHandling::never_if(self.is_live_replay),
            },
            subscription_id: self.subscription_id,
            is_new: false,
        }
    }
}
