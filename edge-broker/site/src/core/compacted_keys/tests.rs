//! The estimate beside the true size, and the filter beside the true keys.

use edge_log::{PartitionSpan, SliceInfo, TopicId};
use kafka_wire::{BatchBuilder, Compression, Record};

use super::*;
use crate::model::{PartitionState, TopicConfig, TopicState};

const SHARE_BYTES: u64 = 4 << 20;
const TP: TopicPartition = TopicPartition {
    topic: TopicId::from_u128(1),
    partition: 0,
};

/// One partition whose keys are followed.
struct Followed {
    keys: Keys,
    end: i64,
}

impl Followed {
    fn new(seed: u128) -> Followed {
        Followed {
            keys: Keys::new(seed, SHARE_BYTES),
            end: 0,
        }
    }

    /// Writes a value of some size, or a tombstone, to each key. Returns the bytes of the batch.
    fn write(&mut self, keys: std::ops::Range<u32>, size: impl Fn(u32) -> Option<usize>) -> u64 {
        let mut builder = BatchBuilder::new(Compression::None);
        for key in keys {
            let (value, key) = (size(key).map(|size| vec![7; size].into()), key.to_string());
            builder.push(&Record {
                key: Some(key.into()),
                value,
                ..Record::default()
            });
        }
        let batch = [builder.build(self.end, 0)];
        self.end = batch[0].next_offset();
        self.keys.add(self.keys.sampler.read(TP, &batch));
        batch[0].bytes().len() as u64
    }

    fn live_bytes(&mut self, start: i64, usage: &Usage, to: CompactTo) -> u64 {
        let topic = TopicState {
            name: "state".into(),
            config: TopicConfig::default(),
            partitions: vec![PartitionState {
                start,
                end: self.end,
                ..Default::default()
            }],
        };
        let mut state = State::default();
        state.topics.insert(TP.topic, topic);
        self.keys.live_bytes(&state, usage, &[(TP, to)].into())
    }
}

#[track_caller]
fn assert_near(estimate: u64, truth: u64) {
    assert!(
        estimate.abs_diff(truth) < SHARE_BYTES / 16,
        "{estimate} for {truth}"
    );
}

#[test]
fn only_the_newest_record_of_each_key_counts() {
    for seed in 0..4 {
        let (mut log, usage) = (Followed::new(seed), Usage::default());
        let uneven = |key| Some(if key % 1000 == 0 { 200_000 } else { 200 });
        log.write(0..10_000, |_| Some(900));
        let bytes = log.write(0..10_000, uneven);
        let mut to = CompactTo::below(i64::MAX);
        assert_near(log.live_bytes(0, &usage, to.clone()), bytes);
        let tombstones = log.write(0..5000, |_| None);
        assert_near(
            log.live_bytes(0, &usage, to.clone()),
            bytes / 2 + tombstones,
        );
        to.delete_before_ms = 1;
        assert_eq!(log.live_bytes(20_000, &usage, to), 0, "all has expired");
    }
}

#[test]
fn replaced_records_count_while_central_lacks_them() {
    let mut log = Followed::new(0);
    let bytes = (0..100).map(|_| log.write(0..40, |_| Some(1000))).sum();
    let span = PartitionSpan {
        partition: TP,
        first_offset: 0,
        next_offset: log.end,
        bytes,
        max_timestamp_ms: 0,
    };
    let slice = SliceInfo {
        number: 1,
        bytes,
        first_index: 1,
        last_index: 9,
        max_timestamp_ms: 0,
        partitions: vec![span],
        sealed: true,
        poisoned: false,
        rescuing: false,
        droppable: true,
    };
    let usage = Usage {
        slices: vec![slice],
        ..Usage::default()
    };
    assert_near(
        log.live_bytes(0, &usage, CompactTo::below(1000)),
        bytes / 4 * 3,
    );
    assert_near(
        log.live_bytes(0, &usage, CompactTo::below(3999)),
        bytes / 100,
    );
}

#[test]
fn every_known_key_is_found_and_hardly_a_new_one() {
    let mut log = Followed::new(0);
    log.write(0..40_000, |_| Some(90));
    let has = |key: &u32| log.keys.has(TP, key.to_string().as_bytes());
    assert_eq!((0..40_000).filter(has).count(), 40_000);
    assert!((40_000..80_000).filter(has).count() < 200);
}
