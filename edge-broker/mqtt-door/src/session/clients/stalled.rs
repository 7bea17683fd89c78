//! Disconnects clients that have stopped reading, if others wait for the memory that they hold.

use std::collections::HashMap;

use base::lock;

use super::{Clients, Signal};
use crate::payloads::Payloads;

/// A client has stalled if it takes nothing for this long.
const STALL_MS: u64 = 30_000;
/// The time between two checks, each of which looks at all clients.
const CHECK_MS: u64 = 1000;

/// The findings of the last check.
#[derive(Default)]
pub(super) struct StallCheck {
    due_ms: u64,
    /// The connections that held a large stored payload, by their numbers.
    holders: HashMap<u64, Holder>,
}

#[derive(Clone, Copy)]
struct Holder {
    /// Its `Mailbox::progress`.
    progress: (u64, u64),
    /// The time of the first check that found this progress.
    since_ms: u64,
}

impl Clients {
    /// Disconnects the clients that hold a large stored payload and have long taken nothing.
    /// Sessions call this repeatedly while they wait for memory.
    pub(crate) fn disconnect_stalled(&self, payloads: &Payloads) {
        let now_ms = self.monitor.now_ms();
        let mut check = lock(&self.stall_check);
        if now_ms < check.due_ms {
            return;
        }
        check.due_ms = now_ms + CHECK_MS;
        let before = std::mem::take(&mut check.holders);
        for client in lock(&self.connected).values() {
            let mailbox = client.mailbox.as_ref();
            let Some(mailbox) = mailbox.filter(|mailbox| payloads.is_holder(mailbox.id)) else {
                continue;
            };
            let progress = mailbox.progress();
            let since_ms = match before.get(&client.number) {
                Some(holder) if holder.progress == progress => holder.since_ms,
                _ => now_ms,
            };
            if now_ms >= since_ms + STALL_MS {
                self.site.memory().note_refusal("a large message");
                client.signal_slot.notify(Signal::Stalled);
            }
            check
                .holders
                .insert(client.number, Holder { progress, since_ms });
        }
    }
}
