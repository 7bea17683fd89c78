//! Acknowledgements that wait for the central cluster: the numbers of a device's messages, and the
//! offsets that forwarding has to pass.

use std::collections::VecDeque;

use bridge::Ends;
use edge_site::TopicPartition;

use super::Door;

/// Moments that are kept apart; later ones are joined.
const MOMENTS_MAX: usize = 64;

/// The messages of one device that wait for central.
#[derive(Default)]
pub struct CentralAcks(VecDeque<(u64, Ends)>);

impl CentralAcks {
    /// All below the number `to` waits until central has these offsets.
    pub fn to(to: u64, ends: Ends) -> CentralAcks {
        CentralAcks([(to, ends)].into())
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Central has all below the number `to` once it has these offsets.
    pub fn wait(&mut self, to: u64, ends: Ends) {
        let is_full = self.0.len() >= MOMENTS_MAX;
        match self.0.back_mut() {
            Some((last, behind)) if is_full => {
                *last = to;
                for (tp, end) in ends {
                    let known = behind.entry(tp).or_insert(end);
                    *known = end.max(*known);
                }
            }
            _ => self.0.push_back((to, ends)),
        }
    }

    /// The number below which central has all, if that is news.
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
    /// The ends of these partitions now; of all that go to central if they are not known.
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

    /// Whether central has everything below these offsets, as far as it goes there.
    fn central_has(&self, ends: &Ends) -> bool {
        ends.iter().all(|(tp, end)| {
            let forwarded = self.site.marks(*tp).and_then(|marks| marks.forwarded);
            forwarded.is_none_or(|forwarded| forwarded >= *end)
        })
    }
}
