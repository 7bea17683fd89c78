//! Remembers how far records were removed from each topic, so that no session counts a removal
//! twice or misses one.

use std::collections::{BTreeSet, HashMap};

use edge_site::TopicId;

/// The removals from the log since the gateway started. They are numbered from 1.
#[derive(Default)]
pub(crate) struct Removals {
    last: u64,
    topics: HashMap<TopicId, InTopic>,
}

#[derive(Default)]
struct InTopic {
    /// The number of the topic's last removal.
    last: u64,
    /// The last frame that any removal may have affected.
    to: u64,
}

/// The removals that may have taken messages of one session, and that nobody has counted for it.
pub(crate) struct Uncounted {
    pub(super) topics: BTreeSet<TopicId>,
    /// The last frame that they may have affected.
    pub(super) to: u64,
    /// The number of the last removal that was known at the time.
    pub(super) removal: u64,
}

impl Removals {
    /// Records one removal, which took records of each of these topics up to a frame.
    pub(crate) fn handle_removal(&mut self, removed: &HashMap<TopicId, u64>) {
        self.last += 1;
        for (topic, to) in removed {
            let in_topic = self.topics.entry(*topic).or_default();
            in_topic.last = self.last;
            in_topic.to = in_topic.to.max(*to);
        }
    }

    /// The number of the last removal from a topic, or 0 if there was none.
    pub(crate) fn last_of(&self, topic: TopicId) -> u64 {
        self.topics.get(&topic).map_or(0, |it| it.last)
    }

    /// The topics that lost records from `frame` on, after the removal with this number.
    pub(crate) fn after(&self, removal: u64, frame: u64) -> BTreeSet<TopicId> {
        let all = self.topics.iter();
        let removed = all.filter(|(_, it)| it.last > removal && it.to >= frame);
        removed.map(|(topic, _)| *topic).collect()
    }

    /// Like [`Removals::after`], but with all that a count of those removals needs.
    pub(crate) fn uncounted(&self, counted_removal: u64, frame: u64) -> Uncounted {
        let topics = self.after(counted_removal, frame);
        let to = topics.iter().map(|topic| self.topics[topic].to).max();
        Uncounted {
            topics,
            to: to.unwrap_or(0),
            removal: self.last,
        }
    }

    /// The number of topics that are remembered.
    pub(crate) fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Forgets the topics that no longer exist.
    pub(crate) fn forget_deleted(&mut self, exists: impl Fn(TopicId) -> bool) {
        self.topics.retain(|topic, _| exists(*topic));
    }
}
