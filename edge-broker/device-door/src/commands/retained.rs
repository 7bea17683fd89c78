//! Retained messages for a device that asks for them when it starts.
//!
//! Retained messages are sent after the queued commands, so that the device ends up with the newest
//! value. Only their topics are queued, and only in memory. A gateway that has no list for a device
//! builds a new one.

use std::collections::BTreeSet;
use std::time::Duration;

use base::lock;
use edge_site::heap::block_bytes;
use edge_site::state::Session;
use edge_site::{Held, Refused};
use firmware_client::wire::up::RetainedRequest;

use super::Commands;
use super::mailboxes::{SITE_AHEAD_MAX, is_matched};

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
    /// The topics that a gateway which lacked frames has listed. The device may have a value of
    /// them that the site has cleared.
    unsure: BTreeSet<String>,
    held: Held,
}

impl PendingTopics {
    /// The next topic, and whether it is an unsure one.
    fn first(&self) -> Option<(String, bool)> {
        let topic = self.topics.first()?;
        Some((topic.clone(), self.unsure.contains(topic)))
    }

    fn charge(&mut self) {
        let bytes = |topic: &String| size_of::<String>() + block_bytes(topic.len());
        let all = self.topics.iter().chain(&self.unsure);
        self.held.set(all.map(bytes).sum());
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
            let found = self.broker.retained(filter, TOPICS_MAX).await;
            if found.total > TOPICS_MAX as u64 {
                log::warn!(
                    "device {name} gets only {TOPICS_MAX} of the {} retained messages that match \
                     {filter:?}: give it narrower filters",
                    found.total
                );
            }
            topics.extend(found.rows.into_iter().map(|row| row.topic));
        }
        let is_deferred = self.deferred_after(name).is_some();
        let mut retained = lock(&self.retained);
        let mut unsure = BTreeSet::new();
        if is_deferred {
            let earlier = retained.remove(name).into_iter().flat_map(|it| it.unsure);
            let earlier = earlier.filter(|topic| is_matched(filters, topic));
            unsure.extend(earlier.take(TOPICS_MAX * filters.len()));
            unsure.append(&mut topics);
            topics.clone_from(&unsure);
        }
        let held = Held::of(self.site.memory().doors());
        let mut pending = PendingTopics {
            topics,
            unsure,
            held,
        };
        pending.charge();
        retained.insert(name.to_owned(), pending);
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
            let (topic, is_unsure) = lock(&self.retained).get(name)?.first()?;
            let message = self.broker.retained_message(&topic).await;
            let payload = message.map(|it| it.publish.payload.to_vec());
            // An empty message tells the device that the topic is cleared.
            if let Some(payload) = payload.or(is_unsure.then(Vec::new)) {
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
    /// command. A deferred session cannot be stored, so its id is too far ahead for that mistake.
    pub async fn reserve_id(&self, name: &str) -> Result<u32, Refused> {
        let (session, first) = lock(&self.mailboxes).known(name).ok_or(Refused::Unknown)?;
        let gap = self.deferred_after(name).map_or(0, |_| SITE_AHEAD_MAX);
        let (position, done) = (Some(first), session.done + gap + 1);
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
