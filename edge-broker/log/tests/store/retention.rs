//! Which slices retention drops, which it rewrites, and which a start must still find.

use std::collections::BTreeMap;

use crate::support::{
    batch, checkpoint, entry, frame, maintain, one_batch, open, partition, persist, set_start,
    small,
};
use edge_log::sim::MemDisk;
use edge_log::{Disk, Maintained, Store, StoreConfig, Sweep};

/// A store, and what was appended to it.
struct World {
    disk: MemDisk,
    store: Store<MemDisk>,
    index: u64,
    next_offsets: BTreeMap<u32, i64>,
}

impl World {
    fn new(bytes_max: u64) -> World {
        let disk = MemDisk::new(5);
        let config = StoreConfig {
            bytes_max,
            raft_window_bytes: 64 << 10,
            ..small()
        };
        let (store, _) = Store::open(disk.clone(), config).unwrap();
        World {
            disk,
            store,
            index: 0,
            next_offsets: BTreeMap::new(),
        }
    }

    /// One record of a partition.
    fn put(&mut self, number: u32, bytes: usize) {
        self.index += 1;
        let offset = self.next_offsets.entry(number).or_default();
        let batch = batch(*offset, 1, self.index as i64, &vec![7; bytes]);
        *offset += 1;
        let data = frame(1, &[(partition(number), batch)]);
        persist(&mut self.store, entry(self.index, 1, data));
        self.store.maintain();
    }

    /// Records of 10,000 bytes of partition 0, every so many a small one of another.
    fn put_mixed(&mut self, count: u32, every: u32, other: u32) {
        for n in 0..count {
            match n % every {
                0 => self.put(other, 300),
                _ => self.put(0, 10_000),
            }
        }
    }

    fn maintain(&mut self) -> Maintained {
        maintain(&mut self.store, &self.disk)
    }

    fn save_checkpoint(&mut self, index: u64) {
        self.store.save_checkpoint(&checkpoint(index)).unwrap();
    }

    /// A whole sweep that may copy so much. Its frame has a record of partition 8.
    fn sweep(&mut self, retention_bytes: u64) -> Maintained {
        self.store.sweep(Sweep::CloseSlice);
        self.put(8, 10);
        self.save_checkpoint(self.index);
        self.maintain();
        self.store.sweep(Sweep::Run {
            index: self.index,
            compaction_bytes: 0,
            retention_bytes,
        });
        self.maintain()
    }

    fn batches(&self, number: u32) -> usize {
        let read = self.store.reader().read(partition(number), 0, usize::MAX);
        read.unwrap().len()
    }

    /// Ends the store without closing it; returns the disk as the next start finds it.
    fn kill(self) -> MemDisk {
        drop(self.store);
        self.disk.restarted()
    }

    /// Partition 0 is dead up to its end, the others live.
    fn end_partition_0(&mut self) {
        let mut starts: BTreeMap<_, _> = (1..9).map(|number| (partition(number), 0)).collect();
        starts.insert(partition(0), self.next_offsets[&0]);
        self.store.set_starts(&starts);
    }
}

/// The first one that was rewritten already once ended the search, as nothing is gained by
/// rewriting it again: mostly dead slices behind it stayed, and the store filled up.
#[test]
fn a_small_rewritten_slice_holds_up_no_later_one() {
    let mut world = World::new(1500 << 10);
    world.put_mixed(12, 4, 1);
    (0..14).for_each(|_| world.put(2, 10_000));
    world.put_mixed(80, 8, 3);
    world.maintain();
    world.save_checkpoint(world.index);
    world.end_partition_0();
    let done = world.maintain();
    assert!(done.rewritten >= 8, "{done:?}");
    let usage = world.store.usage();
    assert!(usage.bytes_used * 100 < usage.bytes_max * 60, "{usage:?}");
    // And then it is done.
    assert_eq!(world.maintain().rewritten, 0);
}

