//! The second record of a retained publish, for the topic `_retained`: the message again, with its
//! MQTT topic as the key, or nothing where it clears.
//!
//! Both records go into one append. Where they are more than a frame holds the second goes first,
//! by itself, and the publish is acknowledged when both are stored. A client that subscribes
//! between the two gets such a message twice.
//!
//! A message that is too large to be kept clears, too: later subscribers get nothing rather than an
//! older message. It is delivered and stored in its own topic all the same, so that a client does
//! not send it again for ever.

use bytes::Bytes;
use edge_site::{AckLevel, Appended, LossCause, Refused, RefusedRecord, Topic, TopicId};

use super::Retained;
use crate::codec::packet::Publish;
use crate::message::{AsRecord, name};

/// When a publish is acknowledged: where its route says, one with the retain flag at `disk` or
/// later. A client that subscribes after the acknowledgement gets it as the retained message.
pub(crate) fn level_of(route: AckLevel, retain: bool) -> AckLevel {
    match retain {
        true => route.max(AckLevel::Disk),
        false => route,
    }
}

/// Of an append whose records stand apart: a publish is refused with its retained record, which
/// comes right behind it. `log` = the topic that such records went to.
pub(crate) fn refuse_together(outcome: &mut Result<Appended, Refused>, log: Option<TopicId>) {
    let Ok(Appended { refused, .. }) = outcome else {
        return;
    };
    for retained in refused.clone() {
        if Some(retained.partition.topic) == log
            && let Some(item) = retained.item.checked_sub(1)
            && let Err(place) = refused.binary_search_by_key(&item, |one| one.item)
        {
            refused.insert(place, RefusedRecord { item, ..retained });
        }
    }
}

impl Retained {
    /// The record of a publish for the topic of retained messages.
    pub(crate) fn record<'a>(
        &self,
        topic: &Topic,
        publish: &'a Publish,
        client_id: &'a Bytes,
    ) -> AsRecord<'a> {
        let cleared = AsRecord::cleared(&publish.topic);
        if publish.payload.is_empty() {
            return cleared;
        }
        let record = AsRecord::retained(publish, client_id);
        let (bytes, bytes_max) = (record.bytes(), bytes_max(topic));
        if bytes <= bytes_max {
            return record;
        }
        self.notes.count_limit("max.message.bytes", 1);
        self.site
            .count_dropped(LossCause::TooLarge, Some(topic.id), 1);
        if self.notes.may_say(client_id, "retained too large") {
            log::warn!(
                "client {}: a retained message is delivered, but not kept, and the one before it \
                 is cleared: it takes {bytes} bytes, max.message.bytes of _retained is {bytes_max}",
                name(client_id)
            );
        }
        cleared
    }
}

fn bytes_max(topic: &Topic) -> usize {
    topic.config.max_message_bytes as usize
}
