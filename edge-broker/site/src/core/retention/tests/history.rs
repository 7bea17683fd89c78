//! What a single gateway deletes while other files fill its filesystem.

use super::*;
use crate::model::committed_frame::LogPosition;
use crate::model::cursor::{CursorChange, CursorConfig, CursorKind};
use crate::model::state::{ClientChange, Committed, GroupState, Session};
use crate::model::{Applied, Control, LETTERS};

/// The new starts of topics 1 and 2 in a log of four slices, of which three are wanted.
fn starts(bytes_min: u64, prepare: impl FnOnce(&mut State)) -> [i64; 2] {
    let (mut state, mut usage) = world(&[4, 3, 2, 1]);
    (usage.filesystem_full, usage.append_bytes_left) = (true, 0);
    prepare(&mut state);
    let situation = Situation {
        state: &state,
        usage: &usage,
        now: at(NOW),
        when_full: WhenFull::DropOldest,
        forwarding: false,
        wanted_bytes: 6000,
        waited: false,
    };
    let plan = plan_for_slices(&situation, 0, 0, Some(bytes_min));
    assert!(plan.moves.values().all(|(_, loss)| loss.is_none()));
    [1, 2].map(|topic| plan.moves.get(&tp(topic)).map_or(0, |it| it.0))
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
fn sessions_and_devices_keep_every_frame_from_their_position_on() {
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
