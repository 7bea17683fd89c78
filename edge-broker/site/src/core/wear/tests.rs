//! The bucket against an invented clock: whole days of load in a moment.

use super::*;

const BUDGET_GB: f64 = 20.0;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// `commit_interval_ms_max`.
const WAIT_MS_MAX: u64 = 50;

/// A load like that of devices, for a while.
#[derive(Clone, Copy)]
enum Load {
    /// So many messages a second, each of so many bytes.
    Steady { per_s: f64, bytes: f64 },
    /// One client that sends the next message when the last one is acknowledged.
    OneByOne { bytes: f64 },
}

/// A gateway on a card: commits as the core times them, and counts what the card is given.
struct Card {
    wear: WearBudget,
    now_ms: u64,
    written: f64,
    /// Acknowledged without a wait.
    at_once: u64,
    commits: u64,
    /// As it stands in the file.
    note: i64,
}

impl Card {
    fn new(left_bytes: i64) -> Card {
        let mut wear = WearBudget::new(BUDGET_GB, 0);
        wear.restore(left_bytes);
        Card {
            wear,
            now_ms: 0,
            written: 0.0,
            at_once: 0,
            commits: 0,
            note: left_bytes,
        }
    }

    /// A commit costs a sync of 8 kB and a third of its payload, compressed; it takes 5 ms.
    fn run(&mut self, load: Load, for_ms: u64) {
        let until = self.now_ms + for_ms;
        while self.now_ms < until {
            let (gap_ms, per_ms, bytes) = match load {
                Load::Steady { per_s, bytes } => (1000.0 / per_s, per_s / 1000.0, bytes),
                Load::OneByOne { bytes } => (0.0, 0.0, bytes),
            };
            let since = self.now_ms + gap_ms as u64;
            let ready = self.wear.ready_at_ms(since, bytes as usize);
            let at = ready.min(since + WAIT_MS_MAX);
            let payload = bytes * (1.0 + per_ms * (at + 5 - since) as f64);
            let device = 8192.0 + payload / 3.0;
            self.wear.spend(at, payload as usize, device as u64);
            self.written += device;
            self.commits += 1;
            self.at_once += u64::from(at == since);
            self.now_ms = at + 5;
            self.note = self.wear.note(at).unwrap_or(self.note);
        }
    }

    /// Power goes and comes: what is left is what the file says.
    fn power_cut(&mut self) {
        self.wear = WearBudget::new(BUDGET_GB, self.now_ms);
        self.wear.restore(self.note);
    }

    fn share_of_budget(&self) -> f64 {
        self.written / (BUDGET_GB * 1e9)
    }
}

const FULL: i64 = i64::MAX;
const SENSORS: Load = Load::Steady {
    per_s: 5.0,
    bytes: 200.0,
};
const PLANT: Load = Load::Steady {
    per_s: 100.0,
    bytes: 200.0,
};
const BUSY: Load = Load::Steady {
    per_s: 1000.0,
    bytes: 200.0,
};
/// 5 MB a second.
const STORM: Load = Load::Steady {
    per_s: 20_000.0,
    bytes: 250.0,
};

#[test]
fn no_budget_never_waits() {
    let mut wear = WearBudget::new(0.0, 5);
    wear.spend(5, 100, u64::MAX);
    assert_eq!(wear.ready_at_ms(7, 1 << 20), 7);
    assert_eq!((wear.left_bytes(7), wear.note(7)), (None, None));
}

/// Each of them would write several times the budget if nothing ever waited. A full bucket is the
/// worst a day can begin with.
#[test]
fn a_day_of_steady_load_stays_within_a_tenth_of_the_budget() {
    for load in [PLANT, BUSY, Load::OneByOne { bytes: 200.0 }] {
        let mut card = Card::new(FULL);
        card.run(load, DAY_MS);
        let share = card.share_of_budget();
        assert!((0.9..1.1).contains(&share), "{share}");
    }
}

#[test]
fn a_load_within_the_budget_never_waits() {
    let mut card = Card::new(FULL);
    card.run(SENSORS, DAY_MS);
    assert_eq!(card.at_once, card.commits);
    assert!(card.share_of_budget() < 0.2);
}

#[test]
fn a_burst_goes_at_full_speed_and_the_rest_of_the_day_pays_for_it() {
    let mut card = Card::new(FULL);
    card.run(Load::OneByOne { bytes: 200.0 }, 10 * 60_000);
    assert_eq!(card.at_once, card.commits, "ten minutes of one test");

    // Half an hour takes 3.8 GB: more than the bucket holds, less than a day's budget.
    let mut card = Card::new(FULL);
    card.run(STORM, HOUR_MS / 2);
    assert!(card.wear.left_bytes(card.now_ms).unwrap() < 0);
    card.run(PLANT, DAY_MS - HOUR_MS / 2);
    let share = card.share_of_budget();
    assert!((0.9..1.1).contains(&share), "{share}");
}

#[test]
fn power_cuts_neither_give_nor_take_much_of_the_budget() {
    let mut card = Card::new(FULL);
    for _ in 0..12 {
        card.run(STORM, 60_000);
        card.run(PLANT, 2 * HOUR_MS - 60_000);
        card.power_cut();
    }
    let share = card.share_of_budget();
    assert!((0.9..1.1).contains(&share), "{share}");
}

#[test]
fn the_note_never_says_more_than_is_left() {
    let mut card = Card::new(FULL);
    for load in [STORM, SENSORS, PLANT, SENSORS] {
        for _ in 0..60 {
            card.run(load, 60_000);
            let left = card.wear.left_bytes(card.now_ms).unwrap();
            let off = left - card.note;
            assert!(
                (0..60_000_000).contains(&off),
                "{left}, noted {}",
                card.note
            );
        }
    }
}

#[test]
fn a_commit_dearer_than_the_bucket_still_goes() {
    let mut wear = WearBudget::new(0.001, 0);
    wear.restore(0);
    let full_at = wear.ready_at_ms(0, 16 << 20);
    assert!(full_at <= 2 * HOUR_MS + 1, "{full_at}");
    assert_eq!(wear.ready_at_ms(full_at, 16 << 20), full_at);
}

#[test]
fn commits_keep_an_even_pace_while_the_disk_counts_in_steps() {
    let mut wear = WearBudget::new(BUDGET_GB, 0);
    wear.restore(0);
    let mut now_ms = 0;
    for commit in 1..=2000 {
        let ready_ms = wear.ready_at_ms(now_ms, 200);
        // The budget pays for 4,630 bytes in 20 ms.
        let wait_ms = ready_ms - now_ms;
        assert!(commit < 1000 || (19..=21).contains(&wait_ms), "{wait_ms}");
        now_ms = ready_ms;
        wear.spend(now_ms, 200, if commit % 10 == 0 { 46_300 } else { 0 });
    }
    assert!(now_ms.abs_diff(40_000) < 100, "{now_ms}");
}
