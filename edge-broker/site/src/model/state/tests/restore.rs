//! The state of a backup becomes that of a restored gateway.

use super::*;
use crate::model::cursor::{CursorConfig, CursorKind, CursorStart, PartitionPlan};

/// Ten records, of which central has four and the uplink `aws` none. Central has a plan.
fn world() -> World {
    let (mut world, level) = (World::new(), Level::EIGHTH);
    world.control(&Control::Level { level });
    let mut aws = CursorConfig::new("aws", CursorKind::Mqtt);
    aws.start = CursorStart::Oldest;
    let cursors = vec![CursorConfig::central(), aws];
    world.control(&Control::CursorsDeclared { cursors });
    world.batch(1, 0, 10);
    world.control(&Control::Planned {
        cursor: CENTRAL.into(),
        term: TERM,
        marks: vec![(tp(1), 4)],
        plans: vec![(tp(1), Some(PartitionPlan::new(vec![(4, 8)], "p".into())))],
    });
    world
}

fn waiting(state: &State) -> Vec<(String, i64, u64)> {
    let all = state.undelivered(true).into_iter();
    all.map(|it| (it.uplink, it.from, it.count)).collect()
}

#[test]
fn a_restored_state_keeps_its_backlog_and_its_plan_behind_a_jump() {
    let mut world = world();
    let (client, session) = ("device/a".to_owned(), Some(Session::default()));
    let stored = Control::Session { client, session };
    world.control(&stored);
    world.state.resume_after_backup(3);
    assert_eq!(world.marks(1), (0, 4, 10 + 3 * INCARNATION_JUMP));
    let expected = [(CENTRAL.to_owned(), 4, 6), ("aws".to_owned(), 0, 10)];
    assert_eq!(waiting(&world.state), expected);
    assert!(world.state.cursor_plan(CENTRAL, tp(1)).is_some());
    assert_eq!(world.state.filled_offsets(tp(1)), [(0, 10)]);

    world.state = State::decode(&world.state.encode()).unwrap();
    assert_eq!(
        world.state.sessions.jumped_at("device/a"),
        Some(world.index)
    );
    world.control(&stored);
    assert_eq!(world.state.sessions.jumped_at("device/a"), None);
}

#[test]
fn messages_that_are_left_out_take_their_plan_along_and_are_counted() {
    let mut world = world();
    world.state.leave_out_messages(true);
    assert_eq!((world.marks(1), world.lost()), ((10, 10, 10), 6));
    assert!(world.state.cursor_plan(CENTRAL, tp(1)).is_none());
    assert_eq!(waiting(&world.state), []);
}

#[test]
fn a_new_gateway_keeps_the_messages_and_has_no_backlog() {
    let mut world = world();
    world.state.become_new(99);
    assert_eq!((world.marks(1), world.state.incarnation), ((0, 10, 10), 99));
    assert!(world.state.cursor_plan(CENTRAL, tp(1)).is_none());
    assert_eq!(world.state.cursor_mark("aws", tp(1)), Some(10));
}
