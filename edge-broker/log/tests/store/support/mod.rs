//! A small language for tests of a store: entries with numbered contents, and what may be found.
#![allow(dead_code, clippy::unwrap_used, missing_docs)]

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use edge_log::sim::{Faults, MemDisk};
use edge_log::{
    Checkpoint, Entry, EntryKind, FRAME_LEVEL, FrameBuilder, FrameHeader, LostRange, Maintained,
    Recovery, Store, StoreConfig, TopicId, TopicPartition,
};

pub fn partition(n: u32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(7),
        partition: n,
    }
}

/// A record batch as far as the log looks at it.
pub fn batch(base_offset: i64, records: u32, timestamp_ms: i64, payload: &[u8]) -> Bytes {
    let mut to = BytesMut::new();
    to.put_i64(base_offset);
    to.put_i32(49 + payload.len() as i32);
    to.put_i32(0);
    to.put_i8(2);
    to.put_u32(0);
    to.put_i16(0);
    to.put_i32(records as i32 - 1);
    to.put_i64(timestamp_ms);
    to.put_i64(timestamp_ms);
    to.put_i64(-1);
    to.put_i16(-1);
    to.put_i32(-1);
    to.put_i32(records as i32);
    to.put_slice(payload);
    let crc = crc32c::crc32c(&to[21..]);
    to[17..21].copy_from_slice(&crc.to_be_bytes());
    to.freeze()
}

pub fn frame(term: u64, batches: &[(TopicPartition, Bytes)]) -> Bytes {
    let header = FrameHeader {
        level: FRAME_LEVEL,
        proposer_term: term,
        store_id: 1,
        first_intake: 0,
        site_time_ms: 0,
        boot_id: 1,
        boot_ms: 0,
    };
    let mut builder = FrameBuilder::new(&header);
    for (partition, batch) in batches {
        builder.push_batch(*partition, batch);
    }
    builder.finish()
}

pub fn entry(index: u64, term: u64, data: Bytes) -> Entry {
    Entry {
        index,
        term,
        kind: EntryKind::Normal,
        data,
    }
}

/// One batch of `records` records for partition 0.
pub fn one_batch(index: u64, offset: i64, records: u32, bytes: usize) -> Entry {
    let payload = vec![index as u8; bytes];
    let batch = batch(offset, records, index as i64 * 10, &payload);
    entry(index, 1, frame(1, &[(partition(0), batch)]))
}

/// Small slices, no ballast.
pub fn small() -> StoreConfig {
    StoreConfig {
        slice_bytes: 64 << 10,
        raft_window_bytes: 128 << 10,
        bytes_max: 1 << 30,
        free_bytes_min: 0,
        ballast_bytes: 0,
        ..StoreConfig::default()
    }
}

/// A store of small slices.
pub fn open(disk: &MemDisk) -> (Store<MemDisk>, Recovery) {
    Store::open(disk.clone(), small()).unwrap()
}

/// Opens a store of small slices, which must have lost nothing.
#[track_caller]
pub fn open_without_loss(disk: &MemDisk) -> (Store<MemDisk>, Recovery) {
    let (store, recovery) = open(disk);
    assert!(recovery.lost.is_empty(), "{recovery:?}");
    (store, recovery)
}

/// A new disk, a store on it with these entries of `bytes` each, and the report of its start.
pub fn store_with(
    seed: u64,
    indexes: Range<u64>,
    bytes: usize,
) -> (MemDisk, Store<MemDisk>, Recovery) {
    let disk = MemDisk::new(seed);
    let (mut store, first) = open(&disk);
    append(&mut store, indexes, bytes);
    (disk, store, first)
}

/// The same with entries 1 to 30 in several slices, of which all but the newest are sealed.
pub fn sealed_store(seed: u64) -> (MemDisk, Store<MemDisk>, Recovery) {
    let (disk, mut store, first) = store_with(seed, 1..31, 8000);
    maintain(&mut store, &disk);
    (disk, store, first)
}

