//! Keeps the first rows of a large list in some order, and counts all of them.

use std::cmp::Ordering;

/// The first rows of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed<T> {
    /// The number of rows in the whole list.
    pub total: u64,
    /// The first rows, in order.
    pub rows: Vec<T>,
}

/// A list is truncated after the row that brings its strings to this total size. A row limit alone
/// is not enough, because clients choose the length of the strings.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// Collects the first `count_max` rows in sort order, holding at most twice that many in memory.
pub(super) struct TopN<T, F> {
    count_max: usize,
    compare: F,
    total: u64,
    rows: Vec<T>,
    /// Returns the total length of a row's strings.
    bytes_of: fn(&T) -> usize,
    /// The sum of `bytes_of` over `rows`.
    bytes: usize,
    /// The first row that was cut off. No row that sorts after it may be listed, however short.
    first_left_out: Option<T>,
}

impl<T, F: Fn(&T, &T) -> Ordering> TopN<T, F> {
    pub(super) fn new(count_max: usize, bytes_of: fn(&T) -> usize, compare: F) -> TopN<T, F> {
        TopN {
            count_max,
            compare,
            total: 0,
            rows: Vec::new(),
            bytes_of,
            bytes: 0,
            first_left_out: None,
        }
    }

    pub(super) fn add(&mut self, row: T) {
        self.total += 1;
        if let Some(left_out) = &self.first_left_out
            && (self.compare)(&row, left_out).is_ge()
        {
            return;
        }
        self.bytes += (self.bytes_of)(&row);
        self.rows.push(row);
        if self.rows.len() > 2 * self.count_max || self.bytes > 2 * TEXT_BYTES_MAX {
            self.cut();
        }
    }

    fn cut(&mut self) {
        self.rows.sort_unstable_by(&self.compare);
        self.bytes = 0;
        let mut count = 0;
        while count < self.rows.len().min(self.count_max) && self.bytes < TEXT_BYTES_MAX {
            self.bytes += (self.bytes_of)(&self.rows[count]);
            count += 1;
        }
        if let Some(row) = self.rows.drain(count..).next() {
            self.first_left_out = Some(row);
        }
    }

    pub(super) fn listed(mut self) -> Listed<T> {
        self.cut();
        Listed {
            total: self.total,
            rows: self.rows,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TopN;

    #[test]
    fn keeps_the_first_rows_and_counts_all() {
        let mut first = TopN::new(3, |_| 0, Ord::cmp);
        (0..100).rev().for_each(|number| first.add(number));
        let listed = first.listed();
        assert_eq!((listed.total, listed.rows), (100, vec![0, 1, 2]));
        let mut none = TopN::new(0, |_| 0, Ord::cmp);
        none.add(7);
        assert_eq!(none.listed().total, 1);
    }

    #[test]
    fn long_rows_end_a_list_early_and_leave_no_gap() {
        let size = |number: &u32| if *number < 50 { 2 << 20 } else { 1 };
        let mut first = TopN::new(100, size, Ord::cmp);
        (0..100).for_each(|number| first.add(number));
        let listed = first.listed();
        assert_eq!((listed.total, listed.rows), (100, vec![0, 1]));
    }
}
