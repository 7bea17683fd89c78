//! What a single gateway deletes while other files fill its filesystem.

use super::waiting::findings;
use super::*;
use crate::model::committed_frame::LogPosition;
use crate::model::cursor::{CursorChange, CursorConfig, CursorKind};
use crate::model::state::{ClientChange, Committed, GroupState, Session};
use crate::model::{Applied, Control, LETTERS, Level};

/// The plan for a log of four slices, of which three are wanted.
fn planned_with(
    bytes_min: u64,
    waiting: &Waiting,
    prepare: impl FnOnce(&mut State, &mut Usage),
) -> Plan {
    let (mut state, mut usage) = world(&[4, 3, 2, 1]);
    (usage.filesystem_full, usage.append_bytes_left) = (true, 0);
    state.level = Level::NEWEST;
    prepare(&mut state, &mut usage);
    let situation = Situation {
        state: &state,
        usage: &usage,
        now: at(NOW),
        when_full: WhenFull::DropOldest,
        forwarding: false,
        wanted_bytes: 6000,
        waited: false,
    };
    let reuse = Reuse {
        history_bytes_min: Some(bytes_min),
    };
    plan_for_slices(&situation, 0, 0, Some(reuse), waiting)
}

fn starts_in(moves: &Moves) -> [i64; 2] {
    [1, 2].map(|topic| moves.get(&tp(topic)).map_or(0, |it| it.0))
}

/// The new starts of topics 1 and 2.
fn starts(bytes_min: u64, prepare: impl FnOnce(&mut State)) -> [i64; 2] {
    starts_in(&planned_with(bytes_min, &Waiting::default(), |state, _| prepare(state)).moves)
}

/// Adds a session that is at the second slice.
fn add_session(state: &mut State) {
    state.clients.change("hmi", vec![ClientChange::Kept(60)], 1);
    state.clients.looked(0, 40, vec![("hmi".into(), Some(10))]);
}

/// The result of a search of all slices, in which these batches of topic 1 wait.
fn found(batches: &[(i64, u32)]) -> Waiting {
    let batches = batches
        .iter()
        .map(|&(offset, bytes)| ("hmi", offset, bytes));
    let mut waiting = Waiting::new(10, true);
    waiting.handle_findings(findings(10..40, batches));
    waiting
}

#[test]
fn nothing_goes_unless_all_that_may_go_pays_the_debt() {
    for (debt_bytes, start) in [(4000, 200), (4001, 0)] {
        let plan = planned_with(4000, &Waiting::default(), |_, it| {
            it.debt_bytes = debt_bytes
        });
        assert_eq!(starts_in(&plan.moves), [start, start]);
        let is_counted = |it: &(i64, _)| it.1 == Some(LossCause::StorageFull);
        assert!(plan.moves.values().all(is_counted));
    }
}

#[test]
fn slices_behind_a_session_are_thinned() {
    let plan = planned_with(0, &found(&[(150, 10)]), |state, _| add_session(state));
    assert_eq!(starts_in(&plan.moves), [100, 100]);
    assert_eq!(starts_in(&plan.thinned), [400, 400]);
    let all = found(&[(100, 1000), (200, 1000), (300, 1000)]);
    let plan = planned_with(0, &all, |state, _| add_session(state));
    assert_eq!(starts_in(&plan.thinned), [0, 400]);
}

#[test]
fn delivered_messages_are_taken_from_a_session_only_if_appends_stand_still() {
    let all = found(&[(100, 1000), (200, 1000), (300, 1000)]);
    let moves = |waiting: &Waiting, append_bytes_left| {
        let plan = planned_with(0, waiting, |state, usage| {
            add_session(state);
            (marks(state, 1).start, marks(state, 1).forwarded) = (100, 400);
            (marks(state, 2).start, usage.append_bytes_left) = (400, append_bytes_left);
            usage.slices.remove(0);
            (usage.slices.iter_mut()).for_each(|slice| slice.partitions.truncate(1));
        });
        starts_in(&plan.moves)[0]
    };
    assert_eq!(moves(&all, 1), 0);
    assert_eq!(moves(&Waiting::default(), 0), 0, "the search comes first");
    assert_eq!(moves(&all, 0), 400);
}

#[test]
fn the_oldest_history_goes_until_enough_is_free_or_the_minimum_is_reached() {
    assert_eq!(starts(0, |_| ()), [300, 300]);
    assert_eq!(starts(4000, |_| ()), [200, 200]);
    assert_eq!(starts(4001, |_| ()), [100, 100]);
    let partly_dead = |state: &mut State| marks(state, 1).start = 400;
    assert_eq!(starts(4000, partly_dead), [0, 0]);
}

#[test]
fn only_ordinary_topics_that_drop_their_oldest_have_history() {
    let refuses = |state: &mut State| config(state, 1).when_full = TopicWhenFull::Refuse;
    let compacts = |state: &mut State| config(state, 1).cleanup_policy = CleanupPolicy::Compact;
    let letters = |state: &mut State| {
        state.topics.get_mut(&tp(1).topic).unwrap().name = LETTERS.into();
    };
    assert_eq!(starts(0, refuses), [0, 400]);
    assert_eq!(starts(0, compacts), [0, 400]);
    assert_eq!(starts(0, letters), [0, 400]);
}

#[test]
fn an_uplink_keeps_what_it_lacks_even_without_hold() {
    for hold in [true, false] {
        let lags = |state: &mut State| {
            let mut cursor = CursorConfig::new("hub", CursorKind::Mqtt);
            (cursor.hold, cursor.start) = (hold, crate::CursorStart::Oldest);
            let (name, cursors) = (cursor.name.clone(), vec![cursor]);
            let change = CursorChange::Progress(vec![(tp(1), 150)]);
            let declared = Control::CursorsDeclared { cursors };
            for control in [declared, Control::Cursor { name, change }] {
                state.apply_to_cursors(control, &mut Applied::default());
            }
        };
        assert_eq!(starts(0, lags), [100, 0]);
    }
}

#[test]
fn a_consumer_group_keeps_the_rest_of_its_partitions() {
    let lags = |state: &mut State| {
        let committed = Committed {
            offset: 199,
            ..Committed::default()
        };
        let mut group = GroupState::default();
        group.offsets.insert(tp(1), committed);
        state.coordinated.groups.insert("report".into(), group);
    };
    assert_eq!(starts(0, lags), [100, 400]);
}

#[test]
fn sessions_and_devices_keep_the_frames_that_were_not_searched() {
    for (mark, own, start) in [(19, None, 100), (20, None, 200), (40, Some(10), 100)] {
        let client = |state: &mut State| {
            state.clients.change("hmi", vec![ClientChange::Kept(60)], 1);
            state.clients.looked(0, mark, vec![("hmi".into(), own)]);
        };
        assert_eq!(starts(0, client), [start, start]);
    }
    let device = |state: &mut State| {
        let session = Session {
            place: Some(LogPosition::start_of(19)),
            ..Session::default()
        };
        state.sessions.set(0, "device/press".into(), Some(session));
    };
    assert_eq!(starts(0, device), [100, 100]);
}
