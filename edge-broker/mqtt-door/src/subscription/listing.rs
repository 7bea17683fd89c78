//! Lists the subscriptions for `admin`.

use bytes::Bytes;

use super::Subscriptions;
use crate::message::string;
use crate::protocol::Subscription;

/// One filter that one client subscribed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionInfo {
    /// The filter, including the `$share/NAME/` prefix of a shared subscription.
    pub filter: String,
    /// The id of the client.
    pub client_id: String,
    /// The maximum QoS at which messages are delivered.
    pub qos: u8,
    /// Whether the client's own messages are excluded.
    pub no_local: bool,
    /// Whether messages keep the retain flag that they were published with.
    pub retain_as_published: bool,
    /// The subscription identifier, which is sent with each matching message.
    pub subscription_id: Option<u32>,
}

impl SubscriptionInfo {
    pub(crate) fn of(client_id: &[u8], subscription: &Subscription) -> SubscriptionInfo {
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

impl Subscriptions {
    /// Calls `visit` with each subscription whose filter and client are wanted. Walks the whole
    /// tree.
    pub(crate) fn each(
        &self,
        wanted: impl Fn(&[u8], &Bytes) -> bool,
        mut visit: impl FnMut(SubscriptionInfo),
    ) {
        let tree = self.tree();
        tree.subscribers.any(|filter, subscribers| {
            for (session, subscriber) in subscribers {
                let mailbox = tree.mailboxes.get(session);
                let client_id = mailbox.map(|mailbox| &mailbox.client_id);
                if let Some(client_id) = client_id.filter(|client_id| wanted(filter, client_id)) {
                    let subscription = subscriber.subscription(Bytes::copy_from_slice(filter));
                    visit(SubscriptionInfo::of(client_id, &subscription));
                }
            }
            false
        });
    }
}
