//! Compaction of what Kafka clients write: transactions, their markers, and young records.

use kafka_wire::RecordBatch;

use super::*;

impl World {
    /// Appends a batch of one record to partition 0; returns its offset.
    fn put(&mut self, batch: RecordBatch) -> i64 {
        let offset = self.end(partition(0));
        let bytes = batch.with_base_offset(offset, 1).into_bytes();
        let entry = entry(self.index + 1, 1, frame(1, &[(partition(0), bytes)]));
        self.store().persist(&[entry], None, false).unwrap();
        self.took(vec![(partition(0), vec![Record::default()])]);
        self.store().maintain();
        offset
    }

    fn write(&mut self, producer_id: i64, key: &str) -> i64 {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&record(0, Some(key), Some(&noise(self.index as i64))));
        let batch = builder.build(0, 1).with_producer(producer_id, 0, 0);
        self.put(batch.in_transaction())
    }

    fn end_transaction(&mut self, producer_id: i64, commits: bool) -> i64 {
        self.put(RecordBatch::marker(producer_id, 0, commits, 0))
    }

    /// Many transactions of one key; returns the offsets of the last one.
    fn commit_many(&mut self, producer_id: i64, key: &str) -> [i64; 2] {
        let all = (0..300).map(|_| {
            let written = self.write(producer_id, key);
            [written, self.end_transaction(producer_id, true)]
        });
        all.collect::<Vec<_>>()[299]
    }

    /// Offsets that are left of partition 0, once other records have closed its slices.
    fn compacted(&mut self, to: CompactTo) -> Vec<i64> {
        for seed in 0..300 {
            let other = vec![record(0, None, Some(&noise(seed)))];
            self.append(vec![(partition(1), other)]);
            self.store().maintain();
        }
        self.to = BTreeMap::from([(partition(0), to)]);
        self.checkpoint(self.index);
        self.tell();
        self.maintain();
        self.read(partition(0)).into_keys().collect()
    }
}

#[test]
fn of_many_commits_few_markers_are_left_and_an_aborted_record_replaces_nothing() {
    let mut world = World::new(config());
    let [committed, before_abort] = world.commit_many(7, "a");
    let aborted = world.write(7, "a");
    let other = world.write(8, "b");
    let abort = world.end_transaction(7, false);
    let commit_of_other = world.end_transaction(8, true);
    let [newest, last_commit] = world.commit_many(7, "c");
    let left = world.compacted(CompactTo {
        aborted: [((7, aborted), abort)].into(),
        ..CompactTo::below(last_commit + 1)
    });
    let before = [committed, before_abort, other, abort, commit_of_other];
    // The last slice has too few dead records to be worth a rewriting.
    let (rewritten, last) = left.split_at(left.partition_point(|at| *at < newest - 40));
    let (needed, firsts): (Vec<i64>, Vec<i64>) =
        rewritten.iter().partition(|at| before.contains(at));
    assert_eq!(needed, before);
    // The first marker of each rewriting stays, because its records might be in an earlier slice.
    let are_markers = firsts.iter().all(|at| at % 2 == 1);
    assert!(are_markers && firsts.len() <= 10, "{firsts:?}");
    assert!(last.ends_with(&[newest, last_commit]), "{last:?}");
}

/// MQTT subscribers get the records of a transaction at its marker.
#[test]
fn a_commit_marker_stays_as_long_as_a_record_of_its_transaction() {
    let mut world = World::new(config());
    let kept = ["a", "b", "c"].map(|key| world.commit_many(7, key));
    let left = world.compacted(CompactTo::below(kept[2][1] + 1));
    assert!(kept.concat().iter().all(|at| left.contains(at)), "{left:?}");
    assert!(left.len() < 60, "{left:?}");
}

#[test]
fn a_record_of_an_open_transaction_replaces_nothing() {
    let mut world = World::new(config());
    let [committed, commit] = world.commit_many(7, "a");
    let open = world.write(7, "a");
    let left = world.compacted(CompactTo {
        stable_end: open,
        ..CompactTo::below(open)
    });
    assert!(left.ends_with(&[committed, commit, open]), "{left:?}");
    assert!(left.len() < 50, "{left:?}");
}

#[test]
fn records_stay_while_they_are_young() {
    let mut world = World::new(config());
    fill(&mut world, 100, 7);
    let left = world.compacted(CompactTo {
        young_after_ms: 899,
        ..CompactTo::below(1000)
    });
    assert!(left.ends_with(&(900..1000).collect::<Vec<_>>()), "{left:?}");
    assert!(left.len() < 200, "{left:?}");
}
