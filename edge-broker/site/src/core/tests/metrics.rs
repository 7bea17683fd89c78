//! Figures that people read: how old, how much of it payload.

use edge_log::{PartitionSpan, SliceInfo};

use super::*;
use crate::model::LETTERS;

/// It was the newest record of the oldest slice, by a stamp of a clock that was wrong.
#[test]
fn the_oldest_record_is_as_old_as_the_site_ran_whatever_its_stamp() {
    let mut driver = Driver::new(config());
    driver.append(1, 10);
    driver.settle();
    driver.pass(3_600_000);
    driver.append(2, 10);
    driver.settle();
    let span = PartitionSpan {
        partition: driver.tp(),
        first_offset: 0,
        next_offset: 2,
        bytes: 20,
        max_timestamp_ms: 1,
    };
    let slice = SliceInfo {
        number: 1,
        bytes: 20,
        first_index: 1,
        last_index: driver.core.indexes().0,
        max_timestamp_ms: 1,
        partitions: vec![span],
        sealed: false,
        poisoned: false,
        rescuing: false,
        droppable: false,
    };
    let usage = Usage {
        slices: vec![slice],
        append_bytes_left: 1 << 30,
        ..Usage::default()
    };
    assert_eq!(driver.core.oldest_age_ms(driver.now), None);
    driver.core.handle_disk_report(driver.now, usage);
    assert_eq!(driver.core.oldest_age_ms(driver.now), Some(3_600_000));
}

/// Compressed batches were taken for it, and the disk seemed to write many times the payload.
#[test]
fn payload_is_what_came_and_nothing_of_what_the_gateway_notes_for_itself() {
    let mut driver = Driver::new(config());
    driver.append(1, 100_000);
    driver.settle();
    assert_eq!(driver.core.counters().payload_bytes, 100_000);
    driver.core.handle_topic(driver.now, 0, ensure("_retained"));
    driver.pass(0);
    driver.settle();
    let own = driver.core.topics().get("_retained").unwrap().partition(0);
    let record = Record {
        value: Some(Bytes::from_static(b"x")),
        ..Record::default()
    };
    let request = AppendRequest::records(vec![(own, record)], AckLevel::Disk);
    driver.core.handle_append(driver.now, 2, request);
    driver.pass(0);
    driver.settle();
    assert_eq!(driver.core.counters().payload_bytes, 100_000);
}

/// The site's time never goes back. A month ahead for a moment, it dated everything that way from
/// then on: records that had waited for an hour seemed to wait since now, and tombstones went
/// before anybody saw them.
#[test]
fn a_clock_that_was_ahead_for_a_moment_dates_nothing_afterwards() {
    const HOUR: i64 = 3_600_000;
    const DAY: i64 = 24 * HOUR;
    let mut driver = Driver::new(config());
    let settings = [("cleanup.policy".to_owned(), "compact".to_owned())];
    let op = SiteOp::Alter {
        name: "t".into(),
        partitions: None,
        settings: settings.into(),
    };
    driver.core.handle_topic(driver.now, 0, op);
    driver.now.wall_ms += 30 * DAY;
    driver.append(1, 10);
    driver.settle();
    driver.now.wall_ms -= 30 * DAY;
    driver.append(2, 10);
    driver.settle();
    let since = driver.core.state().site_time_ms;
    driver.now.mono_ms += HOUR as u64;
    driver.now.wall_ms += HOUR;
    let (now, tp) = (driver.now, driver.tp());
    assert_eq!(driver.core.wall_ms_of(now, since), now.wall_ms - HOUR);
    driver.core.handle_disk_report(now, Usage::default());
    driver.drain();
    assert_eq!(driver.compaction[&tp].delete_before_ms, now.wall_ms - DAY);
}

/// Nothing forwards letters, so deleting them with their topic counted as no loss.
#[test]
fn letters_that_nobody_saw_are_in_the_ledger_when_their_topic_is_deleted() {
    let mut driver = Driver::new(config());
    driver.core.handle_topic(driver.now, 0, ensure(LETTERS));
    driver.pass(0);
    driver.settle();
    let letters = driver.core.topics().get(LETTERS).unwrap().partition(0);
    let records = vec![(letters, Record::default()), (letters, Record::default())];
    let request = AppendRequest::records(records, AckLevel::Disk);
    driver.core.handle_append(driver.now, 2, request);
    driver.pass(0);
    driver.settle();
    driver.progress(vec![(letters, 1)]);
    driver.pass(1000);
    driver.settle();
    let name = LETTERS.to_owned();
    let delete = SiteOp::Delete { name };
    driver.core.handle_topic(driver.now, 0, delete);
    driver.pass(0);
    driver.settle();
    let ledger = driver.core.state().ledger.entries();
    let found: Vec<_> = ledger.iter().map(|lost| (lost.cause, lost.count)).collect();
    assert_eq!(found, [(LossCause::TopicDeleted, 1)]);
}
