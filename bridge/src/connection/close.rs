//! Closes a connection in order: the last appends, their acknowledgements, and the DISCONNECT.

use std::time::Duration;

use door::{linger, within};

use super::{Connection, Transport, lost};
use crate::codec::packet::Reason;
use crate::poll::until;
use crate::presence::OfflineReason;
use crate::protocol::{Cause, Close};
use crate::publish::send_will;

/// How long the last bytes may take to leave.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a closed connection's last appends may wait for capacity.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping gateway waits for what is being stored.
const STOP_TIMEOUT: Duration = Duration::from_millis(1500);

impl<S: Transport> Connection<S> {
    /// Sends the last packets, and then cleans up after the connection.
    pub(super) async fn end(mut self: Box<Self>, close: Close) {
        // It was not said yet if nothing came after the CONNECT.
        self.say_refusals();
        self.say_close(&close);
        if let Some(online) = &mut self.online {
            online.reason = offline_reason(&close);
        }
        self.release_quota().await;
        self.let_go();
        self.finish_appends().await;
        // An append in line for room must be polled. We stop polling, so it is given up, or all
        // behind it would wait for ever.
        self.give_up_appends();
        let is_taken_over = close.why.reason == Reason::TAKEN_OVER;
        let will = is_taken_over.then(|| self.begin_will()).flatten();
        if !(matches!(close.cause, Cause::Client | Cause::ClientWithWill) || self.eof) {
            // Before the good-bye: nothing may follow a DISCONNECT (MQTT 5 §3.14.4).
            self.finish_acks().await;
        }
        if close.cause == Cause::Refused {
            self.hold_for_repeating(&close).await;
        }
        self.protocol.handle_close(&close);
        self.flush().await;
        if close.cause != Cause::Client && !self.eof {
            linger(&mut self.stream, b"").await;
        }
        if let Some(left) = self.leave() {
            // The socket closes now, what is left may have to wait.
            drop(self);
            if let Some(will) = will {
                will.await;
            }
            left.settle().await;
        }
    }

    /// Queues the will right after the last appends. The next connection does not wait for the
    /// acknowledgements and the last packets, and its messages follow the will.
    fn begin_will(&mut self) -> Option<smol::Task<()>> {
        // A delayed will stays with the session, in case the successor does not go on with that.
        if self.protocol.session().delays_will() {
            return None;
        }
        let will = self.protocol.take_will()?;
        let (hub, client_id) = (self.hub.clone(), self.protocol.client_id().clone());
        Some(door::spawn(async move {
            send_will(&hub, will, &client_id).await;
        }))
    }

    async fn hold_for_repeating(&mut self, close: &Close) {
        let hold_ms = self.hub.monitor.hold_ms(self.protocol.client_id());
        if hold_ms > 0 {
            log::debug!(
                "client {} held for {hold_ms} ms: {}",
                self.name(),
                close.why.what
            );
            if let Some(registered) = &self.registered {
                within(
                    Duration::from_millis(hold_ms),
                    registered.signal_slot.heard(),
                )
                .await;
            }
        }
    }

    /// Hands publishes to the site that were taken off the socket, though their client is gone.
    async fn finish_appends(&mut self) {
        let timeout = APPEND_TIMEOUT - self.drain_time();
        let work = until(|cx| {
            let now_ms = self.hub.monitor.now_ms();
            // Again while something moves: only what was polled to no avail wakes us.
            while self.poll_blocked(cx, now_ms).unwrap_or(true) {}
            !self.is_blocked()
        });
        within(timeout, work).await;
    }

    /// Acknowledges publishes that are being stored, if that takes a moment only.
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

    /// Lets the last bytes leave.
    async fn flush(&mut self) {
        let work = until(|cx| {
            self.poll_write(cx);
            self.protocol.transmit().is_empty()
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