/// Slices that are not mostly dead once stayed whole, however full the store was.
#[test]
fn with_little_room_less_dead_slices_are_rewritten_too() {
    let mut world = World::new(1500 << 10);
    let wanted_bytes = (2 * small().slice_bytes).min((1500 << 10) / 8);
    while world.store.append_bytes_left() >= wanted_bytes {
        world.put(0, 4_000);
        world.put(3, 8_000);
    }
    world.maintain();
    world.save_checkpoint(world.index);
    world.end_partition_0();
    let done = world.maintain();
    assert!(done.rewritten > 0, "{done:?}");
    assert!(world.store.append_bytes_left() >= wanted_bytes);
    // As much as is wanted, not more.
    let slices = world.store.usage().slices;
    assert!(slices.iter().any(|slice| slice.partitions.len() == 2));
}

/// The files of the newest checkpoint and of the one before, the newest first.
fn checkpoints(disk: &MemDisk) -> Vec<String> {
    let mut names = disk.list_files("checkpoint").unwrap();
    names.sort_unstable_by(|a, b| b.cmp(a));
    names
}

/// Sixty entries of one partition, checkpoints at 30 and 60, retention up to offset 55.
fn trimmed() -> World {
    let mut world = World::new(1 << 30);
    (0..60).for_each(|_| world.put(0, 10_000));
    world.maintain();
    world.save_checkpoint(30);
    world.maintain();
    world.save_checkpoint(60);
    set_start(&mut world.store, 55);
    world
}

/// Retention followed the newest checkpoint alone: a start that could not read it had the one
/// before, and the entries between them were gone.
#[test]
fn a_damaged_checkpoint_costs_nothing_and_changes_nothing() {
    for (flip, which) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let mut world = trimmed();
        let done = world.maintain();
        assert!(done.dropped > 5, "{done:?}");
        assert_eq!(checkpoints(&world.disk).len(), 3);
        let disk = world.kill();
        assert!(disk.damage_file(&checkpoints(&disk)[which], flip));
        let (mut store, recovery) = open(&disk);
        assert_eq!(recovery.checkpoint.as_ref().map(|c| c.index), Some(60));
        assert_eq!(recovery.lost, []);
        assert_eq!(recovery.previous_store_id, None);
        // The copy is made again, even if no other checkpoint ever comes.
        (0..5).for_each(|_| drop(store.maintain()));
        let whole = |name: &String| disk.read_file(name, usize::MAX).unwrap();
        let names = checkpoints(&disk);
        assert_eq!(whole(&names[0]), whole(&names[1]), "{names:?}");
    }
}

/// Until the second file is on the disk the frames after the checkpoint before it stay.
#[test]
fn nothing_is_dropped_that_a_start_from_the_second_checkpoint_needs() {
    let mut world = trimmed();
    // The copy of the newest one fails for now.
    world.disk.fail_syncs(1);
    for _ in 0..20 {
        world.store.maintain();
    }
    let disk = world.kill();
    assert!(disk.damage_file(&checkpoints(&disk)[0], true));
    let (store, recovery) = open(&disk);
    assert_eq!(recovery.checkpoint.map(|c| c.index), Some(30));
    assert_eq!(recovery.lost, []);
    assert!(recovery.first_index <= 31, "{}", recovery.first_index);
    let entries = store.reader().entries(31, 61, usize::MAX).unwrap();
    assert_eq!(entries.len(), 30);
}

/// The copy was made from the file alone: with that damaged nothing was dropped any more before
/// the next checkpoint, and a full store never has one.
#[test]
fn a_checkpoint_whose_file_goes_bad_before_it_is_copied_is_written_again() {
    for (flip, later, restarted) in [
        (true, false, false),
        (false, true, false),
        (true, false, true),
    ] {
        let mut world = trimmed();
        if later {
            world.store.save_checkpoint_later(checkpoint(60));
            world.store.maintain();
        }
        if restarted {
            drop(world.store);
            world.disk = world.disk.restarted();
            (world.store, _) = open(&world.disk);
            set_start(&mut world.store, 55);
        }
        assert!(world.disk.damage_file(&checkpoints(&world.disk)[0], flip));
        let done = world.maintain();
        assert!(done.dropped > 5, "{done:?}");
        let disk = world.kill();
        let names = checkpoints(&disk);
        assert!(disk.damage_file(&names[0], true), "{names:?}");
        let (_, recovery) = open(&disk);
        assert_eq!(recovery.checkpoint.map(|c| c.index), Some(60));
    }
}

