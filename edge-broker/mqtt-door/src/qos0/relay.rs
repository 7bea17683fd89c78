//! Relays QoS 0 messages directly to the other gateways of a site, without waiting for the log.
//!
//! ```text
//! at A   ON  (QoS 1) ─▶ log, frame 812 ─▶ subscribers at A and B
//!        OFF (QoS 0) ─▶ "after 812" ───▶ at B it waits until frame 812 is delivered
//! ```
//! Relaying is best-effort, and messages that a slow link cannot take are dropped and counted.
//! Retained messages must not be lost, so they travel through the log and arrive at most a second
//! later. So do large messages, unless their route does not store them.
//!
//! The embedding program transports the bytes. They consist of a frame index, followed by the
//! message as a single-record batch in the log's format.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use base::{lock, wall_ms};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use edge_site::{Compression, LossCause, RecordBatch, Site, Unpacked};
use kafka_wire::BatchBuilder;

use super::copying::{Copying, Progress};
use super::early::EarlyValues;
use crate::codec::packet::Publish;
use crate::message::{AsRecord, Message, MqttRecord, travels_via_log};
use crate::metrics::Monitor;
use crate::order::AppendFrames;
use crate::retained::Moment;
use crate::router::Router;
use crate::subscription::Subscriptions;

/// The longest message between gateways, which is the limit of their link's live lane.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The memory limit for small relayed messages that wait for a frame. Beyond it, the oldest of them
/// are dropped.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// The same for large messages, which are counted apart so that they displace no small ones.
const WAITING_LARGE_BYTES_MAX: usize = 4 << 20;
/// A message above this size is large, as on the live lane.
const LARGE_BYTES: usize = 16 << 10;

/// Nothing is relayed to a gateway that has been silent for longer, and no loss is counted.
const SILENT_MAX: Duration = Duration::from_secs(1);

/// Sends a message to the gateway with this store id. Returns false if the message was dropped.
type Forwarder = dyn Fn(u64, Bytes) -> bool + Send + Sync;

/// Exchanges QoS 0 messages with the other gateways of the site.
pub(crate) struct Relay {
    site: Site,
    monitor: Arc<Monitor>,
    router: Arc<Router>,
    subscriptions: Arc<Subscriptions>,
    early: EarlyValues,
    pub(crate) forwarder: OnceLock<Box<Forwarder>>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// The frame that was delivered last.
    delivered: u64,
    frames: AppendFrames,
    queue: VecDeque<Relayed>,
    small_bytes: usize,
    large_bytes: usize,
    copying: Copying,
}

/// A message of another gateway that waits for a frame.
struct Relayed {
    /// The frame that must be delivered first.
    after_frame: u64,
    since_ms: u64,
    message: Arc<Message>,
}

impl Relayed {
    fn is_large(&self) -> bool {
        self.message.bytes() > LARGE_BYTES
    }
}

impl Waiting {
    fn bytes_of(&mut self, relayed: &Relayed) -> &mut usize {
        match relayed.is_large() {
            true => &mut self.large_bytes,
            false => &mut self.small_bytes,
        }
    }

    fn push(&mut self, relayed: Relayed) {
        *self.bytes_of(&relayed) += relayed.message.bytes();
        self.queue.push_back(relayed);
    }

    /// Removes and returns the oldest message of a kind that exceeds its limit.
    fn take_excess(&mut self) -> Option<Relayed> {
        let is_large = self.large_bytes > WAITING_LARGE_BYTES_MAX;
        if !is_large && self.small_bytes <= WAITING_BYTES_MAX {
            return None;
        }
        let at = self.queue.iter().position(|it| it.is_large() == is_large)?;
        let oldest = self.queue.remove(at)?;
        *self.bytes_of(&oldest) -= oldest.message.bytes();
        Some(oldest)
    }
}

impl Relay {
    pub(crate) fn new(
        site: &Site,
        monitor: &Arc<Monitor>,
        router: &Arc<Router>,
        subscriptions: &Arc<Subscriptions>,
        early: &EarlyValues,
    ) -> Relay {
        Relay {
            site: site.clone(),
            monitor: monitor.clone(),
            router: router.clone(),
            subscriptions: subscriptions.clone(),
            early: early.clone(),
            forwarder: OnceLock::new(),
            waiting: Mutex::default(),
        }
    }

    /// Relays a message to the other gateways, unless they get it from the log. `append` is the
    /// last append with a message of the same topic.
    pub(crate) fn forward(&self, publish: &Publish, client_id: &[u8], append: u64) {
        if !travels_via_log(publish.retain, &publish.topic, &publish.payload) {
            self.send(publish, client_id, append);
        }
    }

    /// Relays a message to the other gateways, even if it is retained or large.
    pub(crate) fn send(&self, publish: &Publish, client_id: &[u8], append: u64) {
        let Some(forward) = self.forwarder.get() else {
            return;
        };
        let (members, own) = (self.site.members(), self.site.store_id());
        let others = members.list.keys().filter(|id| **id != own);
        let reachable = others.filter(|id| self.site.silent_for(**id) < SILENT_MAX);
        let reachable: Vec<u64> = reachable.copied().collect();
        if reachable.is_empty() {
            return;
        }
        let after_frame = lock(&self.waiting).frames.frame_of(append);
        let bytes = encode(after_frame, publish, client_id);
        for gateway in reachable {
            if bytes.len() > MESSAGE_BYTES_MAX || !forward(gateway, bytes.clone()) {
                let client_id = Bytes::copy_from_slice(client_id);
                let cause = match bytes.len() > MESSAGE_BYTES_MAX {
                    true => LossCause::TooLarge,
                    false => LossCause::SlowSubscriber,
                };
                self.router.lost_one(cause, publish, &client_id);
            }
        }
    }

