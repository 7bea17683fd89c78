//! Presence: a retained message for each client, which says whether it is online.
//!
//! ```text
//! connections ─▶ table ◀── retained messages, as the log has them
//!                  └─▶ publish::presence ─▶ log
//! ```
//! An "online" message also serves as a will. It names its gateway, which must later publish the
//! "offline", even after a power cut. If that gateway has failed, the leader does so.
//!
//! When the topic changes or presence is turned off, each gateway clears the messages that it has
//! published. If a `firmware-client` device moves to another gateway and soon disconnects from it,
//! the device counts as online again until its first connection has timed out.

mod message;
mod policy;
mod table;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use base::{lock, wall_ms};
use bytes::Bytes;
use smol::channel::{Receiver, Sender};

pub use self::message::OfflineReason;
pub(crate) use self::message::{Mark, Update};
pub(crate) use self::policy::Policy;
pub(crate) use self::table::{Now, Outcome, SiteView, Table, Write};
use crate::metrics::Monitor;

/// The door that a client is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Door {
    Mqtt,
    /// The `firmware-client` door. The log does not know which connection of a device is the
    /// newest.
    Device,
}

/// The presence table, shared by the connections and the publishing task.
pub(crate) struct Presence {
    monitor: Arc<Monitor>,
    is_enabled: AtomicBool,
    table: Mutex<Table>,
    /// The members that this gateway, as leader, has declared failed and has not heard from since.
    pub(crate) lost: Mutex<Vec<u64>>,
    /// Signals when the table may have something to publish.
    wakeup: (Sender<()>, Receiver<()>),
}

/// A connection that counts as online until this is dropped.
pub struct Online {
    presence: Arc<Presence>,
    topic: Bytes,
    /// The reason to report in the "offline" message.
    pub reason: OfflineReason,
}

impl Presence {
    pub(crate) fn new(monitor: Arc<Monitor>) -> Presence {
        Presence {
            monitor,
            is_enabled: AtomicBool::new(false),
            table: Mutex::default(),
            lost: Mutex::default(),
            wakeup: smol::channel::bounded(1),
        }
    }

    /// The table, locked.
    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }

    /// Changes the table and wakes the publishing task.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Table)) {
        change(&mut self.table());
        // If the channel is full, a wake-up is already pending.
        let _ = self.wakeup.0.try_send(());
    }

    /// Waits for the next change.
    pub(crate) async fn changed(&self) {
        let _ = self.wakeup.1.recv().await;
    }

    /// Applies new settings. `None` turns presence off, and its messages are cleared.
    pub(crate) fn set_policy(&self, policy: Option<Policy>) {
        self.is_enabled.store(policy.is_some(), Ordering::Relaxed);
        self.change(|table| table.set_policy(policy));
    }

    /// Whether only the gateway may publish to a topic.
    pub(crate) fn reserves(&self, topic: &[u8]) -> bool {
        let fits = |policy: &Policy| door::fits(policy.filter().as_bytes(), topic, |_| ());
        self.is_enabled.load(Ordering::Relaxed) && self.table().policy().is_some_and(fits)
    }

    /// Marks a connection as online according to the current settings. Call it again whenever they
    /// may have changed.
    pub(crate) fn follow(
        self: &Arc<Self>,
        online: &mut Option<Box<Online>>,
        door: Door,
        client: &[u8],
        user: Option<&str>,
    ) {
        let topic = match self.is_enabled.load(Ordering::Relaxed) {
            true => self.table().policy().and_then(|it| it.topic_of(client)),
            false => None,
        };
        if online.as_ref().map(|it| &it.topic) == topic.as_ref() {
            return;
        }
        *online = topic.map(|topic| {
            self.change(|table| table.handle_connect(&topic, door, client, user, wall_ms()));
            Box::new(Online {
                presence: self.clone(),
                topic,
                reason: OfflineReason::Closed,
            })
        });
    }
}

impl Drop for Online {
    fn drop(&mut self) {
        let now_ms = self.presence.monitor.now_ms();
        self.presence.change(|table| {
            table.handle_leave(&self.topic, self.reason, now_ms, wall_ms());
        });
    }
}
