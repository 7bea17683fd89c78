//! Collects into B-trees without a sort.
//!
//! `collect` instantiates a whole sort at each call site that builds a `BTreeMap`. This package is
//! the largest, so its code size decides how much memory a build needs.

/// `collect` for a `BTreeMap` or a `BTreeSet`.
pub(crate) trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect`, the last value of a key stays.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
