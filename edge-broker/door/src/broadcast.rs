//! Something that happens again and again, and the tasks that wait for the next time.

use std::sync::Mutex;

use smol::channel::{Receiver, Sender, bounded};

use crate::lock;

/// The tasks wait for a channel to close, so one that gives up leaves nothing behind.
#[derive(Debug, Default)]
pub struct Broadcast(Mutex<Option<(Sender<()>, Receiver<()>)>>);

impl Broadcast {
    /// Ends with the first notification after this call, even if it is awaited later.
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
