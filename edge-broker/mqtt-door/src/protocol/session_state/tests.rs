//! Messages in flight: their packet ids, and the position in the log that they leave behind.

use std::collections::BTreeSet;

use edge_site::{LogPosition, TopicId, TopicPartition};

use super::outbox::{Receipt, Sending, packet_id};
use super::*;

/// A message of the first topic.
fn at(frame: u64, offset: i64) -> LogPosition {
    LogPosition {
        offset,
        ..LogPosition::start_of(frame)
    }
}

/// Offers a message at QoS 2.
fn offer(outbox: &mut Outbox, position: LogPosition) -> Sending {
    outbox.send(Some(position), QoS::ExactlyOnce, None)
}

fn send(outbox: &mut Outbox, position: Option<LogPosition>) -> u16 {
    match outbox.send(position, QoS::ExactlyOnce, None) {
        Sending::Now {
            pkid,
            is_resend: false,
        } => pkid,
        other => panic!("{other:?}"),
    }
}

#[test]
fn packet_ids_in_flight_are_not_given_again() {
    let mut outbox = Outbox::new(false);
    assert_eq!(send(&mut outbox, None), 1);
    let sent: Vec<u16> = (0..65_534).map(|_| send(&mut outbox, None)).collect();
    outbox.acknowledge(sent[0]);
    outbox.acknowledge(sent[9]);
    // 1 is in flight all the time.
    assert_eq!([0, 1].map(|_| send(&mut outbox, None)), [2, 11]);
}

#[test]
fn the_cursor_is_the_oldest_position_without_an_acknowledgement() {
    let mut outbox = Outbox::new(false);
    let frames = [Some(20), None, Some(20), Some(23)];
    let sent = frames.map(|frame| send(&mut outbox, frame.map(LogPosition::start_of)));
    let mut cursors = Vec::new();
    for pkid in [sent[2], sent[0], sent[1], sent[3]] {
        cursors.push(outbox.cursor().map(|position| position.frame));
        outbox.acknowledge(pkid);
    }
    assert_eq!(cursors, [Some(20), Some(20), Some(23), Some(23)]);
    assert_eq!((outbox.cursor(), outbox.in_flight()), (None, 0));
}

#[test]
fn a_persistent_session_sends_again_what_was_not_acknowledged_and_nothing_else() {
    let mut outbox = Outbox::new(true);
    let places = [at(5, 10), at(5, 11), at(6, 12)];
    let sent = places.map(|place| send(&mut outbox, Some(place)));
    outbox.acknowledge(sent[1]);
    outbox.park();
    outbox.resume();
    assert_eq!(outbox.released().count(), 0);
    let is_resend = places.map(|place| offer(&mut outbox, place));
    let now = |pkid| Sending::Now {
        pkid,
        is_resend: true,
    };
    assert_eq!(is_resend, [now(sent[0]), Sending::Never, now(sent[2])]);
    assert_eq!(outbox.in_flight(), 2);
}

#[test]
fn a_message_has_the_same_packet_id_after_a_power_cut() {
    let id = |place| send(&mut Outbox::new(true), Some(place));
    assert_eq!(id(at(5, 10)), id(at(5, 10)));
    let other = LogPosition {
        partition: TopicPartition {
            topic: TopicId::from_u128(3),
            partition: 0,
        },
        ..at(6, 7)
    };
    // Two topics, one id: the second message waits for the first.
    assert_eq!(id(other), id(at(5, 10)));
    let mut outbox = Outbox::new(true);
    let first = send(&mut outbox, Some(at(5, 10)));
    assert_eq!(offer(&mut outbox, other), Sending::Later);
    outbox.acknowledge(first);
    assert_eq!(send(&mut outbox, Some(other)), first);
}

#[test]
fn at_qos_2_a_message_is_released_once_the_log_says_that_the_client_has_it() {
    let mut outbox = Outbox::new(true);
    let pkid = send(&mut outbox, Some(at(5, 10)));
    assert_eq!(outbox.receive(pkid), Receipt::Note(at(5, 10)));
    assert_eq!(outbox.receive(pkid), Receipt::Wait);
    outbox.release(pkid);
    assert_eq!(outbox.receive(pkid), Receipt::Release);
    assert_eq!(outbox.receive(pkid + 1), Receipt::Unknown);
    // After a power cut the state knows the message, and the client gets its PUBREL.
    let mut outbox = Outbox::new(true);
    outbox.restore([at(5, 10)].into_iter(), [pkid].into_iter());
    outbox.resume();
    assert_eq!(outbox.released().collect::<Vec<_>>(), [pkid]);
    assert_eq!(offer(&mut outbox, at(5, 10)), Sending::Never);
    assert!(outbox.finish(pkid));
    assert_eq!(offer(&mut outbox, at(5, 10)), Sending::Never);
    assert_eq!(outbox.in_flight(), 0);
}

/// The PUBREL that follows a power cut released the second message, which then came twice.
#[test]
fn a_packet_id_is_free_once_the_log_knows_that_its_message_is_over() {
    let mut outbox = Outbox::new(true);
    let pkid = send(&mut outbox, Some(at(5, 10)));
    outbox.receive(pkid);
    outbox.release(pkid);
    let same_id = at(6, 10 + 97);
    assert!(outbox.finish(pkid));
    assert_eq!(offer(&mut outbox, same_id), Sending::Later);
    outbox.free(pkid);
    assert_eq!(send(&mut outbox, Some(same_id)), pkid);
}

