//! Frames of some boots and gateways, and how old they look.

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn at(store_id: u64, boot_id: u64, boot_ms: u64) -> Moment {
    Moment {
        store_id,
        boot_id,
        boot_ms,
    }
}

#[test]
fn within_a_term_age_is_what_passed() {
    let mut ages = Ages::default();
    ages.note(1, at(7, 1, 5_000), 0);
    ages.note(2, at(7, 1, 9_000), 0);
    ages.note(3, at(7, 1, 9_000 + HOUR_MS), 0);
    let now = at(7, 1, 10_000 + HOUR_MS);
    let found = [1, 2, 3].map(|index| ages.age_ms(index, now));
    assert_eq!(found, [HOUR_MS + 5_000, HOUR_MS + 1_000, 1_000]);
    assert_eq!(ages.moment_after(1_000), now);
}

#[test]
fn between_terms_only_the_word_of_the_new_leader_counts() {
    let weeks_ms = 1_000 * HOUR_MS;
    // The same boot, another boot of the same machine, and another gateway.
    for next in [at(7, 1, weeks_ms), at(7, 2, weeks_ms), at(8, 2, weeks_ms)] {
        let mut ages = Ages::default();
        ages.note(1, at(7, 1, 5_000), 0);
        ages.end_term();
        assert_eq!(ages.age_ms(1, next), 0);
        assert_eq!(ages.age_ms(1, ages.moment_after(250)), 250);
        ages.note(2, next, 300);
        assert_eq!(ages.age_ms(1, ages.moment_after(100)), 400);
    }
}

#[test]
fn what_is_not_applied_yet_has_no_age() {
    let mut ages = Ages::default();
    ages.note(1, at(7, 1, 0), 0);
    assert_eq!(ages.age_ms(2, at(7, 1, HOUR_MS)), 0);
}

#[test]
fn a_frame_before_a_long_pause_is_as_old_as_it_is() {
    let mut ages = Ages::default();
    ages.note(1, at(7, 1, 0), 0);
    ages.note(2, at(7, 1, 900), 0);
    ages.note(3, at(7, 1, 72 * HOUR_MS), 0);
    ages.note(4, at(7, 1, 73 * HOUR_MS), 0);
    assert_eq!(ages.age_ms(2, at(7, 1, 73 * HOUR_MS)), 73 * HOUR_MS - 900);
}

#[test]
fn ages_from_seconds_to_years_are_kept_within_a_tenth_and_never_too_high() {
    let mut ages = Ages::default();
    let mut written = vec![0];
    // Dense at first and at the end, sparse in between: about ten years.
    let steps = [(20_000, 5_000), (80_000, HOUR_MS), (30_000, 700)];
    for (count, step_ms) in steps {
        for _ in 0..count {
            written.push(written.last().unwrap() + step_ms);
            ages.note(
                written.len() as u64 - 1,
                at(7, 1, *written.last().unwrap()),
                0,
            );
        }
    }
    assert!(ages.samples.len() <= 5000, "{}", ages.samples.len());
    let now_ms = *written.last().unwrap();
    let mut worst = 0.0_f64;
    for (index, written_ms) in written.iter().enumerate().skip(1) {
        let found = ages.age_ms(index as u64, at(7, 1, now_ms));
        let age_ms = now_ms - written_ms;
        assert!(found <= age_ms, "frame {index}: {found} > {age_ms}");
        let missing_ms = (age_ms - found).saturating_sub(2 * SPACING_MS);
        worst = worst.max(missing_ms as f64 / (age_ms + 1) as f64);
    }
    assert!(worst < 0.1, "{worst}");
}

#[test]
fn after_a_week_of_frames_those_that_expired_a_minute_ago_are_known() {
    const STEP_MS: u64 = 7_000;
    let (mut ages, count) = (Ages::default(), 8 * 24 * HOUR_MS / STEP_MS);
    for index in 1..=count {
        ages.note(index, at(7, 1, index * STEP_MS), 0);
    }
    let now = at(7, 1, count * STEP_MS);
    for hours in [1, 24, 7 * 24] {
        let index = ages.newest_older_than(hours * HOUR_MS, now).unwrap();
        let late_ms = (count - index) * STEP_MS - hours * HOUR_MS;
        assert!((1..=42_000).contains(&late_ms), "{hours} h: {late_ms}");
    }
    assert_eq!(ages.newest_older_than(9 * 24 * HOUR_MS, now), None);
    let later = at(7, 1, count * STEP_MS + 2);
    assert_eq!(ages.newest_older_than(1, later), Some(count));
    let bytes = postcard::to_vec(&ages).unwrap().len();
    assert!(bytes < 200_000, "{bytes}");
}
