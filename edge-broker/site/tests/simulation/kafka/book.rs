//! The promises to Kafka clients: what they were told, against what the gateways have.

use std::collections::{BTreeMap, BTreeSet};

use edge_site::TopicPartition;
use edge_site::state::Offsets;

use super::World;
use super::client::{batches, read_committed, values};
use super::members::{COPIERS, READERS};
use crate::node::Up;

/// Everything that clients did and were told.
#[derive(Default)]
pub struct Book {
    /// The value at each offset that was acknowledged.
    acked: BTreeMap<(TopicPartition, i64), u64>,
    /// Values that count all together or not at all: nobody asked for an abort.
    may_count: Vec<Vec<u64>>,
    /// Those whose producer was told that they count.
    counts: BTreeSet<u64>,
    /// Values that readers got.
    seen: BTreeSet<u64>,
    /// The highest offsets that a group was told are committed.
    committed: BTreeMap<(&'static str, TopicPartition), i64>,
    /// The highest ones in any state, with the index of that state.
    applied: BTreeMap<(&'static str, TopicPartition), (u64, i64)>,
}

impl Book {
    pub fn may_count(&mut self, values: Vec<u64>) {
        self.may_count.push(values);
    }

    pub fn counts(&mut self, values: &[u64]) {
        self.counts.extend(values);
    }

    pub fn seen(&mut self, values: &[u64]) {
        self.seen.extend(values);
    }

    pub fn committed(&mut self, group: &'static str, offsets: &Offsets) {
        for (tp, committed) in offsets {
            let known = self.committed.entry((group, *tp)).or_default();
            *known = committed.offset.max(*known);
        }
    }
}

fn position(up: &Up, group: &str, tp: TopicPartition) -> i64 {
    let group = up.core.state().coordinated.groups.get(group);
    let committed = group.and_then(|group| group.offsets.get(&tp));
    committed.map_or(0, |committed| committed.offset)
}

impl World {
    pub fn acked(&mut self, tp: TopicPartition, first: i64, values: &[u64]) {
        self.site.seen.acked += 1;
        let places = (first..).map(|offset| (tp, offset));
        for (place, value) in places.zip(values) {
            assert_eq!(
                self.book.acked.insert(place, *value),
                None,
                "{place:?} twice"
            );
        }
    }

    fn gateways(&self) -> impl Iterator<Item = &Up> {
        self.site.nodes.iter().filter_map(|node| node.up.as_ref())
    }

    fn places(&self) -> impl Iterator<Item = (&'static str, TopicPartition)> {
        let of_group = |group| self.inputs.iter().map(move |tp| (group, *tp));
        [READERS, COPIERS].into_iter().flat_map(of_group)
    }

    /// Positions never go back, from one index of the log to a later one.
    pub fn check_positions(&mut self) {
        let mut applied = std::mem::take(&mut self.book.applied);
        for up in self.gateways() {
            let index = up.core.state().applied_index;
            for (group, tp) in self.places() {
                let known = applied.entry((group, tp)).or_default();
                if index > known.0 {
                    let now = position(up, group, tp);
                    assert!(now >= known.1, "{group} went back in {tp:?}: {now}");
                    *known = (index, now);
                }
            }
        }
        self.book.applied = applied;
    }

    /// Whether all gateways are up, have the same, and both groups are at the end.
    pub fn is_read(&self) -> bool {
        let first = self.gateways().next().map(|up| up.core.indexes().0);
        let is_read = |up: &Up| {
            let state = up.core.state();
            let is_at_end =
                |(group, tp)| position(up, group, tp) == state.partition(tp).unwrap().end;
            let is_settled = Some(state.applied_index) == first && !up.core.waits_for_log();
            is_settled && state.transactions.open().next().is_none() && self.places().all(is_at_end)
        };
        self.gateways().filter(|up| is_read(up)).count() == self.site.nodes.len()
    }

    pub fn tell(&self) -> String {
        let tell = |up: &Up| {
            format!(
                "\n{:?} {:?}",
                up.core.indexes(),
                up.core.state().coordinated
            )
        };
        self.gateways().map(tell).collect()
    }

    pub fn check(&self) {
        for up in self.gateways() {
            self.check_records(up);
            self.check_transactions(up);
            for (&(group, tp), &told) in &self.book.committed {
                assert!(position(up, group, tp) >= told, "{group} lost its commit");
            }
            let state = up.core.state();
            let stored = edge_site::state::State::decode(&state.encode());
            assert_eq!(stored.as_ref(), Ok(state), "a checkpoint has everything");
        }
    }

    /// Each acknowledged record is at its offset, and no record is there twice.
    fn check_records(&self, up: &Up) {
        let mut stored = BTreeMap::new();
        for &tp in &self.inputs {
            let all = batches(up, tp, 0, up.core.marks(tp).unwrap().committed_end);
            let all = all.iter().filter(|batch| !batch.header().is_control());
            for (offset, value) in all.flat_map(values) {
                assert_eq!(
                    stored.insert(value, (tp, offset)),
                    None,
                    "{value} is there twice"
                );
            }
        }
        for (place, value) in &self.book.acked {
            assert_eq!(stored.get(value), Some(place), "an acknowledged record");
        }
    }

    /// Readers got exactly what was committed, and copiers wrote exactly that, once.
    fn check_transactions(&self, up: &Up) {
        let read = |tp| {
            read_committed(up, tp, 0)
                .0
                .into_iter()
                .map(|(_, value)| value)
        };
        let input: BTreeSet<u64> = self.inputs.iter().copied().flat_map(read).collect();
        let book = &self.book;
        let is_there = |all: &&Vec<u64>| all.iter().any(|value| input.contains(value));
        let whole = book.may_count.iter().filter(is_there).flatten();
        assert_eq!(
            input,
            whole.copied().collect(),
            "aborted records, or half a transaction"
        );
        assert!(input.is_superset(&book.counts), "a commit was lost");
        assert_eq!(
            book.seen, input,
            "readers get all that is committed, and no more"
        );
        let mut output: Vec<u64> = read(self.output).collect();
        output.sort_unstable();
        assert_eq!(output, Vec::from_iter(input), "each record is copied once");
    }
}
