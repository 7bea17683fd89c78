//! Pending repeats, and what a search makes of them.

use edge_site::{LogPosition, Recency};

use super::search::{Candidate, Search};
use super::*;
use crate::codec::packet::QoS;

const A: u64 = 1;
const B: u64 = 2;

fn digest(text: &str) -> Digest {
    Digest::of(text.as_bytes())
}

/// A message that gateway B has accepted at the time of its frame, which is 10 times the index.
fn timely(frame: u64, payload: &str) -> Candidate {
    Candidate {
        position: LogPosition::start_of(frame),
        payload: digest(payload),
        qos: QoS::AtLeastOnce,
        is_retained: false,
        recency: Recency {
            site_ms: frame as i64 * 10,
            gateway: B,
            is_late: false,
        },
        proposal: 0,
        was_spooled_here: false,
        logged_ms: frame as i64 * 10,
    }
}

/// A message of proposal 17 from the spool of gateway A.
fn late(frame: u64, payload: &str, accepted_ms: i64) -> Candidate {
    Candidate {
        recency: Recency {
            site_ms: accepted_ms,
            gateway: A,
            is_late: true,
        },
        proposal: 17,
        was_spooled_here: true,
        ..timely(frame, payload)
    }
}

fn cause(frame: u64) -> Cause {
    Cause {
        frame,
        frames: 1..=frame,
        is_in_log: true,
        is_after_separation: true,
    }
}

/// The frame of the message that the only pending repeat is owed.
fn owed_frame(repeats: &PendingRepeats, log: &[Candidate]) -> Option<u64> {
    let (_, repeat) = repeats.open().next().unwrap();
    let mut search = Search::new(digest("gate"), repeat.clone());
    log.iter()
        .for_each(|it| search.handle_message(*it, || true));
    search.owed().map(|at| at.frame)
}

fn after_late(payload: &str) -> PendingRepeats {
    let mut repeats = PendingRepeats::default();
    repeats.handle_late(digest("gate"), digest(payload), cause(9));
    repeats
}

fn early(unsure_from: u64, sure_from: u64, sure_after_ms: i64) -> EarlyDelivery {
    let messages = EarlyMessages::Spooled {
        gateway: A,
        proposals: 17..=17,
    };
    EarlyDelivery {
        messages,
        unsure_from,
        sure_from,
        sure_after_ms,
        receipt_in: None,
        may_be_replaced: false,
    }
}

fn after_skipped(unsure_from: u64, sure_from: u64, sure_after_ms: i64) -> PendingRepeats {
    after(early(unsure_from, sure_from, sure_after_ms))
}

fn after(early: EarlyDelivery) -> PendingRepeats {
    let mut repeats = PendingRepeats::default();
    repeats.handle_skipped(digest("gate"), early, cause(9));
    repeats
}

fn resent(frames: RangeInclusive<u64>, connected_ms: i64) -> Resent {
    Resent {
        frames,
        gateways: vec![A],
        connected_ms,
        noted_in: 20,
        wills: Default::default(),
    }
}

fn after_resent(resent: Resent, sure_from: u64) -> PendingRepeats {
    let mut repeats = PendingRepeats::default();
    repeats.handle_resent(resent, sure_from);
    repeats.handle_resent_topics(20, HashMap::from([(digest("gate"), 1)]), None, 20);
    repeats
}

#[test]
fn after_a_late_message_the_one_that_was_accepted_last_is_owed() {
    let close = timely(5, "CLOSE");
    let repeats = after_late("OPEN");
    assert_eq!(owed_frame(&repeats, &[close, late(9, "OPEN", 49)]), Some(5));
    assert_eq!(owed_frame(&repeats, &[close, late(9, "OPEN", 51)]), None);
    let same = [timely(5, "OPEN"), late(9, "OPEN", 49)];
    assert_eq!(owed_frame(&repeats, &same), None);
}

#[test]
fn a_slow_commit_repeats_only_a_retained_message_and_a_separation_no_command_at_qos_2() {
    use QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
    for qos in [AtMostOnce, AtLeastOnce, ExactlyOnce] {
        let owed = |is_after_separation, is_retained| {
            let mut repeats = PendingRepeats::default();
            let cause = Cause {
                is_after_separation,
                ..cause(9)
            };
            repeats.handle_late(digest("gate"), digest("OPEN"), cause);
            let close = Candidate {
                qos,
                is_retained,
                ..timely(5, "CLOSE")
            };
            owed_frame(&repeats, &[close, late(9, "OPEN", 49)]).is_some()
        };
        assert!(owed(false, true) && owed(true, true) && !owed(false, false));
        assert_eq!(owed(true, false), qos == AtLeastOnce);
    }
}

#[test]
fn the_messages_of_one_gateway_keep_their_order_whatever_its_clock_says() {
    let log = [late(8, "CLOSE", 70), late(9, "OPEN", 30)];
    assert_eq!(owed_frame(&after_late("OPEN"), &log), None);
}

#[test]
fn a_message_from_the_spool_is_followed_by_a_newer_one_only_if_that_may_have_come_first() {
    let log = [timely(5, "CLOSE"), late(9, "OPEN", 30)];
    assert_eq!(owed_frame(&after_skipped(3, 5, i64::MAX), &log), None);
    assert_eq!(owed_frame(&after_skipped(3, 9, 49), &log), None);
    assert_eq!(owed_frame(&after_skipped(3, 9, 50), &log), Some(5));
    assert_eq!(owed_frame(&after_skipped(6, 6, 50), &log), Some(5));
}

