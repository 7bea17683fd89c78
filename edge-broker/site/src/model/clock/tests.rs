//! Clocks that jump, boots that end too early: what becomes of the stamps made meanwhile.

use super::bounds::{BOOTS_MAX, SPANS_STEP, STRETCHES_MAX};
use super::*;

const STORE: u64 = 7;
/// 2026-11-21, about.
const TODAY: i64 = 1_795_219_200_000;
const HOUR: i64 = 3_600_000;

fn tp(partition: u32) -> TopicPartition {
    TopicPartition {
        topic: edge_log::TopicId::from_u128(1),
        partition,
    }
}

fn stretch(ms: u64, wall_ms: i64, trust: ClockTrust) -> Stretch {
    Stretch {
        from_ms: ms,
        offset_ms: wall_ms - ms as i64,
        trust,
    }
}

/// One gateway that boots, jumps and appends one record at a time.
#[derive(Default)]
struct Gateway {
    clocks: Clocks,
    boot: u64,
    end: i64,
}

impl Gateway {
    fn boots(mut self) -> Self {
        self.boot += 1;
        self
    }

    /// The wall clock shows `wall_ms` at `ms` since boot.
    fn clock(mut self, ms: u64, wall_ms: i64, trust: ClockTrust) -> Self {
        let waiting = [(tp(0), 0, self.end)].into_iter();
        let to = stretch(ms, wall_ms, trust);
        self.clocks.note(STORE, self.boot, to, waiting);
        self
    }

    /// A record was framed at `ms` since boot.
    fn appends(mut self, ms: u64) -> Self {
        let span = (self.end, self.end + 1);
        self.clocks.seen(self.boot, ms);
        self.clocks.stamp(tp(0), span, self.boot, ms);
        self.end += 1;
        self
    }

    fn corrected(&self, offset: i64, stamp_ms: i64) -> i64 {
        corrected_ms(&self.clocks.corrections().of(tp(0)), offset, stamp_ms)
    }
}

use ClockTrust::{Right, Unset, Unsynced};

#[test]
fn a_step_within_a_boot_is_corrected_exactly() {
    let gateway = Gateway::default().boots().clock(10, 10, Unset);
    let gateway = gateway.appends(500).appends(9_000);
    assert_eq!(gateway.corrected(0, 480), 480, "not known yet, not guessed");
    let corrections = gateway.clocks.corrections().of(tp(0));
    assert_eq!(corrections[0].add_ms, None);

    let gateway = gateway.clock(20_000, TODAY, Right).appends(20_100);
    assert_eq!(gateway.corrected(0, 480), TODAY - 20_000 + 480);
    assert_eq!(gateway.corrected(1, 8_990), TODAY - 20_000 + 8_990);
    let raced = gateway.corrected(2, 19_990);
    assert_eq!(
        raced,
        TODAY - 10,
        "stamped before the clock step, framed after it"
    );
    assert_eq!(
        gateway.corrected(2, TODAY + 50),
        TODAY + 50,
        "stamped after it"
    );
}

#[test]
fn stamps_of_somebody_elses_clock_are_left_alone() {
    let gateway = Gateway::default().boots().clock(10, 10, Unset).appends(500);
    let gateway = gateway.clock(20_000, TODAY, Right);
    assert_eq!(gateway.corrected(0, TODAY - 19_500), TODAY - 19_500);
    assert_eq!(gateway.corrected(0, 86_400_000), 86_400_000);
}

#[test]
fn a_boot_that_ended_too_early_is_bounded_by_the_next_one_that_knows() {
    let gateway = Gateway::default().boots().clock(0, 0, Unset);
    let gateway = gateway.appends(1_000).appends(5_000);
    let gateway = gateway.boots().clock(0, 0, Unset).appends(300).appends(700);
    let gateway = gateway.boots().clock(0, 0, Unset).appends(2_000);
    let gateway = gateway.clock(10_000, TODAY, Right);
    let third = TODAY - 10_000;
    assert_eq!(gateway.corrected(4, 2_000), third + 2_000);
    assert_eq!(
        gateway.corrected(3, 700),
        third,
        "the newest: when the next boot began"
    );
    assert_eq!(gateway.corrected(2, 300), third - 400, "distances are kept");
    let second = third - 700;
    assert_eq!(gateway.corrected(1, 5_000), second);
    assert_eq!(gateway.corrected(0, 1_000), second - 4_000);
}