fn damage_checkpoints(disk: &MemDisk, count: usize) {
    for name in checkpoints(disk).iter().take(count) {
        assert!(disk.damage_file(name, true));
    }
}

/// Without a checkpoint and with a log that was trimmed nobody knows which topics there are, and
/// retention took all records for those of deleted ones.
#[test]
fn records_of_topics_that_nobody_knows_any_more_are_put_aside() {
    let mut world = trimmed();
    world.maintain();
    let slices = world.store.usage().slices.len();
    let disk = world.kill();
    damage_checkpoints(&disk, 3);
    let bytes = |name: &String| disk.read_file(name, usize::MAX).unwrap().unwrap();
    let files: Vec<Vec<u8>> = checkpoints(&disk).iter().rev().map(bytes).collect();
    let (mut store, recovery) = open(&disk);
    assert_eq!(recovery.checkpoint, None);
    // Only the checkpoints name the topics: whoever can read them needs them beside the slices.
    assert_eq!(recovery.quarantined.len(), slices + 3, "{recovery:?}");
    assert_eq!(checkpoints(&disk), Vec::<String>::new());
    let aside = disk.list_files("quarantine").unwrap();
    let aside = aside.iter().filter(|name| name.contains("checkpoint-"));
    let bytes = |name: &String| disk.read_file(name, usize::MAX).unwrap();
    assert!(aside.map(bytes).eq(files.into_iter().map(Some)));
    assert_eq!((recovery.first_index, recovery.last_index), (1, 0));
    assert!(recovery.previous_store_id.is_some());
    let lost = &recovery.lost[0];
    assert_eq!((lost.first_index, lost.last_index), (1, 60));
    assert!(lost.cause.contains("quarantine"), "{lost:?}");
    // It goes on with an empty log, and tells it once.
    persist(&mut store, one_batch(1, 0, 1, 100));
    drop(store);
    let (store, again) = open(&disk.power_cut());
    assert_eq!((again.lost, again.previous_store_id), (vec![], None));
    assert_eq!(store.usage().quarantined, slices as u64 + 3);
    let found = store.reader().read(partition(0), 0, usize::MAX).unwrap();
    assert_eq!(found.len(), 1);
}

#[test]
fn a_log_that_begins_with_its_first_entry_needs_no_checkpoint() {
    let mut world = trimmed();
    set_start(&mut world.store, 0);
    world.maintain();
    let disk = world.kill();
    damage_checkpoints(&disk, 3);
    let (_, recovery) = open(&disk);
    assert_eq!((recovery.first_index, recovery.last_index), (1, 60));
    assert_eq!((recovery.checkpoint, recovery.lost), (None, vec![]));
}

#[test]
fn readers_of_old_frames_get_what_is_left_and_are_told_once_what_retention_took() {
    let mut world = World::new(1500 << 10);
    world.put_mixed(100, 8, 1);
    world.maintain();
    world.save_checkpoint(world.index);
    let end = world.index + 1;
    let reader = world.store.reader();
    let left = |from| reader.frames_left(from, end, usize::MAX).unwrap();
    assert_eq!((left(1).entries.len(), left(1).taken), (100, vec![]));
    world.end_partition_0();
    assert!(world.maintain().rewritten > 0);
    let all = left(1);
    let indexes: Vec<u64> = all.entries.iter().map(|entry| entry.index).collect();
    assert!(indexes.len() < 100, "{indexes:?}");
    let kept = (1..end).step_by(8);
    assert!(kept.into_iter().all(|index| indexes.contains(&index)));
    assert_eq!((all.next_index, all.taken), (end, vec![partition(0)]));
    assert_eq!(left(end - 1).taken, []);
    let taken = |to, bytes_max| reader.frames_left(1, to, bytes_max).unwrap().taken;
    assert_eq!(taken(end, 1), [], "a later read will say it");
    assert_eq!(taken(10, usize::MAX), [partition(0)], "no read follows");
}

