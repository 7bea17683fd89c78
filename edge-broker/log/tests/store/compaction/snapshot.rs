//! Snapshots: they give the log as it was, while retention and compaction go on beside them.

use edge_log::{Frame, Item, Snapshot, SnapshotError};
use kafka_wire::RecordBatch;

use super::*;

/// Partition 0 is compacted and has 20 keys. Partition 1 has history.
fn write(world: &mut World, frames: i64) {
    for _ in 0..frames {
        let at = world.index as i64;
        let state = record(at, Some(&format!("key {}", at % 20)), Some(&noise(at)));
        let history = record(at, None, Some(&noise(-at)));
        let batches = [(partition(0), vec![state]), (partition(1), vec![history])];
        world.append(batches.into());
        world.store().maintain();
    }
}

fn begin(world: &mut World, partitions: &[u32]) -> Snapshot {
    let mut snapshot = world.store().reader().snapshot();
    assert!(!snapshot.is_in_force());
    world.store().maintain();
    assert!(snapshot.is_in_force());
    let starts = partitions.iter().map(|n| (partition(*n), 0));
    snapshot.select(world.index, starts.collect());
    snapshot
}

/// The partition and the offset of every batch that is left to read.
fn rest(snapshot: &mut Snapshot) -> Result<Vec<(u32, i64)>, SnapshotError> {
    let mut found = Vec::new();
    while let Some(entry) = snapshot.next_frame()? {
        for item in Frame::decode(entry.data).unwrap().items() {
            if let Item::Batch { partition, batch } = item {
                let batch = RecordBatch::parse_stored(batch).unwrap();
                found.push((partition.partition, batch.base_offset()));
            }
        }
    }
    Ok(found)
}

/// Compacts partition 0, and lets all of partition 1 expire.
fn clean_up(world: &mut World) {
    world.settle();
    let starts = [(partition(0), 0), (partition(1), world.end(partition(1)))];
    world.store().set_starts(&starts.into());
    world.maintain();
}

#[test]
fn a_snapshot_keeps_its_frames_and_later_ones_are_compacted() {
    let mut world = World::new(config());
    write(&mut world, 200);
    let mut snapshot = begin(&mut world, &[0, 1]);
    write(&mut world, 400);
    clean_up(&mut world);
    let left = world.read(partition(0)).len();
    assert!((200..330).contains(&left), "{left}");
    let all: Vec<_> = (0..200).flat_map(|at| [(0, at), (1, at)]).collect();
    assert_eq!(rest(&mut snapshot), Ok(all));

    write(&mut world, 400);
    clean_up(&mut world);
    assert!(world.read(partition(0)).len() < 100, "the hold has ended");
}

#[test]
fn a_tombstone_stays_while_a_held_slice_has_what_it_hides() {
    let mut world = World::new(config());
    world.append(vec![(
        partition(0),
        vec![record(0, Some("gone"), Some("x"))],
    )]);
    write(&mut world, 100);
    let _snapshot = begin(&mut world, &[0]);
    write(&mut world, 100);
    world.append(vec![(partition(0), vec![record(0, Some("gone"), None)])]);
    write(&mut world, 100);
    world.settle();
    world.to.get_mut(&partition(0)).unwrap().delete_before_ms = i64::MAX;
    world.tell();
    assert!(world.maintain().rewritten > 0);
    let found = world.read(partition(0));
    assert!(found.contains_key(&0) && found.contains_key(&201));
}

/// A store of this size is full after some thousand frames of `write_history`.
const BYTES_MAX: u64 = 512 << 10;

fn write_history(world: &mut World) {
    let at = world.index as i64;
    let history = record(at, None, Some(&noise(at)));
    world.append(vec![(partition(1), vec![history])]);
    world.store().maintain();
}

fn small_world() -> World {
    World::new(StoreConfig {
        bytes_max: BYTES_MAX,
        ..config()
    })
}

/// Writes until the store gives its holds up.
fn use_up_room(world: &mut World) {
    while world.store().append_bytes_left() >= world.config.wanted_bytes() / 2 {
        write_history(world);
    }
}

#[test]
fn a_store_without_room_overtakes_the_snapshot_that_wants_the_records() {
    let mut world = small_world();
    (0..100).for_each(|_| write_history(&mut world));
    let (mut whole, mut state) = (begin(&mut world, &[0, 1]), begin(&mut world, &[0]));
    use_up_room(&mut world);
    clean_up(&mut world);
    assert!(world.store().usage().bytes_used < BYTES_MAX / 2);
    let overtaken = SnapshotError::Overtaken(partition(1));
    assert_eq!(rest(&mut whole), Err(overtaken));
    assert_eq!(rest(&mut state), Ok(Vec::new()));
}

#[test]
fn a_snapshot_that_begins_while_room_is_made_has_what_stays() {
    let mut world = small_world();
    use_up_room(&mut world);
    let end = world.end(partition(1));
    let starts = BTreeMap::from([(partition(1), end / 2)]);
    let mut snapshot = world.store().reader().snapshot();
    world.checkpoint(world.index);
    world.store().set_starts(&starts);
    while !snapshot.is_in_force() {
        world.disk.advance_ms(10);
        world.store().maintain();
    }
    snapshot.select(world.index, starts);
    world.maintain();
    let staying = (end / 2..end).map(|offset| (1, offset));
    assert_eq!(rest(&mut snapshot), Ok(staying.collect()));
}