#[test]
fn a_boot_that_is_right_from_the_start_corrects_the_one_before() {
    let gateway = Gateway::default().boots().clock(0, 0, Unset).appends(1_000);
    let gateway = gateway.boots().clock(50, TODAY + 50, Right).appends(60);
    assert_eq!(gateway.corrected(0, 1_000), TODAY);
    assert_eq!(gateway.corrected(1, TODAY + 60), TODAY + 60);
}

#[test]
fn a_clock_that_was_never_right_is_not_guessed() {
    let gateway = Gateway::default().boots().clock(0, 0, Unset).appends(1_000);
    let gateway = gateway.boots().clock(0, 0, Unset).appends(1_000);
    assert_eq!(gateway.corrected(0, 1_000), 1_000);
    assert_eq!(gateway.corrected(1, 1_000), 1_000);
}

#[test]
fn another_gateways_boot_bounds_nothing() {
    let gateway = Gateway::default().boots().clock(0, 0, Unset).appends(1_000);
    let mut gateway = gateway.boots();
    let other = stretch(0, TODAY, Right);
    gateway.clocks.note(STORE + 1, 2, other, [].into_iter());
    assert_eq!(gateway.corrected(0, 1_000), 1_000);
}

#[test]
fn a_date_that_is_possible_is_corrected_by_a_step_but_not_by_a_reboot() {
    let yesterday = TODAY - 86_400_000;
    let late = Gateway::default().boots().clock(0, yesterday, Unsynced);
    let late = late.appends(1_000);
    let jumped = late.clock(10_000, TODAY, Right);
    assert_eq!(jumped.corrected(0, yesterday + 1_000), TODAY - 9_000);

    let late = Gateway::default().boots().clock(0, yesterday, Unsynced);
    let rebooted = late.appends(1_000).boots().clock(0, TODAY, Right);
    assert_eq!(rebooted.corrected(0, yesterday + 1_000), yesterday + 1_000);
}

#[test]
fn a_clock_set_back_after_it_was_right_is_corrected_by_what_it_knew() {
    let gateway = Gateway::default()
        .boots()
        .clock(0, 0, Unset)
        .clock(1_000, TODAY, Right);
    let gateway = gateway.clock(100_000, 5, Unset).appends(200_000);
    assert_eq!(gateway.corrected(0, 100_005), TODAY + 199_000);
}

#[test]
fn a_gateway_with_the_right_time_says_so_once_in_a_boot() {
    let gateway = Gateway::default().boots();
    let wants = |gateway: &Gateway, ms, wall_ms, trust| {
        let now = stretch(ms, wall_ms, trust);
        gateway.clocks.wants(gateway.boot, &now)
    };
    assert!(wants(&gateway, 0, TODAY, Right));
    let gateway = gateway.clock(0, TODAY, Right).appends(5);
    assert_eq!(gateway.clocks.corrections(), Corrections::default());
    assert!(!wants(&gateway, 60_000, TODAY + 60_900, Right));
    assert!(wants(&gateway, 60_000, TODAY + 61_000, Right));
    assert!(wants(&gateway, 60_000, TODAY + 60_000, Unsynced));
}

/// Three hours ahead, and nobody doubted it: central refused all twenty records for good.
#[test]
fn a_clock_that_is_set_back_was_ahead() {
    const AHEAD: i64 = 3 * HOUR;
    let gateway = Gateway::default().boots().clock(0, TODAY + AHEAD, Right);
    let gateway = gateway.appends(1_000).appends(6 * HOUR as u64);
    assert_eq!(
        gateway.corrected(0, TODAY + AHEAD + 900),
        TODAY + AHEAD + 900
    );
    let set_ms = 7 * HOUR as u64;
    let gateway = gateway.clock(set_ms, TODAY + 7 * HOUR, Right);
    let gateway = gateway.appends(set_ms + 50).appends(10 * HOUR as u64);
    assert_eq!(gateway.corrected(0, TODAY + AHEAD + 900), TODAY + 900);
    assert_eq!(gateway.corrected(1, TODAY + 9 * HOUR), TODAY + 6 * HOUR);
    let raced = TODAY + AHEAD + 7 * HOUR - 10;
    assert_eq!(
        gateway.corrected(2, raced),
        raced - AHEAD,
        "framed too late"
    );
    let after = TODAY + 7 * HOUR + 40;
    assert_eq!(gateway.corrected(2, after), after);
    let same_date = TODAY + 10 * HOUR;
    assert_eq!(
        gateway.corrected(3, same_date),
        same_date,
        "the wrong clock showed that, too; this is the right one"
    );
}

