//! Lets a session end on the newest message of each topic, after a gateway without a leader has
//! sent it messages that it may have had before.
//!
//! ```text
//! at A                  1: ON   2: OFF   3: ON   4: OFF      the position is 5
//! at B, which has 1     1: ON                    4: OFF
//! ```
//! B sends what waits in its own log, because it cannot know better. When it has caught up, the
//! session goes on from its position in the site, and only the newest of those topics comes again.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use door::lock;
use edge_site::heap::{block_bytes, slot_bytes};
use edge_site::{CommittedFrame, FrameReadError, Held, LogPosition, TopicPartition};

use super::SessionStore;
use crate::message::Delivery;
use crate::router::DecodedBatch;
use crate::subscription::mailbox::Mailbox;

/// A session that was sent more topics than this gets all missed messages again.
const TOPICS_MAX: usize = 1024;
/// How long the newest messages wait for their client to reconnect.
const EXPIRY_MS: u64 = 60_000;

/// The possible repeats, by client id.
pub(super) type AllRepeats = Mutex<HashMap<Bytes, Repeats>>;

/// The MQTT topics on which a client may have gone back to an old message.
pub(super) struct Repeats {
    /// A frame for each topic. At first it is that of the last message sent, and once the gateway
    /// has caught up, that of a newer message.
    frames: HashMap<Bytes, u64>,
    /// When the gateway had caught up.
    caught_up_ms: Option<u64>,
    held: Held,
}

impl SessionStore {
    /// Records that a message of the log is sent to a client whose claim is open.
    pub(crate) fn note_unconfirmed(&self, mailbox: &Mailbox, delivery: &Delivery) {
        let (Some(position), topic) = (delivery.position, &delivery.message.publish.topic) else {
            return;
        };
        let new = || Repeats {
            frames: HashMap::new(),
            caught_up_ms: None,
            held: Held::of(self.site.memory().kept()),
        };
        let mut all = lock(&self.repeats);
        let repeats = all.entry(mailbox.client_id.clone()).or_insert_with(new);
        repeats.caught_up_ms = None;
        if let Some(frame) = repeats.frames.get_mut(topic) {
            *frame = position.frame;
        } else if repeats.frames.len() < TOPICS_MAX {
            let bytes = slot_bytes::<(Bytes, u64)>() + block_bytes(topic.len());
            repeats.held.set(repeats.held.bytes() + bytes);
            (repeats.frames).insert(Bytes::copy_from_slice(topic), position.frame);
        } else {
            mailbox.needs_all_missed.store(true, Ordering::Relaxed);
        }
    }

    /// Finds the newest messages of those topics, in one scan of the frames that the sessions have
    /// not read yet. The missed ones follow `after` and end with `to`.
    pub(crate) async fn find_newest_repeats(&self, after: u64, to: u64) {
        let mut newest: HashMap<Bytes, u64> = HashMap::new();
        let mut clients = Vec::new();
        for (client_id, repeats) in lock(&self.repeats).iter() {
            if repeats.caught_up_ms.is_none() {
                newest.extend(repeats.frames.keys().map(|topic| (topic.clone(), 0)));
                clients.push(client_id.clone());
            }
        }
        if newest.is_empty() {
            return;
        }
        let unread = |id| lock(&self.known).get(id)?.mailbox.first_frame();
        let from = clients.iter().filter_map(unread).fold(after + 1, u64::min);
        let mut frames = self.site.frames(Some(from)).read_committed();
        loop {
            match frames.next_committed().await {
                Ok(Some(frame)) if frame.index <= to => self.note_newest(&frame, &mut newest),
                Err(FrameReadError::Gone { .. }) => {}
                _ => break,
            }
            smol::future::yield_now().await;
        }
        let now_ms = self.monitor.now_ms();
        let mut all = lock(&self.repeats);
        for repeats in all.values_mut().filter(|it| it.caught_up_ms.is_none()) {
            repeats.caught_up_ms = Some(now_ms);
            repeats.frames.retain(|topic, frame| {
                let sent = std::mem::replace(frame, newest.get(topic).copied().unwrap_or(0));
                *frame > sent
            });
        }
    }

    fn note_newest(&self, frame: &CommittedFrame, newest: &mut HashMap<Bytes, u64>) {
        let (topics, routes) = (self.site.topics(), self.router.routes_at(frame.index));
        let is_ordinary = |partition: TopicPartition| topics.is_ordinary(partition.topic);
        let mut exactly_once = Vec::new();
        for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_ordinary) {
            let decoded = DecodedBatch::committed(&routes, &topics, frame, first, batch);
            for (_, record) in decoded.messages(false) {
                if let Some(found) = newest.get_mut(&record.topic[..]) {
                    *found = frame.index;
                    if record.is_exactly_once {
                        exactly_once.push(Bytes::copy_from_slice(&record.topic));
                    }
                }
            }
        }
        // All messages of a topic in the frame would come again, and one at QoS 2 must not.
        newest.extend(exactly_once.into_iter().map(|topic| (topic, 0)));
    }

    /// Lets a new copy of a session get the newest messages again. Returns the first of their
    /// frames.
    pub(super) fn restore_repeats(&self, mailbox: &Mailbox) -> Option<u64> {
        let all = lock(&self.repeats);
        let repeats = all.get(&mailbox.client_id)?;
        repeats.caught_up_ms?;
        let mut frames = repeats.frames.clone();
        frames.retain(|_, frame| *frame < mailbox.floor.position());
        let first = frames.values().copied().min()?;
        mailbox.floor.except_messages(frames);
        Some(first)
    }

    /// Records that the copy of a session is dropped. Its client has the frames before `position`.
    pub(super) fn pass_repeats(&self, mailbox: &Mailbox, position: u64) {
        if mailbox.floor.has_repeats()
            && let Some(repeats) = lock(&self.repeats).get_mut(&mailbox.client_id)
        {
            repeats.frames.retain(|_, frame| *frame >= position);
        }
    }

    /// Forgets the repeats of a client whose session has ended, or has proved to be right.
    pub(crate) fn forget_repeats(&self, client_id: &Bytes) {
        lock(&self.repeats).remove(client_id);
    }

    pub(super) fn forget_old_repeats(&self) {
        let now_ms = self.monitor.now_ms();
        let is_needed = |one: &Repeats| one.caught_up_ms.is_none_or(|ms| now_ms < ms + EXPIRY_MS);
        lock(&self.repeats).retain(|_, one| is_needed(one));
    }
}