#[test]
fn a_message_from_the_spool_comes_again_only_if_an_older_one_may_have_followed_it() {
    let log = [timely(5, "OPEN"), late(9, "CLOSE", 70)];
    assert_eq!(owed_frame(&after_skipped(3, 3, i64::MAX), &log), Some(9));
    assert_eq!(owed_frame(&after_skipped(3, 9, i64::MAX), &log), Some(9));
    assert_eq!(owed_frame(&after_skipped(6, 6, i64::MAX), &log), None);
}

#[test]
fn a_message_that_came_ahead_of_its_receipt_or_was_never_spooled_may_have_been_the_last() {
    let with_receipt = |frame| EarlyDelivery {
        receipt_in: Some(frame),
        ..early(3, 9, i64::MAX)
    };
    let mut log = [late(8, "OPEN", 30), late(9, "CLOSE", 40)];
    assert_eq!(owed_frame(&after(with_receipt(8)), &log), None);
    assert_eq!(owed_frame(&after(with_receipt(9)), &log), Some(9));
    let resent_first = [timely(5, "OPEN"), late(9, "CLOSE", 70)];
    assert_eq!(owed_frame(&after(with_receipt(12)), &resent_first), Some(9));
    assert_eq!(owed_frame(&after_skipped(3, 9, i64::MAX), &log), None);
    log[0].was_spooled_here = false;
    assert_eq!(owed_frame(&after_skipped(3, 9, i64::MAX), &log), Some(9));
}

#[test]
fn a_message_at_qos_0_has_come_in_its_place_among_those_from_the_spool() {
    let mut log = [late(8, "OPEN", 30), late(9, "CLOSE", 40)];
    log[0].was_spooled_here = false;
    log[0].qos = QoS::AtMostOnce;
    assert_eq!(owed_frame(&after_skipped(3, 3, i64::MAX), &log), None);
}

#[test]
fn after_two_early_deliveries_the_newest_is_always_owed() {
    let log = [timely(5, "OPEN"), late(9, "CLOSE", 70)];
    let mut repeats = after_skipped(6, 6, i64::MAX);
    repeats.handle_resent(resent(5..=5, 0), 6);
    repeats.handle_resent_topics(20, HashMap::from([(digest("gate"), 1)]), None, 20);
    assert_eq!(owed_frame(&repeats, &log), Some(9));
    assert_eq!(
        (repeats.poll_corrected(), repeats.first_frame()),
        (None, Some(9))
    );
}

#[test]
fn a_will_from_a_spool_is_followed_by_the_newest_message_if_the_log_lacks_it() {
    let mut resent = resent(5..=5, 95);
    resent.wills.insert(digest("gate").0, digest("offline").0);
    let repeats = after_resent(resent, 21);
    assert_eq!(owed_frame(&repeats, &[timely(6, "online")]), Some(6));
    let with_will = [timely(6, "online"), timely(9, "offline")];
    assert_eq!(owed_frame(&repeats, &with_will), None);
}

#[test]
fn after_resent_messages_the_newest_is_owed_unless_it_has_come_since() {
    let log = [timely(3, "OPEN"), timely(5, "CLOSE")];
    assert_eq!(
        owed_frame(&after_resent(resent(3..=3, 60), 9), &log),
        Some(5)
    );
    assert_eq!(owed_frame(&after_resent(resent(3..=3, 49), 9), &log), None);
    assert_eq!(owed_frame(&after_resent(resent(3..=3, 60), 5), &log), None);
    // The client may have left between the two.
    assert_eq!(
        owed_frame(&after_resent(resent(3..=5, 60), 9), &log),
        Some(5)
    );
    assert_eq!(owed_frame(&after_resent(resent(5..=5, 60), 9), &log), None);
}

#[test]
fn resent_messages_are_corrected_when_their_last_repeat_is_settled() {
    let mut repeats = after_resent(resent(3..=3, 60), 9);
    assert_eq!(
        (repeats.poll_corrected(), repeats.first_frame()),
        (None, None)
    );
    repeats.handle_in_order(digest("gate"), Some(21));
    assert_eq!(repeats.poll_corrected(), Some(20));
    assert!(repeats.is_empty());
}

#[test]
fn a_later_message_ends_a_pending_repeat_and_a_retransmission_does_not() {
    let mut repeats = after_late("OPEN");
    repeats.handle_in_order(digest("gate"), Some(8));
    repeats.handle_in_order(digest("door"), None);
    repeats.advance();
    assert_eq!(repeats.first_frame(), Some(9));
    repeats.handle_in_order(digest("gate"), Some(10));
    repeats.advance();
    assert_eq!((repeats.first_frame(), repeats.is_empty()), (None, true));
}

#[test]
fn an_answer_counts_only_when_it_is_acknowledged_and_nothing_came_after_it() {
    let (mut repeats, gate) = (after_late("OPEN"), digest("gate"));
    let first = repeats.version();
    repeats.handle_answered(gate);
    assert_eq!(repeats.open().count(), 0);
    repeats.handle_disconnect();
    assert_eq!(repeats.open().count(), 1);
    repeats.handle_late(gate, digest("STOP"), cause(10));
    repeats.handle_settled(gate, first);
    assert!(!repeats.is_empty());
    repeats.handle_settled(gate, repeats.version());
    assert!(repeats.is_empty());
}
