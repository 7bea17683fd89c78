//! Looks up the retained message of one topic.

use edge_site::Unpacked;

use super::{Moment, Retained, Source};
use crate::message::{Message, MqttRecord};

impl Retained {
    /// The retained message of a topic, if it has one that can be read now.
    pub(crate) async fn current(&self, topic: &[u8]) -> Option<Message> {
        self.caught_up(self.now()).await;
        let source = self.index().find(topic, Moment::MAX)?;
        match source {
            Source::Memory(message) => Some(Message::clone(&message)),
            Source::Logged(offset) => self.message_at(offset).await,
            Source::Spooled(_) => None,
        }
    }

    /// The retained payload of a topic, also from the spool, unless it has expired.
    pub(crate) async fn payload(&self, topic: &[u8]) -> Option<Vec<u8>> {
        let source = self.index().find(topic, Moment::MAX)?;
        let message = match source {
            Source::Spooled(number) => self.read_spooled(number, topic).await?,
            _ => self.current(topic).await?.into(),
        };
        let properties = message.publish.properties.as_ref();
        let age_s = (door::wall_ms() - message.stored_ms) / 1000;
        let expiry_s = properties.and_then(|properties| properties.expiry_s);
        let has_expired =
            message.stored_ms > 0 && expiry_s.is_some_and(|it| age_s >= i64::from(it));
        (!has_expired).then(|| message.publish.payload.to_vec())
    }

    /// The message at an offset of `_retained`.
    pub(crate) async fn message_at(&self, offset: i64) -> Option<Message> {
        let batches = self.read(offset, 1).await.ok()?;
        let unpacked = Unpacked::new(batches.first()?, offset);
        let (_, record) = unpacked.records().next().filter(|(at, _)| *at == offset)?;
        MqttRecord::new(record.ok()?)?.message()
    }

    /// Whether the index may lack a message of this size although nobody has cleared it.
    pub(crate) fn may_lack(&self, bytes: usize) -> bool {
        let bytes_max = self
            .topic()
            .map_or(0, |log| log.config.max_message_bytes as usize);
        bytes > bytes_max || !self.index().missing.is_empty()
    }
}
