//! Takes retained values into memory within the budget, and writes those that the disk has refused.
//!
//! The late write is only a record of `_retained`, so no subscriber gets the message again.

use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use edge_site::{AckLevel, AppendRequest, LossCause, Topic};

use super::index::{Allowance, RetainedIndex};
use super::{Moment, Retained};
use crate::message::Message;
use crate::order::{AppendNumber, Storage, TopicOrder};

/// One append writes about this much.
const WRITE_BYTES_MAX: usize = 512 << 10;

impl Retained {
    /// Makes a retained message visible before it is stored, or without storing it. Subscriptions
    /// made before the returned moment get it live, and later ones get it from the index.
    pub(crate) fn make_visible(&self, message: &Arc<Message>, append: AppendNumber) -> Moment {
        let allowance = (append.storage() != Storage::Appended).then(|| self.allowance());
        // Read the committed frame under the index lock, so that moments are monotonic.
        let mut index = self.index();
        let committed = self.site.committed_index();
        let Some(allowance) = allowance else {
            return index.make_visible(committed, message, append);
        };
        let since = index.next_moment(committed);
        let fits = index.keep(message, since, &append, allowance);
        self.note_kept(index, u64::from(!fits));
        since
    }

    /// Keeps the retained QoS 0 messages of an append that the disk has refused.
    pub(crate) fn keep_refused(&self, append: &AppendNumber) {
        append.set_unwritten();
        let allowance = self.allowance();
        let mut index = self.index();
        let too_many = index.keep_refused(append, allowance);
        self.note_kept(index, too_many);
    }

    /// Hides the retained message of a topic, also while the disk takes no record that clears it.
    pub(crate) fn clear_in_memory(&self, topic: &Bytes, order: &TopicOrder) {
        if self.index().find(topic, Moment::MAX).is_some() {
            let place = AppendNumber::outside(order, Storage::MemoryOnly);
            self.make_visible(&Arc::new(Message::clearing(topic)), place);
        }
    }

    /// The values may use half of the budget for long-lived client state, as far as it is free.
    fn allowance(&self) -> Allowance {
        let memory = self.site.memory();
        let available = self.index().in_memory_bytes + memory.kept_room();
        Allowance {
            bytes_max: available.min(memory.kept().bytes_max() / 2),
            stamp: self.stamp(b""),
        }
    }

    fn note_kept(&self, index: MutexGuard<'_, RetainedIndex>, too_many: u64) {
        self.charge(&index);
        drop(index);
        if too_many == 0 {
            return;
        }
        let log = self.topic().map(|log| log.id);
        (self.site).count_dropped(LossCause::RetainedFull, log, too_many);
        self.monitor.count_limit("memory.bytes_max", too_many);
        if self.monitor.should_log(b"", "retained in memory") {
            log::warn!(
                "a retained message that is not stored does not fit into memory either, so its \
                 topic has none now; raise memory.bytes_max"
            );
        }
    }

    /// The next values that have to be written.
    pub(crate) fn unwritten(&self) -> Vec<Arc<Message>> {
        let values = self.index().unwritten(WRITE_BYTES_MAX).into_iter();
        values.map(|(message, _)| message).collect()
    }

    /// Writes some of the values that the disk has refused. Returns whether any were written.
    pub(crate) async fn write_unwritten(&self, log: &Topic) -> bool {
        let (values, ticket) = {
            // Under the lock, no newer publish of these topics can be submitted first.
            let mut index = self.index();
            let values = index.unwritten(WRITE_BYTES_MAX);
            let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
            request.in_log = true;
            for (message, stamp) in &values {
                let record = self.late_record(log, message, *stamp);
                (request.items).push(log.partition(0), message.stored_ms, record.parts());
            }
            if values.is_empty() {
                return false;
            }
            let Ok(ticket) = self.site.try_append(request) else {
                return false;
            };
            index.note_written(&values, Some(ticket.number()));
            (values, ticket)
        };
        let is_written = ticket.await.is_ok();
        if !is_written {
            self.index().note_written(&values, None);
        }
        is_written
    }
}
