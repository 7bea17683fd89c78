//! Steps of local cursors: each is stored once, with its records.

use super::*;
use crate::model::Change;
use crate::model::cursor::{CursorConfig, CursorKind, CursorMove};

const RULE: &str = "rule:r";

fn with_rule() -> Driver {
    let mut config = config();
    config.site.local_cursors = vec![CursorConfig::new(RULE, CursorKind::Rule)];
    let mut driver = Driver::new(config);
    (1..=3).for_each(|ticket| driver.append(ticket, 10));
    driver.settle();
    driver.outcomes();
    driver
}

impl Driver {
    /// Submits one record with a step over these offsets, and from one place to another.
    fn step(&mut self, (from, to): (i64, i64), place: Option<(&'static str, &'static str)>) {
        let mut request =
            AppendRequest::records(vec![(self.tp(), Record::default())], AckLevel::Disk);
        request.changes.push(Change::moved(CursorMove {
            cursor: RULE.into(),
            marks: vec![(self.tp(), from, to)],
            place: place.map(|(before, after)| (before.into(), after.into())),
        }));
        self.core.handle_append(self.now, 9, request);
        self.pass(0);
    }

    /// For each step, whether it was stored.
    fn stepped(&mut self) -> Vec<bool> {
        self.settle();
        self.pass(20);
        self.settle();
        let outcomes = self
            .outcomes()
            .into_iter()
            .filter(|(ticket, _)| *ticket == 9);
        outcomes
            .map(|(_, outcome)| outcome != Err(Refused::Fenced))
            .collect()
    }
}

#[test]
fn a_step_is_refused_behind_one_that_is_applied_in_flight_or_in_the_same_frame() {
    let mut driver = with_rule();
    driver.step((0, 1), None);
    driver.step((0, 2), None);
    assert_eq!(driver.stepped(), [true, false]);
    driver.step((0, 3), None);
    assert_eq!(driver.stepped(), [false]);
    driver.append(1, 10);
    driver.step((1, 2), None);
    driver.step((1, 3), None);
    assert_eq!(driver.stepped(), [true, false]);
    let (state, tp) = (driver.core.state(), driver.tp());
    assert_eq!(state.cursor_mark(RULE, tp), Some(2));
    assert_eq!(state.partition(tp).unwrap().end, 3 + 1 + 2);
    assert_eq!(
        state.first_waiting(tp).is_some(),
        state.cursors().has_central()
    );
}

#[test]
fn a_place_elsewhere_moves_only_from_where_it_is() {
    let mut driver = with_rule();
    for (place, is_stored) in [(("", "a"), true), (("", "b"), false), (("a", "c"), true)] {
        driver.step((3, 3), Some(place));
        assert_eq!(driver.stepped(), [is_stored]);
    }
    assert_eq!(driver.core.state().cursor_place(RULE), "c");
}
