//! The index of retained messages: set, cleared, seen early.

use super::*;
use crate::codec::packet::Publish;
use crate::order::{OrderGuard, TopicOrder};

impl RetainedIndex {
    pub(crate) fn is_expecting(&self) -> bool {
        !self.in_flight.is_empty()
    }
}

const LOG: TopicId = TopicId::from_u128(1);

fn topic(name: &str) -> Bytes {
    Bytes::copy_from_slice(name.as_bytes())
}

/// A record of `_retained` in a frame of its own.
fn apply(index: &mut RetainedIndex, name: &str, offset: i64, is_message: bool) {
    let found = Found {
        topic: topic(name),
        offset,
        is_message,
        qos: QoS::AtLeastOnce,
        ..Found::default()
    };
    index.apply(&found, offset as u64 + 1);
    index.pass(offset as u64 + 1, 0);
}

fn index(records: &[(&str, bool)]) -> RetainedIndex {
    let mut index = RetainedIndex::default();
    index.follow(LOG);
    for (offset, (name, is_message)) in records.iter().enumerate() {
        apply(&mut index, name, offset as i64, *is_message);
    }
    index
}

/// An append with a retained publish is about to be submitted.
fn expect(index: &mut RetainedIndex, name: &str) -> OrderGuard {
    let mut append = OrderGuard::new(&Arc::<TopicOrder>::default(), 0);
    index.expect(&topic(name), append.number());
    append
}

/// The same at QoS 0, which is delivered at once.
fn make_visible(index: &mut RetainedIndex, name: &str, payload: &'static str) -> OrderGuard {
    let mut append = expect(index, name);
    let publish = Publish {
        topic: topic(name),
        payload: payload.into(),
        ..Default::default()
    };
    let client_id = Bytes::new();
    let message = Arc::new(Message {
        publish,
        client_id,
        ..Message::default()
    });
    index.make_visible(index.frame, &message, append.number());
    append
}

/// Its record was committed: the last one of an append with this number.
fn land(index: &mut RetainedIndex, name: &str, offset: i64, mut append: OrderGuard, number: u64) {
    append.submitted(number);
    let found = Found {
        topic: topic(name),
        offset,
        is_message: true,
        qos: QoS::AtMostOnce,
        ..Found::default()
    };
    index.apply(&found, offset as u64 + 1);
    index.pass(offset as u64 + 1, number);
}

const NO_LIMITS: PageLimits = PageLimits {
    count_max: usize::MAX,
    topic_bytes_max: usize::MAX,
    scanned_max: usize::MAX,
};

fn all(index: &RetainedIndex, filter: &str) -> Vec<(Bytes, Source)> {
    let page = index.page(filter.as_bytes(), Moment::MAX, None, &NO_LIMITS);
    assert_eq!(page.rest_after, None);
    let found = page.found.into_iter();
    found
        .map(|(topic, offset)| {
            let source = index.find(&topic, Moment::MAX).unwrap();
            assert_eq!(source.offset(), offset);
            (topic, source)
        })
        .collect()
}

fn found(index: &RetainedIndex, filter: &str) -> Vec<String> {
    let found = all(index, filter).into_iter();
    found
        .map(|(topic, source)| format!("{} {source:?}", String::from_utf8_lossy(&topic)))
        .collect()
}

