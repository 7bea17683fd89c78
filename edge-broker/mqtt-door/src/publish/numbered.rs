//! Appends the numbered messages of the device door to the log.
//!
//! Routes, headers and the order of each topic are those of MQTT, so subscribers see no difference.
//! The sequence numbers are stored with the records, so that duplicates are not stored again.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use door::rights::{Action, Resource, Rights};
use edge_site::{
    AckLevel, AppendRequest, Change, Refused, Ticket, TopicError, TopicPartition, TryAppendError,
    Urgency,
};
use kafka_wire::partition_for_key;

use super::batch::Guards;
use crate::codec::packet::{Publish, QoS};
use crate::codec::text::is_accepted;
use crate::codec::topic::{check_name, level_count};
use crate::hub::Hub;
use crate::message::AsRecord;
use crate::router::Target;

/// The sender of numbered messages.
#[derive(Clone, Debug)]
pub struct Numbers {
    /// Name of the device.
    pub device: String,
    /// The device's boot id. Sequence numbers start again when it changes.
    pub boot: u64,
}

/// One message.
#[derive(Clone, Debug)]
pub struct Numbered {
    /// The message's sequence number.
    pub number: u64,
    /// The message's MQTT topic.
    pub topic: String,
    /// Key of the record. `None` means that the route decides.
    pub key: Option<Bytes>,
    /// When the message was created, in milliseconds since 1970.
    pub time_ms: i64,
    /// Payload.
    pub payload: Bytes,
}

/// A submitted append of numbered messages, which are stored atomically.
pub struct InFlightAppend {
    ticket: Ticket,
    guards: Guards,
    partitions: Vec<TopicPartition>,
    /// The sequence numbers of permanently refused messages, which are not part of the append.
    pub refused: Vec<(u64, TopicError)>,
    /// The sequence numbers of messages that were left out of the append because they target a
    /// presence topic, or because their key in a compacted topic would replace a message that the
    /// device may not publish.
    pub not_permitted: Vec<u64>,
}

/// The offset after an append's last new record in each partition. The map is empty if the records
/// are only in the spool.
pub type Ends = BTreeMap<TopicPartition, i64>;

/// An append that is being built.
struct Batch {
    client_id: Bytes,
    request: AppendRequest,
    partitions: Vec<TopicPartition>,
    refused: Vec<(u64, TopicError)>,
    not_permitted: Vec<u64>,
    guards: Guards,
}

/// Submits messages of one device to the site, in their order; waits for capacity. `in_log` says
/// that their offsets are wanted, so the spool of this gateway is not enough.
///
/// If the call is cancelled, none of the messages is stored.
pub(crate) async fn append(
    hub: &Hub,
    numbers: &Numbers,
    rights: &Rights,
    messages: Vec<Numbered>,
    in_log: bool,
    urgency: Urgency,
) -> Result<InFlightAppend, Refused> {
    let mut batch = Batch::new(numbers, in_log);
    for message in messages {
        let number = message.number;
        match batch.add(hub, numbers, rights, message).await {
            Ok(()) => {}
            Err(TopicError::Refused(why)) if why.is_retriable() => return Err(why),
            Err(error) => batch.refused.push((number, error)),
        }
    }
    let ticket = match hub.try_append(batch.request, urgency) {
        Ok(ticket) => ticket,
        Err(TryAppendError::Busy(request)) => hub.site.append(request).await?,
        Err(TryAppendError::Refused(why)) => return Err(why),
    };
    batch.guards.submitted(&ticket);
    Ok(InFlightAppend {
        ticket,
        guards: batch.guards,
        partitions: batch.partitions,
        refused: batch.refused,
        not_permitted: batch.not_permitted,
    })
}

impl Batch {
    fn new(numbers: &Numbers, in_log: bool) -> Batch {
        let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
        request.in_log = in_log;
        Batch {
            client_id: Bytes::copy_from_slice(numbers.device.as_bytes()),
            request,
            partitions: Vec::new(),
            refused: Vec::new(),
            not_permitted: Vec::new(),
            guards: Guards::default(),
        }
    }

