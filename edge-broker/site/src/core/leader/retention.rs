//! Turns a retention plan into the control entries that advance the start offsets of partitions.

use std::collections::BTreeMap;

use edge_log::TopicPartition;

use super::Leader;
use crate::core::Replica;
use crate::core::retention::{Moves, Plan};
use crate::model::{Control, LossCause};

type Starts = Vec<(TopicPartition, i64)>;

/// The new start offsets, by the cause under which their records count as lost.
fn by_cause(moves: &Moves) -> BTreeMap<Option<LossCause>, Starts> {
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
        let all = [&planned.moves, &planned.thinned, &planned.around];
        if all.iter().all(|moves| moves.is_empty()) || self.moves_proposed {
            return notes;
        }
        self.moves_proposed = true;
        for (loss, starts) in by_cause(&planned.moves) {
            if !planned.urgent {
                notes.push(Control::StartsMoved { starts, loss });
            } else if loss == Some(LossCause::Retention) {
                self.push_control(Control::StartsMoved { starts, loss });
            } else {
                for (starts, is_awaited) in by_awaited(starts, planned.harms, replica) {
                    self.push_control(Control::Overwritten {
                        starts,
                        loss,
                        is_awaited,
                    });
                }
            }
        }
        for (loss, starts) in by_cause(&planned.thinned) {
            self.push_control(Control::Thinned { starts, loss });
        }
        for (loss, starts) in by_cause(&planned.around) {
            for (starts, is_awaited) in by_awaited(starts, planned.harms, replica) {
                self.push_control(Control::OverwrittenAround {
                    starts,
                    loss,
                    is_awaited: is_awaited && loss != Some(LossCause::Retention),
                });
            }
        }
        notes
    }
}

/// Divides the starts that free space in a full store by whether somebody awaits their records.
/// Unless the plan `harms`, every reader with a hold has them.
fn by_awaited(
    starts: Starts,
    harms: bool,
    replica: &Replica,
) -> impl Iterator<Item = (Starts, bool)> + use<> {
    let (awaited, others): (Starts, Starts) = starts.into_iter().partition(|(tp, _)| {
        replica.state.topics.get(&tp.topic).is_some_and(|topic| {
            harms && replica.delivery(*tp).held_from.is_some()
                || !topic.config.cleanup_policy.expires()
        })
    });
    let both = [(awaited, true), (others, false)].into_iter();
    both.filter(|(starts, _)| !starts.is_empty())
}
