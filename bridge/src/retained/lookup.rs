//! Looks up the retained message of one topic, for those who compare another message with it.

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
