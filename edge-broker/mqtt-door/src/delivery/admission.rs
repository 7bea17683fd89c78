//! Lets a session that reads the log wait until the payload of a large message fits into memory.
//!
//! ```text
//! read ─▶ does not fit: dropped ─▶ wait ─▶ memory is reserved ─▶ read again ─▶ delivered
//! ```
//! A waiting session holds nothing, so any number of them can wait. Meanwhile, clients that hold
//! large payloads and have stopped reading are disconnected.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use smol::Timer;

use crate::hub::Hub;
use crate::message::Delivery;
use crate::payloads::{Payloads, Reservation, Shortage};

/// How often a waiting session checks whether its payload fits.
const RETRY: Duration = Duration::from_millis(100);

/// The wait of one reader of the log. It is boxed, because few readers ever wait.
#[derive(Default)]
pub(crate) struct Admission(Option<Box<State>>);

enum State {
    Waiting { bytes: usize, timer: Timer },
    Reserved { _reservation: Reservation },
}

impl Admission {
    /// Whether a message that was just read may stay in memory. If not, the caller drops it, and
    /// reads it again when `poll_ready` allows that.
    pub(crate) fn admit(&mut self, hub: &Hub, session: u64, delivery: &mut Delivery) -> bool {
        self.admit_to(&hub.sessions.payloads, session, delivery)
    }

    /// Like `admit`, for a task that has no hub.
    pub(crate) fn admit_to(
        &mut self,
        payloads: &Arc<Payloads>,
        session: u64,
        delivery: &mut Delivery,
    ) -> bool {
        let before = self.0.take();
        if !delivery.has_large_payload() {
            return true;
        }
        let shortage = match before.as_deref() {
            Some(State::Reserved { .. }) => Shortage::Accept,
            _ => Shortage::Wait,
        };
        if payloads.claim_copy(session, delivery, shortage) {
            return true;
        }
        self.0 = Some(Box::new(State::Waiting {
            bytes: delivery.message.publish.payload.len(),
            timer: Timer::after(RETRY),
        }));
        false
    }

    /// Waits until memory is reserved for the message that was not admitted, if there is one.
    pub(crate) fn poll_ready(&mut self, hub: &Hub, session: u64, cx: &mut Context) -> Poll<()> {
        let payloads = &hub.sessions.payloads;
        while let Some(State::Waiting { bytes, timer }) = self.0.as_deref_mut() {
            ready!(Pin::new(&mut *timer).poll(cx));
            timer.set_after(RETRY);
            match payloads.reserve(session, *bytes) {
                Some(_reservation) => self.0 = Some(Box::new(State::Reserved { _reservation })),
                None => hub.clients.disconnect_stalled(payloads),
            }
        }
        Poll::Ready(())
    }

    /// Whether a message waits for memory.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(self.0.as_deref(), Some(State::Waiting { .. }))
    }

    /// Gives up the reservation, because its message is no longer wanted or no longer there.
    pub(crate) fn cancel(&mut self) {
        self.0 = None;
    }
}