    /// Adds a message, or says why it is refused.
    async fn add(
        &mut self,
        hub: &Hub,
        numbers: &Numbers,
        rights: &Rights,
        message: Numbered,
    ) -> Result<(), TopicError> {
        let publish = Publish {
            qos: QoS::AtLeastOnce,
            topic: Bytes::from(message.topic),
            payload: message.payload,
            ..Publish::default()
        };
        if hub.presence.reserves(&publish.topic) {
            self.not_permitted.push(message.number);
            return Ok(());
        }
        let has_own_key = message.key.is_some();
        let target = self.target_of(hub, &publish.topic, message.key).await?;
        if has_own_key && replaces_foreign(hub, rights, &target) {
            self.not_permitted.push(message.number);
            return Ok(());
        }
        let config = &target.topic.config;
        let record = AsRecord::new(&publish, &self.client_id, &target.key, config);
        let (bytes, bytes_max) = (record.bytes(), config.max_message_bytes as usize);
        (bytes <= bytes_max).ok_or(Refused::TooLarge { bytes, bytes_max })?;
        self.guards.reserve(hub, &publish.topic).await;
        let (item, number) = (self.request.items.len(), message.number as i64);
        let writer = (&*numbers.device, numbers.boot);
        let change = Change::numbered((item, target.partition), writer, number);
        self.request.changes.push(change);
        let items = &mut self.request.items;
        items.push(target.partition, message.time_ms, record.parts());
        self.partitions.push(target.partition);
        Ok(())
    }

    async fn target_of(
        &self,
        hub: &Hub,
        topic: &Bytes,
        key: Option<Bytes>,
    ) -> Result<Target, TopicError> {
        let is_too_deep = level_count(topic) > hub.config.get().mqtt.topic_levels_max;
        let is_refused = hub.config.get().mqtt.refuse_control_characters && !is_accepted(topic);
        if check_name(topic).is_err() || is_too_deep || is_refused {
            let name = String::from_utf8_lossy(topic);
            return Err(TopicError::InvalidName(name.into_owned()));
        }
        let needs_log = self.request.in_log;
        let target = hub.router.ensure_target(topic, &self.client_id, needs_log);
        let mut target = target.await?;
        if let Some(key) = key {
            let partition = partition_for_key(&key, target.topic.partitions);
            target.partition = target.topic.partition(partition);
            target.key = key;
        }
        Ok(target)
    }
}

/// Whether the target is a compacted topic, and the device chose a key that belongs to an MQTT
/// topic to which it may not publish.
fn replaces_foreign(hub: &Hub, rights: &Rights, target: &Target) -> bool {
    let may_write = |what: Resource<'_>| {
        let is_reserved = matches!(what, Resource::Topic(topic) if hub.presence.reserves(topic));
        !is_reserved && rights.allows(Action::Write, what)
    };
    target.topic.config.cleanup_policy.compacts() && {
        let routes = hub.router.routes();
        let reverse = routes.reverse(&target.topic.name);
        reverse
            .denied_key(Some(&target.key), true, &may_write)
            .is_some()
    }
}

/// Resolves when the messages are stored, with the ack level that they have reached.
///
/// An error means that none was stored, or that the outcome is unknown. Resending them does not
/// create duplicates.
impl Future for InFlightAppend {
    type Output = Result<(AckLevel, Ends), Refused>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let appended = ready!(Pin::new(&mut self.ticket).poll(cx));
        let appended = appended.inspect_err(|_| self.guards.refused())?;
        let mut ends = Ends::new();
        for (partition, offset) in self.partitions.iter().zip(&appended.offsets) {
            let end = ends.entry(*partition).or_insert(0);
            *end = (*end).max(offset + 1);
        }
        Poll::Ready(Ok((appended.level, ends)))
    }
}
