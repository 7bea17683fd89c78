//! A hold on the inbox: new requests wait in the queue while older messages go ahead of them.
//!
//! A gateway that has joined a site appends the messages of its former log first, so that each key
//! keeps its order. Devices cannot wait for ever, so a hold also ends by itself.

use std::time::{Duration, Instant};

use super::{Inbox, State};
use crate::model::{AppendRequest, Refused};
use crate::shell::ticket::{Ticket, TicketSpender, ticket};

/// A hold ends when `append_ahead` has not been called for this long.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The longest that a hold may last.
const HOLD_MAX: Duration = Duration::from_secs(45);

/// The held requests, which count towards the queue's limits, and the time at which the hold ends.
pub(super) struct Hold {
    pub(super) appends: Vec<(TicketSpender, AppendRequest)>,
    pub(super) until: Instant,
    since: Instant,
}

impl Inbox {
    /// Keeps new requests in the queue from now on.
    pub fn hold_appends(&self) {
        let since = Instant::now();
        let mut state = self.lock_after_appends();
        state.hold.get_or_insert(Hold {
            appends: Vec::new(),
            until: since + STALL_MAX,
            since,
        });
        self.notify(state);
    }

    /// Ends the hold, and passes the held requests on in order.
    pub fn release_appends(&self) {
        let mut state = self.lock_after_appends();
        // If the site is stopping, the held requests are refused instead, because some older
        // messages are still missing.
        if state.closed.is_none() {
            state.release();
        }
        self.notify(state);
    }

    /// Queues a request ahead of those that are held.
    pub fn append_ahead(&self, request: AppendRequest) -> Result<Ticket, Refused> {
        let mut state = self.lock_after_appends();
        if let Some(refused) = state.closed.clone() {
            return Err(refused);
        }
        if let Some(hold) = &mut state.hold {
            hold.until = (Instant::now() + STALL_MAX).min(hold.since + HOLD_MAX);
        }
        let (spender, ticket) = ticket(state.accepted);
        self.charge(&mut state, request.bytes());
        state.waiting.ahead.push((spender, request));
        self.notify(state);
        Ok(ticket)
    }

    /// Ends the hold, and gives its requests to the caller.
    pub fn take_held(&self) -> Vec<(TicketSpender, AppendRequest)> {
        let hold = self.lock().hold.take();
        hold.map(|hold| hold.appends).unwrap_or_default()
    }
}

impl State {
    fn release(&mut self) {
        let held = self.hold.take().into_iter().flat_map(|hold| hold.appends);
        self.waiting.appends.extend(held);
    }

    pub(super) fn release_if_due(&mut self) {
        let is_due = |hold: &Hold| Instant::now() >= hold.until;
        if self.hold.as_ref().is_some_and(is_due) {
            log::warn!(
                "the messages from before this gateway joined take too long: new messages no \
                 longer wait, and may be stored ahead of older ones with the same key"
            );
            self.release();
        }
    }
}
