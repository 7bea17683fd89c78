//! Senders with a window share a slow sync, and nobody waits long for them.

use super::*;
use crate::Urgency;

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

impl Driver {
    fn gathering(&mut self) -> Option<Gathering> {
        self.core.gathering(self.now)
    }

    fn append_unhurried(&mut self, ticket: u32) {
        self.append_with(ticket, Urgency::Unhurried);
    }

    fn append_with(&mut self, ticket: u32, urgency: Urgency) {
        let request = AppendRequest::records(vec![(self.tp(), Record::default())], AckLevel::Disk);
        self.core
            .handle_append_with(self.now, ticket, request, urgency);
        self.pass(0);
    }
}

/// One unhurried request is answered, and two more have come a millisecond after it.
fn two_unhurried_wait(config: CoreConfig) -> Driver {
    let mut driver = Driver::new(config);
    driver.append_unhurried(1);
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 1, "the first one waits for nobody");
    driver.pass(1);
    (2..=3).for_each(|ticket| driver.append_unhurried(ticket));
    driver
}

#[test]
fn unhurried_senders_share_commits_that_are_five_ms_apart() {
    let mut driver = two_unhurried_wait(config());
    let due = driver.core.deadline_ms(driver.now);
    assert_eq!(due, Some(driver.now.mono_ms + 4));
    driver.pass(3);
    assert!(driver.persists.is_empty());
    driver.pass(1);
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 2);
    driver.pass(5);
    driver.append_unhurried(4);
    assert_eq!(driver.persists.len(), 1, "after a pause it goes at once");
}

#[test]
fn a_commit_for_throttled_senders_makes_only_such_senders_wait() {
    let mut driver = Driver::new(config());
    driver.append_with(1, Urgency::Throttled);
    driver.persisted();
    driver.pass(1);
    driver.append_with(2, Urgency::Throttled);
    assert!(driver.persists.is_empty());
    driver.append_unhurried(3);
    assert_eq!(driver.persists.len(), 1);
}

#[test]
fn a_hurried_sender_takes_the_unhurried_ones_along_at_once() {
    let mut driver = two_unhurried_wait(config());
    driver.append(4, 10);
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 3);
}

#[test]
fn unhurried_senders_do_not_wait_against_the_settings() {
    let mut config = config();
    config.site.commit_interval_ms_max = 0;
    assert_eq!(two_unhurried_wait(config).persists.len(), 1);
}

#[test]
fn the_core_is_spared_only_requests_that_would_wait_anyway() {
    assert_eq!(Driver::new(config()).gathering(), None);
    let mut driver = two_unhurried_wait(config());
    let takes = |driver: &mut Driver, level, bytes, is_hurried| {
        let mut gathering = driver.gathering().unwrap();
        gathering.takes(level, bytes, is_hurried)
    };
    assert!(takes(&mut driver, AckLevel::Disk, 300, false));
    assert!(!takes(&mut driver, AckLevel::Disk, 300, true));
    assert!(!takes(&mut driver, AckLevel::Memory, 300, false));
    driver.pass(4);
    assert!(
        !takes(&mut driver, AckLevel::Disk, 300, true),
        "nothing is in the queue"
    );
    driver.append(4, 10);
    assert!(takes(&mut driver, AckLevel::Disk, 300, true));
    let frame_bytes = config().site.commit_bytes_max;
    assert!(!takes(&mut driver, AckLevel::Disk, frame_bytes, true));
}

#[test]
fn after_a_shared_commit_the_core_is_spared_unhurried_requests_until_the_next() {
    let ms_max = |driver: &mut Driver| driver.gathering().map(|it| it.ms_max);
    let mut driver = two_unhurried_wait(config());
    driver.pass(4);
    driver.persisted();
    driver.pass(2);
    assert_eq!(ms_max(&mut driver), Some(3));
    driver.pass(3);
    assert_eq!(ms_max(&mut driver), None);
    driver.append_unhurried(4);
    driver.persisted();
    assert_eq!(ms_max(&mut driver), None, "a lone sender costs no timer");
}

#[test]
fn sparing_the_core_makes_nobody_wait_against_the_settings() {
    for (interval_ms, device_bytes) in [(2, 0), (100, 1 << 30)] {
        let mut config = config();
        config.site.commit_interval_ms_max = interval_ms;
        config.site.wear_gb_per_day = 1.0;
        let mut driver = two_unhurried_wait(config);
        driver.pass(4);
        driver.device_bytes += device_bytes;
        driver.persisted();
        assert_eq!(driver.gathering(), None, "{interval_ms}");
    }
}

#[test]
fn the_answers_to_a_commit_leave_before_a_large_frame_is_built() {
    let mut driver = Driver::new(config());
    driver.append(1, 10);
    driver.append(2, 20_000);
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 1);
    assert!(driver.persists.is_empty());
    let due = driver.core.deadline_ms(driver.now);
    assert_eq!(due, Some(driver.now.mono_ms));
    driver.pass(0);
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 1);
}

/// Its last writes took so long, after fast ones.
fn after_writes(config: CoreConfig, writes_ms: &[u64]) -> Driver {
    let mut driver = Driver::new(config);
    for ms in writes_ms {
        driver.append(0, 10);
        driver.pass(*ms);
        driver.persisted();
    }
    assert_eq!(driver.outcomes().len(), writes_ms.len());
    driver
}

/// Twelve requests of 50 kB come together. Returns how many of them each sync answers.
fn answers_to_a_burst(mut driver: Driver) -> Vec<usize> {
    for ticket in 0..12 {
        let record = Record {
            value: Some(vec![1; 50_000].into()),
            ..Record::default()
        };
        let request = AppendRequest::records(vec![(driver.tp(), record)], AckLevel::Disk);
        driver.core.handle_append(driver.now, ticket, request);
    }
    driver.pass(100);
    (0..3).for_each(|_| driver.pass(0));
    let mut answers = Vec::new();
    while !driver.persists.is_empty() {
        driver.persisted();
        answers.push(driver.outcomes().len());
    }
    answers
}

#[test]
fn a_fast_disk_begins_to_write_a_burst_before_all_of_it_is_compressed() {
    assert_eq!(answers_to_a_burst(after_writes(config(), &[1])), [3, 9]);
    assert_eq!(answers_to_a_burst(after_writes(config(), &[4; 4])), [12]);
}

#[test]
fn a_burst_takes_one_commit_once_the_budget_of_the_card_is_spent() {
    let mut config = config();
    config.site.wear_gb_per_day = 1.0;
    let mut driver = after_writes(config, &[1]);
    driver.append(0, 10);
    driver.device_bytes += 1 << 30;
    driver.persisted();
    assert_eq!(driver.outcomes().len(), 1);
    assert_eq!(answers_to_a_burst(driver), [12]);
}

#[test]
fn only_on_a_fast_disk_are_frames_built_during_a_write() {
    for (writes_ms, frames) in [([1; 4], 2), ([1, 1, 4, 4], 2), ([4; 4], 1)] {
        let mut driver = after_writes(config(), &writes_ms);
        driver.append(1, 10);
        (6..=9).for_each(|ticket| driver.append(ticket, 20_000));
        driver.persisted();
        assert_eq!(driver.outcomes().len(), 1);
        driver.pass(0);
        assert_eq!(driver.persisted(), frames);
        assert_eq!(driver.outcomes().len(), 4, "they share one sync");
    }
}

#[test]
fn a_small_frame_is_left_to_be_packed() {
    let mut driver = Driver::new(config());
    driver.append(1, 2000);
    assert!(driver.persists[0].entries[0].data.len() > 2000);
}
