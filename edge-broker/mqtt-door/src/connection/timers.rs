//! The timer of a connection, for the keep-alive, the rate limits and blocked publishes.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use super::{Connection, Transport};
use crate::protocol::Close;

impl<S: Transport> Connection<S> {
    pub(super) fn check_time(&mut self, now_ms: u64) -> Result<(), Close> {
        // The keep-alive does not expire while the gateway itself makes the client wait.
        let is_reading = !self.is_full() && !self.is_paced(now_ms) && !self.awaits_permit();
        if self.protocol.deadline_ms().is_none_or(|at| now_ms < at) {
            return Ok(());
        }
        let (protocol, has_space) = (&mut self.protocol, self.hub.site.has_space());
        let close = protocol.handle_space(now_ms, has_space);
        let close = close.or_else(|| protocol.handle_tick(now_ms, is_reading));
        close.map_or(Ok(()), Err)
    }

    pub(super) fn poll_timer(&mut self, cx: &mut Context, now_ms: u64) {
        let is_subscribing = self.protocol.changes_subscriptions();
        let subscribing = is_subscribing.then_some(self.subscribing_until_ms);
        let waits = subscribing.into_iter().chain([self.paced_until_ms()]);
        let waits = waits.chain(self.takeover.iter().flat_map(|it| it.deadlines_ms()));
        let waits = waits.filter(|until_ms| *until_ms > now_ms);
        let deadline = waits.chain(self.protocol.deadline_ms()).min();
        let Some(deadline) = deadline else {
            return;
        };
        // The timer is not moved for each packet: it goes off early and is set again.
        if self.timer_ms.is_none_or(|ms| ms > deadline || ms <= now_ms) {
            self.timer_ms = Some(deadline);
            let wait_ms = deadline.saturating_sub(now_ms).max(1);
            self.timer.set_after(Duration::from_millis(wait_ms));
        }
        if Pin::new(&mut self.timer).poll(cx).is_ready() {
            self.timer_ms = None;
            cx.waker().wake_by_ref();
        }
    }
}
