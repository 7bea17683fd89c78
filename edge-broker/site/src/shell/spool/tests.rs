//! Proposals in and out, over power cuts.

use edge_log::sim::MemDisk;
use edge_log::{FRAME_LEVEL, FrameBuilder};

use super::*;

fn proposal(number: u64) -> Bytes {
    let header = FrameHeader {
        level: FRAME_LEVEL,
        proposer_term: 0,
        store_id: 9,
        first_intake: number,
        site_time_ms: 0,
        boot_id: 1,
        boot_ms: number,
    };
    let mut frame = FrameBuilder::new(&header);
    frame.push_control(&[0; 1000]);
    frame.finish()
}

fn numbers(proposals: &[Bytes]) -> Vec<u64> {
    let headers = proposals
        .iter()
        .map(|data| FrameHeader::decode(data).unwrap());
    headers.map(|header| header.first_intake).collect()
}

#[test]
fn proposals_outlive_a_power_cut_until_the_log_has_them() {
    let log = StoreConfig {
        slice_bytes: 64 << 10,
        free_bytes_min: 0,
        ..StoreConfig::default()
    };
    let config = Spool::<MemDisk>::config(&log);
    let mut disk = MemDisk::new(1);
    let mut spool = Spool::open(disk.clone(), config.clone()).unwrap();
    assert_eq!(spool.proposal_range(), None);
    // Numbers jump with each boot.
    for first in (0..2000).step_by(10) {
        let base = if first < 1000 { 1 << 40 } else { 2 << 40 };
        let proposals = (first..first + 10).map(|n| proposal(base + n)).collect();
        assert_eq!(spool.add(proposals).unwrap(), base + first + 9);
        spool.maintain();
    }
    let used = spool.store.usage().bytes_used;
    spool.forget((2 << 40) + 1899);
    for _ in 0..400 {
        disk.advance_ms(500);
        spool.maintain();
    }
    assert!(spool.store.usage().bytes_used < used / 4);
    drop(spool);
    disk = disk.power_cut();
    let spool = Spool::open(disk, config).unwrap();
    let last = (2 << 40) + 1999;
    assert_eq!(spool.proposal_range(), Some(((2 << 40) + 1900, last)));
    let read = numbers(&spool.read((2 << 40) + 1950).unwrap());
    assert_eq!((read[0], *read.last().unwrap()), ((2 << 40) + 1951, last));
    assert_eq!(spool.read(last).unwrap(), Vec::<Bytes>::new());
}

/// The search took a proposal that it could not read for an old one, and left out all before it.
#[test]
fn damage_costs_the_proposals_that_it_hits_and_they_are_counted() {
    let config = Spool::<MemDisk>::config(&StoreConfig {
        slice_bytes: 64 << 10,
        free_bytes_min: 0,
        ..StoreConfig::default()
    });
    let disk = MemDisk::new(1);
    let mut spool = Spool::open(disk.clone(), config).unwrap();
    for number in 1..=600 {
        spool.add(vec![proposal(number)]).unwrap();
        spool.maintain();
    }
    let slices = disk.slices();
    let middle = &slices[slices.len() / 2 - 2..][..3];
    middle
        .iter()
        .for_each(|slice| (0..20).for_each(|_| _ = disk.corrupt_value(*slice)));
    let read = (0..10_000).find_map(|_| {
        disk.advance_ms(500);
        spool.maintain();
        spool.read(0).ok()
    });
    let read = numbers(&read.unwrap());
    assert_eq!((read[0], read[read.len() - 1]), (1, 600));
    assert!(read.len() < 600);
    assert_eq!(spool.take_lost(), 600 - read.len() as u64);
}

fn config() -> StoreConfig {
    Spool::<MemDisk>::config(&StoreConfig {
        slice_bytes: 1 << 20,
        free_bytes_min: 0,
        ..StoreConfig::default()
    })
}

fn maintain_for(spool: &mut Spool<MemDisk>, disk: &MemDisk, ms: u64) {
    for _ in 0..100 {
        disk.advance_ms(ms / 100);
        spool.maintain();
    }
}

/// A spool with the proposal 1, whose next ones go to its journal.
fn journaled(disk: &MemDisk) -> Spool<MemDisk> {
    let mut spool = Spool::open(disk.clone(), config()).unwrap();
    spool.store.enable_journal();
    spool.add(vec![proposal(1)]).unwrap();
    maintain_for(&mut spool, disk, 60_000);
    spool
}

#[test]
fn a_journal_that_is_gone_is_a_loss_although_the_durable_mark_lies_before_it() {
    let disk = MemDisk::new(1);
    let mut spool = journaled(&disk);
    let identity = disk.read_file("identity", usize::MAX).unwrap().unwrap();
    spool.add(vec![proposal(2)]).unwrap();
    let disk = disk.power_cut();
    disk.replace_file("identity", &identity).unwrap();
    disk.remove_file("slices/1/journal").unwrap();
    let mut spool = Spool::open(disk, config()).unwrap();
    assert_eq!(numbers(&spool.read(0).unwrap()), [1]);
    assert_eq!(spool.take_lost(), 1);
}

#[test]
fn the_bytes_of_an_empty_spool_leave_the_disk_also_over_a_power_cut_at_any_step() {
    for steps in 0..40 {
        let disk = MemDisk::new(steps);
        let mut spool = journaled(&disk);
        spool.add(vec![proposal(2)]).unwrap();
        spool.forget(2);
        maintain_for(&mut spool, &disk, EMPTY_MS_MAX / 2);
        assert!(disk.slices().contains(&1));
        disk.crash_after(steps);
        maintain_for(&mut spool, &disk, EMPTY_MS_MAX);
        let disk = disk.power_cut();
        let mut spool = Spool::open(disk.clone(), config()).unwrap();
        assert_eq!(spool.proposal_range(), None, "after {steps} steps");
        maintain_for(&mut spool, &disk, 2 * EMPTY_MS_MAX);
        assert!(spool.read_from(1, READ_BYTES).unwrap().0.is_empty());
        assert!(!disk.slices().contains(&1));
        let slices = disk.slices();
        maintain_for(&mut spool, &disk, 2 * EMPTY_MS_MAX);
        assert_eq!(disk.slices(), slices, "nothing more is written");
        spool.add(vec![proposal(3)]).unwrap();
        let mut spool = Spool::open(disk.power_cut(), config()).unwrap();
        assert_eq!(
            (spool.proposal_range(), spool.take_lost()),
            (Some((3, 3)), 0)
        );
    }
}