/// The number of corrections after a frame with these records of one topic. The one at QoS 0 has
/// been delivered before the frame.
fn corrections_after(records: &[(QoS, &'static str)]) -> usize {
    let mut index = index(&[]);
    let live = records.iter().find(|it| it.0 == QoS::AtMostOnce).unwrap();
    make_visible(&mut index, "lamp", live.1).submitted(1);
    let record = |(offset, &(qos, payload)): (i64, &(QoS, &'static str))| Found {
        topic: topic("lamp"),
        offset,
        is_message: !payload.is_empty(),
        qos,
        payload: payload.into(),
        ..Found::default()
    };
    let mut found: Vec<_> = (0..).zip(records).map(record).collect();
    index.apply_frame(1, Some((0, 1)), &mut found);
    index.due_corrections().len()
}

#[test]
fn only_a_message_that_has_overtaken_its_frame_needs_a_correction() {
    let (live, stored) = (QoS::AtMostOnce, QoS::AtLeastOnce);
    assert_eq!(corrections_after(&[(live, "on"), (stored, "off")]), 0);
    assert_eq!(corrections_after(&[(live, "on"), (stored, "")]), 0);
    let twice = [(live, "on"), (stored, "dim"), (stored, "off")];
    assert_eq!(corrections_after(&twice), 0);
    assert_eq!(corrections_after(&[(stored, "off"), (live, "on")]), 1);
    assert_eq!(corrections_after(&[(stored, "off"), (live, "")]), 1);
}

#[test]
fn the_newest_record_of_a_topic_counts() {
    let index = index(&[
        ("a", true),
        ("b", true),
        ("a", true),
        ("b", false),
        ("c/d", true),
    ]);
    assert_eq!(found(&index, "#"), ["a Logged(2)", "c/d Logged(4)"]);
    assert_eq!(index.message_count, 2);
}

#[test]
fn filters_find_their_topics() {
    let names = ["a", "a/b", "a/b/c", "ab", "$SYS/x", "b"];
    let index = index(&names.map(|name| (name, true)));
    let topics = |filter: &str| -> Vec<String> {
        let found = all(&index, filter).into_iter();
        found
            .map(|(topic, _)| String::from_utf8_lossy(&topic).into_owned())
            .collect()
    };
    assert_eq!(topics("a/#"), ["a", "a/b", "a/b/c"]);
    assert_eq!(topics("+/b"), ["a/b"]);
    assert_eq!(topics("#"), ["a", "a/b", "a/b/c", "ab", "b"]);
    assert_eq!(topics("$SYS/#"), ["$SYS/x"]);
    assert_eq!(topics("a"), ["a"]);
}

#[test]
fn qos_0_is_seen_before_it_is_in_the_log_and_qos_1_is_not() {
    let mut index = index(&[]);
    let qos_1 = expect(&mut index, "a");
    assert_eq!(found(&index, "a"), [""; 0]);
    let qos_0 = make_visible(&mut index, "a", "x");
    assert!(found(&index, "a")[0].contains("Memory"));
    land(&mut index, "a", 7, qos_1, 1);
    assert!(found(&index, "a")[0].contains("Memory"));
    land(&mut index, "a", 8, qos_0, 2);
    assert_eq!(found(&index, "a"), ["a Logged(8)"]);
}

#[test]
fn a_refused_publish_leaves_what_was_there() {
    let mut index = index(&[("a", true)]);
    let given_up = make_visible(&mut index, "a", "");
    assert_eq!(found(&index, "a"), [""; 0]);
    drop(given_up);
    assert_eq!(found(&index, "a"), ["a Logged(0)"]);
    let mut refused = make_visible(&mut index, "new", "x");
    refused.submitted(7);
    refused.refused();
    assert_eq!(all(&index, "new"), []);
    index.pass(9, 6);
    assert_eq!(index.entries.len(), 1);
    assert!(index.in_flight.is_empty());
}

/// Its own room was not counted, and a burst of new topics passed the limit.
#[test]
fn a_publish_in_flight_has_its_room() {
    let mut index = index(&[("a", true)]);
    let room = index.bytes + bytes_of(&topic("b"));
    assert!(index.has_capacity(&topic("b"), room));
    let in_flight = expect(&mut index, "b");
    assert!(!index.has_capacity(&topic("c"), room));
    drop(in_flight);
    index.pass(9, 0);
    assert!(index.has_capacity(&topic("c"), room));
}

#[test]
fn an_older_record_that_comes_late_does_not_bring_a_cleared_topic_back() {
    let mut index = index(&[]);
    index.set_missing(vec![Range { start: 5, end: 6 }]);
    apply(&mut index, "a", 6, false);
    apply(&mut index, "a", 5, true);
    assert_eq!(all(&index, "a"), []);
    index.set_missing(Vec::new());
    assert!(index.entries.is_empty());
    assert_eq!((index.message_count, index.bytes), (0, 0));
}

#[test]
fn a_subscription_gets_each_message_retained_or_live_though_the_dispatcher_is_behind() {
    let mut index = index(&[("a", true)]);
    // Frame 2 is committed, and the dispatcher has yet to come to it.
    let [before, between, later] = [1, 2, 3].map(|committed| index.now(committed));
    apply(&mut index, "a", 1, true);
    let from_index = [before, between, later].map(|moment| index.find(b"a", moment).is_some());
    let live = [before, between, later].map(|moment| moment.frame < 2);
    assert_eq!(
        (from_index, live),
        ([false, true, true], [true, false, false])
    );
}

#[test]
fn one_at_qos_0_is_retained_for_who_comes_after_it_also_once_it_is_in_the_log() {
    let mut index = index(&[]);
    let before = index.now(0);
    let append = make_visible(&mut index, "a", "x");
    let after = index.now(0);
    let seen_by =
        |index: &RetainedIndex| [before, after].map(|moment| index.find(b"a", moment).is_some());
    assert_eq!(seen_by(&index), [false, true]);
    land(&mut index, "a", 0, append, 1);
    assert_eq!(found(&index, "a"), ["a Logged(0)"]);
    assert_eq!(seen_by(&index), [false, true]);
}

#[test]
fn pages_are_as_large_as_asked_for_and_miss_nothing() {
    let names = ["a", "a/b", "a/c", "b", "c"];
    let index = index(&names.map(|name| (name, true)));
    let limits = [
        PageLimits {
            count_max: 3,
            ..NO_LIMITS
        },
        PageLimits {
            topic_bytes_max: 5,
            ..NO_LIMITS
        },
        PageLimits {
            scanned_max: 3,
            ..NO_LIMITS
        },
    ];
    for limits in &limits {
        let (mut topics, mut after) = (Vec::new(), None);
        for size in [3, 2] {
            let page = index.page(b"#", Moment::MAX, after.as_ref(), limits);
            assert_eq!(page.found.len(), size);
            topics.extend(page.found.into_iter().map(|(topic, _)| topic));
            after = page.rest_after;
        }
        assert_eq!((topics, after), (names.map(Bytes::from).to_vec(), None));
    }
    let nothing = index.page(b"+/none", Moment::MAX, None, &limits[2]);
    assert_eq!(nothing.found, []);
    // The third topic.
    assert_eq!(nothing.rest_after.as_deref(), Some(&b"a/c"[..]));
}

/// Offsets of another topic are smaller than those that were known, and its records newer.
#[test]
fn another_topic_begins_without_what_was_in_the_one_before() {
    let mut index = index(&[("a", true), ("b", true), ("b", true)]);
    index.follow(TopicId::from_u128(2));
    assert_eq!((index.message_count, found(&index, "#").len()), (0, 0));
    apply(&mut index, "a", 0, true);
    assert_eq!(found(&index, "#"), ["a Logged(0)"]);
    assert_eq!(index.message_count, 1);
}

/// A message of the time 0 that expires after a second.
fn apply_expiring(index: &mut RetainedIndex, name: &str, offset: i64) {
    let (topic, expiry_s) = (topic(name), Some(1));
    let found = Found {
        topic,
        offset,
        is_message: true,
        expiry_s,
        ..Found::default()
    };
    index.apply(&found, 0);
}

#[test]
fn expired_messages_go_unless_they_are_being_replaced_or_were_stamped_by_a_wrong_clock() {
    let mut index = index(&[("for ever", true)]);
    for (offset, name) in (1..).zip(["expired", "replaced", "being replaced", "corrected"]) {
        apply_expiring(&mut index, name, offset);
    }
    apply(&mut index, "replaced", 5, true);
    let _in_flight = expect(&mut index, "being replaced");
    let corrected = |offset, ms| if offset == 4 { ms + 9000 } else { ms };
    assert_eq!(index.expire(999, corrected, usize::MAX), []);
    assert_eq!(
        index.expire(1000, corrected, usize::MAX),
        [b"expired"[..].into()]
    );
    assert_eq!(
        index.expire(10_000, corrected, usize::MAX),
        [b"corrected"[..].into()]
    );
    let bytes = index.entries.keys().map(|topic| bytes_of(topic)).sum();
    assert_eq!((index.message_count, index.bytes), (3, bytes));
}

#[test]
fn a_start_remembers_no_cleared_topic_before_which_nothing_is_missing() {
    let mut index = index(&[]);
    index.set_missing(vec![Range { start: 0, end: 100 }]);
    index.pass_missing(10);
    apply(&mut index, "a", 8, true);
    apply(&mut index, "a", 9, false);
    assert_eq!(index.bytes, 0);
}

fn apply_stamped(index: &mut RetainedIndex, offset: i64, is_message: bool, stamp: (i64, u16)) {
    let (site_ms, gateway) = stamp;
    let found = Found {
        topic: topic("valve"),
        offset,
        is_message,
        date: RecordDate {
            stamp: Stamp { site_ms, gateway },
            frame: None,
        },
        ..Found::default()
    };
    index.apply(&found, 0);
}

#[test]
fn a_message_from_a_spool_does_not_replace_a_newer_one() {
    let newest = |index: &RetainedIndex| index.newest(b"valve").map(|(offset, ..)| offset);
    let records = [(0, (9000, 1)), (1, (4000, 2))];
    for (is_message, order) in [(true, [0, 1]), (true, [1, 0]), (false, [0, 1])] {
        let mut index = index(&[]);
        index.keeps_cleared = true;
        for (offset, stamp) in order.map(|at| records[at]) {
            apply_stamped(&mut index, offset, is_message || offset == 1, stamp);
        }
        assert_eq!((newest(&index), index.superseded.len()), (Some(0), 1));
        assert_eq!(index.message_count, usize::from(is_message));
        // The leader writes it again, but a new message was faster.
        apply_stamped(&mut index, 2, true, (9001, 1));
        apply_stamped(&mut index, 3, is_message, (9000, 0));
        assert_eq!((newest(&index), index.superseded.len()), (Some(2), 1));
        apply_stamped(&mut index, 4, true, (9001, 0));
        assert_eq!((newest(&index), index.superseded.len()), (Some(4), 0));
    }
}

#[test]
fn the_messages_of_one_gateway_keep_their_order_over_a_restart() {
    let mut index = index(&[]);
    apply_stamped(&mut index, 0, true, (9000, 2));
    apply_stamped(&mut index, 1, true, (4000, 2));
    apply_stamped(&mut index, 2, true, (5000, 1));
    assert_eq!(index.newest(b"valve").unwrap().0, 1);
}

/// An index whose only value was dispatched from the spool while the log was committed up to
/// `committed`, and is in the frame 130.
fn logged_from_the_spool(committed: u64) -> RetainedIndex {
    let mut index = index(&[]);
    let found = [Found {
        topic: topic("status"),
        qos: QoS::AtLeastOnce,
        is_message: true,
        ..Found::default()
    }];
    index.apply_spooled(7, &found, committed);
    index.apply(&found[0], 130);
    index.log_spooled(7, &found);
    index
}

#[test]
fn a_value_from_the_spool_is_retained_for_whoever_starts_after_its_frame() {
    for committed in [130, 131] {
        let index = logged_from_the_spool(committed);
        let is_retained = |frame| index.find(b"status", Moment::after(frame)).is_some();
        assert_eq!([129, 130].map(is_retained), [false, true], "{committed}");
    }
}

#[test]
fn a_skipped_frame_brings_a_value_that_left_the_spool_after_the_subscription() {
    for committed in [119, 129, 130, 131] {
        let index = logged_from_the_spool(committed);
        let is_sent = |start| index.find_change(b"status", (119, start)).is_some();
        assert!(is_sent(Moment::after(130)), "{committed}");
        // The first subscription gets it from the log, and the second has had it as retained.
        assert!(!is_sent(Moment::after(129)), "{committed}");
        assert!(!is_sent(index.now(130)), "{committed}");
    }
}
