//! Starts the live delivery of a stored subscription at the frame that stores it.
//!
//! ```text
//! frame   7: the subscription   8: ON   9: OFF
//!                                     ^ its connection learns that it is stored
//! ```
//! After a crash, delivery resumes at frame 8. If live delivery had started at frame 9, the client
//! would then receive ON last, because QoS 2 does not repeat OFF. The dispatcher therefore checks
//! the subscriptions in flight before each frame. QoS 1 does not need this, because it repeats the
//! later messages too.

use std::sync::Arc;

use bytes::Bytes;
use edge_site::Site;

use super::mailbox::Mailbox;
use super::{Subscriber, Subscriptions};
use crate::codec::packet::QoS;
use crate::message::string;
use crate::protocol::Subscription;
use crate::retained::{Moment, Retained};

/// A subscription whose frame the dispatcher has not passed.
pub(super) struct Starting {
    mailbox: Arc<Mailbox>,
    pub(super) subscription: Subscription,
    /// The last frame before the SUBSCRIBE. An older entry in the log belongs to an earlier
    /// session.
    after: u64,
    pub(super) is_acknowledged: bool,
}

fn needs_exact_start(subscription: &Subscription) -> bool {
    subscription.is_new && subscription.filter.qos == QoS::ExactlyOnce
}

impl Subscriptions {
    /// Registers subscriptions that are about to be appended after the frame `after`.
    pub(crate) fn expect(&self, mailbox: &Arc<Mailbox>, granted: &[Subscription], after: u64) {
        for subscription in granted.iter().filter(|it| needs_exact_start(it)) {
            let starting = Starting {
                mailbox: mailbox.clone(),
                subscription: subscription.clone(),
                after,
                is_acknowledged: false,
            };
            let key = (mailbox.id, subscription.filter.filter.clone());
            self.tree_mut().starting.insert(key, starting);
        }
    }

    /// Starts the subscriptions that are stored before `frame`, which is dispatched next.
    pub(crate) async fn start_stored(&self, site: &Site, retained: &Retained, frame: u64) {
        let mut pending = Vec::new();
        for (key, it) in &self.tree().starting {
            let client = string(&it.mailbox.client_id);
            pending.push((key.clone(), client, it.is_acknowledged));
        }
        if pending.is_empty() {
            return;
        }
        let found = site.ask(move |state| {
            let lookups = pending.into_iter().map(|(key, client, is_acknowledged)| {
                let session = state.clients.get(&client);
                let stored = session.and_then(|it| it.subscriptions.get(&string(&key.1)));
                (key, stored.map_or(0, |it| it.since), is_acknowledged)
            });
            lookups.collect::<Vec<_>>()
        });
        let found = found.await.unwrap_or_default();
        let mut tree = self.tree_mut();
        for (key, since, is_acknowledged) in found.into_iter().filter(|it| it.1 < frame) {
            let Some(starting) = tree.starting.remove(&key) else {
                continue;
            };
            if since > starting.after {
                let live = tree.subscribers.remove(&key.1, key.0);
                let generation = live.as_ref().map(|it| it.generation);
                if live.is_some() {
                    starting.mailbox.toggle_filter(&key.1, 0);
                }
                let mut start = live.map_or_else(|| retained.now_with_proposal(), |it| it.start());
                start.0.frame = start.0.frame.min(since);
                let (mailbox, subscription) = (&starting.mailbox, &starting.subscription);
                self.insert(&mut tree, mailbox, subscription, start, generation);
            } else if !is_acknowledged {
                // Keep waiting, unless the subscription was acknowledged from the spool. In that
                // case it is live long before it is stored.
                tree.starting.insert(key, starting);
            }
        }
    }

    /// Returns the start of a subscription, if that may be earlier than its SUBACK.
    pub(crate) fn start_of(&self, session: u64, subscription: &Subscription) -> Option<Moment> {
        let mut tree = needs_exact_start(subscription).then(|| self.tree_mut())?;
        tree.change(session, &subscription.filter.filter, |it| it.since)
    }

    /// A session's subscription to a filter.
    pub(crate) fn get(&self, session: u64, filter: &Bytes) -> Option<Subscription> {
        let describe = |it: &mut Subscriber| it.subscription(filter.clone());
        self.tree_mut().change(session, filter, describe)
    }
}
