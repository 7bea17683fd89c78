//! The default retention, which spares a backlog, and the forecast for any other one.

use super::*;
use crate::model::cursor::{CENTRAL, CursorConfig, CursorKind};
use crate::model::{Applied, Control, Level};

const EXPIRED: Option<LossCause> = Some(LossCause::Retention);
const HOUR: i64 = DAY / 24;

/// Topic 1 has the default retention, and topic 2 keeps all its records.
fn by_default(days: &[i64]) -> (State, Usage) {
    let (mut state, usage) = world(days);
    state.level = Level::NEWEST;
    config(&mut state, 1).given.clear();
    config(&mut state, 2).retention_ms = -1;
    config(&mut state, 2).when_full = TopicWhenFull::Refuse;
    (state, usage)
}

/// Central takes the records of topic 1 below an offset, so long before now.
fn deliver(state: &mut State, offset: i64, ago_ms: i64) {
    state.ages.note(100 + offset as u64, at(NOW - ago_ms), 0);
    let planned = Control::Planned {
        cursor: CENTRAL.into(),
        term: state.applied_term,
        marks: vec![(tp(1), offset)],
        plans: vec![],
    };
    state.apply_to_cursors(planned, &mut Applied::default());
}

#[test]
fn a_backlog_stays_until_a_day_after_it_was_sent() {
    let (mut state, usage) = by_default(&[30, 20, 10]);
    assert_eq!(moves(&state, &usage), []);
    deliver(&mut state, 120, 25 * HOUR);
    deliver(&mut state, 300, 23 * HOUR);
    let state = State::decode(&state.encode()).unwrap();
    assert_eq!(moves(&state, &usage), [(1, 120, EXPIRED)]);
    let mut found = expiry::candidates(&state, at(NOW), true);
    found[0].offset = 300;
    for (later_ms, start) in [(0, 120), (2 * HOUR, 300)] {
        let plan = expiry::plan(&state, at(NOW + later_ms), true, &found);
        assert_eq!(plan.moves[&tp(1)].0, start);
    }
}

#[test]
fn records_that_were_sent_in_time_expire_in_time() {
    let (mut state, usage) = by_default(&[30, 20, 10]);
    marks(&mut state, 1).samples = vec![(0, 0)];
    deliver(&mut state, 300, HOUR);
    assert_eq!(moves(&state, &usage), [(1, 300, EXPIRED)]);
}

#[test]
fn only_a_holding_uplink_keeps_overdue_records() {
    for (kind, hold, is_kept) in [
        (CursorKind::Mqtt, true, true),
        (CursorKind::Mqtt, false, false),
        (CursorKind::Rule, true, false),
    ] {
        let (mut state, usage) = by_default(&[30, 20, 10]);
        marks(&mut state, 1).forwarded = 300;
        let mut other = CursorConfig::new("other", kind);
        (other.hold, other.start) = (hold, crate::CursorStart::Oldest);
        let cursors = vec![CursorConfig::central(), other];
        let declared = Control::CursorsDeclared { cursors };
        state.apply_to_cursors(declared, &mut Applied::default());
        assert_eq!(moves(&state, &usage).is_empty(), is_kept, "{kind} {hold}");
    }
}

#[test]
fn a_full_store_takes_overdue_records_after_the_delivered_ones() {
    let (mut state, mut usage) = by_default(&[30, 20, 1]);
    config(&mut state, 1).when_full = TopicWhenFull::Refuse;
    marks(&mut state, 2).forwarded = 100;
    left(&mut usage, 2000);
    assert_eq!(moves(&state, &usage), [(2, 100, None)]);
    left(&mut usage, 1000);
    assert_eq!(moves(&state, &usage), [(1, 100, EXPIRED), (2, 100, None)]);
    let plan = planned(&state, &usage);
    assert!(plan.harms && !plan.refuse);

    // A young record is refused or dropped, as its topic says.
    marks(&mut state, 2).forwarded = 0;
    left(&mut usage, 0);
    assert_eq!(moves(&state, &usage), [(1, 200, EXPIRED)]);
    assert!(planned(&state, &usage).refuse);
    config(&mut state, 1).when_full = TopicWhenFull::DropOldest;
    let dropped = Some(LossCause::StorageFull);
    assert_eq!(moves(&state, &usage), [(1, 300, dropped)]);

    usage.filesystem_full = true;
    assert_eq!(moves(&state, &usage), [], "the files of somebody else");
}

#[test]
fn nothing_is_refused_while_overdue_records_only_wait_for_their_slice_to_be_sealed() {
    let (mut state, mut usage) = by_default(&[30, 20, 1]);
    config(&mut state, 1).when_full = TopicWhenFull::Refuse;
    left(&mut usage, 1000);
    for slice in &mut usage.slices {
        (slice.sealed, slice.droppable) = (false, false);
    }
    assert_eq!(moves(&state, &usage), []);
    assert!(!planned(&state, &usage).refuse);
    usage.window_bytes = 1 << 20;
    assert!(planned(&state, &usage).refuse, "Raft's window stays");
}

#[test]
fn the_forecast_is_for_the_oldest_slice_that_waits_and_for_a_chosen_retention() {
    let (mut state, usage) = world(&[6, 3, 1]);
    let left_days = |state: &State, mark| {
        let marks = [(tp(1), mark)].into_iter();
        let expiry = forecast::first_expiry(state, &usage, at(NOW), marks);
        expiry.map(|it| it.left_ms as i64 / DAY)
    };
    let found = [0, 99, 100, 299, 300].map(|mark| left_days(&state, mark));
    assert_eq!(found, [Some(1), Some(1), Some(4), Some(6), None]);
    config(&mut state, 1).given.clear();
    assert_eq!(left_days(&state, 0), None);
}