    /// Delivers a message of another gateway to the subscribers here, now or after its frame.
    pub(crate) fn handle_relayed(&self, bytes: Bytes) {
        let Some((after_frame, message)) = decode(bytes) else {
            return log::warn!("another gateway sent a message that cannot be read");
        };
        let mut waiting = lock(&self.waiting);
        let topic = &message.publish.topic;
        let mut queue = waiting.queue.iter();
        let is_first = !queue.any(|one| one.message.publish.topic == *topic);
        let now_ms = self.monitor.now_ms();
        let is_due = after_frame <= waiting.delivered || waiting.copying.is_overdue(now_ms, now_ms);
        if is_first && is_due {
            // Deliver under the lock, so that a later message cannot overtake this one.
            return self.deliver(Arc::new(message));
        }
        waiting.push(Relayed {
            after_frame,
            since_ms: now_ms,
            message: Arc::new(message),
        });
        while let Some(oldest) = waiting.take_excess() {
            self.router.count_slow_loss(&oldest.message);
        }
    }

    fn deliver(&self, message: Arc<Message>) {
        let (topic, client_id) = (message.publish.topic.clone(), message.client_id.clone());
        self.early.note(&message.publish, &client_id, wall_ms());
        let subscriptions = &self.subscriptions;
        subscriptions.deliver_live(&topic, &client_id, Moment::MAX, || message);
    }

    /// Records that a frame, and all appends up to this one, are delivered to the subscribers here.
    pub(crate) fn frame_delivered(&self, index: u64, last_append: u64) {
        let mut waiting = lock(&self.waiting);
        waiting.delivered = index;
        waiting.frames.note(index, last_append);
        let is_empty = waiting.queue.is_empty();
        drop(waiting);
        if !is_empty {
            self.release();
        }
    }

    fn progress(&self, delivered: u64) -> Progress {
        let (members, own) = (self.site.members(), self.site.store_id());
        let others = members.list.keys().filter(|id| **id != own);
        let silent = others.map(|id| self.site.silent_for(*id)).min();
        Progress {
            is_behind: self.site.missed_after().is_some(),
            silent: silent.unwrap_or(Duration::MAX),
            committed: self.site.committed_index(),
            delivered,
        }
    }

    /// Delivers the waiting messages whose frame has been delivered, or that have timed out. Runs
    /// at least once a second.
    pub(crate) fn release(&self) {
        let mut waiting = lock(&self.waiting);
        let (delivered, now_ms) = (waiting.delivered, self.monitor.now_ms());
        (waiting.copying).handle_progress(now_ms, self.progress(delivered));
        let copying = waiting.copying;
        let is_due = |one: &Relayed| {
            one.after_frame <= delivered || copying.is_overdue(now_ms, one.since_ms)
        };
        if !waiting.queue.iter().any(is_due) {
            return;
        }
        let all = std::mem::take(&mut waiting.queue).into_iter();
        let (due, left): (VecDeque<_>, _) = all.partition(is_due);
        waiting.queue = left;
        for one in due {
            *waiting.bytes_of(&one) -= one.message.bytes();
            self.deliver(one.message);
        }
    }
}

fn encode(after_frame: u64, publish: &Publish, client_id: &[u8]) -> Bytes {
    let mut parts = Vec::new();
    AsRecord::retained(publish, client_id)
        .parts()
        .put(&mut parts);
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push_written(wall_ms(), &parts);
    let batch = builder.build(0, 0);
    let mut bytes = BytesMut::with_capacity(8 + batch.bytes().len());
    bytes.put_u64(after_frame);
    bytes.put_slice(batch.bytes());
    bytes.freeze()
}

fn decode(mut bytes: Bytes) -> Option<(u64, Message)> {
    let after_frame = bytes.try_get_u64().ok()?;
    let batch = RecordBatch::parse(bytes).ok()?;
    let unpacked = Unpacked::new(&batch, 0);
    let (_, record) = unpacked.records().next()?;
    let message = MqttRecord::new(record.ok()?)?.message()?;
    Some((after_frame, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::packet::{PublishProperties, QoS};

    #[test]
    fn pictures_that_wait_for_a_frame_displace_only_pictures() {
        let mut waiting = Waiting::default();
        let mut dropped = Vec::new();
        for bytes in [4, 900_001, 900_002, 900_003, 900_004, 900_005, 5] {
            let mut message = Message::default();
            message.publish.payload = vec![7; bytes].into();
            waiting.push(Relayed {
                after_frame: 1,
                since_ms: 0,
                message: message.into(),
            });
            dropped.extend(
                waiting
                    .take_excess()
                    .map(|it| it.message.publish.payload.len()),
            );
        }
        assert_eq!(dropped, [900_001]);
    }

    #[test]
    fn a_relayed_message_survives_a_round_trip() {
        let properties = PublishProperties {
            content_type: Some("text".into()),
            user: vec![("unit".into(), "°C".into())],
            ..PublishProperties::default()
        };
        let publish = Publish {
            qos: QoS::AtMostOnce,
            topic: "light".into(),
            payload: "off".into(),
            properties: Some(Box::new(properties)),
            ..Publish::default()
        };
        let bytes = encode(812, &publish, b"switch");
        let (after_frame, message) = decode(bytes.clone()).unwrap();
        assert_eq!((after_frame, message.publish), (812, publish));
        assert_eq!(message.client_id, "switch");
        for length in 0..bytes.len() {
            assert!(decode(bytes.slice(..length)).is_none(), "{length} bytes");
        }
    }
}
