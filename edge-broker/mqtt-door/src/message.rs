//! The messages delivered to subscribers, and their conversion to and from log records.
//!
//! A record's headers are, in order: `mqtt.topic`, `mqtt.content_type`, the rarely used headers
//! (`mqtt.response_topic`, `mqtt.correlation_data`, `mqtt.payload_format`, `mqtt.expiry_s`,
//! `mqtt.retain`, `mqtt.only_for`), `mqtt.client_id`, `mqtt.qos` unless it is 1, and the user
//! properties in their original order.
//!
//! User properties cannot impersonate the broker's headers. A reserved name such as `mqtt.qos` is
//! stored as `user.mqtt.qos`, and a name that already has this form gets another `user.` prefix.
//!
//! Records from Kafka clients follow different rules, which are described in `produced`.

mod attempt;
pub(crate) mod command;
pub(crate) mod expiry;
pub(crate) mod produced;

use std::borrow::Cow;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use door::rights::Resource;
pub(crate) use edge_site::headers::SITE_TIME as STAMP;
use edge_site::headers::{
    CLIENT_ID, CONTENT_TYPE, CORRELATION_DATA, ESCAPE, EXPIRY_S, INPUT_TOPIC, KEPT, ONLY_FOR,
    PAYLOAD_FORMAT, PRESENCE, QOS, RESPONSE_TOPIC, RETAIN, TOPIC, is_reserved, unescaped,
};
use edge_site::{
    Appended, Items, LogPosition, RecordParts, RecordView, Refused, TopicConfig, TopicPartition,
    record_bytes,
};
use routes::{Kind, RULE_SENDER_PREFIX, View};

pub(crate) use self::attempt::Attempt;
use crate::codec::packet::{Publish, PublishProperties, QoS};

/// A message as the subscribers of its topic get it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// The topic, payload and properties, with the QoS and retain flag that the publisher set.
    pub publish: Publish,
    /// The message's sender, for No Local.
    pub client_id: Bytes,
    /// The wall-clock time at which the message arrived, or 0 if unknown.
    pub stored_ms: i64,
    /// As in [`MqttRecord::proposal`].
    pub proposal: u64,
    /// Set if the message entered the log well after it was accepted.
    pub late: Option<Box<LateMessage>>,
}

impl Message {
    /// The empty message that clears the retained one of a topic.
    pub(crate) fn clearing(topic: &[u8]) -> Message {
        let mut message = Message::default();
        message.publish.topic = Bytes::copy_from_slice(topic);
        (message.publish.qos, message.publish.retain) = (QoS::AtLeastOnce, true);
        message
    }
}

/// A message of a late frame, which newer ones may precede in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LateMessage {
    pub(crate) frame: u64,
    /// The store id of the gateway that accepted it, and the number of its proposal there.
    pub(crate) gateway: u64,
    pub(crate) proposal: u64,
    /// The messages up to this frame are older.
    pub(crate) seen: u64,
    pub(crate) is_after_separation: bool,
    /// Whether subscribers can have had it from that gateway's spool.
    pub(crate) is_spoolable: bool,
}

impl Message {
    /// The memory that the message uses in addition to this struct.
    pub(crate) fn bytes(&self) -> usize {
        self.publish.bytes() + self.client_id.len()
    }

    /// The [`View::input_topics`] of the message's record. A rule or a Kafka client can set them.
    pub(crate) fn input_topics(&self) -> impl Iterator<Item = &[u8]> {
        let properties = self.publish.properties.iter();
        let may_set = || self.client_id == produced::PRODUCER || is_rule(&self.client_id);
        let user = properties
            .filter(move |_| may_set())
            .flat_map(|properties| &properties.user);
        user.filter_map(|(name, topic)| (name == INPUT_TOPIC).then_some(&topic[..]))
    }

