//! Lists the subscriptions for `admin`.

use bytes::Bytes;

use super::{Subscriber, Subscriptions};
use crate::message::string;
use crate::protocol::Subscription;

/// One filter that one client subscribed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionInfo {
    /// The filter, with `$share/NAME/` where it is shared.
    pub filter: String,
    /// The id of the client.
    pub client_id: String,
    /// The highest quality of service that it gets.
    pub qos: u8,
    /// Without its own messages.
    pub no_local: bool,
    /// With the retain flag as it was published.
    pub retain_as_published: bool,
    /// Comes back with each message.
    pub subscription_id: Option<u32>,
}

impl SubscriptionInfo {
    /// Returns the entry of a shared subscription, which no tree has.
    pub(crate) fn of_shared(client_id: &[u8], subscription: &Subscription) -> SubscriptionInfo {
        let filter = &subscription.filter;
        SubscriptionInfo {
            filter: string(&filter.filter),
            client_id: string(client_id),
            qos: filter.qos as u8,
            no_local: filter.no_local,
            retain_as_published: filter.retain_as_published,
            subscription_id: subscription.subscription_id,
        }
    }
}

impl Subscriber {
    fn info(&self, filter: &[u8], client_id: &[u8]) -> SubscriptionInfo {
        SubscriptionInfo {
            filter: string(filter),
            client_id: string(client_id),
            qos: self.qos as u8,
            no_local: self.no_local,
            retain_as_published: self.retain_as_published,
            subscription_id: self.subscription_id,
        }
    }
}

impl Subscriptions {
    /// Calls `found` with each subscription whose filter and client are wanted. Walks the whole
    /// tree.
    pub(crate) fn each(
        &self,
        wanted: impl Fn(&[u8], &Bytes) -> bool,
        mut found: impl FnMut(SubscriptionInfo),
    ) {
        let tree = self.tree();
        tree.subscribers.any(|filter, subscribers| {
            for (session, subscriber) in subscribers {
                let mailbox = tree.mailboxes.get(session);
                let client_id = mailbox.map(|mailbox| &mailbox.client_id);
                if let Some(client_id) = client_id.filter(|client_id| wanted(filter, client_id)) {
                    found(subscriber.info(filter, client_id));
                }
            }
            false
        });
    }
}
