//! Collects into B-trees without a sort.
//!
//! `collect` compiles a whole sort for each place at which it builds a `BTreeMap`. This package is
//! the largest, so its code decides how much memory a build needs.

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
