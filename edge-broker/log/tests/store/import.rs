//! One store takes in the log of another: a new one, and one that was away for too long.

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::sim::MemDisk;
use edge_log::{
    DATE_PREFIX, DiskError, Entry, Frame, FrameBuilder, FrameHeader, Item, Store, TopicPartition,
};

use crate::support::{
    append, batch, checkpoint, entry, frame, maintain, offsets, open, partition, persist,
    store_with,
};

/// Frames of two partitions in turn; the first one has a start of 10.
fn source() -> (Store<MemDisk>, BTreeMap<TopicPartition, i64>) {
    let disk = MemDisk::new(1);
    let (mut store, _) = open(&disk);
    for index in 1..61 {
        persist(&mut store, of_two(index, 1));
    }
    let starts = BTreeMap::from([(partition(0), 10), (partition(1), 0)]);
    store.set_starts(&starts);
    maintain(&mut store, &disk);
    (store, starts)
}

fn of_two(index: u64, term: u64) -> Entry {
    let offset = (index as i64 - 1) / 2;
    let batch = batch(offset, 1, index as i64 * 10, &[index as u8; 8000]);
    let partition = partition((index % 2) as u32);
    entry(index, term, frame(term, &[(partition, batch)]))
}

/// Takes in what is missing up to 50, and saves the checkpoint of that.
fn copy(to: &mut Store<MemDisk>, committed: u64) -> Result<(), DiskError> {
    let (from, starts) = source();
    let mut import = to.import(committed);
    while import.next_index() <= 50 {
        let (first, reader) = (import.next_index(), from.reader());
        let left = reader.frames_alive(first, 51, 20_000, &starts).unwrap();
        let mut entries = left.entries;
        let last = left.next_index - 1;
        if entries.last().is_none_or(|entry| entry.index < last) {
            entries.push(entry(last, 1, Bytes::new()));
        }
        import.add(entries)?;
    }
    import.close()?;
    let saved = to.end_import(&checkpoint(50));
    saved.map_err(|error| DiskError::Io(error.to_string()))
}

/// Everything from its start on, in both partitions, and a log that goes on after the checkpoint.
fn check(disk: &MemDisk) {
    let (mut store, recovery) = open(disk);
    assert_eq!((recovery.first_index, recovery.last_index), (51, 50));
    assert_eq!(recovery.lost, []);
    assert_eq!(recovery.previous_store_id, None);
    let (from, _) = source();
    for (partition, start) in [(partition(0), 10), (partition(1), 0)] {
        let read = |store: &Store<MemDisk>| {
            let read = store.reader().read(partition, start, usize::MAX);
            let mut batches = read.unwrap();
            batches.retain(|batch| (start..25).contains(&batch.base_offset()));
            batches
        };
        assert_eq!(read(&store).len() as i64, 25 - start);
        assert_eq!(read(&store), read(&from));
    }
    for index in 51..55 {
        persist(&mut store, of_two(index, 1));
    }
    assert_eq!(offsets(&store, 23), [23, 24, 25, 26]);
}

#[test]
fn a_new_store_takes_in_another_ones_log() {
    let disk = MemDisk::new(7);
    let (mut store, _) = open(&disk);
    copy(&mut store, 0).unwrap();
    assert_eq!(offsets(&store, 0), [0; 0], "nobody reads it before a start");
    store.close();
    check(&disk.restarted());
}

/// Its frames 31 to 35 were never committed: the others wrote something else there.
#[test]
fn a_store_that_was_away_takes_in_the_rest() {
    let disk = MemDisk::new(8);
    let (mut store, _) = open(&disk);
    for index in 1..31 {
        persist(&mut store, of_two(index, 1));
    }
    for index in 31..36 {
        let other = batch(15, 3, 0, b"other");
        let other = entry(index, 1, frame(1, &[(partition(index as u32 % 2), other)]));
        persist(&mut store, other);
    }
    copy(&mut store, 30).unwrap();
    drop(store);
    check(&disk.restarted());
}

#[test]
fn an_import_goes_on_after_a_kill_or_a_power_cut_anywhere() {
    let (mut went_on, mut cuts) = (0, 0);
    for after in (1..160).step_by(3) {
        let disk = MemDisk::new(after);
        let (store, _) = open(&disk);
        store.close();
        let mut disk = disk.restarted();
        disk.crash_after(after);
        loop {
            let opened = Store::open(disk.clone(), crate::support::small());
            let copied = opened.map(|(mut store, _)| {
                went_on += u32::from(store.copied_index() > 0);
                copy(&mut store, 0)
            });
            if matches!(copied, Ok(Ok(()))) {
                break;
            }
            assert!(disk.is_crashed(), "{copied:?}");
            cuts += 1;
            // A kill may leave names that are only in the cache, and go with the power later.
            disk = match cuts % 2 {
                0 => disk.restarted(),
                _ => disk.power_cut(),
            };
        }
        check(&disk.power_cut());
    }
    assert!(went_on > 10 && cuts > 40, "{went_on} of {cuts}");
}

