//! Watches on individual partitions, so that a commit wakes only the readers of the partitions that
//! it changed.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard};
use std::task::Waker;

use edge_log::TopicPartition;

use crate::shell::lock::Mutex;
use crate::shell::notify::{Listener, Notify};

/// The registry of all partition watches.
#[derive(Clone, Default)]
pub(crate) struct Watchers(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    by_partition: HashMap<TopicPartition, HashMap<u64, Notify>>,
    last: u64,
}

/// A watch that is notified when one of its partitions has new records or is deleted.
pub struct PartitionWatch {
    watchers: Watchers,
    number: u64,
    partitions: Vec<TopicPartition>,
    changed: Listener,
}

impl Watchers {
    /// Starts watching these partitions.
    pub fn watch(&self, partitions: Vec<TopicPartition>) -> PartitionWatch {
        let (notify, mut table) = (Notify::default(), self.lock());
        table.last += 1;
        let number = table.last;
        for tp in &partitions {
            let notifiers = table.by_partition.entry(*tp).or_default();
            notifiers.insert(number, notify.clone());
        }
        PartitionWatch {
            watchers: self.clone(),
            number,
            partitions,
            changed: notify.listen(),
        }
    }

    /// Marks these partitions as changed. The caller wakes their readers after releasing its locks.
    pub fn signal(&self, partitions: &[TopicPartition]) -> Vec<Waker> {
        let table = self.lock();
        let notifiers = partitions
            .iter()
            .filter_map(|tp| table.by_partition.get(tp));
        let notifiers = notifiers.flat_map(HashMap::values);
        notifiers.flat_map(Notify::signal).collect()
    }

    /// The partitions that are being watched.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.lock().by_partition.keys().copied().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl PartitionWatch {
    /// Waits for the next change, unless there has been one since the last call. This method is
    /// cancel-safe.
    pub async fn changed(&mut self) {
        self.changed.heard().await;
    }
}

impl Drop for PartitionWatch {
    fn drop(&mut self) {
        let mut table = self.watchers.lock();
        for tp in &self.partitions {
            if let Some(notifiers) = table.by_partition.get_mut(tp) {
                notifiers.remove(&self.number);
                if notifiers.is_empty() {
                    table.by_partition.remove(tp);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use smol::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn a_reader_hears_of_its_own_partitions_only() {
        let [own, other] = [0, 1].map(|partition| TopicPartition {
            topic: Default::default(),
            partition,
        });
        let watchers = Watchers::default();
        let mut watch = watchers.watch(vec![own]);
        watchers.signal(&[other]);
        assert_eq!(block_on(poll_once(watch.changed())), None);
        watchers.signal(&[other, own]);
        assert_eq!(block_on(poll_once(watch.changed())), Some(()));
        drop(watch);
        assert_eq!(watchers.partitions(), []);
    }
}