#[test]
fn boots_that_were_ahead_are_corrected_by_the_next_one_that_is_not() {
    let gateway = Gateway::default();
    let gateway = gateway.boots().clock(0, TODAY + 3 * HOUR, Right);
    let gateway = gateway.appends(5_000);
    let gateway = gateway.boots().clock(0, TODAY + 3 * HOUR + 60_000, Right);
    let gateway = gateway.appends(2_000);
    assert_eq!(gateway.corrected(0, TODAY + 3 * HOUR), TODAY + 3 * HOUR);
    let gateway = gateway.boots().clock(0, TODAY + 90_000, Right).appends(10);
    assert_eq!(
        gateway.corrected(1, TODAY + 3 * HOUR + 62_000),
        TODAY + 90_000
    );
    assert_eq!(
        gateway.corrected(0, TODAY + 3 * HOUR + 5_000),
        TODAY + 88_000
    );
    assert_eq!(gateway.corrected(2, TODAY + 90_010), TODAY + 90_010);
}

#[test]
fn a_boot_that_was_never_confirmed_does_not_move_a_confirmed_one() {
    let gateway = Gateway::default().boots().clock(0, 0, Unset).appends(500);
    let gateway = gateway.boots().clock(0, TODAY, Right).appends(1_000);
    let gateway = gateway.boots().clock(0, TODAY - 720 * HOUR, Unsynced);
    let gateway = gateway.appends(2_000);
    let gateway = gateway.boots().clock(0, TODAY + 2 * HOUR, Right);
    assert_eq!(gateway.corrected(1, TODAY + 1_000), TODAY + 1_000);
    assert_eq!(gateway.corrected(0, 500), TODAY);
}

#[test]
fn a_confirmed_boot_corrects_one_that_was_ahead_across_an_unconfirmed_one() {
    let gateway = Gateway::default().boots();
    let gateway = gateway.clock(0, TODAY + 9 * HOUR, Right).appends(1_000);
    let gateway = gateway.boots().clock(0, TODAY - 720 * HOUR, Unsynced);
    let gateway = gateway.appends(2_000).boots().clock(0, TODAY, Right);
    assert_eq!(
        gateway.corrected(0, TODAY + 9 * HOUR + 1_000),
        TODAY - 2_000
    );
}

/// A machine that saves the time each hour begins with an old one after a power cut.
#[test]
fn a_boot_that_begins_up_to_an_hour_too_early_says_nothing_about_the_one_before() {
    let gateway = Gateway::default().boots().clock(0, TODAY, Right);
    let gateway = gateway.appends(HOUR as u64 - 1);
    let gateway = gateway.boots().clock(0, TODAY, Right).appends(10);
    assert_eq!(gateway.corrected(0, TODAY + HOUR - 5), TODAY + HOUR - 5);
}

#[test]
fn a_step_forward_from_a_possible_date_proves_nothing_and_one_that_is_taken_back_costs_nothing() {
    let gateway = Gateway::default().boots().clock(0, TODAY, Right);
    let gateway = gateway.appends(1_000);
    let wrong = TODAY + 10_000 * HOUR;
    let gateway = gateway.clock(100_000, wrong, Right).appends(101_000);
    assert_eq!(gateway.corrected(0, TODAY + 990), TODAY + 990);
    let gateway = gateway.clock(200_000, TODAY + 200_000, Right);
    let gateway = gateway.appends(300_000);
    assert_eq!(gateway.corrected(0, TODAY + 990), TODAY + 990);
    assert_eq!(gateway.corrected(1, wrong + 990), TODAY + 100_990);
    assert_eq!(gateway.corrected(2, TODAY + 299_990), TODAY + 299_990);
}

#[test]
fn records_that_have_left_the_log_are_forgotten() {
    let gateway = Gateway::default()
        .boots()
        .clock(0, 0, Unset)
        .appends(5)
        .appends(6);
    let mut gateway = gateway.clock(20_000, TODAY, Right);
    assert!(!gateway.clocks.passed(tp(0), 1), "one record is still here");
    assert!(gateway.clocks.passed(tp(0), 2));
    assert_eq!(gateway.clocks.corrections(), Corrections::default());
    let gateway = gateway.boots().clock(0, 0, Unset);
    assert_eq!(
        gateway.clocks.boots.len(),
        1,
        "the boot before is of no use"
    );
}

