//! Small commits, which go through the journal of the newest slice and then into packs.

use std::collections::BTreeMap;

use edge_log::sim::MemDisk;
use edge_log::{Disk, HardState, Store, StoreConfig, Sweep};

use crate::support::{
    append, checkpoint, lost_offsets, maintain, offsets, one_batch, partition, small,
};

const JOURNAL: &str = "slices/1/journal";
const BLOCK_BYTES: u64 = 4096;

/// A journal has 32 blocks.
fn config() -> StoreConfig {
    StoreConfig {
        slice_bytes: 1 << 20,
        ..small()
    }
}

fn open(disk: &MemDisk) -> (Store<MemDisk>, edge_log::Recovery) {
    Store::open(disk.clone(), config()).unwrap()
}

/// A store with entries 1 to `last`, of which entry 2 is the first in the journal.
fn journaled(seed: u64, last: u64) -> (MemDisk, Store<MemDisk>) {
    journaled_on(MemDisk::new(seed), last)
}

fn journaled_on(disk: MemDisk, last: u64) -> (MemDisk, Store<MemDisk>) {
    let (mut store, _) = open(&disk);
    store.enable_journal();
    append(&mut store, 1..2, 64);
    maintain(&mut store, &disk);
    append(&mut store, 2..last + 1, 64);
    (disk, store)
}

#[track_caller]
fn assert_has(store: &Store<MemDisk>, count: i64) {
    assert_eq!(offsets(store, 0), Vec::from_iter(0..count));
}

#[track_caller]
fn assert_whole(disk: &MemDisk, count: i64) -> Store<MemDisk> {
    let (store, recovery) = open(disk);
    assert_eq!((recovery.lost, recovery.quarantined), (vec![], vec![]));
    assert_has(&store, count);
    store
}

/// Cuts the power so that the identity file has only what was synced: the mark of entry 1.
fn cut_with_old_mark(last: u64) -> MemDisk {
    let (disk, mut store) = journaled(1, 1);
    let identity = disk.read_file("identity", usize::MAX).unwrap().unwrap();
    for index in 2..=last {
        let state = HardState {
            term: 1,
            vote: 1,
            commit: index - 1,
        };
        let entry = one_batch(index, index as i64 - 1, 1, 64);
        store.persist(&[entry], Some(state), false).unwrap();
    }
    let disk = disk.power_cut();
    disk.replace_file("identity", &identity).unwrap();
    disk
}

#[test]
fn a_message_each_second_costs_one_block_and_one_sync() {
    let (disk, mut store) = journaled(1, 1);
    let (syncs, bytes) = (disk.stats().syncs, disk.device_bytes());
    for index in 2..302 {
        append(&mut store, index..index + 1, 64);
        disk.advance_ms(1000);
        store.maintain();
    }
    assert!((300..=325).contains(&(disk.stats().syncs - syncs)));
    assert!((4000..4400).contains(&((disk.device_bytes() - bytes) / 300)));
    assert_eq!(disk.file_bytes(JOURNAL), 32 * BLOCK_BYTES);
    assert!(disk.slice_bytes(1) < 300 * 64, "{}", disk.slice_bytes(1));
    assert_has(&store, 301);
}

#[test]
fn without_the_barrier_there_is_neither_a_journal_nor_a_pack() {
    let disk = MemDisk::new(1);
    let (mut store, _) = open(&disk);
    let entries = Vec::from_iter((1..=50).map(|index| one_batch(index, index as i64, 1, 64)));
    store.persist(&entries, None, false).unwrap();
    maintain(&mut store, &disk);
    assert_eq!(disk.file_bytes(JOURNAL), 0);
    assert!(disk.slice_bytes(1) > 50 * 250);
}

#[test]
fn a_power_cut_at_any_step_of_three_laps_loses_nothing() {
    cut_power_at_each_step(4096, 4096);
}

/// A Raspberry Pi 5 has kernels with either size.
#[test]
fn that_holds_with_pages_of_16_kib_and_if_their_size_changes_meanwhile() {
    cut_power_at_each_step(16 << 10, 16 << 10);
    cut_power_at_each_step(16 << 10, 4096);
    cut_power_at_each_step(4096, 16 << 10);
}

