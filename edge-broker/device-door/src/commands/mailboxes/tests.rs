//! Commands in boxes: each once, in order, whatever the state forgot.

use edge_site::{RecordBatch, Unpacked};
use kafka_wire::{BatchBuilder, Compression, Header, Record};

use super::*;

const SET: &str = "dev/a/set";

/// Messages on a topic, whose payloads are their numbers; all of one frame.
fn messages(topic: &str, sender: &str, numbers: std::ops::Range<i64>) -> RecordBatch {
    let header = |name: &str, value: &str| Header {
        key: name.to_owned().into(),
        value: Some(value.to_owned().into()),
    };
    let mut builder = BatchBuilder::new(Compression::None);
    for number in numbers.clone() {
        builder.push(&Record {
            value: Some(number.to_string().into()),
            headers: vec![
                header("mqtt.topic", topic),
                header("mqtt.client_id", sender),
            ],
            ..Record::default()
        });
    }
    builder.build(numbers.start, 0)
}

fn put(boxes: &mut Mailboxes, frame: u64, batch: &RecordBatch) {
    for (offset, record) in Unpacked::new(batch, 0).records() {
        let start = LogPosition::start_of(frame);
        let view = View::of_own(record.unwrap());
        let message = Message::of(&view).unwrap();
        boxes.put(LogPosition { offset, ..start }, &message);
    }
}

fn session(filters: &[&str], done: u32) -> Session {
    Session {
        filters: filters.iter().map(|&filter| filter.into()).collect(),
        done,
        place: None,
    }
}

fn boxes(done: u32) -> Mailboxes {
    let mut boxes = Mailboxes::from(0, &Arc::new(Gauge::new(0)));
    let session = session(&[SET, "dev/a/#"], done);
    boxes.open("a", session, LogPosition::start_of(1), Vec::new());
    boxes
}

fn waiting(boxes: &mut Mailboxes) -> Vec<String> {
    let waiting = boxes.of("a").unwrap().waiting.iter();
    let texts = waiting.map(|command| String::from_utf8(command.payload.clone()).unwrap());
    texts.collect()
}

#[test]
fn a_new_filter_gets_nothing_from_before_it_while_older_commands_wait() {
    let mut boxes = boxes(0);
    let session = session(&[SET, "all"], 0);
    let starts = boxes.starts_of("a", &session.filters, 2);
    boxes.open("a", session, LogPosition::start_of(1), starts);
    put(&mut boxes, 1, &messages(SET, "b", 1..2));
    put(&mut boxes, 2, &messages("all", "b", 2..3));
    put(&mut boxes, 3, &messages("all", "b", 3..4));
    assert_eq!(waiting(&mut boxes), ["1", "3"]);
}

#[test]
fn a_message_comes_once_and_never_from_the_device_itself() {
    let mut boxes = boxes(0);
    put(&mut boxes, 1, &messages(SET, "b", 0..2));
    put(&mut boxes, 2, &messages(SET, "a", 0..2));
    put(&mut boxes, 3, &messages("dev/b/set", "b", 0..2));
    put(&mut boxes, 4, &messages("dev/a/x", "b", 5..6));
    assert_eq!(waiting(&mut boxes), ["0", "1", "5"]);
}

/// Two gateways of a site crash in a row, each just before the state learned of a command.
#[test]
fn commands_that_the_state_forgot_are_not_given_again() {
    let mut late = boxes(5);
    put(&mut late, 1, &messages(SET, "b", 6..7));
    late.resume("a", 7, History::Shared);
    put(&mut late, 2, &messages(SET, "b", 7..9));
    assert_eq!(waiting(&mut late), ["8"]);
    assert!(late.of("a").unwrap().is_waiting());

    let mut foreign = boxes(5);
    put(&mut foreign, 1, &messages(SET, "b", 6..8));
    foreign.resume("a", 700, History::Shared);
    assert_eq!(waiting(&mut foreign), ["6", "7"]);
}

/// The device had one command that waits in the backup, and more that came after the backup.
#[test]
fn skips_are_pending_while_their_commands_have_yet_to_be_read() {
    let behind = |history| {
        let mut boxes = boxes(0);
        boxes.note_scanned(5, false);
        boxes.open("a", session(&[SET], 0), LogPosition::start_of(3), vec![]);
        boxes.resume("a", 2, history);
        boxes.pending_skips("a")
    };
    assert_eq!(behind(History::Shared), 2);
    assert_eq!(behind(History::Missed(2)), 0);
    // There is nothing to read, so the next command is a new one for another gateway.
    let mut boxes = boxes(0);
    boxes.resume("a", 2, History::Shared);
    assert_eq!(boxes.pending_skips("a"), 0);
}

