//! Control entries that wait for their frame, and who waits for them.

use edge_log::TopicId;

use super::asking::Asker;
use crate::model::Control;

/// A control entry that is not in a frame yet.
pub(super) struct PendingControl<T> {
    pub(super) control: Control,
    pub(super) waiters: Vec<Asker<T>>,
}

impl<T> PendingControl<T> {
    pub(super) fn silent(control: Control) -> Self {
        PendingControl {
            control,
            waiters: Vec::new(),
        }
    }
}

/// Those who wait for an entry, with the topic that it is about.
pub(super) fn waiters_of<T>(pending: PendingControl<T>) -> Vec<(Asker<T>, TopicId)> {
    let id = match &pending.control {
        Control::TopicCreated { id, .. }
        | Control::TopicAltered { id, .. }
        | Control::TopicDeleted { id, .. } => *id,
        Control::StartsMoved { starts, .. } => starts
            .first()
            .map_or_else(Default::default, |(tp, _)| tp.topic),
        _ => Default::default(),
    };
    pending
        .waiters
        .into_iter()
        .map(|waiter| (waiter, id))
        .collect()
}