fn cut_power_at_each_step(block_bytes: usize, block_bytes_after: usize) {
    for steps in 0..320 {
        let disk = MemDisk::new(steps);
        disk.set_block_bytes(block_bytes);
        let (disk, mut store) = journaled_on(disk, 1);
        disk.crash_after(steps);
        let mut stores = |index: &u64| {
            let entry = one_batch(*index, *index as i64 - 1, 1, 64);
            store.persist(&[entry], None, false).is_ok()
        };
        let refused = (2..1000).find(|index| !stores(index)).unwrap();
        let disk = disk.power_cut();
        disk.set_block_bytes(block_bytes_after);
        let (store, recovery) = open(&disk);
        assert_eq!(recovery.lost, [], "after {steps} steps");
        assert!((refused - 1..=refused).contains(&recovery.last_index));
        assert_has(&store, recovery.last_index as i64);
    }
}

#[test]
fn a_failed_sync_of_the_journal_or_of_a_hand_over_ends_both_and_loses_nothing() {
    for last in [10, 32] {
        let (disk, mut store) = journaled(last, last);
        disk.fail_sync_nth(1);
        append(&mut store, last + 1..last + 2, 64);
        let frozen = disk.read_file(JOURNAL, usize::MAX).unwrap();
        append(&mut store, last + 2..51, 64);
        assert!(disk.read_file(JOURNAL, usize::MAX).unwrap() == frozen);
        assert_has(&store, 50);
        assert_whole(&disk.image().power_cut(), 50);
        assert_eq!(maintain(&mut store, &disk).lost, []);
        assert!(!disk.slices().contains(&1));
        assert_whole(&disk.power_cut(), 50);
    }
}

#[test]
fn recovered_entries_are_copied_and_the_original_is_removed() {
    let disk = journaled(1, 40).0.restarted();
    for steps in 0..30 {
        let disk = disk.image();
        let mut store = assert_whole(&disk, 40);
        disk.crash_after(steps);
        (0..10).for_each(|_| drop(store.maintain()));
        let disk = disk.power_cut();
        let mut store = assert_whole(&disk, 40);
        maintain(&mut store, &disk);
        assert!(!disk.slices().contains(&1) && disk.quarantined() == 0);
        assert_has(&store, 40);
    }
}

#[test]
fn a_read_only_disk_serves_the_entries_of_the_journal() {
    let disk = journaled(1, 40).0.restarted();
    disk.set_read_only(true);
    let store = assert_whole(&disk, 40);
    let mut snapshot = store.reader().snapshot();
    snapshot.select(40, BTreeMap::from([(partition(0), 0)]));
    let frames = std::iter::from_fn(|| snapshot.next_frame().unwrap());
    assert_eq!(frames.count(), 40);
}

#[test]
fn damage_before_a_later_entry_is_a_loss_and_damage_of_the_last_one_a_torn_tail() {
    for (index, lost) in [(5, vec![(5, 5)]), (10, vec![])] {
        let disk = cut_with_old_mark(10);
        disk.write_at(JOURNAL, (index - 1) * BLOCK_BYTES + 99, b"rot")
            .unwrap();
        let (mut store, recovery) = open(&disk);
        let ranges = recovery
            .lost
            .iter()
            .map(|it| (it.first_index, it.last_index));
        assert_eq!(Vec::from_iter(ranges), lost);
        assert_eq!(lost_offsets(&recovery.lost), [4][..lost.len()]);
        maintain(&mut store, &disk);
        let others = (0..10).filter(|offset| *offset != index as i64 - 1);
        assert_eq!(offsets(&store, 0), Vec::from_iter(others));
    }
}

#[test]
fn damage_at_the_durable_mark_is_a_loss() {
    let disk = journaled(1, 10).0.restarted();
    disk.write_at(JOURNAL, 9 * BLOCK_BYTES, b"rot").unwrap();
    assert_eq!(open(&disk).1.lost[0].first_index, 10);
}

#[test]
fn a_journal_that_is_missing_short_or_zeroed_is_a_loss_once() {
    let whole = cut_with_old_mark(10).read_file(JOURNAL, usize::MAX);
    let whole = whole.unwrap().unwrap();
    for rest in [None, Some(&whole[..8192]), Some(&vec![0; whole.len()])] {
        let disk = cut_with_old_mark(10);
        disk.remove_file(JOURNAL).unwrap();
        if let Some(rest) = rest {
            disk.replace_file(JOURNAL, rest).unwrap();
        }
        let (mut store, recovery) = open(&disk);
        assert!(recovery.lost[0].cause.starts_with("the journal of slice 1"));
        assert!(recovery.previous_store_id.is_some());
        maintain(&mut store, &disk);
        assert_eq!(open(&disk.power_cut()).1.lost, []);
    }
}

#[test]
fn the_journal_has_a_newer_commit_index_than_the_identity() {
    assert_eq!(open(&cut_with_old_mark(10)).1.hard_state.commit, 8);
}

