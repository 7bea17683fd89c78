//! Changes of the uplinks, and the records that they abandon.

use super::*;
use crate::model::cursor::{CursorChange, CursorConfig, CursorKind, CursorStart};
use crate::model::resend::TrialPhase::{Kept, Off, On};
use crate::model::resend::{Cause, ResendChange, Selection, Selections, StoredJob, TrialPhase};

fn kafka(name: &str) -> Selection {
    Selection {
        cursor: CursorConfig::new(name, CursorKind::Kafka),
        filters: None,
    }
}

fn mqtt(filter: &str) -> Selection {
    Selection {
        cursor: CursorConfig::new("up", CursorKind::Mqtt),
        filters: Some(vec![filter.into()]),
    }
}

impl World {
    /// Ten records wait for the uplink.
    fn with_backlog(uplink: Selection) -> World {
        let mut world = World::new();
        world.control(&Control::Level {
            level: Level::TENTH,
        });
        world.select(uplink, Off);
        world.batch(1, 0, 10);
        world
    }

    fn change(&mut self, change: ResendChange) {
        self.control(&Control::Resend(change));
        let restored = State::decode(&self.state.encode()).unwrap();
        assert_eq!(restored.resend(), self.state.resend());
    }

    fn select(&mut self, uplink: Selection, trial: TrialPhase) {
        let cursors = vec![uplink.cursor.clone()];
        self.control(&Control::CursorsDeclared { cursors });
        let uplinks = vec![uplink];
        self.change(ResendChange::Selected(Selections { uplinks, trial }));
    }

    fn pass(&mut self, offset: i64) {
        self.control(&Control::Cursor {
            name: "up".into(),
            change: CursorChange::Progress(vec![(tp(1), offset)]),
        });
    }

    fn abandoned(&self) -> Vec<(Cause, i64, i64)> {
        let all = self.state.resend().abandoned.iter();
        all.map(|it| (it.cause, it.spans[0].from, it.spans[0].to))
            .collect()
    }
}

#[test]
fn a_successor_of_central_abandons_only_what_it_does_not_send() {
    let mut world = World::with_backlog(kafka(CENTRAL));
    world.select(kafka("hq"), Off);
    assert_eq!(world.abandoned(), [(Cause::Removed, 0, 10)]);
    world.select(kafka(CENTRAL), Off);
    assert_eq!(world.abandoned(), []);
    let mut successor = kafka("lake");
    successor.cursor.start = CursorStart::Oldest;
    world.select(successor, Off);
    assert_eq!((world.abandoned(), world.lost()), (vec![], 10));
}

#[test]
fn a_trial_is_counted_only_if_it_is_kept() {
    let mut narrow = kafka("hq");
    narrow.cursor.topics = vec!["b".into()];
    let mut world = World::with_backlog(kafka("hq"));
    world.select(narrow.clone(), On);
    assert_eq!(world.abandoned(), [(Cause::Topics, 0, 10)]);
    world.select(kafka("hq"), Off);
    assert_eq!((world.abandoned(), world.lost()), (vec![], 0));
    for trial in [On, Kept, Off] {
        world.select(narrow.clone(), trial);
    }
    assert_eq!(world.lost(), 10);
    // Going back from a wider trial abandons nothing.
    world.select(kafka("hq"), On);
    world.select(narrow, Off);
    assert_eq!(world.lost(), 10);
}

#[test]
fn each_step_of_a_trial_leaves_the_offsets_that_it_passed() {
    let mut world = World::with_backlog(mqtt("plant/#"));
    world.pass(2);
    world.select(mqtt("plnat/#"), On);
    world.pass(5);
    world.select(mqtt("plant/a"), On);
    world.batch(1, 10, 10);
    world.pass(15);
    world.select(mqtt("plant/#"), Off);
    let skipped = [(Cause::Trial, 2, 5), (Cause::Trial, 5, 15)];
    assert_eq!(world.abandoned(), skipped);
    assert_eq!(world.state.resend().abandoned[1].except, ["plant/a"]);
}

#[test]
fn records_that_were_not_passed_yet_follow_the_next_filters() {
    let mut world = World::with_backlog(mqtt("plant/#"));
    world.select(mqtt("plnat/#"), Off);
    world.pass(4);
    world.select(mqtt("palnt/#"), Off);
    let both = [(Cause::Filters, 0, 4), (Cause::Filters, 4, 10)];
    assert_eq!(world.abandoned(), both);
    let only = world.state.resend().abandoned[1].only.clone().unwrap();
    assert!(only.contains(&"plant/#".to_owned()));
}

#[test]
fn a_job_replaces_only_the_revision_that_its_writer_knew() {
    let mut world = World::with_backlog(kafka(CENTRAL));
    for (revision, bytes) in [(1, "begun"), (2, "cancelled"), (2, "advanced")] {
        world.change(ResendChange::Job(StoredJob {
            uplink: CENTRAL.into(),
            revision,
            bytes: bytes.into(),
        }));
    }
    assert_eq!(
        world.state.resend().job(CENTRAL).unwrap().bytes,
        "cancelled"
    );
}
