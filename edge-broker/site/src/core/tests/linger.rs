//! Senders with a window share a slow sync, and nobody waits long for them.

use super::*;

/// One request is written in so long, while four wait; then it is answered.
fn one_answered_and_four_wait(config: CoreConfig, write_ms: u64) -> Driver {
    let mut driver = Driver::new(config);
    (1..=5).for_each(|ticket| driver.append(ticket, 10));
    driver.pass(write_ms);
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 1);
    driver
}

#[test]
fn a_window_of_five_goes_into_each_slow_sync() {
    let mut driver = one_answered_and_four_wait(config(), 12);
    let mut answered = 1;
    for _ in 0..3 {
        driver.pass(1);
        (0..answered).for_each(|ticket| driver.append(ticket, 10));
        assert_eq!(driver.persists.len(), 1, "all are back: no more waiting");
        driver.pass(12);
        driver.persisted();
        answered = driver.outcomes().len() as u32;
        assert_eq!(answered, 5);
    }
}

#[test]
fn a_sender_that_stays_away_costs_half_a_sync_and_five_ms_at_most() {
    for (write_ms, wait_ms) in [(5, 2), (8, 4), (40, 5)] {
        let mut driver = one_answered_and_four_wait(config(), write_ms);
        let due = driver.core.deadline_ms(driver.now);
        assert_eq!(due, Some(driver.now.mono_ms + wait_ms));
        driver.pass(wait_ms);
        assert_eq!(driver.persists.len(), 1, "{write_ms}");
    }
}

#[test]
fn nobody_waits_for_a_fast_disk_or_against_the_settings() {
    assert_eq!(one_answered_and_four_wait(config(), 4).persists.len(), 1);
    let mut config = config();
    config.site.commit_interval_ms_max = 0;
    assert_eq!(one_answered_and_four_wait(config, 12).persists.len(), 1);
}
