//! Holds back messages that are suspected of making the broker close the connection. This is only
//! for messages that cannot be reread from the uplink's cursor, such as those of a resend.
//!
//! As in a `search`, such a suspect is retried after another message succeeds, or after a backoff.

use std::collections::VecDeque;

use uplink::{Backoff, Ms};

use super::types::{Cause, Outgoing, Suspicion};

/// With this many suspects, only messages that were already in flight are added.
const HELD_MAX: usize = 4;
const WAIT_MS_MIN: Ms = 20_000;
const WAIT_MS_MAX: Ms = 120_000;

#[derive(Default)]
pub(super) struct Aside {
    pub(super) held: VecDeque<Outgoing>,
    pub(super) retry_at: Option<Ms>,
    /// The number of backoffs since a message last succeeded.
    waits: u32,
    /// When the first of those backoffs began.
    since: Ms,
}

impl Aside {
    pub(super) fn is_full(&self) -> bool {
        self.held.len() >= HELD_MAX
    }

    pub(super) fn hold(&mut self, mut message: Outgoing, cause: Cause, now: Ms) {
        message.suspicion.hold(cause);
        self.held.push_back(message);
        let wait_ms = Backoff::new(WAIT_MS_MIN, WAIT_MS_MAX, now).wait(self.waits + 1);
        if self.waits == 0 {
            self.since = now;
        }
        self.retry_at = Some(now + wait_ms.min(Backoff::for_age(now - self.since)));
    }

    /// Handles the acknowledgement of another message. Returns the suspect to retry next.
    pub(super) fn handle_pass(&mut self, other: &Suspicion) -> Option<Outgoing> {
        self.waits = 0;
        let mut suspect = self.held.pop_front()?;
        suspect.suspicion.handle_other_pass(other);
        if suspect.chunk != 0 {
            // One success is enough here, because a resend may have no further message, and it
            // reports every message that it gives up.
            suspect.suspicion.waive_passes();
        }
        Some(suspect)
    }

    /// Returns all suspects if their wait is over.
    pub(super) fn poll(&mut self, now: Ms) -> Option<VecDeque<Outgoing>> {
        self.retry_at.take_if(|at| *at <= now)?;
        self.waits += 1;
        Some(std::mem::take(&mut self.held))
    }
}
