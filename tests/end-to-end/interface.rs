//! The interface that other programs rely on may grow, and never loses or changes a part.
//!
//! `tests/fixtures/interface.txt` lists facts about the released versions, one on each line. These
//! tests observe the same facts from outside the program, and fail if one is missing. An addition
//! needs no edit. A release adds its own facts to the list:
//!
//! ```text
//! EDGE_RECORD=0.10 cargo test --workspace --test end-to-end interface::
//! ```

mod answers;
mod commands;
mod exits;
mod header;
mod history;
mod keys;
mod sinks;
mod uplinks;

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::old_data::archive::fixture;

/// Lines of the list. The first word of each is its kind.
type Facts = BTreeSet<String>;

const LIST: &str = "interface.txt";

/// Tests that record take turns at the list.
static TURN: Mutex<()> = Mutex::new(());

fn listed() -> Facts {
    let text = std::fs::read_to_string(fixture(LIST)).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// The released facts of these kinds.
fn released(kinds: &[&str]) -> Facts {
    let _turn = TURN.lock();
    let is_wanted = |fact: &String| kinds.contains(&fact.split(' ').next().unwrap());
    listed().into_iter().filter(is_wanted).collect()
}

/// Fails if today's facts lack a released one of these kinds.
fn assert_kept(kinds: &[&str], today: &Facts) {
    let released = released(kinds);
    let gone: Vec<&str> = released.difference(today).map(String::as_str).collect();
    assert!(
        gone.is_empty(),
        "programs rely on this, so keep it beside anything new:\n  {}",
        gone.join("\n  ")
    );
    if std::env::var_os("EDGE_RECORD").is_none() {
        return assert!(!released.is_empty(), "the list has no {kinds:?}");
    }
    let (_turn, all) = (TURN.lock(), &listed() | today);
    let lines: String = all.into_iter().map(|fact| fact + "\n").collect();
    std::fs::write(fixture(LIST), lines).unwrap();
}

#[test]
fn released_commands_and_flags_stay() {
    assert_kept(&["command", "flag", "argument"], &commands::observe());
}

#[test]
fn released_keys_take_the_values_that_they_took() {
    assert_kept(&["key"], &keys::observe(&released(&["key"])));
}

#[test]
fn released_exit_codes_stay() {
    assert_kept(&["exit"], &exits::observe());
}

#[test]
fn released_json_fields_routes_metrics_and_alarms_stay() {
    let today = &answers::observe() | &uplinks::observe();
    let today = &today | &sinks::observe();
    let today = &today | &history::observe();
    assert_kept(&["json", "route", "metric", "alarm"], &today);
}

#[test]
fn released_declarations_of_the_c_header_stay() {
    assert_kept(&["c"], &header::observe());
}
