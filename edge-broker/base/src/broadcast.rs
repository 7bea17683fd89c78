//! A recurring notification that any number of tasks can wait for.

use std::sync::Mutex;

use smol::channel::{Receiver, Sender, bounded};

use crate::lock;

/// Wakes all waiting tasks by closing a channel, so a cancelled wait leaves no state behind.
#[derive(Debug, Default)]
pub struct Broadcast(Mutex<Option<(Sender<()>, Receiver<()>)>>);

impl Broadcast {
    /// Completes at the first notification after this call, even if the future is awaited later.
    pub fn next(&self) -> impl Future<Output = ()> + use<> {
        let closed = lock(&self.0).get_or_insert_with(|| bounded(1)).1.clone();
        async move { closed.recv().await.unwrap_or_default() }
    }

    /// Wakes all tasks that wait.
    pub fn notify(&self) {
        let channel = lock(&self.0).take();
        drop(channel);
    }
}