/// Once a slice of which only a torn piece was left seemed to have ended the import before it.
#[test]
fn an_import_stays_when_the_slice_behind_it_is_torn() {
    for seed in 0..200 {
        let disk = MemDisk::new(seed);
        let (mut store, _) = open(&disk);
        copy(&mut store, 0).unwrap();
        store.close();
        let disk = disk.restarted();
        let (mut store, _) = open(&disk);
        disk.crash_after(1 + seed % 8);
        let _ = store.persist(&[of_two(51, 1)], None, false);
        drop(store);
        let (store, recovery) = open(&disk.power_cut());
        assert!((50..=51).contains(&recovery.last_index), "{recovery:?}");
        assert_eq!(offsets(&store, 10)[..15], (10..25).collect::<Vec<_>>());
    }
}

/// The leader changed: the new one has what was missing, so raft brings it after all.
#[test]
fn entries_that_come_instead_void_an_import() {
    let (disk, mut store, _) = store_with(9, 1..11, 100);
    let mut import = store.import(10);
    import.add(vec![of_two(11, 1), of_two(40, 1)]).unwrap();
    import.close().unwrap();
    let imported = disk.slices().pop().unwrap();
    drop((import, store));
    let disk = disk.restarted();
    let (mut store, recovery) = open(&disk);
    assert_eq!((recovery.last_index, store.copied_index()), (10, 40));
    append(&mut store, 11..14, 100);
    assert_eq!(store.copied_index(), 0);
    maintain(&mut store, &disk);
    assert!(!disk.slices().contains(&imported), "the import is gone");
    assert_eq!(offsets(&store, 0), (0..13).collect::<Vec<_>>());
    drop(store);
    let (store, recovery) = open(&disk.restarted());
    assert_eq!(recovery.last_index, 13);
    assert_eq!(offsets(&store, 0), (0..13).collect::<Vec<_>>());
}

#[test]
fn an_imported_slice_counts_without_its_index() {
    let disk = MemDisk::new(10);
    let (mut store, _) = open(&disk);
    copy(&mut store, 0).unwrap();
    store.close();
    let disk = disk.restarted();
    for number in disk.slices() {
        disk.damage_file(&format!("slices/{number}/index"), true);
    }
    check(&disk);
}

#[test]
fn an_import_leaves_room_for_the_store() {
    let disk = MemDisk::new(11);
    let (mut store, _) = open(&disk);
    disk.set_capacity_bytes(200_000);
    assert_eq!(copy(&mut store, 0), Err(DiskError::Full));
}

/// The site dropped what an interrupted import had copied, and that filled the disk.
#[test]
fn an_import_without_room_begins_anew_once_much_of_it_is_dead() {
    let disk = MemDisk::new(12);
    let (mut store, _) = open(&disk);
    disk.set_capacity_bytes(400_000);
    assert_eq!(copy(&mut store, 0), Err(DiskError::Full));
    let copied = store.copied_index();
    assert!(copied > 10);
    for (start, is_kept) in [(0, true), (20, false)] {
        let mut import = store.import(0);
        import.set_starts(&BTreeMap::from([0, 1].map(|at| (partition(at), start))));
        let added = import.add(vec![of_two(copied + 1, 1)]);
        assert_eq!(added, Err(DiskError::Full));
        assert_eq!(store.copied_index(), if is_kept { copied } else { 0 });
    }
    drop(store);
    let disk = disk.power_cut();
    disk.set_capacity_bytes(u64::MAX);
    let (mut store, _) = open(&disk);
    assert_eq!(store.copied_index(), 0);
    copy(&mut store, 0).unwrap();
    store.close();
    check(&disk.restarted());
}

#[test]
fn a_copy_keeps_the_date_of_a_frame_and_no_other_control_entry() {
    let (mut store, _) = open(&MemDisk::new(1));
    for index in 1..=2 {
        let mut builder = FrameBuilder::new(&FrameHeader::decode(&frame(1, &[])).unwrap());
        builder.push_control(&DATE_PREFIX);
        builder.push_control(b"other");
        builder.push_batch(partition(0), &batch(index - 1, 1, 10, b"1"));
        persist(&mut store, entry(index as u64, 1, builder.finish()));
    }
    let starts = BTreeMap::from([(partition(0), 1)]);
    let left = store.reader().frames_alive(1, 3, 20_000, &starts).unwrap();
    let [alive] = &left.entries[..] else {
        panic!("a date alone is not copied");
    };
    let items: Vec<_> = Frame::decode(alive.data.clone()).unwrap().items().collect();
    assert!(
        matches!(&items[..], [Item::Control(date), Item::Batch { .. }] if date[..] == DATE_PREFIX)
    );
}