#[test]
fn what_is_remembered_is_bounded() {
    let mut gateway = Gateway::default();
    for _ in 0..300 {
        gateway = gateway.boots();
        for stretch in 0..40_u64 {
            let wall_ms = (stretch * 5_000) as i64;
            gateway = gateway.clock(stretch * 100, wall_ms, Unset);
            gateway = gateway.appends(stretch * 100 + 1);
        }
    }
    let clocks = &gateway.clocks;
    assert!(clocks.boots.len() <= BOOTS_MAX);
    assert!(
        clocks
            .boots
            .iter()
            .all(|b| b.stretches.len() <= STRETCHES_MAX)
    );
    assert!(clocks.spans[&tp(0)].len() <= BOOTS_MAX + SPANS_STEP);
}

/// Without internet a time service runs and sets nothing: the operator does, with `date -s`.
/// Records were stamped three hours ahead and stayed so, and central refused them for good.
/// The log keeps the clock steps, so a gateway that fell over them would fall at each start.
#[test]
fn a_clock_that_jumps_all_day_stops_nothing() {
    let mut gateway = Gateway::default().boots();
    for step in 0..200 {
        let ms = 2 * step * SLACK_MS as u64;
        let trust = [Right, Unset][step as usize % 2];
        gateway = gateway.clock(ms, TODAY + step as i64 * HOUR, trust);
        gateway = gateway.appends(ms + 1).appends(ms + SLACK_MS as u64 + 1);
        gateway.corrected(gateway.end - 1, TODAY);
    }
}

#[test]
fn a_clock_that_no_time_service_has_set_and_that_is_set_back_was_ahead() {
    let gateway = Gateway::default().boots();
    let gateway = gateway.clock(0, TODAY + 3 * HOUR, Unsynced).appends(1_000);
    let gateway = gateway.clock(HOUR as u64, TODAY + HOUR, Unsynced);
    let gateway = gateway.appends(2 * HOUR as u64);
    assert_eq!(gateway.corrected(0, TODAY + 3 * HOUR + 900), TODAY + 900);
    assert_eq!(gateway.corrected(1, TODAY + 2 * HOUR), TODAY + 2 * HOUR);
}

#[test]
fn a_doubtful_date_says_nothing_about_what_a_time_service_has_set() {
    let gateway = Gateway::default().boots().clock(0, TODAY, Right);
    let gateway = gateway.appends(1_000);
    let gateway = gateway.clock(10_000, TODAY - 20 * HOUR, Unsynced);
    assert_eq!(gateway.corrected(0, TODAY + 900), TODAY + 900);
}

impl Gateway {
    /// Asserts that these stamps of its records are corrected to dates of the last so many days.
    #[track_caller]
    fn dates_all(&self, stamps: &[i64], days: i64) {
        let corrections = self.clocks.corrections().of(tp(0));
        for (offset, stamp_ms) in (0..).zip(stamps) {
            let age_ms = TODAY - corrected_ms(&corrections, offset, *stamp_ms);
            let possible = -SLACK_MS..days * 24 * HOUR;
            assert!(possible.contains(&age_ms), "{offset} is {age_ms} ms old");
        }
    }
}

#[test]
fn a_hundred_boots_without_a_clock_keep_their_order() {
    let mut gateway = Gateway::default();
    for _ in 0..100 {
        gateway = gateway.boots().clock(10, 10, Unset).appends(1_000);
    }
    let gateway = gateway.boots().clock(0, TODAY, Right);
    for offset in 0..100 {
        assert_eq!(
            gateway.corrected(offset, 1_000),
            TODAY - (99 - offset) * 1_000
        );
    }
}

#[test]
fn no_number_of_boots_leaves_a_stamp_of_a_clock_that_was_unset() {
    const YEAR: i64 = 365 * 24 * HOUR;
    // Always 1970, a saved date that goes on, and the dates of different images.
    let begins: [fn(i64) -> i64; 3] = [|_| 0, |boot| boot * 60_000, |boot| boot % 5 * 10 * YEAR];
    for begin in begins {
        let (mut gateway, mut stamps) = (Gateway::default(), Vec::new());
        for boot in 0..3 * BOOTS_MAX as i64 {
            gateway = gateway.boots().clock(0, begin(boot), Unset).appends(1_000);
            stamps.push(begin(boot) + 1_000);
            if boot % 7 == 0 {
                let set_ms = TODAY - 24 * HOUR + boot * 60_000;
                gateway = gateway.clock(2_000, set_ms, Right).appends(3_000);
                stamps.push(set_ms + 1_000);
            }
        }
        let gateway = gateway.boots().clock(0, TODAY, Right);
        assert!(gateway.clocks.boots.len() <= BOOTS_MAX);
        gateway.dates_all(&stamps, 2);
    }
}