#[track_caller]
pub fn persist(store: &mut Store<MemDisk>, entry: Entry) {
    store.persist(&[entry], None, false).unwrap();
}

/// Appends entries of one batch each, `index - 1` being its offset.
pub fn append(store: &mut Store<MemDisk>, indexes: Range<u64>, bytes: usize) {
    for index in indexes {
        persist(store, one_batch(index, index as i64 - 1, 1, bytes));
    }
}

/// Upkeep for as long as there may be any.
pub fn maintain(store: &mut Store<MemDisk>, disk: &MemDisk) -> Maintained {
    let mut all = store.maintain();
    for _ in 0..1000 {
        disk.advance_ms(100);
        let some = store.maintain();
        all.lost.extend(some.lost);
        all.quarantined.extend(some.quarantined);
        all.dropped += some.dropped;
        all.rewritten += some.rewritten;
        all.sealed += some.sealed;
    }
    all
}

/// The offsets that a reader finds.
pub fn offsets(store: &Store<MemDisk>, from: i64) -> Vec<i64> {
    let batches = store.reader().read(partition(0), from, usize::MAX).unwrap();
    batches.iter().map(|batch| batch.base_offset()).collect()
}

/// The offsets that these losses name.
pub fn lost_offsets(lost: &[LostRange]) -> Vec<i64> {
    let lost = lost.iter().flat_map(|lost| &lost.partitions);
    lost.flat_map(|(_, first, last)| *first..=*last).collect()
}

pub fn checkpoint(index: u64) -> Checkpoint {
    let (term, data) = (1, Bytes::from_static(b"state"));
    Checkpoint { index, term, data }
}

/// Lets partition 0 start at this offset, and all others be dead.
pub fn set_start(store: &mut Store<MemDisk>, offset: i64) {
    store.set_starts(&BTreeMap::from([(partition(0), offset)]));
}

/// From now on one sync in so many fails, and nothing else does.
pub fn fail_syncs_one_in(disk: &MemDisk, sync_fails_one_in: u32) {
    disk.set_faults(Faults {
        sync_fails_one_in,
        ..Faults::default()
    });
}

/// An entry with a large record for partition 0 and a small one for partition 1.
pub fn large_and_small(index: u64) -> Entry {
    let of = |bytes| batch(index as i64 - 1, 1, 0, &vec![1; bytes]);
    let batches = [(partition(0), of(2000)), (partition(1), of(300))];
    entry(index, 1, frame(1, &batches))
}

/// A store of mostly dead slices that is full enough to rewrite them, and its settings.
pub fn mostly_dead(disk: &MemDisk) -> (Store<MemDisk>, StoreConfig) {
    let config = StoreConfig {
        bytes_max: 1536 << 10,
        raft_window_bytes: 0,
        ..small()
    };
    let (mut store, _) = Store::open(disk.clone(), config.clone()).unwrap();
    for index in 1..400 {
        persist(&mut store, large_and_small(index));
        store.maintain();
        disk.advance_ms(10);
    }
    store.save_checkpoint(&checkpoint(399)).unwrap();
    store.set_starts(&BTreeMap::from([(partition(0), 390), (partition(1), 0)]));
    (store, config)
}

/// The seeds of a simulation. `EDGE_SEED` names a single one. Otherwise `EDGE_LOG_SEED` may name
/// the first, and `EDGE_LOG_SEEDS` how many there are.
pub fn seeds(count: u64) -> Range<u64> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    if let Some(seed) = number("EDGE_SEED") {
        return seed..seed + 1;
    }
    let first = number("EDGE_LOG_SEED").unwrap_or(0);
    let share = (count * number("EDGE_SIM_PERCENT").unwrap_or(5)).div_ceil(100);
    first..first + number("EDGE_LOG_SEEDS").unwrap_or(share)
}
