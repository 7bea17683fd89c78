//! Queues of a connection that mostly hold a single entry.

use std::collections::VecDeque;

/// Appends an entry. The first push allocates a single slot instead of the default four.
pub(crate) fn push_sparingly<T>(queue: &mut VecDeque<T>, entry: T) {
    if queue.capacity() == 0 {
        *queue = VecDeque::with_capacity(1);
    }
    queue.push_back(entry);
}
