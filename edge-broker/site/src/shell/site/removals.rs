//! Reports which topics have had records removed and why, so that readers can count what they
//! missed.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use edge_log::{Removal, TopicId, TopicPartition};

use super::Site;
use crate::model::committed_frame::LogPosition;
use crate::model::{LossCause, TopicTable};

/// Finds the topics that lost records by retention, compaction or deletion.
struct RemovalWatch {
    site: Site,
    removals: Arc<BTreeMap<TopicPartition, Removal>>,
    topics: Arc<TopicTable>,
}

impl RemovalWatch {
    fn poll(&mut self) -> HashMap<TopicId, u64> {
        let mut changed = HashMap::new();
        let topics = self.site.topics();
        if let Some(reader) = self.site.shared().reader()
            && let removals = reader.removals()
            && !Arc::ptr_eq(&removals, &self.removals)
        {
            // A reader that counts what is left must not find the removed records in memory.
            let first_index = reader.first_index();
            self.site.shared().recent().forget_before(first_index);
            let lags = self.site.shared().commit_lags.lock();
            for (tp, removal) in removals.iter() {
                if self.removals.get(tp) != Some(removal) && topics.is_ordinary(tp.topic) {
                    let last = changed.entry(tp.topic).or_default();
                    let lag = lags.get(&tp.topic).copied().unwrap_or_default();
                    *last = lag.last_delivery(removal.last_index).max(*last);
                }
            }
            self.removals = removals;
        }
        if !Arc::ptr_eq(&topics, &self.topics) {
            let before = self.topics.iter().filter(|topic| !topic.is_internal());
            let deleted = before.filter(|topic| topics.by_id(topic.id).is_none());
            changed.extend(deleted.map(|topic| (topic.id, u64::MAX)));
            let mut lags = self.site.shared().commit_lags.lock();
            lags.retain(|topic, _| topics.by_id(*topic).is_some());
            self.topics = topics;
        }
        changed
    }
}

impl Site {
    /// A function that returns the ordinary topics which lost records since its last call, each
    /// with the last frame that may be affected. Without a change it only compares two pointers.
    pub fn watch_removals(&self) -> impl FnMut() -> HashMap<TopicId, u64> + Send + use<> {
        let mut watch = RemovalWatch {
            site: self.clone(),
            removals: Arc::default(),
            topics: self.topics(),
        };
        move || watch.poll()
    }

    /// Whether the log keeps a record for sessions, which it may do below its partition's start.
    pub fn keeps(&self, position: LogPosition) -> bool {
        let reader = self.shared().reader();
        reader.is_none_or(|it| it.keeps(position.partition, position.offset))
    }

    /// Whether a frame is so old that records may have been removed from it.
    pub fn may_have_reduced(&self, frame: u64) -> bool {
        let reader = self.shared().reader();
        reader.is_some_and(|it| frame < it.first_index())
    }

    /// The cause under which a reader counts messages that it missed in some of these topics.
    pub async fn cause_of_removal(&self, topics: Vec<TopicId>) -> LossCause {
        let is_overwritten = self.ask(move |state| {
            let overwritten = &state.ledger.recent.overwritten;
            topics.iter().any(|topic| overwritten.contains(topic))
        });
        match is_overwritten.await {
            Ok(true) => LossCause::OverwrittenUnread,
            _ => LossCause::RemovedUnread,
        }
    }

    /// Counts a gap in which a reader missed an unknown number of a topic's messages. If the full
    /// store dropped them, one message also counts as overwritten, which raises the alarm.
    pub fn count_gap(&self, topic: TopicId) {
        self.count_dropped(LossCause::SubscriberGap, Some(topic), 1);
        let site = self.clone();
        let count = async move {
            let cause = site.cause_of_removal(vec![topic]).await;
            let is_overwritten = cause == LossCause::OverwrittenUnread;
            site.count_dropped(cause, Some(topic), u64::from(is_overwritten));
        };
        smol::spawn(count).detach();
    }
}