/// Rewritten slices stand for all they were made of, so nothing told of what went with them.
#[test]
fn entries_between_an_old_checkpoint_and_the_log_are_named() {
    let mut world = World::new(1500 << 10);
    world.put_mixed(50, 8, 1);
    world.maintain();
    world.save_checkpoint(20);
    world.maintain();
    world.put_mixed(50, 8, 1);
    world.maintain();
    world.save_checkpoint(world.index);
    world.end_partition_0();
    assert!(world.maintain().rewritten >= 8);
    let disk = world.kill();
    damage_checkpoints(&disk, 2);
    let (mut store, recovery) = open(&disk);
    assert_eq!(recovery.checkpoint.unwrap().index, 20);
    let first_index = recovery.first_index;
    let last_index = recovery.last_index;
    assert!(first_index > 21, "{first_index}");
    let lost = &recovery.lost[0];
    assert_eq!((lost.first_index, lost.last_index), (21, first_index - 1));
    assert!(recovery.previous_store_id.is_some());
    persist(&mut store, one_batch(last_index + 1, 900, 1, 100));
    let newest = store.usage().slices.pop().unwrap();
    assert_eq!(newest.first_index, last_index + 1, "a slice of its own");
}

#[test]
fn a_sweep_copies_no_more_than_it_may_and_the_next_one_goes_on() {
    let mut world = World::new(1 << 30);
    for _ in 0..30 {
        world.put(0, 100);
        world.put(1, 10_000);
    }
    world.end_partition_0();
    assert_eq!(world.sweep(100_000).rewritten, 2);
    assert!((1..30).contains(&world.batches(0)));
    world.sweep(1 << 20);
    assert_eq!((world.batches(0), world.batches(1)), (0, 30));
    let (_, recovery) = open(&world.kill());
    assert_eq!(recovery.lost, []);
}

#[test]
fn sweeps_join_the_small_slices_that_they_leave() {
    let mut world = World::new(1 << 30);
    world.put(0, 100);
    world.end_partition_0();
    (0..30).for_each(|_| drop(world.sweep(0)));
    assert!(world.store.usage().slices.len() <= 8);
    assert_eq!(world.batches(8), 30);
}

#[test]
fn a_batch_that_the_start_cuts_is_not_copied_with_every_sweep() {
    let mut world = World::new(1 << 30);
    world.index = 1;
    persist(&mut world.store, one_batch(1, 0, 10, 20_000));
    let starts = BTreeMap::from([(partition(0), 5), (partition(8), 0)]);
    world.store.set_starts(&starts);
    assert_eq!(world.sweep(1 << 20).rewritten, 1);
    assert_eq!(world.sweep(1 << 20).rewritten, 0);
    assert_eq!(world.batches(0), 1);
}

/// Live bytes are estimated by the share of offsets, which was rounded down to nothing.
#[test]
fn a_slice_stays_for_one_record_behind_a_jump_of_the_offsets() {
    let mut world = World::new(1 << 30);
    world.put(0, 100);
    world.next_offsets.insert(0, 1 << 32);
    world.put(0, 100);
    (0..30).for_each(|_| world.put(1, 10_000));
    world.maintain();
    world.save_checkpoint(world.index);
    set_start(&mut world.store, 1 << 32);
    world.maintain();
    let left = world.store.reader().read(partition(0), 1 << 32, 1000);
    assert_eq!(left.unwrap().len(), 1);
}

#[test]
fn the_end_of_a_partition_is_found_at_any_frame() {
    let mut world = World::new(1 << 30);
    world.put_mixed(40, 4, 1);
    world.maintain();
    let reader = world.store.reader();
    for index in 0..=41_u64 {
        let end = index.min(40).div_ceil(4).cast_signed();
        assert_eq!(reader.end_at(partition(1), 0, index), Ok(end));
        assert_eq!(reader.end_at(partition(1), 7, index), Ok(end.max(7)));
    }
}