#[test]
fn after_a_restore_no_new_command_is_taken_for_one_that_was_carried_out() {
    for (received, is_new_one_read) in [(8, true), (8, false), (700, true)] {
        let mut boxes = boxes(5);
        put(&mut boxes, 1, &messages(SET, "b", 6..7));
        if is_new_one_read {
            put(&mut boxes, 2, &messages(SET, "b", 20..21));
        }
        boxes.resume("a", received, History::Jumped(1));
        put(&mut boxes, 2, &messages(SET, "b", 20..22));
        assert_eq!(waiting(&mut boxes), ["20", "21"]);
    }
}

/// The gateway started with frame 1 in its log.
#[test]
fn a_single_gateway_skips_only_one_command_that_it_can_have_sent() {
    for (frame, offered_frame, received, expected) in [
        (1, 0, 6, &["7"][..]),
        (2, 2, 6, &["7"]),
        (2, 0, 6, &["6", "7"]),
        (1, 0, 7, &["6", "7"]),
    ] {
        let mut boxes = boxes(5);
        boxes.started_after = 1;
        put(&mut boxes, frame, &messages(SET, "b", 6..8));
        boxes.of("a").unwrap().offered_frame = offered_frame;
        boxes.resume("a", received, History::Alone);
        assert_eq!(waiting(&mut boxes), expected);
    }
}

#[test]
fn what_finds_no_room_is_read_again() {
    let mut boxes = boxes(0);
    put(&mut boxes, 1, &messages(SET, "b", 0..40));
    let one = boxes.of("a").unwrap();
    assert_eq!(one.waiting.len(), WAITING_MAX);
    assert_eq!(one.resume_from.unwrap().offset, WAITING_MAX as i64);
}

/// A firmware update: the device carried out a command, and comes back with one more filter before
/// the gateway read that command again.
#[test]
fn a_command_that_was_carried_out_is_not_given_to_a_device_with_other_filters() {
    let mut boxes = boxes(5);
    boxes.resume("a", 6, History::Shared);
    boxes.open(
        "a",
        session(&[SET, "all"], 6),
        LogPosition::start_of(1),
        Vec::new(),
    );
    put(&mut boxes, 1, &messages(SET, "b", 6..8));
    assert_eq!(waiting(&mut boxes), ["7"]);
}

#[test]
fn what_waits_for_many_devices_takes_no_more_memory_than_is_set() {
    let mut boxes = Mailboxes::from(0, &Arc::new(Gauge::new(0)));
    let names: Vec<String> = (0..BYTES_MAX / 1000).map(|n| n.to_string()).collect();
    for name in &names {
        boxes.open(
            name,
            session(&["all"], 0),
            LogPosition::start_of(1),
            Vec::new(),
        );
    }
    let record = Record {
        value: Some(vec![0; 2000].into()),
        headers: vec![Header {
            key: "mqtt.topic".to_owned().into(),
            value: Some("all".to_owned().into()),
        }],
        ..Record::default()
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&record);
    let batch = builder.build(0, 0);
    put(&mut boxes, 1, &batch);
    assert!(boxes.held.bytes() <= BYTES_MAX && boxes.held.bytes() > BYTES_MAX / 2);

    // One that is connected gets it all the same.
    let without = |one: &&mut Mailbox| one.waiting.is_empty();
    let name = boxes.iter().find(without).unwrap().name.clone();
    let unpacked = Unpacked::new(&batch, 0);
    let (_, record) = unpacked.records().next().unwrap();
    let view = View::of_own(record.unwrap());
    let message = Message::of(&view).unwrap();
    assert!(boxes.put_for(&name, LogPosition::start_of(1), &message));
    assert_eq!(boxes.of(&name).unwrap().waiting.len(), 1);
    names.iter().for_each(|name| drop(boxes.close(name)));
    assert_eq!(boxes.held.bytes(), 0);
}

/// After a start the log is looked through again. A device that comes with other filters meanwhile
/// must not miss what is still to be found.
#[test]
fn what_nobody_looked_at_yet_may_wait_for_a_device() {
    let mut boxes = boxes(5);
    let first = |boxes: &mut Mailboxes| boxes.known("a").unwrap().1;
    assert_eq!(first(&mut boxes), LogPosition::start_of(1));
    boxes.scanned_to = 4;
    assert_eq!(first(&mut boxes), LogPosition::start_of(4));
    put(&mut boxes, 4, &messages(SET, "b", 0..2));
    boxes.scanned_to = 5;
    assert_eq!(first(&mut boxes), LogPosition::start_of(4));
    assert!(boxes.known("b").is_none());
}

#[test]
fn a_mailbox_that_opens_between_the_pieces_of_a_frame_reads_that_frame_by_itself() {
    let mut boxes = boxes(0);
    put(&mut boxes, 5, &messages(SET, "job", 0..2));
    boxes.note_scanned(5, true);
    let (session, from) = boxes.known("a").unwrap();
    boxes.open("a", session, from, Vec::new());
    put(&mut boxes, 5, &messages(SET, "job", 2..4));
    assert_eq!(
        boxes.of("a").unwrap().first(),
        Some(LogPosition::start_of(5))
    );
    assert_eq!((boxes.scanned_to, boxes.first_unscanned()), (5, 6));
}
