//! Reading several partitions in one pass.

use edge_log::Store;
use edge_log::sim::MemDisk;

use crate::support::{batch, entry, frame, maintain, open, partition, persist};

/// Five partitions take turns for 400 rounds over several slices. The last lacks offset 100.
fn scattered() -> Store<MemDisk> {
    let disk = MemDisk::new(1);
    let (mut store, _) = open(&disk);
    store.enable_journal();
    for count in 0..2000 {
        let (round, number) = (count / 5, count as u32 % 5);
        let offset = round + i64::from(number == 4 && round >= 100);
        let batches = [(partition(number), batch(offset, 1, 0, &[number as u8; 20]))];
        persist(&mut store, entry(count as u64 + 1, 1, frame(1, &batches)));
    }
    maintain(&mut store, &disk);
    store
}

#[test]
fn each_partition_gets_what_its_own_read_gives_up_to_a_gap() {
    let reader = scattered().reader();
    let starts = [(0, 0), (1, 7), (2, 399), (3, 400), (4, 0)].map(|(it, at)| (partition(it), at));
    let all = reader.read_together(&starts, usize::MAX).unwrap();
    assert_eq!(
        Vec::from_iter(all.iter().map(Vec::len)),
        [400, 393, 1, 0, 100]
    );
    for ((partition, from), batches) in starts.into_iter().zip(all) {
        let alone = reader.read(partition, from, usize::MAX).unwrap();
        assert_eq!(batches, alone[..batches.len()]);
    }
}

#[test]
fn a_partition_is_not_read_from_its_middle_or_far_beyond_the_limit() {
    let reader = scattered().reader();
    let starts = [(partition(0), 300), (partition(1), 0), (partition(2), 300)];
    let batch_bytes = reader.read(partition(0), 0, 1).unwrap()[0].bytes().len();
    let all = reader.read_together(&starts, 10 * batch_bytes).unwrap();
    assert_eq!(Vec::from_iter(all.iter().map(Vec::len)), [10, 0, 10]);
}
