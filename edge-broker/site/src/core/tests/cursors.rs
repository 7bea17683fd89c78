//! The uplinks of the configuration: when they get into the log, and what becomes of those that go.

use super::*;
use crate::model::cursor::{CENTRAL, CursorChange, CursorConfig, CursorKind};

fn with_uplinks(names: &[&str]) -> CoreConfig {
    let mut config = config();
    let uplink = |name: &&str| CursorConfig::new(*name, CursorKind::Kafka);
    config.site.uplinks = names.iter().map(uplink).collect();
    config.site.forwarding = false;
    config
}

impl Driver {
    /// Starts again on its state. The first write is still out.
    fn restart(self, config: CoreConfig) -> Driver {
        let state = self.core.state();
        let (index, term, data) = (state.applied_index, state.applied_term, state.encode());
        let recovery = Recovery {
            boot_count: self.core.replica.boot_count + 1,
            hard_state: HardState {
                term,
                vote: 7,
                commit: index,
            },
            checkpoint: Some(Checkpoint { index, term, data }),
            first_index: index + 1,
            last_index: index,
            proven_index: index,
            ..recovery()
        };
        Driver::open(config, recovery, vec![])
    }

    fn store(&mut self, count: u32) {
        (0..count).for_each(|ticket| self.append(ticket, 10));
        self.settle();
    }

    fn cursors(&self) -> Vec<String> {
        let all = self.core.cursor_status(self.now).into_iter();
        all.map(|it| format!("{} {:?} {}", it.name, it.phase, it.waiting))
            .collect()
    }

    fn forget(&mut self, name: &str) -> bool {
        let op = SiteOp::ForgetCursor { name: name.into() };
        self.core.handle_topic(self.now, 0, op);
        self.pass(0);
        self.settle();
        self.topics_done.pop().unwrap().is_ok()
    }

    fn held_from(&self) -> Option<i64> {
        self.core.replica.delivery(self.tp()).held_from
    }
}

#[test]
fn a_new_uplink_gets_the_first_record_after_the_start() {
    let mut driver = Driver::new(with_uplinks(&[]));
    driver.store(3);
    let mut driver = driver.restart(with_uplinks(&["aws"]));
    assert_eq!(driver.cursors(), ["aws AwaitsLeader 0"]);
    driver.store(2);
    assert_eq!(driver.cursors(), ["aws Active 2"]);
    assert_eq!(driver.core.marks(driver.tp()).unwrap().forwarded, Some(3));
}

#[test]
fn an_uplink_that_leaves_the_configuration_holds_until_it_is_forgotten() {
    let mut driver = Driver::new(with_uplinks(&[CENTRAL, "aws"]));
    driver.store(3);
    assert!(!driver.forget("aws"), "it would come back at once");
    let mut driver = driver.restart(with_uplinks(&[CENTRAL]));
    driver.settle();
    driver.progress(vec![(driver.tp(), 2)]);
    driver.pass(1000);
    driver.settle();
    assert_eq!(driver.cursors(), ["central Active 1", "aws Missing 3"]);
    assert_eq!(driver.held_from(), Some(0));
    assert!(driver.forget("aws"));
    assert_eq!(driver.cursors(), ["central Active 1"]);
    assert_eq!(driver.held_from(), Some(2));
}

#[test]
fn central_holds_nothing_once_it_has_left_the_configuration() {
    let mut driver = Driver::new(with_uplinks(&[CENTRAL]));
    assert_eq!(*driver.core.state().cursors(), Default::default());
    driver.store(3);
    let mut driver = driver.restart(with_uplinks(&[]));
    driver.settle();
    assert_eq!((driver.cursors().len(), driver.held_from()), (0, None));
    let mut driver = driver.restart(with_uplinks(&["aws", CENTRAL]));
    driver.settle();
    assert_eq!(driver.cursors(), ["central Active 3", "aws Active 0"]);
}

#[test]
fn central_awaits_a_leader_while_the_log_has_only_other_uplinks() {
    let mut driver = Driver::new(with_uplinks(&["aws"]));
    driver.store(3);
    let mut driver = driver.restart(with_uplinks(&[CENTRAL, "aws"]));
    assert_eq!(driver.cursors(), ["central AwaitsLeader 3", "aws Active 3"]);
    driver.settle();
    assert_eq!(driver.cursors(), ["central Active 3", "aws Active 3"]);
}

#[test]
fn notes_of_one_cursor_join_and_those_of_two_do_not() {
    let mut driver = Driver::new(with_uplinks(&["a", "b"]));
    driver.store(5);
    for (name, offset) in [("a", 4), ("b", 1), ("a", 2)] {
        let change = CursorChange::Progress(vec![(driver.tp(), offset)]);
        let name = name.to_owned();
        let note = Control::Cursor { name, change };
        driver.core.handle_note(driver.now, note);
    }
    driver.pass(1000);
    assert_eq!(driver.written().len(), 2);
    assert_eq!(driver.cursors(), ["a Active 1", "b Active 4"]);
}
