//! Sorts the lists of this package, none of which is on the path of a record. Pure.

use std::collections::BinaryHeap;

/// Heapsort, because the sort of the standard library takes kilobytes of code for each type.
pub(crate) fn sort<T: Ord>(items: &mut Vec<T>) {
    *items = BinaryHeap::from(std::mem::take(items)).into_sorted_vec();
}
