//! Several cursors in the state: where they begin, what they miss, and which plans count.

use super::*;
use crate::model::cursor::{
    CURSORS_MAX, CursorChange, CursorConfig, CursorKind, CursorStart, PartitionPlan,
};

fn uplink(name: &str) -> CursorConfig {
    CursorConfig::new(name, CursorKind::Kafka)
}

fn changed(name: &str, change: CursorChange) -> Control {
    let name = name.to_owned();
    Control::Cursor { name, change }
}

fn planned(term: u64, mark: i64, batches: &[(i64, i64)]) -> Control {
    let plan = PartitionPlan::new(batches.to_vec(), "p".into());
    Control::Planned {
        cursor: CENTRAL.into(),
        term,
        marks: vec![(tp(1), mark)],
        plans: vec![(tp(1), Some(plan))],
    }
}

impl World {
    fn with(cursors: &[CursorConfig]) -> World {
        let (mut world, level) = (World::new(), Level::EIGHTH);
        world.control(&Control::Level { level });
        world.declare(cursors);
        world
    }

    fn declare(&mut self, cursors: &[CursorConfig]) {
        let cursors = cursors.to_vec();
        self.control(&Control::CursorsDeclared { cursors });
    }

    fn progress(&mut self, name: &str, offset: i64) {
        let progress = vec![(tp(1), offset)];
        self.control(&match name {
            CENTRAL => Control::Forwarded { progress },
            _ => changed(name, CursorChange::Progress(progress)),
        });
    }

    fn move_start(&mut self, start: i64, cause: LossCause) {
        let (starts, loss) = (vec![(tp(1), start)], Some(cause));
        self.control(&Control::StartsMoved { starts, loss });
    }

    fn mark(&self, name: &str) -> Option<i64> {
        self.state.cursor_mark(name, tp(1))
    }

    fn missed(&self, name: &str) -> Vec<(LossCause, u64)> {
        let ledger = &self.state.cursors().get(name).unwrap().ledger;
        let entries = ledger.entries().iter();
        entries.map(|it| (it.cause, it.count)).collect()
    }
}

#[test]
fn a_new_cursor_begins_now_or_with_the_oldest_record_and_keeps_its_place() {
    let mut world = World::with(&[]);
    world.batch(1, 0, 10);
    let (mut oldest, mut central) = (uplink("oldest"), uplink(CENTRAL));
    (oldest.start, central.start) = (CursorStart::Oldest, CursorStart::Now);
    let all = [uplink("now"), oldest, central];
    world.declare(&all);
    world.batch(1, 10, 5);
    world.declare(&all);
    let marks = ["now", "oldest", CENTRAL].map(|name| world.mark(name));
    assert_eq!(marks, [Some(10), Some(0), Some(0)]);
    world.progress("now", 99);
    world.progress("now", 12);
    assert_eq!(
        world.mark("now"),
        Some(15),
        "not past the end, and not back"
    );
    assert_eq!(world.mark("oldest"), Some(0));
}

#[test]
fn records_that_every_uplink_has_skipped_are_undelivered() {
    let mut world = World::with(&[]);
    world.batch(1, 0, 10);
    world.declare(&[uplink("now")]);
    world.batch(1, 10, 5);
    world.progress("now", 13);
    assert_eq!(world.state.first_undelivered(tp(1)), Some(0));
    world.move_start(10, LossCause::Retention);
    assert_eq!(world.state.first_undelivered(tp(1)), Some(13));
    world.declare(&[uplink("now"), uplink(CENTRAL)]);
    world.progress(CENTRAL, 11);
    assert_eq!(world.state.first_undelivered(tp(1)), Some(11));
}

#[test]
fn records_that_only_an_uplink_without_hold_lacks_are_undelivered() {
    let mut passed = uplink("passed");
    passed.hold = false;
    let mut world = World::with(&[uplink(CENTRAL), passed]);
    world.batch(1, 0, 10);
    world.progress(CENTRAL, 7);
    world.progress("passed", 2);
    assert_eq!(world.state.first_undelivered(tp(1)), Some(2));
}

