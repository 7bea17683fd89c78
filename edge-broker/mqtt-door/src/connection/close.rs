//! Closes a connection in order: the last appends, their acknowledgements, and the DISCONNECT.

use std::time::Duration;

use base::within;
use door::linger;

use super::{Connection, Transport, lost};
use crate::codec::packet::Reason;
use crate::poll::until;
use crate::presence::OfflineReason;
use crate::protocol::{Cause, Close};
use crate::publish::send_will;

/// How long writing the last bytes may take.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a closed connection's last appends may wait for capacity.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a gateway that is shutting down waits for appends in flight.
const STOP_TIMEOUT: Duration = Duration::from_millis(1500);

impl<S: Transport> Connection<S> {
    /// Sends the last packets, and then cleans up after the connection.
    pub(super) async fn end(mut self: Box<Self>, close: Close) {
        // Refusals have not been logged yet if no packet followed the CONNECT.
        self.log_refusals();
        self.log_close(&close);
        let (client_id, rates) = (self.protocol.client_id(), &self.hub.monitor.rates);
        self.mailbox.metrics.note_rate(client_id, rates);
        if let Some(online) = &mut self.online {
            online.reason = offline_reason(&close);
        }
        self.release_quota().await;
        self.release_resources();
        self.finish_appends().await;
        // An append that is queued for capacity must be polled, or it blocks all later ones for
        // ever. Polling stops here, so abandon it.
        self.give_up_appends();
        let is_taken_over = close.why.reason == Reason::TAKEN_OVER;
        let will = is_taken_over.then(|| self.begin_will()).flatten();
        if !(matches!(close.cause, Cause::Client | Cause::ClientWithWill) || self.eof) {
            // Acknowledge first, because nothing may follow a DISCONNECT (MQTT 5 §3.14.4).
            self.finish_acks().await;
        }
        if close.cause == Cause::Refused {
            self.delay_repeated_refusal(&close).await;
        }
        self.protocol.handle_close(&close);
        self.flush().await;
        if close.cause != Cause::Client && !self.eof {
            linger(&mut self.stream, b"").await;
        }
        if let Some(cleanup) = self.leave() {
            // Close the socket now, because the remaining cleanup may have to wait.
            drop(self);
            if let Some(will) = will {
                will.await;
            }
            cleanup.settle().await;
        }
    }

    /// Queues the will directly after the last appends. The next connection does not wait for this
    /// one's acknowledgements and last packets, yet its messages must follow the will.
    fn begin_will(&mut self) -> Option<smol::Task<()>> {
        // A delayed will stays with the session, in case the next connection does not resume it.
        if self.protocol.session().delays_will() {
            return None;
        }
        let will = self.protocol.take_will()?;
        let (hub, client_id) = (self.hub.clone(), self.protocol.client_id().clone());
        Some(base::spawn(async move {
            send_will(&hub, will, &client_id).await;
        }))
    }

    /// Delays the close of a client that is refused repeatedly, which slows its reconnects.
    async fn delay_repeated_refusal(&mut self, close: &Close) {
        let hold_ms = self.hub.monitor.hold_ms(self.protocol.client_id());
        if hold_ms > 0 {
            let (name, what) = (self.name(), close.why.what);
            log::debug!("client {name} held for {hold_ms} ms: {what}");
            if let Some(registered) = &self.registered {
                let signalled = registered.signal_slot.signalled();
                within(Duration::from_millis(hold_ms), signalled).await;
            }
        }
    }

    /// Submits the publishes that were already read from the socket, even though their client is
    /// gone.
    async fn finish_appends(&mut self) {
        let timeout = APPEND_TIMEOUT - self.drain_time();
        let work = until(|cx| {
            let now_ms = self.hub.monitor.now_ms();
            // Repeat until there is no progress, because only a pending poll registers the waker.
            while self.poll_blocked(cx, now_ms).unwrap_or(true) {}
            !self.is_blocked()
        });
        within(timeout, work).await;
    }

    /// Waits briefly for the appends in flight, and acknowledges their publishes.
    async fn finish_acks(&mut self) {
        let timeout_after = match self.hub.clients.is_stopping() {
            true => STOP_TIMEOUT,
            false => FLUSH_TIMEOUT,
        };
        let work = until(|cx| {
            let _ = self.poll_tickets(cx, self.hub.monitor.now_ms());
            self.poll_write(cx);
            // Appends that were given up will never be acknowledged.
            self.protocol.unacked() == 0 || self.in_flight.is_empty()
        });
        within(timeout_after, work).await;
    }

    /// Writes the remaining bytes to the socket, for at most `FLUSH_TIMEOUT`.
    async fn flush(&mut self) {
        let work = until(|cx| {
            self.poll_write(cx);
            self.protocol.unsent().is_empty()
        });
        within(FLUSH_TIMEOUT, work).await;
    }
}

fn offline_reason(close: &Close) -> OfflineReason {
    match (close.cause, close.why.reason) {
        (Cause::Client | Cause::ClientWithWill, _) => OfflineReason::Disconnect,
        (Cause::Violation | Cause::Refused, _) => OfflineReason::Error,
        (_, Reason::TAKEN_OVER) => OfflineReason::TakenOver,
        (_, Reason::KEEP_ALIVE_TIMEOUT) => OfflineReason::KeepAlive,
        (_, Reason::ADMINISTRATIVE_ACTION | Reason::NOT_AUTHORIZED) => OfflineReason::Kicked,
        (_, Reason::SERVER_SHUTTING_DOWN | Reason::SERVER_BUSY) => OfflineReason::GatewayLost,
        _ if *close == lost() => OfflineReason::Closed,
        _ => OfflineReason::Error,
    }
}
