//! Queues of a connection that mostly hold a single entry.

use std::collections::VecDeque;

/// Adds an entry. The first one gets room for itself alone, where a queue would begin with four.
pub(crate) fn push_sparingly<T>(queue: &mut VecDeque<T>, entry: T) {
    if queue.capacity() == 0 {
        *queue = VecDeque::with_capacity(1);
    }
    queue.push_back(entry);
}
