//! Lets the subscriptions that a client makes together with an UNSUBSCRIBE begin first.
//!
//! ```text
//! one write     UNSUBSCRIBE line/#   SUBSCRIBE line/#   UNSUBSCRIBE hall/+   SUBSCRIBE hall/#
//! takes effect  SUBSCRIBE line/#     SUBSCRIBE hall/#   UNSUBSCRIBE hall/+
//! ```
//! No message can come between such packets, so the waiting ones are matched without a break
//! (`ended`). They share a frame of the log, and a restored session keeps the same messages.

use bytes::Bytes;

use crate::protocol::Subscription;

/// The filters that a client has given up, until the packets that came with them are handled.
#[derive(Default)]
pub(crate) struct Ending(Vec<Bytes>);

impl Ending {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn handle_unsubscribed(&mut self, filters: Vec<Bytes>) {
        self.0.extend(filters);
    }

    /// A filter that is subscribed to again does not end.
    pub(crate) fn handle_subscribed(&mut self, granted: &[Subscription]) {
        let is_renewed = |filter: &Bytes| granted.iter().any(|it| it.filter.filter == filter);
        self.0.retain(|filter| !is_renewed(filter));
    }

    /// Takes the filters that have to end now.
    pub(crate) fn take(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.0)
    }
}