    /// Whether a subscriber may get the message. `may_read` checks its rights.
    #[inline]
    pub fn may_be_read(&self, may_read: impl Fn(Resource<'_>) -> bool) -> bool {
        routes::may_receive(&self.publish.topic, self.input_topics(), may_read)
    }
}

fn is_rule(client_id: &[u8]) -> bool {
    client_id.starts_with(RULE_SENDER_PREFIX.as_bytes())
}

/// The approximate memory of a delivery, excluding its strings and payload.
pub const ENTRY_BYTES: usize = 200;

/// A payload above this size is large: the sessions that get it share it (see `payloads`).
pub(crate) const LARGE_PAYLOAD_BYTES: usize = 128 << 10;

/// One message for one session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) message: Arc<Message>,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    /// Whether the message is a job of a shared subscription.
    pub(crate) is_job: bool,
    /// If the message was in the spool when the client subscribed, so that the client got it as a
    /// retained one, the first frame of that subscription.
    pub(crate) known_from: Option<NonZeroU64>,
    pub(crate) subscription_ids: Vec<u32>,
    /// The position of the record in the log, or `None` for a live message. The position of a
    /// retained message has no frame.
    pub(crate) position: Option<LogPosition>,
    /// The seconds until the message expires, if it has an expiry.
    pub(crate) expiry_s: Option<u32>,
    /// Set if the message comes from a shared subscription or the spool, to which it returns unless
    /// it is acknowledged.
    pub(crate) lease: Option<Arc<Lease>>,
}

/// Tracks a message that a shared subscription or the spool has lent to a client. If the lease is
/// dropped before `done` is called, the message returns to its source.
pub(crate) struct Lease {
    /// Whether the message comes from the spool. If so, messages from the log wait until the lease
    /// ends.
    pub(crate) is_from_spool: bool,
    /// The delivery attempt, which only the leases of shared subscriptions have.
    pub(crate) attempt: Option<Arc<Attempt>>,
    is_done: AtomicBool,
    end: Option<Box<dyn FnOnce(bool) + Send + Sync>>,
}

impl Lease {
    /// Creates a lease. When it is dropped, `end` is called with whether the client has the
    /// message.
    pub fn new(is_from_spool: bool, end: impl FnOnce(bool) + Send + Sync + 'static) -> Lease {
        Lease {
            is_from_spool,
            attempt: None,
            is_done: AtomicBool::new(false),
            end: Some(Box::new(end)),
        }
    }

    /// Records that the client has the message.
    pub(crate) fn done(&self) {
        self.is_done.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Relaxed)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(end) = self.end.take() {
            end(self.is_done());
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Lease")
    }
}

impl Delivery {
    /// A quick check that returns false only if no client has had the message from a spool.
    #[inline]
    pub(crate) fn may_be_known(&self) -> bool {
        self.message.proposal != 0 || self.message.late.is_some()
    }

    /// The size of the delivery, with all of its message.
    pub(crate) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.message.bytes() + size_of_val(&self.subscription_ids[..])
    }

    /// The memory that its session is charged for, which excludes a large payload. A small message
    /// is counted in full for each recipient.
    pub(crate) fn own_bytes(&self) -> usize {
        self.bytes() - self.shared_bytes()
    }

    /// The size of its payload if that is large, or else 0.
    pub(crate) fn shared_bytes(&self) -> usize {
        match self.has_large_payload() {
            true => self.message.publish.payload.len(),
            false => 0,
        }
    }

    pub(crate) fn has_large_payload(&self) -> bool {
        self.message.publish.payload.len() > LARGE_PAYLOAD_BYTES
    }
}

/// The result of an append.
pub(crate) type Outcome = Result<Appended, Refused>;

/// Returns the user properties with reserved names escaped. Most messages need no copy. The input
/// topics that a rule has set keep their name, so that every reader of the record honours them.
fn escaped<'u>(user: &'u [(Bytes, Bytes)], client_id: &[u8]) -> Cow<'u, [(Bytes, Bytes)]> {
    let mut all = Cow::Borrowed(user);
    for (at, (name, _)) in user.iter().enumerate() {
        if is_reserved(name) && !(name == INPUT_TOPIC && is_rule(client_id)) {
            all.to_mut()[at].0 = [ESCAPE, name].concat().into();
        }
    }
    all
}

