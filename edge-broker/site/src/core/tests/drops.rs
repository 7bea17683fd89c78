//! The alarm after a drop of acknowledged messages.

use super::*;
use crate::model::Level;

const MINUTE_MS: u64 = 60_000;

fn note(driver: &mut Driver, entry: Control) {
    driver.core.handle_note(driver.now, entry);
    driver.pass(1000);
    driver.settle();
    driver.pass(0);
}

fn dropped(cause: LossCause) -> Control {
    let (topic, count) = (None, 2);
    Control::Dropped {
        cause,
        topic,
        count,
    }
}

fn is_raised(driver: &Driver) -> bool {
    driver
        .core
        .alarms()
        .any(|one| one.code == "messages.dropped")
}

#[test]
fn the_alarm_lasts_for_15_minutes_after_the_last_drop() {
    let mut driver = Driver::new(config());
    note(&mut driver, dropped(LossCause::QueueLimit));
    driver.pass(10 * MINUTE_MS);
    note(&mut driver, dropped(LossCause::QueueLimit));
    driver.pass(14 * MINUTE_MS);
    let text = &driver.alarm("messages.dropped").message;
    assert_eq!(text, "acknowledged messages were dropped: 4 by queue_limit");
    let state = driver.core.state();
    assert_eq!(State::decode(&state.encode()).unwrap().ledger, state.ledger);
    driver.pass(MINUTE_MS);
    assert!(!is_raised(&driver));
}

#[test]
fn chosen_drops_and_unacknowledged_messages_raise_no_alarm() {
    let mut driver = Driver::new(config());
    note(&mut driver, dropped(LossCause::SessionExpired));
    let (cause, topic, count) = (LossCause::QueueLimit, None, 1);
    note(
        &mut driver,
        Control::Shed {
            cause,
            topic,
            count,
        },
    );
    assert_eq!(driver.core.state().ledger.entries().len(), 2);
    assert!(!is_raised(&driver));
}

#[test]
fn a_count_waits_for_the_level_that_its_cause_needs() {
    let mut driver = Driver::new(config());
    driver.core.replica.state.level = Level::DELIVERIES;
    note(&mut driver, dropped(LossCause::WithheldCopy));
    assert_eq!(driver.core.state().ledger.entries().len(), 0);
    driver.core.handle_level(driver.now, Level::NEWEST);
    driver.pass(0);
    driver.settle();
    driver.append(1, 10);
    driver.pass(1000);
    driver.settle();
    assert_eq!(driver.core.state().ledger.entries().len(), 1);
}
