//! Looks up the retained message of one topic.

use std::sync::Arc;
use std::time::Duration;

use edge_site::{RecordBatch, Unpacked};

use super::{Moment, Retained, Source};
use crate::message::expiry::Expiry;
use crate::message::{Delivery, Message, MqttRecord};
use crate::position::retained_position;

/// A message can leave the spool or be compacted away while it is read, so a lookup tries again.
const LOOKUPS_MAX: usize = 3;

/// How long a reader waits for the end of a catch-up, before it gets the values from before it.
const MISSED_WAIT: Duration = Duration::from_secs(1);

/// A topic may have a retained message that cannot be read now.
pub(crate) struct Unreadable;

/// The message at an offset of a batch of `_retained`.
pub(crate) fn message_in(batch: &RecordBatch, offset: i64) -> Option<Message> {
    let unpacked = Unpacked::new(batch, offset);
    let (_, record) = unpacked.records().next().filter(|(at, _)| *at == offset)?;
    MqttRecord::new(record.ok()?)?.message()
}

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

    /// Waits briefly until the committed frames that this gateway has missed are released. At the
    /// end of a catch-up, a client's own acknowledged message can be among them.
    pub(crate) async fn await_missed(&self) {
        if self.site.missed_after().is_some() && self.site.has_leader() {
            let released = self.site.await_deliverable(self.site.committed_index());
            base::within(MISSED_WAIT, released).await;
        }
    }

    /// The retained message of a topic, also from the spool, unless it has expired.
    pub(crate) async fn lookup(
        &self,
        topic: &[u8],
        expiry: &Expiry,
    ) -> Result<Option<Arc<Message>>, Unreadable> {
        self.await_spool().await.ok_or(Unreadable)?;
        for _ in 0..LOOKUPS_MAX {
            self.caught_up(self.now()).await;
            let source = self.index().find(topic, Moment::MAX);
            let (message, position) = match source {
                None if self.index().missing.is_empty() => return Ok(None),
                None => break,
                Some(Source::Memory(message)) => return Ok(Some(message)),
                Some(Source::Spooled(number)) => (self.read_spooled(number, topic).await, None),
                Some(Source::Logged(offset)) => {
                    let position = retained_position(self.topic().ok_or(Unreadable)?.id, offset);
                    (self.message_at(offset).await.map(Arc::new), Some(position))
                }
            };
            if let Some(message) = message {
                let mut delivery = Delivery {
                    message,
                    position,
                    ..Delivery::default()
                };
                let is_alive = expiry.apply(&self.site, &self.monitor, &mut delivery);
                return Ok(is_alive.then_some(delivery.message));
            }
        }
        Err(Unreadable)
    }

    /// The message at an offset of `_retained`.
    pub(crate) async fn message_at(&self, offset: i64) -> Option<Message> {
        let batches = self.read(offset, 1).await.ok()?;
        message_in(batches.first()?, offset)
    }

    /// Whether the index may lack a message of this size although nobody has cleared it.
    pub(crate) fn may_lack(&self, bytes: usize) -> bool {
        let bytes_max = (self.topic()).map_or(0, |log| log.config.max_message_bytes as usize);
        bytes > bytes_max || !self.index().missing.is_empty()
    }
}