/// The record value for a message in the given log topic.
///
/// Clearing a retained message is MQTT's only way to express a deletion. In a compacted topic it
/// becomes a null value, which deletes the key both here and at central. An empty payload without
/// the retain flag is an ordinary message, such as a button press, and stays an empty value.
fn value_of<'a>(publish: &'a Publish, topic: &TopicConfig) -> Option<&'a [u8]> {
    let clears = publish.retain && publish.payload.is_empty();
    let deletes = clears && topic.cleanup_policy.compacts();
    (!deletes).then_some(&publish.payload)
}

/// A borrowed view of a message as a log record.
pub(crate) struct AsRecord<'a> {
    key: &'a [u8],
    value: Option<&'a [u8]>,
    /// The headers, or `None` for a record that only deletes its key.
    headers: Option<Headers<'a>>,
}

struct Headers<'a> {
    publish: &'a Publish,
    client_id: &'a [u8],
    expiry_s: Option<String>,
    user: Cow<'a, [(Bytes, Bytes)]>,
    only_for: Option<&'a [u8]>,
}

impl<'a> AsRecord<'a> {
    /// The record of a message for the topic of the log that its route leads to.
    pub fn new(
        publish: &'a Publish,
        client_id: &'a [u8],
        key: &'a [u8],
        topic: &TopicConfig,
    ) -> AsRecord<'a> {
        let value = value_of(publish, topic);
        AsRecord {
            key,
            value,
            ..AsRecord::retained(publish, client_id)
        }
    }

    /// The record of a will, which is keyed by its client id.
    pub(crate) fn of_client(
        publish: &'a Publish,
        client_id: &'a [u8],
        sender: &'a [u8],
    ) -> AsRecord<'a> {
        AsRecord {
            key: client_id,
            ..AsRecord::retained(publish, sender)
        }
    }

    /// The record of a retained message, which is keyed by its MQTT topic.
    pub(crate) fn retained(publish: &'a Publish, client_id: &'a [u8]) -> AsRecord<'a> {
        let properties = publish.properties.as_deref();
        let expiry_s = properties.and_then(|properties| properties.expiry_s);
        AsRecord {
            key: &publish.topic,
            value: Some(&publish.payload),
            headers: Some(Headers {
                publish,
                client_id,
                expiry_s: expiry_s.map(|seconds| seconds.to_string()),
                user: properties.map_or(Cow::Borrowed(&[]), |it| escaped(&it.user, client_id)),
                only_for: None,
            }),
        }
    }

    /// Restricts the record to these clients, whose ids are separated by NUL. Such a record holds
    /// an old, imported message, so it must not delete its key.
    pub(crate) fn only_for(mut self, clients: &'a [u8]) -> AsRecord<'a> {
        if let Some(headers) = &mut self.headers {
            self.value = Some(&headers.publish.payload);
            headers.only_for = Some(clients);
        }
        self
    }

    /// A tombstone, which records that the key no longer has a message.
    pub(crate) fn cleared(key: &'a [u8]) -> AsRecord<'a> {
        AsRecord {
            key,
            value: None,
            headers: None,
        }
    }

    /// A cheap upper bound for `bytes`.
    pub(crate) fn bytes_upper_bound(&self) -> usize {
        let publish = self.headers.as_ref().map(|headers| headers.publish);
        // This covers the names and lengths of the broker's headers. For a user property,
        // `Publish::bytes` already counts a struct that is larger than that overhead.
        let names_bytes = match publish.is_some_and(|publish| publish.properties.is_some()) {
            true => 400,
            false => 150,
        };
        let ids = |headers: &Headers| {
            let only_for = headers.only_for.map_or(0, |ids| 20 + ids.len());
            headers.client_id.len() + only_for
        };
        let ids = self.headers.as_ref().map_or(0, ids);
        self.key.len() + publish.map_or(0, Publish::bytes) + ids + names_bytes
    }

    /// Size in a batch of its own.
    pub(crate) fn bytes(&self) -> usize {
        record_bytes(self.parts().bytes())
    }

    /// Adds the record to a request. Most have only two headers, and skip the search for others.
    pub(crate) fn push_to(&self, items: &mut Items, partition: TopicPartition, wall_ms: i64) {
        let Some(plain) = self.headers.as_ref().filter(|headers| headers.are_plain()) else {
            return items.push(partition, wall_ms, self.parts());
        };
        let headers = [
            (TOPIC, Some(&plain.publish.topic[..])),
            (CLIENT_ID, Some(plain.client_id)),
        ];
        debug_assert!(self.parts().headers.eq(headers));
        let parts = RecordParts::keyed(self.key, self.value, headers.iter().copied());
        items.push(partition, wall_ms, parts);
    }

    /// Key, value and headers.
    pub(crate) fn parts(&self) -> RecordParts<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)>> {
        let headers = self.headers.as_ref();
        let broker_headers = headers.map(Headers::broker_headers).unwrap_or_default();
        let broker_headers = broker_headers.into_iter().flatten();
        let user = headers.map_or(&[][..], |headers| &headers.user).iter();
        let all = broker_headers.chain(user.map(|(name, value)| (&name[..], &value[..])));
        let headers = all.map(|(name, value)| (name, Some(value)));
        RecordParts::keyed(self.key, self.value, headers)
    }
}

