//! Reads records from the log and converts them into messages for the broker.

mod outputs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::background;
use bytes::Bytes;
use edge_site::{
    Committed, LogPosition, OnDamage, ReadError, RecordBatch, TopicPartition, Unpacked,
};
use mqtt_door::Moment;
use mqtt_door::message::{Message, MqttRecord, name};
use routes::{Kind, Origin, RETAINED_OUTPUTS, View};

use super::age::{self, Place};
use super::{Bridge, freshness};
use crate::position::{Batches, ReadPosition};
use crate::session::{Outgoing, Read, ReadRequest, RetainedPage, Retention};

/// The most bytes to read from the log at a time.
const READ_BYTES_MAX: usize = 64 << 10;
/// The memory limit for the messages of one read. A large batch may use twice as much.
const MESSAGES_BYTES_MAX: usize = 512 << 10;
/// Reads up to this size are unpacked inline. Larger ones would hold up other tasks, so they go to
/// a blocking thread.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// A producer's timestamp before 2020 is from a clock that was not set.
const PLAUSIBLE_MS_MIN: i64 = 1_577_836_800_000;

pub(super) async fn read(bridge: Arc<Bridge>, mut request: ReadRequest) -> Result<Read, String> {
    let (site, tp, from) = (
        bridge.local.site(),
        request.tp,
        request.position.reads_from(),
    );
    let marks = site.marks(tp);
    let marks = marks.ok_or_else(|| ReadError::UnknownTopic.to_string())?;
    let (end, aborted) = (i64::MAX, site.aborted(tp, from, marks.committed_end));
    let reader = site.partition_reader(tp, OnDamage::AwaitCopy).uncommitted();
    let chunk = reader.read(from..i64::MAX, READ_BYTES_MAX).await;
    let chunk = chunk.map_err(|error| error.to_string())?;
    if chunk.gap.is_some() {
        // Retention has removed the records, and has already counted them.
        request.position.skip_to(chunk.offsets.end);
        return Ok(Read::default().ending_at(request.position));
    }
    request.position.skip_to(marks.start);
    let list = chunk.batches;
    let batches = Batches {
        // If there is no batch, compaction has removed everything up to the end.
        offsets: from..list.last().map_or(request.end, RecordBatch::next_offset),
        list,
        marks,
        committed: Committed { end, aborted },
    };
    let mut read = if chunk.read_bytes <= INLINE_BYTES_MAX {
        unpack(&bridge, tp, request.position, &batches)
    } else {
        let bridge = bridge.clone();
        background::unblock(move || unpack(&bridge, tp, request.position, &batches)).await
    };
    bridge.shell.gate.pass(tp).await;
    freshness::find(&bridge, &mut read.messages, false).await;
    Ok(read)
}

fn unpack(
    bridge: &Bridge,
    tp: TopicPartition,
    mut position: ReadPosition,
    batches: &Batches,
) -> Read {
    let (table, routes) = (bridge.local.site().topics(), bridge.local.routes());
    let name = table.by_id(tp.topic).map_or("", |it| &it.name);
    let (mut read, mut bytes) = (Read::default(), 0);
    while let Some((batch, from)) = position.next_in(batches) {
        if bytes >= MESSAGES_BYTES_MAX {
            position.move_to(batch.base_offset().max(from));
            break;
        }
        let viewer = routes.viewer_of(name, batch);
        for (offset, record) in Unpacked::new(batch, from).records() {
            if bytes >= 2 * MESSAGES_BYTES_MAX {
                position.move_to(offset);
                return read.ending_at(position);
            }
            match record {
                Ok(record) => {
                    let batch = Some(batch);
                    let place = Place { tp, offset, batch };
                    let outgoing = convert_with_age_limit(bridge, viewer.view(record), &place);
                    bytes += outgoing.as_ref().map_or(0, Outgoing::bytes);
                    read.messages.extend(outgoing);
                }
                Err(error) => read.unreadable.push((offset, error.to_string())),
            }
        }
    }
    read.ending_at(position)
}

/// Like [`convert`], but the message is subject to the `age_s_max` of its line.
pub(super) fn convert_with_age_limit(
    bridge: &Bridge,
    view: View<'_>,
    place: &Place<'_>,
) -> Option<Outgoing> {
    let too_old_at = age::too_old_at(bridge, &view, place);
    let mut outgoing = convert(bridge, view, place.tp, place.offset)?;
    // Without `retention`, any retained message may be the newest of its topic.
    if !outgoing.publish.retain || outgoing.retention.is_some() {
        outgoing.too_old_at = too_old_at;
    }
    Some(outgoing)
}

/// Converts a record into a message for the broker, or returns `None` if the uplink does not send
/// it.
fn convert(bridge: &Bridge, view: View<'_>, tp: TopicPartition, offset: i64) -> Option<Outgoing> {
    let is_published = view.kind() == Kind::Published;
    let message = matching_message(bridge, view)?;
    // A rule's output inherits the retain flag of its input, but is not itself retained locally.
    let is_retained_here = message.publish.retain && is_published;
    let retention = (is_retained_here && bridge.settings.broker_may_retain()).then(|| {
        Box::new(Retention {
            topic: message.publish.topic.clone(),
            stored_ms: message.stored_ms,
            ..Retention::default()
        })
    });
    let (mapping, topic) = (&bridge.settings.mapping, &message.publish.topic);
    let line = mapping.out_line(topic, &message.client_id)?;
    if mapping.has_looped(&message.publish) {
        bridge.looped.fetch_add(1, Ordering::Relaxed);
        bridge.warn("ring", || {
            let (topic, site) = (name(topic), &bridge.settings.site);
            format!("a message for {topic} has left a site named {site} before, and is not sent")
        });
        return None;
    }
    let position = LogPosition {
        frame: 0,
        partition: tp,
        offset,
    };
    let left_s = bridge.local.seconds_left(&message, position);
    let expires_at = left_s.map(|seconds| bridge.now() + u64::from(seconds) * 1000);
    let mut outgoing = Outgoing::new(mapping.outgoing(line, message), offset, expires_at);
    outgoing.retention = retention;
    Some(outgoing)
}