#[test]
fn no_number_of_steps_leaves_a_stamp_of_a_clock_that_was_unset() {
    for is_set_between in [false, true] {
        let (mut gateway, mut stamps) = (Gateway::default().boots(), Vec::new());
        for step in 0..200 {
            let (ms, shown_ms) = (step as u64 * 200_000, step % 20 * 1_000 * HOUR);
            gateway = gateway.clock(ms, shown_ms, Unset).appends(ms + 1_000);
            stamps.push(shown_ms + 1_000);
            if is_set_between {
                let right_ms = TODAY - 200 * 200_000 + ms as i64;
                gateway = gateway.clock(ms + 2_000, right_ms + 2_000, Right);
            }
        }
        let gateway = gateway.clock(200 * 200_000, TODAY, Right);
        gateway.dates_all(&stamps, 1);
    }
}

#[test]
fn two_gateways_without_a_clock_that_take_turns_are_both_corrected() {
    let mut gateway = Gateway::default();
    let note = |gateway: &mut Gateway, to: fn(u64) -> Stretch| {
        for boot in [1, 2] {
            gateway.clocks.note(boot, boot, to(boot), [].into_iter());
        }
    };
    note(&mut gateway, |_| stretch(0, 0, Unset));
    let stamps = Vec::from_iter((0..1_000).map(|turn| turn * 1_000));
    for (turn, ms) in (0..).zip(&stamps) {
        gateway.boot = 1 + turn % 2;
        gateway = gateway.appends(*ms as u64);
    }
    note(&mut gateway, |_| stretch(1_000_000, TODAY, Right));
    assert!(gateway.clocks.spans[&tp(0)].len() <= SPANS_STEP);
    gateway.dates_all(&stamps, 1);
}

#[test]
fn many_partitions_leave_room_for_fewer_boots() {
    let mut gateway = Gateway::default();
    for boot in 0..50 {
        gateway = gateway.boots().clock(0, 0, Unset).appends(1_000);
        for partition in 1..1_000 {
            let (span, clocks) = ((boot, boot + 1), &mut gateway.clocks);
            clocks.stamp(tp(partition), span, gateway.boot, 1_000);
        }
    }
    let gateway = gateway.boots().clock(0, TODAY, Right);
    assert!(gateway.clocks.boots.len() < 40);
    gateway.dates_all(&[1_000; 50], 1);
}

#[test]
fn the_boots_of_a_card_that_was_replaced_ended_before_the_new_one_knew_the_time() {
    let gateway = Gateway::default().boots().clock(0, 0, Unset).appends(1_000);
    let mut gateway = gateway.boots().clock(0, 0, Unset).appends(5_000);
    let now = stretch(720 * HOUR as u64, TODAY, Right);
    gateway.clocks.bound_departed(&now, |_| true);
    assert_eq!(
        gateway.corrected(1, 5_000),
        5_000,
        "a member may yet learn it"
    );
    gateway.clocks.bound_departed(&now, |store| store != STORE);
    assert_eq!(gateway.corrected(1, 5_000), TODAY);
    assert_eq!(gateway.corrected(0, 1_000), TODAY - 5_000);
}

#[test]
fn a_possible_date_that_was_refuted_is_corrected_by_the_next_one() {
    let behind = TODAY - 240 * HOUR;
    let gateway = Gateway::default().boots().clock(0, behind, Right);
    let gateway = gateway.appends(1_000).clock(2_000, behind + 2_000, Unset);
    let gateway = gateway.clock(2_000, TODAY + 2_000, Right).appends(100_000);
    assert_eq!(gateway.corrected(0, behind + 1_000), TODAY + 1_000);

    // The program starts again, with the machine's date until central answers.
    let gateway = gateway.clock(200_000, behind + 200_000, Right);
    let gateway = gateway.appends(300_000);
    let gateway = gateway.clock(400_000, behind + 400_000, Unset);
    let gateway = gateway.clock(400_000, TODAY + 400_000, Right);
    assert_eq!(gateway.corrected(0, behind + 1_000), TODAY + 1_000);
    assert_eq!(gateway.corrected(1, TODAY + 100_000), TODAY + 100_000);
    assert_eq!(gateway.corrected(2, behind + 300_000), TODAY + 300_000);
}
