//! Dates input that has waited through a stall back to its start, if the client has given it up.
//!
//! A closed socket shows that at once. That the client has replaced its connection at another
//! gateway is known only after a round trip through the log, for which all input waits.

use super::{Connection, Transport};

impl<S: Transport> Connection<S> {
    /// Blocks the input if it has to wait, and returns whether it does.
    #[inline]
    pub(super) fn waits_after_stall(&mut self) -> bool {
        let undecided = self.batcher.unread.filter(|it| !it.is_given_up);
        if self.takeover.is_some() || undecided.is_none() && !self.hub.stall_hold.is_on() {
            self.handle_stall_passed(true);
            return false;
        }
        let (hub, client_id) = (self.hub.clone(), self.protocol.client_id().clone());
        self.blocked.stall = Some(Box::pin(async move {
            (hub.stall_hold
                .pass(async { _ = hub.site.round_trip().await }))
            .await;
            let stall_s = undecided.map_or(0, |it| it.since.elapsed().as_secs());
            let is_long = stall_s >= hub.config.get().mqtt.will_after_s;
            hub.sessions.has_moved_on(&client_id, is_long).await
        }));
        true
    }

    pub(super) fn handle_stall_passed(&mut self, is_replaced: bool) {
        self.blocked.stall = None;
        if let Some(unread) = &mut self.batcher.unread {
            unread.is_given_up |= is_replaced;
        }
        self.batcher.unread.take_if(|it| !it.is_given_up);
    }
}
