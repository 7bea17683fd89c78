//! Turns a retention plan into the control entries that advance the start offsets of partitions.

use std::collections::BTreeMap;

use edge_log::TopicPartition;

use super::Leader;
use crate::core::Replica;
use crate::core::retention::{Moves, Plan};
use crate::model::{Control, LossCause};

/// The new start offsets, by the cause under which their records count as lost.
fn by_cause(moves: &Moves) -> BTreeMap<Option<LossCause>, Vec<(TopicPartition, i64)>> {
    let mut causes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (&tp, &(start, loss)) in moves {
        causes.entry(loss).or_default().push((tp, start));
    }
    causes
}

impl<T> Leader<T> {
    /// Queues the moves of an urgent plan. Otherwise returns them as notes, which can wait for the
    /// next frame.
    pub fn propose_moves(&mut self, planned: &Plan, replica: &Replica) -> Vec<Control> {
        let mut notes = Vec::new();
        if planned.moves.is_empty() && planned.thinned.is_empty() || self.moves_proposed {
            return notes;
        }
        self.moves_proposed = true;
        for (loss, starts) in by_cause(&planned.moves) {
            if planned.urgent {
                let entries = self.moves_of_full_store(starts, loss, planned.harms, replica);
                entries
                    .into_iter()
                    .for_each(|entry| self.push_control(entry));
            } else {
                notes.push(Control::StartsMoved { starts, loss });
            }
        }
        for (loss, starts) in by_cause(&planned.thinned) {
            self.push_control(Control::Thinned { starts, loss });
        }
        notes
    }

    /// Returns the entries that advance start offsets to free space in a full store. Unless the
    /// plan `harms`, every reader with a hold has the records.
    fn moves_of_full_store(
        &self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
        harms: bool,
        replica: &Replica,
    ) -> Vec<Control> {
        if loss == Some(LossCause::Retention) {
            return vec![Control::StartsMoved { starts, loss }];
        }
        let (awaited, others): (Vec<_>, Vec<_>) = starts.into_iter().partition(|(tp, _)| {
            replica.state.topics.get(&tp.topic).is_some_and(|topic| {
                harms && replica.delivery(*tp).held_from.is_some()
                    || !topic.config.cleanup_policy.expires()
            })
        });
        let both = [(awaited, true), (others, false)].into_iter();
        both.filter(|(starts, _)| !starts.is_empty())
            .map(|(starts, is_awaited)| Control::Overwritten {
                starts,
                loss,
                is_awaited,
            })
            .collect()
    }
}
