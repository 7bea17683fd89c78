//! Maps Raft indexes to terms, by joining the runs of equal terms that the slices record.
//!
//! Readers use this for entries that were lost, and Raft needs it when a store is opened.

use super::Catalog;

impl Catalog {
    /// Returns the term of the entry at `index`, or of the nearest entry before it.
    pub fn term_at(&self, index: u64) -> u64 {
        let entry =
            self.slices.values().rev().find(|s| {
                s.summary.first_index <= index && s.summary.first_index <= s.last_index()
            });
        let terms = entry.map_or(&[][..], |entry| &entry.summary.terms);
        terms
            .iter()
            .rev()
            .find(|(first, _)| *first <= index)
            .map_or(0, |(_, term)| *term)
    }

    /// (first index, term) of each run of one term, from `first_index` on.
    pub fn terms(&self) -> Vec<(u64, u64)> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for entry in self.slices.values() {
            let last = entry.last_index();
            let live = entry
                .summary
                .terms
                .iter()
                .filter(|(first, _)| *first <= last);
            for (first, term) in live {
                if runs.last().is_none_or(|(_, last)| last != term) {
                    runs.push((*first, *term));
                }
            }
        }
        let before = runs.partition_point(|(first, _)| *first <= self.first_index);
        runs.drain(..before.saturating_sub(1));
        if let Some(run) = runs.first_mut() {
            run.0 = run.0.max(self.first_index);
        }
        runs
    }
}

/// Adds `(index, term)` entries to runs of terms. Each entry replaces whatever the runs have from
/// its index on.
pub fn join_terms(
    mut runs: Vec<(u64, u64)>,
    entries: impl Iterator<Item = (u64, u64)>,
) -> Vec<(u64, u64)> {
    for (index, term) in entries {
        runs.truncate(runs.partition_point(|(first, _)| *first < index));
        if runs.last().is_none_or(|(_, last)| *last != term) {
            runs.push((index, term));
        }
    }
    runs
}
