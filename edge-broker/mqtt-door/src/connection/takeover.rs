//! Reads what has already arrived before a connection gives way to a new one of the same client.
//!
//! A sensor that publishes, disconnects and reconnects can be faster than its old connection's
//! task. Without draining, its reading would be lost, and its will would fire despite the
//! DISCONNECT.

use std::task::{Context, Poll};
use std::time::Duration;

use super::{Connection, Polled, Transport};
use crate::protocol::Close;
use crate::session::clients::Signal;

/// The minimum drain time, for bytes that the new connection has just overtaken on the network.
const DRAIN_MS_MIN: u64 = 2;
/// A connection that keeps sending, or is blocked, is closed after this time.
const DRAIN_MS_MAX: u64 = 1000;

/// A takeover that waits for the last packets.
pub(super) struct Takeover {
    since_ms: u64,
    pub(super) close: Close,
}

impl Takeover {
    /// The times at which the connection has to wake.
    pub(super) fn deadlines_ms(&self) -> [u64; 2] {
        [DRAIN_MS_MIN, DRAIN_MS_MAX].map(|ms| self.since_ms + ms)
    }
}

impl<S: Transport> Connection<S> {
    /// Delivers to the client, unless the connection is being taken over.
    pub(super) fn poll_deliveries(&mut self, cx: &mut Context, now_ms: u64) -> Polled {
        let mut progress = match self.poll_mail(cx) {
            Err(close) if self.is_taken_over(cx) => {
                self.begin_takeover(now_ms, close)?;
                return Ok(false);
            }
            polled => polled?,
        };
        if self.may_fetch(cx) {
            progress |= self.poll_catch_up(cx);
            progress |= self.poll_spool(cx);
            progress |= self.poll_retained(cx);
            progress |= self.poll_repeats(cx);
            progress |= self.poll_replays(cx);
        }
        Ok(progress)
    }

    fn is_taken_over(&self, cx: &Context) -> bool {
        let signal = self.registered.as_ref().map(|it| it.signal_slot.poll(cx));
        signal == Some(Poll::Ready(Signal::TakenOver))
    }

    fn begin_takeover(&mut self, now_ms: u64, close: Close) -> Result<(), Close> {
        self.follow_config()?;
        self.protocol.renew_rights()?;
        // The successor has rate limits of its own, whereas a quota holds for both.
        self.rate_limits = None;
        self.handle_stall_passed(true);
        if self.takeover.is_none() {
            // Only a read after the takeover shows that nothing has arrived before it.
            door::recheck_sockets();
            self.is_socket_drained = false;
            self.takeover = Some(Box::new(Takeover {
                since_ms: now_ms,
                close,
            }));
        }
        Ok(())
    }

    /// Ends the connection once it is drained. `is_idle` means that a read has found nothing.
    pub(super) fn check_takeover(&self, now_ms: u64, is_idle: bool) -> Result<(), Close> {
        let Some(takeover) = &self.takeover else {
            return Ok(());
        };
        let [earliest_ms, latest_ms] = takeover.deadlines_ms();
        let has_waiting = self.is_full() && !self.received.is_empty();
        let is_drained = is_idle && !has_waiting && now_ms >= earliest_ms;
        match is_drained || now_ms >= latest_ms || self.is_paced(now_ms) {
            true => Err(takeover.close.clone()),
            false => Ok(()),
        }
    }

    /// The time for which a successor has waited so far.
    pub(super) fn drain_time(&self) -> Duration {
        let waited_ms = |it: &Takeover| self.hub.monitor.now_ms() - it.since_ms;
        let waited_ms = self.takeover.as_deref().map_or(0, waited_ms);
        Duration::from_millis(waited_ms.min(DRAIN_MS_MAX))
    }
}
