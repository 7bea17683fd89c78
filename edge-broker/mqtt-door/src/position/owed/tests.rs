//! Doubts, and what a search makes of them.

use edge_site::LogPosition;

use super::*;
use crate::position::newest::{Candidate, Search};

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
        gateway: B,
        proposal: 0,
        was_spooled_here: false,
        was_live: false,
        logged_ms: frame as i64 * 10,
        late_ms: None,
    }
}

/// A message of proposal 17 from the spool of gateway A.
fn late(frame: u64, payload: &str, accepted_ms: i64) -> Candidate {
    Candidate {
        gateway: A,
        proposal: 17,
        was_spooled_here: true,
        late_ms: Some(accepted_ms),
        ..timely(frame, payload)
    }
}

fn cause(frame: u64) -> Cause {
    Cause {
        frame,
        frames: 1..=frame,
        is_in_log: true,
    }
}

/// The frame of the message that the only doubt is owed.
fn owed_frame(owed: &Owed, log: &[Candidate]) -> Option<u64> {
    let (_, doubt) = owed.open().next().unwrap();
    let mut search = Search::new(digest("gate"), doubt.clone());
    log.iter()
        .for_each(|it| search.handle_message(*it, || true));
    search.owed().map(|at| at.frame)
}

fn after_late(payload: &str) -> Owed {
    let mut owed = Owed::default();
    owed.handle_late(digest("gate"), digest(payload), cause(9));
    owed
}

fn detour(unsure_from: u64, sure_from: u64, sure_after_ms: i64) -> Detour {
    let strays = Strays::Spooled {
        gateway: A,
        proposals: 17..=17,
    };
    Detour {
        strays,
        unsure_from,
        sure_from,
        sure_after_ms,
        receipt_in: None,
        may_be_replaced: false,
    }
}

fn after_skipped(unsure_from: u64, sure_from: u64, sure_after_ms: i64) -> Owed {
    after(detour(unsure_from, sure_from, sure_after_ms))
}

fn after(detour: Detour) -> Owed {
    let mut owed = Owed::default();
    owed.handle_skipped(digest("gate"), detour, cause(9));
    owed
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

fn after_resent(resent: Resent, sure_from: u64) -> Owed {
    let mut owed = Owed::default();
    owed.handle_resent(resent, sure_from);
    owed.handle_resent_topics(20, HashMap::from([(digest("gate"), 1)]), None, 20);
    owed
}

#[test]
fn after_a_late_message_the_one_that_was_accepted_last_is_owed() {
    let close = timely(5, "CLOSE");
    let owed = after_late("OPEN");
    assert_eq!(owed_frame(&owed, &[close, late(9, "OPEN", 49)]), Some(5));
    assert_eq!(owed_frame(&owed, &[close, late(9, "OPEN", 51)]), None);
    let same = [timely(5, "OPEN"), late(9, "OPEN", 49)];
    assert_eq!(owed_frame(&owed, &same), None);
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
    let with_receipt = |frame| Detour {
        receipt_in: Some(frame),
        ..detour(3, 9, i64::MAX)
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
    log[0].was_live = true;
    assert_eq!(owed_frame(&after_skipped(3, 3, i64::MAX), &log), None);
}

#[test]
fn after_two_detours_the_newest_is_always_owed() {
    let log = [timely(5, "OPEN"), late(9, "CLOSE", 70)];
    let mut owed = after_skipped(6, 6, i64::MAX);
    owed.handle_resent(resent(5..=5, 0), 6);
    owed.handle_resent_topics(20, HashMap::from([(digest("gate"), 1)]), None, 20);
    assert_eq!(owed_frame(&owed, &log), Some(9));
    assert_eq!((owed.poll_corrected(), owed.first_frame()), (None, Some(9)));
}

#[test]
fn a_will_from_a_spool_is_followed_by_the_newest_message_if_the_log_lacks_it() {
    let mut resent = resent(5..=5, 95);
    resent.wills.insert(digest("gate").0, digest("offline").0);
    let owed = after_resent(resent, 21);
    assert_eq!(owed_frame(&owed, &[timely(6, "online")]), Some(6));
    let with_will = [timely(6, "online"), timely(9, "offline")];
    assert_eq!(owed_frame(&owed, &with_will), None);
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
fn resent_messages_are_corrected_when_their_last_doubt_is_settled() {
    let mut owed = after_resent(resent(3..=3, 60), 9);
    assert_eq!((owed.poll_corrected(), owed.first_frame()), (None, None));
    owed.handle_in_order(digest("gate"), Some(21));
    assert_eq!(owed.poll_corrected(), Some(20));
    assert!(owed.is_empty());
}

#[test]
fn a_later_message_ends_a_doubt_and_a_retransmission_does_not() {
    let mut owed = after_late("OPEN");
    owed.handle_in_order(digest("gate"), Some(8));
    owed.handle_in_order(digest("door"), None);
    owed.advance();
    assert_eq!(owed.first_frame(), Some(9));
    owed.handle_in_order(digest("gate"), Some(10));
    owed.advance();
    assert_eq!((owed.first_frame(), owed.is_empty()), (None, true));
}

#[test]
fn an_answer_counts_only_when_it_is_acknowledged_and_nothing_came_after_it() {
    let (mut owed, gate) = (after_late("OPEN"), digest("gate"));
    let first = owed.version();
    owed.handle_answered(gate);
    assert_eq!(owed.open().count(), 0);
    owed.handle_disconnect();
    assert_eq!(owed.open().count(), 1);
    owed.handle_late(gate, digest("STOP"), cause(10));
    owed.handle_settled(gate, first);
    assert!(!owed.is_empty());
    owed.handle_settled(gate, owed.version());
    assert!(owed.is_empty());
}