/// The message of a record, if an `out` line matches it.
fn matching_message(bridge: &Bridge, view: View<'_>) -> Option<Message> {
    let is_withheld = view.is_withheld() || view.is_history();
    let Some(record) = mqtt_record(view) else {
        if !is_withheld {
            bridge.without_topic.fetch_add(1, Ordering::Relaxed);
        }
        return None;
    };
    let settings = &bridge.settings;
    settings.mapping.out_line(&record.topic, record.client_id)?;
    is_for_uplink(bridge, &record).then(|| record.message())?
}

pub(super) fn mqtt_record(mut view: View<'_>) -> Option<MqttRecord<'_>> {
    if view.record.timestamp_ms < PLAUSIBLE_MS_MIN && view.origin() == Origin::Kafka {
        view.record.timestamp_ms = base::wall_ms();
    }
    view.is_for_bridges().then(|| MqttRecord::of(view))?
}

/// Whether a record's list of recipients, if it has one, allows the uplink to send it.
///
/// A record with named recipients was imported from Mosquitto's queues. It is sent if it was queued
/// for the Mosquitto bridge that this uplink replaces. A record with an empty list dates from
/// before its gateway joined the site, and was waiting for an uplink.
pub(super) fn is_for_uplink(bridge: &Bridge, record: &MqttRecord) -> bool {
    let bridge_id = bridge.settings.local_client_id.as_bytes();
    record.only_for.is_none_or(<[u8]>::is_empty) || record.is_for(bridge_id)
}

/// Reads the next page of the retained messages that existed at `moment`. Returns `None` if the log
/// cannot be read.
pub(super) async fn read_retained(
    bridge: &Bridge,
    moment: Moment,
    after: Option<Bytes>,
) -> Option<RetainedPage> {
    bridge.local.await_retained(moment).await;
    let warn = |error: &ReadError| {
        bridge.warn("retained", || {
            format!("the retained messages cannot be read: {error}")
        });
    };
    if let Some(after) = after
        .as_ref()
        .and_then(|it| it.strip_prefix(outputs::PAGE_PREFIX))
    {
        return outputs::read(bridge, after).await.inspect_err(warn).ok();
    }
    let topics = bridge.local.retained_topics(moment, after.as_ref());
    let mut found = topics.found;
    found.retain(|(topic, _)| bridge.settings.mapping.out_line(topic, b"").is_some());
    let offsets = found.into_iter().map(|(topic, offset)| (offset, topic));
    let read = read_page(bridge, offsets.collect(), topics.rest_after).await;
    let mut page = read.inspect_err(warn).ok()?;
    for retention in page.messages.iter_mut().flat_map(|it| &mut it.retention) {
        retention.frame = topics.frame;
    }
    if page.rest_after.is_none() && bridge.local.site().topics().get(RETAINED_OUTPUTS).is_some() {
        page.rest_after = Some(Bytes::from_static(outputs::PAGE_PREFIX));
    }
    Some(page)
}

/// Reads the retained messages at `offsets`, reading each batch once. If they exceed
/// `MESSAGES_BYTES_MAX`, the topics that sort last are left for the next page.
async fn read_page(
    bridge: &Bridge,
    mut offsets: BTreeMap<i64, Bytes>,
    mut rest_after: Option<Bytes>,
) -> Result<RetainedPage, ReadError> {
    let (mut by_topic, mut bytes) = (BTreeMap::new(), 0);
    while let Some(first) = offsets.first_key_value().map(|(offset, _)| *offset) {
        for batch in bridge.local.read_retained(first).await? {
            for (topic, message) in retained_in(bridge, &batch, &mut offsets) {
                bytes += message.bytes();
                by_topic.insert(topic, message);
            }
        }
        offsets.remove(&first);
        while bytes > MESSAGES_BYTES_MAX && by_topic.len() > 1 {
            bytes -= by_topic.pop_last().map_or(0, |(_, last)| last.bytes());
            rest_after = by_topic.last_key_value().map(|(topic, _)| topic.clone());
            offsets.retain(|_, topic| Some(&*topic) <= rest_after.as_ref());
        }
    }
    let messages = by_topic.into_values().collect();
    Ok(RetainedPage {
        messages,
        rest_after,
    })
}

/// Removes the offsets found in a batch of `_retained` from `offsets`. Returns the messages among
/// them that the uplink sends, each with its local topic.
fn retained_in(
    bridge: &Bridge,
    batch: &RecordBatch,
    offsets: &mut BTreeMap<i64, Bytes>,
) -> Vec<(Bytes, Outgoing)> {
    let unpacked = Unpacked::new(batch, 0);
    let messages = unpacked.records().filter_map(|(offset, record)| {
        let topic = offsets.remove(&offset)?;
        let record = record.ok()?;
        let sender = Bytes::copy_from_slice(MqttRecord::new(record)?.client_id);
        // A message whose route leads to a topic that stays on the site must not leave this way.
        let target = bridge.local.topic_for(&topic, &sender)?;
        if !bridge.shell.cursor.takes(&target) {
            return None;
        }
        let tp = bridge.local.retained_partition()?;
        Some((topic, convert(bridge, View::of_own(record), tp, offset)?))
    });
    messages.collect()
}