#[test]
fn each_uplink_counts_its_own_losses() {
    let mut elsewhere = uplink("elsewhere");
    elsewhere.topics = vec!["b*".into()];
    let mut world = World::with(&[uplink(CENTRAL), uplink("slow"), elsewhere]);
    world.batch(1, 0, 10);
    world.progress(CENTRAL, 7);
    world.progress("slow", 2);
    world.move_start(8, LossCause::Retention);
    assert_eq!(world.missed("slow"), [(LossCause::Retention, 6)]);
    assert_eq!(world.lost(), 1, "of central");
    let (id, loss) = (tp(1).topic, Some(LossCause::TopicDeleted));
    world.control(&Control::TopicDeleted { id, loss });
    assert_eq!(world.missed("slow")[1], (LossCause::TopicDeleted, 2));
    assert_eq!(world.missed("elsewhere"), []);
    world.control(&changed("slow", CursorChange::Forgotten));
    assert_eq!(world.lost(), 3 + 8, "the counts outlive the cursor");
}

#[test]
fn a_gateway_without_central_counts_nothing_for_it() {
    let mut world = World::with(&[uplink("aws")]);
    world.batch(1, 0, 10);
    world.progress("aws", 4);
    world.move_start(5, LossCause::Retention);
    assert_eq!(world.missed("aws"), [(LossCause::Retention, 1)]);
    assert_eq!(world.lost(), 0);
}

#[test]
fn passing_an_uplink_that_does_not_hold_degrades_nothing() {
    let mut passed = uplink("passed");
    passed.hold = false;
    let mut world = World::with(&[uplink("holds"), passed]);
    world.batch(1, 0, 10);
    world.progress("holds", 4);
    let mut drops_after = |start| {
        world.control(&Control::Overwritten {
            starts: vec![(tp(1), start)],
            loss: Some(LossCause::StorageFull),
            is_awaited: true,
        });
        let drops = world.state.ledger.recent.drops(0);
        drops.map(|(_, drops)| drops.count).sum::<u64>()
    };
    assert_eq!([drops_after(4), drops_after(7)], [0, 3]);
    assert_eq!(world.missed("passed"), [(LossCause::StorageFull, 7)]);
}

#[test]
fn a_plan_of_another_term_does_nothing() {
    let mut world = World::with(&[uplink(CENTRAL)]);
    world.batch(1, 0, 10);
    world.control(&planned(TERM - 1, 3, &[(3, 6)]));
    assert_eq!(world.state.cursor_plan(CENTRAL, tp(1)), None);
    assert_eq!(world.mark(CENTRAL), Some(0));
    world.control(&planned(TERM, 3, &[(3, 6)]));
    let plan = world.state.cursor_plan(CENTRAL, tp(1)).unwrap();
    assert_eq!(plan.batches, [(3, 6)]);
    assert_eq!(world.mark(CENTRAL), Some(3));
}

#[test]
fn only_a_deletion_moves_the_start_into_a_planned_batch() {
    let mut world = World::with(&[uplink(CENTRAL)]);
    world.batch(1, 0, 10);
    world.control(&planned(TERM, 0, &[(0, 4), (4, 8)]));
    world.move_start(6, LossCause::Retention);
    assert_eq!((world.marks(1).0, world.lost()), (4, 4));
    world.move_start(6, LossCause::TopicDeleted);
    assert_eq!(world.marks(1).0, 6);
}

#[test]
fn plans_end_with_their_topic_and_with_the_kind_of_their_uplink() {
    let (id, loss) = (tp(1).topic, None);
    let cursors = vec![CursorConfig::new(CENTRAL, CursorKind::Mqtt)];
    for end in [
        Control::TopicDeleted { id, loss },
        Control::CursorsDeclared { cursors },
    ] {
        let mut world = World::with(&[uplink(CENTRAL)]);
        world.control(&planned(TERM, 0, &[]));
        world.control(&end);
        let central = world.state.cursors().get(CENTRAL).unwrap();
        assert_eq!((central.plans.len(), central.plan_bytes), (0, 0));
    }
}

