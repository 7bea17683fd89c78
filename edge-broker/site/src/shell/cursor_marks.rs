//! Publishes the cursors' marks (their first undelivered offsets) from the site thread, and
//! notifies uplinks of changes.
//!
//! The marks of `central` are those of `Shared::marks`, so a gateway with no other uplink pays
//! nothing here.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::task::Waker;

use edge_log::TopicPartition;

use crate::core::SiteCore;
use crate::model::LinkMonth;
use crate::shell::lock::{Mutex, RwLock};
use crate::shell::notify::Notify;

/// The published progress of the cursors, shared by the site thread and the handles.
#[derive(Default)]
pub(crate) struct CursorMarks {
    table: RwLock<Table>,
    watches: Mutex<Vec<Weak<Unseen>>>,
}

#[derive(Default)]
struct Table {
    /// The cursors that are both in this gateway's configuration and in the log.
    cursors: BTreeMap<String, Published>,
    /// The first undelivered offset of each partition; empty in a site that has only `central`.
    undelivered: HashMap<TopicPartition, i64>,
}

#[derive(Default)]
struct Published {
    marks: HashMap<TopicPartition, i64>,
    link: LinkMonth,
}

/// The partitions that have changed since a watch was last polled.
#[derive(Default)]
pub(crate) struct Unseen {
    /// `None` means all partitions, because the topics have changed or the watch is new.
    pub partitions: Mutex<Option<HashSet<TopicPartition>>>,
    pub changed: Notify,
}

impl CursorMarks {
    pub fn has(&self, cursor: &str) -> bool {
        self.table.read().cursors.contains_key(cursor)
    }

    pub fn mark(&self, cursor: &str, tp: TopicPartition) -> Option<i64> {
        let table = self.table.read();
        table.cursors.get(cursor)?.marks.get(&tp).copied()
    }

    pub fn first_undelivered(&self, tp: TopicPartition) -> Option<i64> {
        self.table.read().undelivered.get(&tp).copied()
    }

    pub fn link(&self, cursor: &str) -> Option<LinkMonth> {
        Some(self.table.read().cursors.get(cursor)?.link)
    }

    /// Rebuilds the published table. `all` must yield every partition.
    pub fn publish_all<T>(&self, core: &SiteCore<T>, all: impl Iterator<Item = TopicPartition>) {
        let mut table = Table::default();
        for config in core.own_cursors().iter().filter(|it| !it.is_central()) {
            if let Some(stored) = core.state().cursors().get(&config.name) {
                let (marks, link) = (HashMap::new(), stored.link);
                let published = Published { marks, link };
                table.cursors.insert(config.name.clone(), published);
            }
        }
        if has_cursors_besides_central(core) {
            all.for_each(|tp| table.update(core, tp));
        }
        *self.table.write() = table;
    }

    pub fn publish<T>(&self, core: &SiteCore<T>, partitions: &[TopicPartition]) {
        if has_cursors_besides_central(core) {
            let mut table = self.table.write();
            partitions.iter().for_each(|&tp| table.update(core, tp));
        }
    }

    pub fn publish_links<T>(&self, core: &SiteCore<T>) {
        for stored in core.state().cursors().others() {
            if let Some(published) = self.table.write().cursors.get_mut(&stored.config.name) {
                published.link = stored.link;
            }
        }
    }

    /// Returns a watch that collects changes until it is dropped.
    pub fn watch(&self) -> Arc<Unseen> {
        let (unseen, mut watches) = (Arc::<Unseen>::default(), self.watches.lock());
        watches.retain(|watch| watch.strong_count() > 0);
        watches.push(Arc::downgrade(&unseen));
        unseen
    }

    /// Notifies the watches that these partitions have changed, where `None` means all. The caller
    /// must wake the returned wakers.
    pub fn notify(&self, partitions: Option<&[TopicPartition]>) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for unseen in self.watches.lock().iter().filter_map(Weak::upgrade) {
            match (&mut *unseen.partitions.lock(), partitions) {
                (Some(pending), Some(more)) => pending.extend(more),
                (pending, _) => *pending = None,
            }
            wakers.extend(unseen.changed.signal());
        }
        wakers
    }
}

fn has_cursors_besides_central<T>(core: &SiteCore<T>) -> bool {
    core.state().cursors().others().next().is_some()
}

impl Table {
    fn update<T>(&mut self, core: &SiteCore<T>, tp: TopicPartition) {
        let set = |marks: &mut HashMap<_, _>, mark: Option<i64>| match mark {
            Some(mark) => marks.insert(tp, mark),
            None => marks.remove(&tp),
        };
        for config in core.own_cursors() {
            if let Some(published) = self.cursors.get_mut(&config.name) {
                set(&mut published.marks, core.mark_of(config, tp));
            }
        }
        set(&mut self.undelivered, core.state().first_undelivered(tp));
    }
}