/// Returns a header if `text` is set.
fn text<'a>(name: &'static [u8], text: &'a Option<Bytes>) -> Option<(&'static [u8], &'a [u8])> {
    text.as_deref().map(|text| (name, text))
}

impl Headers<'_> {
    /// Whether the topic and the client id are the only headers.
    fn are_plain(&self) -> bool {
        let publish = self.publish;
        let is_plain = publish.qos == QoS::AtLeastOnce && !publish.retain;
        is_plain && publish.properties.is_none() && self.only_for.is_none()
    }

    /// The broker's own headers in order, without the user properties.
    fn broker_headers(&self) -> [Option<(&'static [u8], &[u8])>; 10] {
        let publish = self.publish;
        let retain = publish.retain.then_some((RETAIN, &b"1"[..]));
        let qos = match publish.qos {
            QoS::AtMostOnce => Some((QOS, &b"0"[..])),
            QoS::ExactlyOnce => Some((QOS, &b"2"[..])),
            QoS::AtLeastOnce => None,
        };
        let (topic, client_id) = (&publish.topic[..], self.client_id);
        let mut all = [None; 10];
        all[0] = Some((TOPIC, topic));
        if let Some(properties) = publish.properties.as_deref() {
            let format = properties.payload_format;
            all[1] = text(CONTENT_TYPE, &properties.content_type);
            all[2] = text(RESPONSE_TOPIC, &properties.response_topic);
            all[3] = text(CORRELATION_DATA, &properties.correlation_data);
            all[4] =
                format.map(|format| (PAYLOAD_FORMAT, if format == 0 { b"0" } else { &b"1"[..] }));
            all[5] = self
                .expiry_s
                .as_ref()
                .map(|text| (EXPIRY_S, text.as_bytes()));
        }
        all[6] = retain;
        all[7] = self.only_for.map(|clients| (ONLY_FOR, clients));
        (all[8], all[9]) = (Some((CLIENT_ID, client_id)), qos);
        all
    }
}

/// The maximum size of topic plus payload for a QoS 0 message that is relayed directly to other
/// gateways.
const LIVE_BYTES_MAX: usize = 48 << 10;

/// Whether a QoS 0 message reaches other gateways through the log, like a QoS 1 message. Retained
/// messages do because they must not be lost, and large ones because they would hold up others.
pub(crate) fn travels_via_log(is_retained: bool, topic: &[u8], payload: &[u8]) -> bool {
    is_retained || topic.len() + payload.len() > LIVE_BYTES_MAX
}

