//! Turns a retention plan into the control entries that advance the start offsets of partitions.

use edge_log::TopicPartition;

use super::Leader;
use crate::core::Replica;
use crate::core::retention::Plan;
use crate::model::{Control, Level, LossCause};

impl<T> Leader<T> {
    /// Queues the moves of an urgent plan. Otherwise returns them as notes, which can wait for the
    /// next frame.
    pub fn propose_moves(&mut self, planned: &Plan, replica: &Replica) -> Vec<Control> {
        let mut notes = Vec::new();
        if planned.moves.is_empty() || self.moves_proposed {
            return notes;
        }
        self.moves_proposed = true;
        let mut causes: Vec<Option<LossCause>> = planned.moves.values().map(|m| m.1).collect();
        causes.sort_unstable();
        causes.dedup();
        for loss in causes {
            let of_cause = planned.moves.iter().filter(|(_, m)| m.1 == loss);
            let starts: Vec<_> = of_cause.map(|(&tp, &(start, _))| (tp, start)).collect();
            if planned.urgent {
                let entries = self.moves_of_full_store(starts, loss, replica).into_iter();
                entries.for_each(|entry| self.push_control(entry));
            } else {
                notes.push(Control::StartsMoved { starts, loss });
            }
        }
        notes
    }

    /// Returns the entries that advance start offsets to free space in a full store.
    fn moves_of_full_store(
        &self,
        starts: Vec<(TopicPartition, i64)>,
        loss: Option<LossCause>,
        replica: &Replica,
    ) -> Vec<Control> {
        if replica.state.level < Level::SEVENTH || loss == Some(LossCause::Retention) {
            return vec![Control::StartsMoved { starts, loss }];
        }
        let (awaited, others): (Vec<_>, Vec<_>) = starts.into_iter().partition(|(tp, _)| {
            replica.state.topics.get(&tp.topic).is_some_and(|topic| {
                replica.delivery(*tp).held_from.is_some() || !topic.config.cleanup_policy.expires()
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
