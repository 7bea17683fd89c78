//! Figures of the door for `/metrics`: offsets of partitions, and how far each group is behind.

use std::sync::atomic::Ordering;

use edge_site::state::{State, TopicState};
use edge_site::{TopicPartition, is_internal};

use super::Door;

/// Everything at one moment.
#[derive(Debug, Default)]
pub struct Figures {
    /// Connections that are open.
    pub connections: usize,
    /// Bytes of requests and answers under way.
    pub in_flight_bytes: usize,
    /// Topic, partition, its start and its end.
    pub partitions: Vec<(String, u32, i64, i64)>,
    /// Each group with the number of its members.
    pub groups: Vec<(String, usize)>,
    /// Group, topic, partition, the committed offset, and the records behind it.
    pub offsets: Vec<(String, String, u32, i64, u64)>,
}

impl Figures {
    pub(super) async fn of(door: &Door) -> Figures {
        Figures {
            connections: door.connections.load(Ordering::Relaxed),
            in_flight_bytes: door.requests.used() + door.answers.used(),
            ..door.site.ask(Figures::in_state).await.unwrap_or_default()
        }
    }

    fn in_state(state: &State) -> Figures {
        let mut figures = Figures::default();
        let is_ordinary = |topic: &&TopicState| !is_internal(&topic.name);
        for topic in state.topics.values().filter(is_ordinary) {
            let partitions = (0..).zip(&topic.partitions);
            let rows = partitions.map(|(at, one)| (topic.name.clone(), at, one.start, one.end));
            figures.partitions.extend(rows);
        }
        for (id, group) in &state.coordinated.groups {
            let row = |tp: TopicPartition, offset: i64| {
                let (topic, marks) = (state.topics.get(&tp.topic)?, state.partition(tp)?);
                let lag = marks.records_between(offset.max(marks.start), marks.end);
                Some((id.clone(), topic.name.clone(), tp.partition, offset, lag))
            };
            let offsets = group.offsets.iter();
            let rows = offsets.filter_map(|(tp, committed)| row(*tp, committed.offset));
            figures.offsets.extend(rows);
            let members = group.generation.members.len() + group.consumers.members.len();
            figures.groups.push((id.clone(), members));
        }
        figures
    }
}
