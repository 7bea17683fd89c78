//! A sort that is optimised for code size. This package sorts nothing on the per-record path.

use std::collections::BinaryHeap;

/// Sorts by heapsort, because the standard library's sort adds kilobytes of code for each type.
pub(crate) fn sort<T: Ord>(items: &mut Vec<T>) {
    *items = BinaryHeap::from(std::mem::take(items)).into_sorted_vec();
}