#[test]
fn a_wrong_timestamp_is_corrected_until_its_record_leaves_the_log() {
    let mut world = World::with(&[uplink(CENTRAL), uplink("slow")]);
    world.control(&Control::Clock {
        boot_ms: 0,
        offset_ms: 0,
        trust: ClockTrust::Unset,
    });
    world.batch(1, 0, 10);
    world.progress(CENTRAL, 10);
    assert_eq!(world.state.clocks.corrections().of(tp(1)).len(), 1);
    world.progress("slow", 10);
    assert_eq!(world.state.clocks.corrections().of(tp(1)).len(), 1);
    let starts = vec![(tp(1), 10)];
    world.control(&Control::StartsMoved { starts, loss: None });
    assert_eq!(world.state.clocks.corrections().of(tp(1)).len(), 0);
}

#[test]
fn a_slow_uplink_does_not_change_the_age_of_another_backlog() {
    let mut world = World::with(&[uplink(CENTRAL), uplink("slow"), uplink("fast")]);
    let mut times = Vec::new();
    for offset in 0..200 {
        times.push(world.batch(1, offset, 1).site_time_ms);
        world.progress(CENTRAL, offset + 1);
        world.progress("fast", offset - 2);
    }
    let since_ms = |name| world.state.site_time_at(name, tp(1), world.mark(name)?);
    assert_eq!(since_ms("slow"), Some(times[0]));
    assert_eq!(since_ms("fast"), Some(times[197]));
}

#[test]
fn a_site_has_a_limited_number_of_cursors() {
    let all: Vec<_> = (0..=CURSORS_MAX).map(|n| uplink(&n.to_string())).collect();
    let (last, mut world) = (&all[CURSORS_MAX..], World::with(&all));
    assert_eq!(world.mark(&last[0].name), None);
    assert!(!world.state.cursors().differ_from(last), "it has no room");
    world.control(&changed("0", CursorChange::Forgotten));
    assert!(world.state.cursors().differ_from(last));
}

#[test]
fn a_checkpoint_has_cursors_from_their_level_on() {
    let mut world = World::with(&[uplink(CENTRAL), uplink("aws")]);
    world.batch(1, 0, 10);
    world.progress("aws", 2);
    world.move_start(3, LossCause::Retention);
    world.control(&planned(TERM, 3, &[(3, 6)]));
    assert_eq!(
        State::decode(&world.state.encode()),
        Ok(world.state.clone())
    );
    world.state.level = Level::SEVENTH;
    let older = State::decode(&world.state.encode()).unwrap();
    assert_eq!(*older.cursors(), Cursors::default());
}

#[test]
fn the_stored_form_of_the_entries_is_fixed() {
    let cursors = vec![uplink("a")];
    let declared = Control::CursorsDeclared { cursors }.encode();
    assert_eq!(declared[..], [8, 27, 1, 1, b'a', 0, 1, 1, b'*', 1, 0]);
    let forgotten = changed("a", CursorChange::Forgotten).encode();
    assert_eq!(forgotten[..], [8, 28, 1, b'a', 3]);
    let plan = planned(3, 4, &[(4, 6)]).encode();
    assert!(plan.starts_with(b"\x08\x1d\x07central\x03\x01"), "{plan:?}");
    assert!(plan.ends_with(&[1, 1, 8, 12, 1, b'p']), "{plan:?}");
}

#[test]
fn a_star_in_a_pattern_stands_for_any_characters() {
    let selects = |pattern: &str, topic| {
        let mut config = uplink("a");
        config.topics = vec![pattern.into()];
        config.selects(topic)
    };
    for pattern in ["*", "plant.temp", "plant.*", "*.temp", "p*.*p", "**"] {
        assert!(selects(pattern, "plant.temp"), "{pattern}");
    }
    for pattern in ["", "plant", "lant*", "*tem", "plant.t*temp", "*x*"] {
        assert!(!selects(pattern, "plant.temp"), "{pattern}");
    }
}
