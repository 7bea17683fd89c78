//! Finds neighbouring slices that can be rewritten into one, for retention and for compaction.
//!
//! ```text
//! left of each slice   9 MB │ 1 MB │ 2 MB │ stays │ 1 MB      the first three fit into one
//! ```
//! Only adjacent slices may be merged, because the copy takes their position in write order.

use crate::catalog::{Catalog, SliceEntry};

/// Whether a slice has so little live data that it is merged when a neighbour is rewritten.
pub fn is_small(left_bytes: u64, slice_bytes: u64) -> bool {
    left_bytes < slice_bytes / 8
}

/// Returns the first group of at most `slices_max` adjacent slices that is worth rewriting into
/// one, or an empty list. `kept_bytes` returns how many bytes a slice would keep, or `None` if it
/// must stay as it is.
pub fn find_merge_group(
    catalog: &Catalog,
    slice_bytes: u64,
    slices_max: usize,
    kept_bytes: impl Fn(&SliceEntry) -> Option<u64>,
    is_worth_it: impl Fn(&[&SliceEntry]) -> bool,
) -> Vec<&SliceEntry> {
    let (mut group, mut bytes) = (Vec::new(), 0);
    for entry in catalog.slices().map(Some).chain([None]) {
        let kept_bytes = entry.and_then(&kept_bytes);
        let fits = |kept_bytes| bytes + kept_bytes <= slice_bytes && group.len() < slices_max;
        if !kept_bytes.is_some_and(fits) {
            if !group.is_empty() && is_worth_it(&group) {
                return group;
            }
            group.clear();
            bytes = 0;
        }
        if let Some((entry, kept_bytes)) = entry.zip(kept_bytes) {
            group.push(entry);
            bytes += kept_bytes;
        }
    }
    group
}