/// A record that holds an MQTT message, with the header values that delivery needs.
pub struct MqttRecord<'r> {
    record: RecordView<'r>,
    /// The MQTT topic.
    pub topic: Cow<'r, [u8]>,
    /// The message's sender.
    pub client_id: &'r [u8],
    /// The message was published at QoS 0, and so was delivered when it came in.
    pub(crate) was_live: bool,
    pub(crate) is_exactly_once: bool,
    /// The number of this gateway's proposal that contains the record, or 0 if subscribers cannot
    /// get it from the spool.
    pub(crate) proposal: u64,
    /// Set if its frame is late.
    pub(crate) late: Option<&'r LateMessage>,
    /// The NUL-separated ids of the only clients that get the message, if it is restricted.
    pub only_for: Option<&'r [u8]>,
    is_retained: bool,
    kind: Kind,
    /// The total size of the strings and the payload.
    bytes: usize,
}

impl<'r> MqttRecord<'r> {
    /// The message in a record that the MQTT door wrote.
    pub fn new(record: RecordView<'r>) -> Option<MqttRecord<'r>> {
        let view = View::of_own(record);
        (view.kind() == Kind::Published).then(|| MqttRecord::of(view))?
    }

    /// The timestamp of the record.
    pub(crate) fn stored_ms(&self) -> i64 {
        self.record.timestamp_ms
    }

    /// Returns `None` if the record has no MQTT topic, or has a string that MQTT cannot encode and
    /// that would corrupt a subscriber's stream.
    pub fn of(view: View<'r>) -> Option<MqttRecord<'r>> {
        if view.kind() != Kind::Published {
            return MqttRecord::produced(view);
        }
        // Every message passes here, so one walk over the headers finds all that delivery needs.
        let record = view.record;
        let mut found = MqttRecord {
            record,
            topic: view.into_topic()?,
            client_id: &[],
            was_live: false,
            is_exactly_once: false,
            proposal: 0,
            late: None,
            only_for: None,
            is_retained: false,
            kind: Kind::Published,
            bytes: record.value.map_or(0, <[u8]>::len),
        };
        let (mut is_sender_known, mut follows_sender) = (false, false);
        for (key, value) in record.headers() {
            let text = value.unwrap_or_default();
            let is_long = |text: &[u8]| text.len() > usize::from(u16::MAX);
            if is_long(text) || is_long(key) && is_long(unescaped(key)) {
                return None;
            }
            found.bytes += key.len() + text.len();
            if follows_sender && key == QOS {
                (found.was_live, found.is_exactly_once) = (text == b"0", text == b"2");
            }
            follows_sender = !is_sender_known && key == CLIENT_ID;
            if follows_sender {
                (found.client_id, is_sender_known) = (text, true);
            } else if !is_sender_known && key == ONLY_FOR {
                found.only_for = Some(text);
            } else if !is_sender_known && key == RETAIN {
                found.is_retained = true;
            }
        }
        Some(found)
    }

    /// The expiry interval of a message that came by MQTT, if it has one.
    pub(crate) fn expiry_s(&self) -> Option<u32> {
        View::of_own(self.record).expiry_s()
    }

    pub(crate) fn has_large_payload(&self) -> bool {
        self.record.value.map_or(0, <[u8]>::len) > LARGE_PAYLOAD_BYTES
    }

    /// Whether this client is in the message's audience.
    pub fn is_for(&self, client_id: &[u8]) -> bool {
        let is_among = |ids: &[u8]| ids.split(|byte| *byte == 0).any(|id| id == client_id);
        self.only_for.is_none_or(is_among)
    }

    /// About how many bytes the record takes in a batch without compression.
    pub(crate) fn stored_bytes(&self) -> usize {
        let len = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len) + 4;
        let headers = self.record.headers();
        let headers = headers.map(|(name, value)| name.len() + len(value));
        len(self.record.key) + len(self.record.value) + headers.sum::<usize>()
    }

    /// The approximate memory that a delivery of this record uses in a mailbox.
    pub(crate) fn delivery_bytes(&self) -> usize {
        ENTRY_BYTES + self.bytes
    }

    /// Returns the record's message, or `None` if its headers are not as we write them.
    ///
    /// Texts and payload are copied, so that a message waiting for a slow subscriber does not keep
    /// its whole batch in memory.
    pub fn message(&self) -> Option<Message> {
        self.copied(&mut Arena::sized(self.bytes))
    }

    fn copied(&self, arena: &mut Arena) -> Option<Message> {
        let mut message = match self.kind {
            Kind::Published => copied(&self.record, self.proposal, arena)?,
            Kind::Produced => produced::copied(&self.record, &self.topic, arena),
            _ => self.copied_for_bridge(arena),
        };
        message.late = self.lateness();
        Some(message)
    }

    #[inline]
    fn lateness(&self) -> Option<Box<LateMessage>> {
        self.late.map(|late| {
            Box::new(LateMessage {
                is_spoolable: self.is_spoolable(),
                ..*late
            })
        })
    }

    /// Whether subscribers get the message from a spool while it waits there.
    pub(crate) fn is_spoolable(&self) -> bool {
        self.kind != Kind::Produced && !self.was_live && !self.is_exactly_once
    }

    pub(crate) fn payload(&self) -> &[u8] {
        self.record.value.unwrap_or_default()
    }

    /// The QoS at which it was published.
    pub(crate) fn qos(&self) -> QoS {
        match (self.was_live, self.is_exactly_once) {
            (true, _) => QoS::AtMostOnce,
            (_, true) => QoS::ExactlyOnce,
            _ => QoS::AtLeastOnce,
        }
    }

    pub(crate) fn is_retained(&self) -> bool {
        self.is_retained
    }

    /// Whether its only headers are the topic and the client id.
    fn is_plain(&self) -> bool {
        let has_two = self.record.headers().len() == 2;
        self.kind == Kind::Published && has_two && !self.client_id.is_empty()
    }

    /// Builds the message of a plain record, sharing the topic and client id of `other`, which must
    /// be the same.
    fn copied_like(&self, other: &Message, arena: &mut Arena) -> Arc<Message> {
        Arc::new(Message {
            publish: Publish {
                qos: QoS::AtLeastOnce,
                topic: other.publish.topic.clone(),
                payload: arena.copy(self.record.value.unwrap_or_default()),
                ..Publish::default()
            },
            client_id: other.client_id.clone(),
            stored_ms: self.record.timestamp_ms,
            proposal: self.proposal,
            late: self.lateness(),
        })
    }

    /// Whether other gateways deliver it from the log, though it was published at QoS 0.
    pub(crate) fn travels_via_log(&self) -> bool {
        travels_via_log(self.is_retained, &self.topic, self.payload())
    }
}

/// Size of the allocations that messages share. A message that waits keeps all of its allocation in
/// memory, so they are small.
const SHARED_BYTES: usize = 4 << 10;

/// Converts records with the same topic, sender and proposal to messages. Each is paired with its
/// position, mapped through `map_position`.
pub(crate) fn messages_of<P>(
    records: &[(LogPosition, MqttRecord)],
    map_position: impl Fn(LogPosition) -> P,
) -> Vec<(P, Arc<Message>)> {
    let mut left: usize = records.iter().map(|(_, record)| record.bytes).sum();
    let mut arena = Arena::sized(0);
    let mut messages: Vec<(P, Arc<Message>)> = Vec::with_capacity(records.len());
    let mut follows_plain = false;
    for (at, found) in records {
        if arena.0.capacity() < found.bytes {
            arena = Arena::sized(left.min(SHARED_BYTES).max(found.bytes));
            // Sharing the previous message's strings would keep its allocation alive too.
            follows_plain = false;
        }
        left -= found.bytes;
        let message = match messages.last() {
            Some((_, last)) if follows_plain && found.is_plain() => {
                Some(found.copied_like(last, &mut arena))
            }
            _ => found.copied(&mut arena).map(Arc::new),
        };
        debug_assert_eq!(message.as_deref(), found.message().as_ref());
        follows_plain = message.is_some() && found.is_plain();
        if let Some(message) = message {
            messages.push((map_position(*at), message));
        }
    }
    messages
}

/// Decodes a record that the MQTT door wrote, copying its strings and payload into `arena`.
fn copied(record: &RecordView, proposal: u64, arena: &mut Arena) -> Option<Message> {
    let mut headers = record.headers();
    let mut properties = PublishProperties::default();
    let mut message = Message {
        publish: Publish::default(),
        client_id: Bytes::new(),
        stored_ms: record.timestamp_ms,
        proposal,
        late: None,
    };
    message.publish.qos = QoS::AtLeastOnce;
    for (name, value) in headers.by_ref() {
        let value = value?;
        match name {
            TOPIC => message.publish.topic = arena.copy(value),
            CONTENT_TYPE => properties.content_type = Some(arena.copy(value)),
            RESPONSE_TOPIC => properties.response_topic = Some(arena.copy(value)),
            CORRELATION_DATA => properties.correlation_data = Some(arena.copy(value)),
            PAYLOAD_FORMAT => properties.payload_format = number(value),
            EXPIRY_S => properties.expiry_s = number(value),
            RETAIN => message.publish.retain = true,
            ONLY_FOR | KEPT => {}
            CLIENT_ID => {
                message.client_id = arena.copy(value);
                break;
            }
            _ => return None,
        }
    }
    let mut user_headers = headers;
    if let Some((QOS, value)) = headers.next() {
        match value {
            Some(b"0") => message.publish.qos = QoS::AtMostOnce,
            Some(b"2") => message.publish.qos = QoS::ExactlyOnce,
            _ => {}
        }
        user_headers = headers;
    }
    for (name, value) in user_headers.filter(|(name, _)| *name != STAMP && *name != PRESENCE) {
        let value = arena.copy(value.unwrap_or_default());
        properties.user.push((arena.copy(unescaped(name)), value));
    }
    message.publish.payload = arena.copy(record.value.unwrap_or_default());
    if properties != PublishProperties::default() {
        message.publish.properties = Some(Box::new(properties));
    }
    Some(message)
}

/// Copies a publish into a message that does not keep the read buffer alive.
pub(crate) fn unpinned(publish: &Publish, client_id: &Bytes, stored_ms: i64) -> Message {
    Message {
        publish: publish.unpinned(),
        client_id: client_id.clone(),
        stored_ms,
        proposal: 0,
        late: None,
    }
}

/// A client id or filter as a string. The codec has checked that it is UTF-8.
pub(crate) fn string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Formats a client id or MQTT topic for log messages, truncated and with control characters
/// escaped.
pub fn name(text: &[u8]) -> String {
    if text.is_empty() {
        return "(without a name)".to_owned();
    }
    String::from_utf8_lossy(&text[..text.len().min(64)])
        .escape_debug()
        .collect()
}

fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// An allocation that parts of messages are copied into; another one follows when it is full.
///
/// A large payload gets an allocation of its own, so that it is freed when an equal one takes its
/// place.
struct Arena(BytesMut);

impl Arena {
    fn sized(bytes: usize) -> Arena {
        match bytes > LARGE_PAYLOAD_BYTES {
            true => Arena(BytesMut::new()),
            false => Arena(BytesMut::with_capacity(bytes)),
        }
    }

    #[inline]
    fn copy(&mut self, part: &[u8]) -> Bytes {
        if part.len() > LARGE_PAYLOAD_BYTES {
            return Bytes::copy_from_slice(part);
        }
        self.0.extend_from_slice(part);
        self.0.split().freeze()
    }
}

#[cfg(test)]
mod tests;
