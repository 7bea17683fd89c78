//! Retained messages for a device that asks for them when it starts.
//!
//! Retained messages are sent after the queued commands, so that the device ends up with the newest
//! value. Only their topics are queued, and only in memory. A gateway that has no list for a device
//! builds a new one.

use std::collections::BTreeSet;
use std::time::Duration;

use door::lock;
use edge_site::heap::block_bytes;
use edge_site::state::Session;
use edge_site::{Held, Refused};
use firmware_client::wire::up::RetainedRequest;

use super::Commands;

/// The most retained messages that a device gets for one filter.
const TOPICS_MAX: usize = 64;

/// A retained message for a device.
pub struct Retained {
    pub topic: String,
    pub payload: Vec<u8>,
}

/// The topics whose retained messages a device has not confirmed.
pub(super) struct PendingTopics {
    topics: BTreeSet<String>,
    held: Held,
}

impl PendingTopics {
    fn charge(&mut self) {
        let bytes = |topic: &String| size_of::<String>() + block_bytes(topic.len());
        self.held.set(self.topics.iter().map(bytes).sum());
    }
}

impl Commands {
    /// Queues the retained messages that a new session asks for.
    pub async fn queue_retained(&self, name: &str, filters: &[String], request: RetainedRequest) {
        if request == RetainedRequest::Rest && lock(&self.retained).contains_key(name) {
            return;
        }
        let mut topics = BTreeSet::new();
        for filter in filters {
            let found = self.bridge.retained(filter, TOPICS_MAX).await;
            if found.total > TOPICS_MAX as u64 {
                log::warn!(
                    "device {name} gets only {TOPICS_MAX} of the {} retained messages that match \
                     {filter:?}: give it narrower filters",
                    found.total
                );
            }
            topics.extend(found.rows.into_iter().map(|row| row.topic));
        }
        let held = Held::of(self.site.memory().doors());
        let mut pending = PendingTopics { topics, held };
        pending.charge();
        lock(&self.retained).insert(name.to_owned(), pending);
    }

    /// Whether a device has asked for retained messages when it last connected.
    pub(super) fn wants_retained(&self, name: &str) -> bool {
        lock(&self.retained).contains_key(name)
    }

    /// Notes that a device needs no retained messages.
    pub fn forget_retained(&self, name: &str) {
        lock(&self.retained).remove(name);
    }

    /// Notes that a device no longer needs the retained message of this topic.
    pub fn dequeue_retained(&self, name: &str, topic: &str) {
        if let Some(pending) = lock(&self.retained).get_mut(name)
            && pending.topics.remove(topic)
        {
            pending.charge();
        }
    }

    /// The next retained message for a device. All older commands are in its mailbox by then.
    pub(super) async fn next_retained(&self, name: &str) -> Option<Retained> {
        loop {
            let topic = lock(&self.retained).get(name)?.topics.first()?.clone();
            if let Some(payload) = self.bridge.retained_payload(&topic).await {
                self.catch_up().await;
                return Some(Retained { topic, payload });
            }
            self.dequeue_retained(name, &topic);
        }
    }

    /// Waits until the mailboxes have the frames that are committed now.
    pub(super) async fn catch_up(&self) {
        let committed = self.site.committed_index();
        loop {
            let scanned_to = lock(&self.mailboxes).scanned_to;
            let next = self.site.frames(Some(scanned_to)).next_committed().await;
            if !matches!(next, Ok(Some(frame)) if frame.index <= committed) {
                return;
            }
            smol::Timer::after(Duration::from_millis(5)).await;
        }
    }

    /// Reserves a command id for a retained message. The reservation is stored first. Otherwise,
    /// after a crash, the id that the device reports would be mistaken for that of a queued
    /// command.
    pub async fn reserve_id(&self, name: &str) -> Result<u32, Refused> {
        let (session, first) = lock(&self.mailboxes).known(name).ok_or(Refused::Unknown)?;
        let (position, done) = (Some(first), session.done + 1);
        self.store(
            name,
            Some(Session {
                place: position,
                done,
                ..session
            }),
        )
        .await?;
        if let Some(mailbox) = lock(&self.mailboxes).of(name) {
            mailbox.session.done = done;
        }
        Ok(done)
    }
}
