//! The stored form of the index, its limit, and the places of offsets.

use edge_site::TopicId;

use super::*;
use crate::archive::name::FileName;
use crate::archive::writer::Plan;

const DAY_MS: i64 = 86_400_000;
const TP: TopicPartition = TopicPartition {
    topic: TopicId::from_u128(7),
    partition: 1,
};

fn name(day: i64, offsets: Range<i64>) -> Name {
    Name {
        topic: "t".into(),
        site: "s".into(),
        day: Day::of(day * DAY_MS),
        latest_ms: day * DAY_MS + 1,
        file: FileName {
            tp: TP,
            from: offsets.start,
            next: offsets.end,
            run: 9,
        },
    }
}

fn apply(rows: &mut Rows, entries: Vec<Entry>) {
    for entry in entries {
        rows.apply(rows.read_to, &entry.key, entry.value.as_deref());
        rows.read_to += 1;
    }
}

fn rows_with(names: &[Name]) -> Rows {
    let mut rows = Rows::default();
    for name in names {
        let entries = rows.entries_to_add("a", 5, std::slice::from_ref(name));
        apply(&mut rows, entries);
    }
    rows
}

fn located(rows: &Rows, offset: i64) -> Option<(Vec<Range<i64>>, Option<i64>)> {
    let Located::Among(rows, later) = rows.locate("a", TP, offset) else {
        return None;
    };
    Some((rows.iter().map(|row| row.from..row.next).collect(), later))
}

#[test]
fn the_stored_forms_stay() {
    let hex = |bytes: &[u8]| data_encoding::HEXLOWER.encode(bytes);
    let tp = "100000000000000000000000000000000701";
    let mut entries = Rows::default().entries_to_add("a", 5, &[name(2, 3..4)]);
    entries.extend([
        Entry::gone("a", TP, 3),
        Entry::deleted(TP, 3),
        Entry::flush("a"),
    ]);
    let shown = |it: &Entry| format!("{} {}", hex(&it.key), hex(it.value.as_ref().unwrap()));
    let expected = [
        format!("000161{tp}0209 0209060882e0e5a40101050173"),
        format!("010161{tp} 06"),
        format!("02{tp} 06"),
        "030161 00".into(),
    ];
    assert_eq!(Vec::from_iter(entries.iter().map(shown)), expected);
    let plan = Plan {
        name: name(2, 3..4),
        records: 1,
    };
    assert_eq!(
        hex(&plan.stored().bytes),
        format!("0174017302{tp}06080982e0e5a40101")
    );
}

#[test]
fn an_object_counts_once_and_dates_may_go_back() {
    let names = [
        name(5, 10..20),
        name(0, 20..30),
        name(5, 30..40),
        name(5, 30..40),
    ];
    let rows = rows_with(&names);
    assert_eq!(
        Vec::from_iter(rows.of("a", TP).iter().map(|it| it.objects)),
        [2, 1]
    );
    assert_eq!(rows.locate("a", TP, 9), Located::Before(10));
    assert_eq!(located(&rows, 25), Some((vec![10..40, 20..30], None)));
    assert_eq!(rows.first_from("a", TP, 5 * DAY_MS + 1), Some(10));
    assert_eq!(rows.first_from("a", TP, 5 * DAY_MS + 2), None);
}

#[test]
fn beyond_the_limit_the_oldest_rows_go_and_consumers_pass_their_offsets() {
    let names = Vec::from_iter((0..200).map(|day| name(day, day * 10..day * 10 + 10)));
    let mut rows = rows_with(&names);
    assert!(rows.obsolete(&|_| true, 201).0.is_empty());
    let (entries, expired) = rows.obsolete(&|_| true, 200);
    assert_eq!(expired, [("a".into(), TP, 0..20)]);
    apply(&mut rows, entries);
    assert_eq!((rows.count, rows.start("a", TP)), (198, Some(20)));
    assert_eq!(rows.locate("a", TP, 5), Located::Before(20));

    apply(&mut rows, vec![Entry::deleted(TP, 25)]);
    assert_eq!(rows.locate("a", TP, 24), Located::OutOfRange);
    assert_eq!(rows.start("a", TP), Some(25));

    let (entries, _) = rows.obsolete(&|_| false, 200);
    apply(&mut rows, entries);
    assert!(rows.uplinks["a"].partitions.is_empty() && rows.deleted_below.is_empty());
}

#[test]
fn a_row_with_objects_on_two_disks_belongs_to_neither() {
    let mut rows = rows_with(&[name(1, 0..10)]);
    for (store, offsets) in [(6, 10..20), (5, 20..30)] {
        let entries = rows.entries_to_add("a", store, &[name(1, offsets)]);
        apply(&mut rows, entries);
        assert_eq!(rows.of("a", TP)[0].store, 0);
    }
}

#[test]
fn no_offset_is_out_of_range_after_an_adoption() {
    for adopted in [vec![], vec![name(2, 20..30)]] {
        let mut rows = rows_with(&[name(1, 0..20)]);
        let entries = rows.entries_to_replace(("a", TP), 5, &adopted);
        apply(&mut rows, entries);
        assert_eq!(rows.locate("a", TP, 5), Located::Before(20));
    }
}
