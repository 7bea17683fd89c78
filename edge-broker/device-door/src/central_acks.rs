//! Tracks the acknowledgements that must wait for central. Each one pairs a device's message number
//! with the offsets that forwarding has to reach.

use std::collections::VecDeque;

use bridge::Ends;
use edge_site::TopicPartition;

use super::Door;

/// The maximum number of pending entries. Further ones are merged into the last.
const ENTRIES_MAX: usize = 64;

/// The messages of one device that wait for central.
#[derive(Default)]
pub struct CentralAcks(VecDeque<(u64, Ends)>);

impl CentralAcks {
    /// Creates a queue in which all messages numbered below `to` wait for central to reach `ends`.
    pub fn to(to: u64, ends: Ends) -> CentralAcks {
        CentralAcks([(to, ends)].into())
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds an entry: the messages numbered below `to` can be acknowledged once central has reached
    /// `ends`.
    pub fn wait(&mut self, to: u64, ends: Ends) {
        let is_full = self.0.len() >= ENTRIES_MAX;
        match self.0.back_mut() {
            Some((last, last_ends)) if is_full => {
                *last = to;
                for (tp, end) in ends {
                    let merged = last_ends.entry(tp).or_insert(end);
                    *merged = end.max(*merged);
                }
            }
            _ => self.0.push_back((to, ends)),
        }
    }

    /// Removes the entries that central has reached. If there were any, returns the number below
    /// which all messages can now be acknowledged.
    pub fn reached(&mut self, door: &Door) -> Option<u64> {
        let mut reached = None;
        while let Some((to, ends)) = self.0.front()
            && door.central_has(ends)
        {
            reached = Some(*to);
            self.0.pop_front();
        }
        reached
    }
}

impl Door {
    /// The current committed end offsets of `partitions`, or of all forwarded partitions if that is
    /// `None`.
    pub fn ends_of(&self, partitions: Option<&[TopicPartition]>) -> Ends {
        let end = |tp| Some((tp, self.site.marks(tp)?.committed_end));
        if let Some(partitions) = partitions {
            return partitions.iter().copied().filter_map(end).collect();
        }
        let topics = self.site.topics();
        let forwarded = topics.iter().filter(|topic| topic.config.forward);
        let all = forwarded.flat_map(|topic| (0..topic.partitions).map(|p| topic.partition(p)));
        all.filter_map(end).collect()
    }

    /// Whether central has all records before `ends`. Partitions that are not forwarded are
    /// ignored.
    fn central_has(&self, ends: &Ends) -> bool {
        ends.iter().all(|(tp, end)| {
            let forwarded = self.site.marks(*tp).and_then(|marks| marks.forwarded);
            forwarded.is_none_or(|forwarded| forwarded >= *end)
        })
    }
}