/// A message that waited for its packet id was taken for one that the client has, and left out.
#[test]
fn a_message_that_waits_for_its_packet_id_is_sent_whatever_passes_it() {
    let mut outbox = Outbox::new(true);
    let pkid = send(&mut outbox, Some(at(5, 10)));
    let same_id = at(6, 10 + 97);
    assert_eq!(offer(&mut outbox, same_id), Sending::Later);
    assert!(outbox.pass(Some(at(7, 108))), "at QoS 0");
    assert_eq!(outbox.frames().collect::<Vec<_>>(), [5, 6]);
    outbox.acknowledge(pkid);
    assert_eq!(send(&mut outbox, Some(same_id)), pkid);
}

/// After a start an earlier message was sent, and a later one that the client had came again.
#[test]
fn a_message_at_qos_2_does_not_come_again_when_its_frame_is_read_twice() {
    let (first, second) = (at(5, 10), at(5, 11));
    let mut outbox = Outbox::new(true);
    outbox.restore([second].into_iter(), [].into_iter());
    for _ in 0..2 {
        assert!(matches!(offer(&mut outbox, first), Sending::Now { .. }));
        assert_eq!(offer(&mut outbox, second), Sending::Never);
        outbox.caught_up(u64::MAX, None);
        outbox.park();
    }
}

/// The client may have it under this packet id, and would take the next message for the same one.
#[test]
fn a_message_that_never_comes_again_is_released_before_its_packet_id_is_given_again() {
    let mut outbox = Outbox::new(true);
    let pkid = send(&mut outbox, Some(at(5, 10)));
    outbox.park();
    outbox.caught_up(u64::MAX, None);
    assert_eq!(outbox.cursor(), None);
    let same_id = at(6, 10 + 97);
    assert_eq!(offer(&mut outbox, same_id), Sending::After(pkid));
    assert!(outbox.finish(pkid));
    outbox.free(pkid);
    assert_eq!(send(&mut outbox, Some(same_id)), pkid);
}

/// Some clients say PUBREC again on their next connection. The answer let them forget the packet id
/// of a message that was then sent again.
#[test]
fn a_pubrec_for_a_message_that_is_still_looked_up_has_to_wait() {
    let mut outbox = Outbox::new(true);
    outbox.restore([].into_iter(), [].into_iter());
    assert_eq!(outbox.receive(7), Receipt::Wait);
    let pkid = send(&mut outbox, Some(at(5, 10)));
    outbox.park();
    assert_eq!(outbox.receive(pkid), Receipt::Note(at(5, 10)));
    assert_eq!(outbox.in_flight(), 1);
    outbox.caught_up(u64::MAX, None);
    assert_eq!(outbox.receive(7), Receipt::Unknown);
}

/// The dispatcher of a gateway that has missed frames waits before them, and offers them later.
#[test]
fn an_outbox_stays_behind_until_the_frames_from_before_its_connection_were_offered() {
    let mut outbox = Outbox::new(true);
    outbox.restore([at(9, 10)].into_iter(), [].into_iter());
    outbox.expect_offers_until(9);
    outbox.caught_up(9, None);
    assert_eq!(outbox.receive(7), Receipt::Wait);
    assert_eq!(offer(&mut outbox, at(9, 10)), Sending::Never);
    outbox.caught_up(10, None);
    assert_eq!(outbox.receive(7), Receipt::Unknown);
}

/// A PUBREL would let the client forget a message that the site sends again after the separation.
#[test]
fn an_unknown_pubrec_has_to_wait_while_the_claim_is_open() {
    let mut outbox = Outbox::new(true);
    outbox.set_on_hold(true);
    assert_eq!(outbox.receive(7), Receipt::Wait);
    outbox.set_on_hold(false);
    assert_eq!(outbox.receive(7), Receipt::Unknown);
}

#[test]
fn a_message_at_qos_1_takes_a_spare_id_from_a_skipped_one_and_keeps_it() {
    let mut outbox = Outbox::new(true);
    let offer =
        |outbox: &mut Outbox, offset| outbox.send(Some(at(5, offset)), QoS::AtLeastOnce, None);
    let sent = [10, 11].map(|offset| send(&mut outbox, Some(at(5, offset))));
    assert_eq!(offer(&mut outbox, 10 + 97), Sending::Later);
    outbox.acknowledge(sent[1]);
    let Sending::Now { pkid, .. } = offer(&mut outbox, 10 + 97) else {
        panic!("it still waits");
    };
    assert_ne!(pkid, sent[0]);
    outbox.park();
    let is_resend = [10, 10 + 97].map(|offset| offer(&mut outbox, offset));
    let now = |pkid| Sending::Now {
        pkid,
        is_resend: true,
    };
    assert_eq!(is_resend, [now(sent[0]), now(pkid)]);
}

#[test]
fn a_retained_message_never_waits_for_one_of_the_log() {
    let retained = |offset| packet_id(at(0, offset));
    let logged: BTreeSet<u16> = (0..1000).map(|offset| packet_id(at(1, offset))).collect();
    assert!((0..100_000).all(|offset| !logged.contains(&retained(offset))));
}

#[test]
fn a_session_without_a_future_needs_no_log_for_qos_2() {
    let mut outbox = Outbox::new(false);
    let pkid = send(&mut outbox, Some(at(5, 10)));
    assert_eq!(outbox.receive(pkid), Receipt::Release);
}