#[test]
fn the_entries_of_another_store_do_not_count() {
    let other = journaled(2, 20).0.read_file(JOURNAL, usize::MAX);
    let disk = journaled(1, 10).0.restarted();
    let at = 10 * BLOCK_BYTES;
    disk.write_at(JOURNAL, at, &other.unwrap().unwrap()[at as usize..])
        .unwrap();
    assert_whole(&disk, 10);
}

#[test]
fn an_orderly_stop_overwrites_the_entries_and_the_next_start_goes_on_in_the_slice() {
    let (disk, store) = journaled(1, 40);
    store.close();
    let disk = disk.power_cut();
    let left = disk.read_file(JOURNAL, usize::MAX).unwrap().unwrap();
    assert!(left[BLOCK_BYTES as usize..].iter().all(|byte| *byte == 0));
    let mut store = assert_whole(&disk, 40);
    maintain(&mut store, &disk);
    append(&mut store, 41..91, 64);
    assert_eq!(disk.slices(), [1]);
    assert_has(&store, 90);
    assert_whole(&disk.power_cut(), 90);
}

#[test]
fn a_start_seals_a_large_slice_instead_of_opening_it() {
    let disk = MemDisk::new(1);
    let config = StoreConfig {
        slice_bytes: 4 << 20,
        ..small()
    };
    let (mut store, _) = Store::open(disk.clone(), config.clone()).unwrap();
    store.enable_journal();
    append(&mut store, 1..2, 64);
    maintain(&mut store, &disk);
    append(&mut store, 2..151, 10_000);
    store.close();
    assert!(disk.file_bytes(JOURNAL) > 0);
    let disk = disk.power_cut();
    let (mut store, _) = Store::open(disk.clone(), config).unwrap();
    append(&mut store, 151..152, 64);
    maintain(&mut store, &disk);
    assert!(disk.file_bytes("slices/1/index") > 0);
    assert_eq!(disk.file_bytes(JOURNAL), 0);
    assert_has(&store, 151);
    assert_whole(&disk.power_cut(), 151);
}

#[test]
fn a_sealed_slice_has_no_journal_and_a_damaged_pack_is_an_exact_loss() {
    let mut most_lost = 0;
    for seed in 0..10 {
        let (disk, mut store) = journaled(seed, 100);
        store.sweep(Sweep::CloseSlice);
        append(&mut store, 101..102, 64);
        maintain(&mut store, &disk);
        assert_eq!(disk.file_bytes(JOURNAL), 0);
        assert_eq!(
            disk.file_bytes("slices/2/journal"),
            0,
            "one commit is not worth it"
        );
        disk.corrupt_value(1);
        let _ = store.reader().read(partition(0), 0, usize::MAX);
        let mut all = lost_offsets(&maintain(&mut store, &disk).lost);
        most_lost = most_lost.max(all.len());
        all.extend(offsets(&store, 0));
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..101));
    }
    assert_eq!(most_lost, 32, "one lap");
}

#[test]
fn single_batches_are_read_from_many_packed_slices_without_their_indexes() {
    let (disk, mut store) = journaled(1, 64);
    for first in (65..641).step_by(64) {
        store.sweep(Sweep::CloseSlice);
        append(&mut store, first..first + 64, 64);
        maintain(&mut store, &disk);
    }
    let reader = store.reader();
    let all = reader.read(partition(0), 0, usize::MAX).unwrap();
    let check = |offset: usize| {
        let one = reader.read(partition(0), offset as i64, 1).unwrap();
        assert_eq!(one, all[offset..=offset]);
    };
    (0..640).for_each(check);
    // The first index has left the memory by now, and would have to be made by a scan.
    disk.replace_file("slices/1/index", b"").unwrap();
    let scans = disk.stats().looked_through;
    check(20);
    assert_eq!(disk.stats().looked_through, scans);
}

#[test]
fn an_import_is_packed_and_follows_the_entries_of_the_journal() {
    let (disk, mut store) = journaled(1, 10);
    let mut import = store.import(10);
    let entries = (11..=1000).map(|index| one_batch(index, index as i64 - 1, 1, 64));
    import.add(entries.collect()).unwrap();
    import.close().unwrap();
    maintain(&mut store, &disk);
    store.end_import(&checkpoint(1000)).unwrap();
    assert!(disk.slice_bytes(2) < 1000 * 64);
    assert_whole(&disk.power_cut(), 1000);
}

#[test]
fn a_journal_that_is_deleted_while_the_store_runs_costs_nothing() {
    let (disk, mut store) = journaled(1, 10);
    disk.remove_file(JOURNAL).unwrap();
    maintain(&mut store, &disk);
    assert_whole(&disk.power_cut(), 10);
}
