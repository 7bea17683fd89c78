//! Known runs of readings, and seeded meters, rain gauges and daily totals with wrong readings.

use fastrand::Rng;

use super::*;

fn total(readings: &[f64]) -> f64 {
    let mut counter = Counter::default();
    let growths = readings.iter().map(|it| counter.advance(*it));
    growths.inspect(|it| assert!(*it >= 0.0)).sum()
}

#[track_caller]
fn assert_totals(cases: &[(&str, f64)]) {
    for (text, expected) in cases {
        let total = total(&Vec::from_iter(text.split(' ').flat_map(str::parse)));
        assert!((total - expected).abs() < 1e-6, "{text}: {total}");
    }
}

#[test]
fn a_reset_counts_from_zero_and_zeros_and_dips_add_nothing() {
    assert_totals(&[
        ("100 105 120", 20.0),
        ("100 120 3 8", 28.0),
        ("100 3 5", 5.0),
        ("100 120 0 8", 28.0),
        ("100 120 119 110 125", 25.0),
        ("100 120 0 121 0 125", 25.0),
        ("396 397 0 0 0 413", 17.0),
        ("397 0 0 395 398", 1.0),
        ("100 101 0 0 50", 51.0),
        ("200 201 0 0 150 151", 152.0),
        ("0 2 0 0 2", 4.0),
        ("0 0 5", 5.0),
        ("-5 -3 1 2", 7.0),
        ("32760 32765 -32766 -32761", 10.0),
    ]);
}

#[test]
fn a_wrong_reading_adds_nothing() {
    assert_totals(&[
        ("5200 5201 14 5202 5203", 3.0),
        ("12.5 12.6 12600 12.7 12.8", 0.3),
        ("1200 1201 800 801 1202 1203", 3.0),
        ("5200 5201 3 3 5204 5205", 5.0),
        ("5200 5201 9000 5202 5203", 3.0),
        ("5200 5201 65535 65535 65535 5202", 2.0),
        ("5200 5201 0 3000 5202", 2.0),
        ("5200 5201 0 0 2 5204 5205", 5.0),
        ("20 20.1 0.1 0.2 65535 0.3", 0.4),
        ("5200 5201 14 14 99999 5202 5203", 3.0),
        ("5200 5201 -1 -1 5202", 2.0),
        ("5200 5201 14 3 3 5205 5206", 6.0),
        ("5200 5201 0 0 2 0 0 2 5206 5207", 7.0),
        ("30000 30001 20001 10000 10000 30002 30003", 3.0),
        ("29.178 29.179 29.181 29.182 0 0.001 29.184 29.185", 0.007),
        ("842.1 842.2 842.3 0 0.001 842.4 842.5", 0.4),
        ("12000 12100 12200 65535 65535 12300 12400", 400.0),
        ("12.5 12.6 12.7 655.35 655.35 12.8 12.9", 0.4),
        ("84.21 84.22 84.23 842.3 842.3 842.3 84.24 84.25", 0.04),
    ]);
}

#[test]
fn a_leap_counts_once_it_lasts_or_the_counter_is_reset_after_it() {
    assert_totals(&[
        ("100 101 900", 1.0),
        ("100 101 900 901", 801.0),
        ("100 101 900 901 14 902", 802.0),
        ("1 1.01 51 101 151 201", 200.0),
        ("0.2 0.4 5 5", 4.8),
        ("0.2 0.4 5 0 0", 4.8),
        ("2 3 20 1 2", 20.0),
        ("0 1 2 3 5003 5004 0 0 1 2 3 5003 5004", 10_008.0),
        ("0 0 0.01 11 11 11 0 0 0.01 12 12 12", 23.0),
        ("0 0 0.01 11 11 0 0 0.01 11 11 0 0 0.01 11 11", 33.0),
        ("5.01 5.02 5.03 0 0 0.01 8 8.01", 8.03),
        ("1.001 1.002 7.5 7.5 7.5 0 0", 6.499),
        ("1000 1010 1020 9000 9000 0 0", 8000.0),
        ("10 10.001 0 0 0.001 0.002 7.5 7.5 7.5 0 0", 7.501),
        ("1.98 1.99 2.0 0 0 0.01 0.02 0.03 6.0 6.01", 6.03),
    ]);
}

#[test]
fn first_readings_of_nothing_book_no_register() {
    assert_totals(&[
        ("0 0 5200 5201", 1.0),
        ("0 5200 0 0 5200 5200 5201", 1.0),
        ("14 5200 5201 5202", 2.0),
        ("-1 -1 5200 5201 5202", 2.0),
        ("0 0 25 50", 50.0),
        ("0 0 25 25 0 0 30 30 0 0", 55.0),
        ("0 0 25 25 0 0 25 25 0 0 25 25 0 0 25", 100.0),
    ]);
}

#[test]
fn wrong_readings_in_a_row_add_nothing() {
    assert_totals(&[
        ("0.5 0.6 0.7 655.35 655.35 0.8", 0.3),
        ("0.5 0.6 0.7 612.34 612.34 0.8", 0.3),
        ("12000 12100 12200 60000 60000 12300", 300.0),
        ("12.5 12.6 12.7 900 900 0 0 12.8", 0.3),
        ("12000 12100 12200 65535 65535 0 0 12300", 300.0),
        ("12.5 12.6 12.7 655.35 655.35 0 0 0.1 0.2", 0.4),
        ("0.5 0.6 0.7 612.34 612.34 0 0 0.1 0.2", 0.4),
        ("5200 5201 52020 52030 5204 5205", 5.0),
        ("12.5 12.6 12700 12800 12.9", 0.4),
        ("0.25 0.5 -1 -1 -1 0.75", 0.5),
        ("50 51 42 42 52", 2.0),
        ("34 35 65535 33 33 33 33 33 33 33 33 33 33 36", 2.0),
    ]);
}

#[test]
fn a_leap_that_stands_counts_unless_it_is_an_error_value() {
    assert_totals(&[
        ("100 101 250 250", 150.0),
        ("100 101 900 900 900", 800.0),
        ("0 0 10 11000 11000 11000 0 0", 11_000.0),
    ]);
    let standing = |value| total(&[&[5200.0, 5201.0][..], &[value; 100]].concat());
    assert_eq!([52_000.0, 65_535.0].map(standing), [46_800.0, 1.0]);
}

#[test]
fn a_larger_leap_needs_more_readings() {
    for (steps, expected) in [
        (100.0, [2, 2, 1]),
        (800.0, [2, 3, 1]),
        (5000.0, [2, 7, 3]),
        (50_000.0, [3, 24, 7]),
    ] {
        let needed = |(growth, end): (f64, &[f64])| {
            let counts = |count: &u32| {
                let leap = (0..*count).map(|at| 51.0 + steps + growth * f64::from(at));
                total(&[&[50.0, 51.0][..], &Vec::from_iter(leap), end].concat()) > steps
            };
            (1..100).find(counts).unwrap()
        };
        let courses = [(1.0, &[][..]), (0.0, &[]), (0.0, &[0.0, 0.0])];
        assert_eq!(courses.map(needed), expected, "{steps}");
    }
}

#[test]
fn a_total_may_get_as_high_again_after_zeros_and_a_register_returns() {
    assert_totals(&[
        ("9.9 10 0 0 0.1 10.2 10.2", 10.3),
        ("9.9 10 0 0 0.1 10.2 10.3", 10.4),
        ("9.9 10 0 0 0.1 10.2 0 0", 10.3),
        ("1200 1201 0 1 2 3 4 1206 1207", 7.0),
        ("5200 5200.01 0 0.01 0.02 0.03 5200.05 5200.06", 0.06),
        ("3000 3001 2001 2002 1002 1003 3005 3006", 6.0),
        ("3000 3001 2001 2002 1002 1003 2004 2005 3006 3007", 7.0),
        ("8 10 12 2 4 6 8 10 12 7 9 11 13", 29.0),
        ("29.181 29.182 0 0.001 29.5 29.501", 0.32),
        ("29.182 0 0.001 29.5 29.501", 0.319),
        ("29 29.1 29.2 0 0 0.001 29.3", 0.3),
        ("1200 1201 800 801 802 803 804 805 806 1210", 10.0),
    ]);
}

#[test]
fn a_total_that_was_seen_to_grow_may_leap_to_its_old_height() {
    let mut readings = Vec::from_iter((0..=1000).map(|step| f64::from(step) / 100.0));
    readings.extend([0.0, 0.0, 0.01, 0.02, 0.03, 10.2, 10.3, 10.4]);
    assert!((total(&readings) - 20.4).abs() < 1e-6);
}

#[test]
fn a_counter_goes_on_from_the_fields_that_version_0_9_has_stored() {
    let mut counter = Counter {
        level: Some(5201.0),
        step: 1.0,
        zeros: 2,
        ..Counter::default()
    };
    assert_eq!([3.0, 4.0].map(|it| counter.advance(it)), [3.0, 1.0]);
}

#[test]
fn any_finite_readings_give_a_growth_of_0_or_more() {
    let values = [0.0, 5e-324, 0.1, 1.0, 2.0, 900.0, 65_535.0, 1e300, f64::MAX];
    for seed in 0..2000 {
        let mut random = Rng::with_seed(seed);
        let reading = |_| values[random.usize(..9)] * [1.0, 1.0, -1.0][random.usize(..3)];
        total(&Vec::from_iter((0..30).map(reading)));
    }
}

/// The true readings of a counter, and the growth that they stand for.
type Run = (Vec<f64>, f64);

/// A meter that is sometimes idle, and sometimes unheard for long.
fn meter(random: &mut Rng) -> Run {
    let unit = 10f64.powi(random.i32(-2..3));
    let mut readings = vec![unit * f64::from(random.u32(5000..1_000_000))];
    for at in 0..500 {
        let steps = match random.u8(..100) {
            0 if (10..490).contains(&at) => random.u32(100..3000),
            1..20 if at > 0 => 0,
            _ => random.u32(1..5),
        };
        readings.push(readings[at] + unit * f64::from(steps));
    }
    let growth = readings[500] - readings[0];
    (readings, growth)
}

/// A total that is reset after each 48 readings, and grows by `step` with each.
fn days(random: &mut Rng, step: fn(&mut Rng, u32) -> f64) -> Run {
    let (mut readings, mut growth) = (vec![0.0], 0.0);
    for _ in 0..20 {
        let mut total = 0.0;
        for half_hour in 0..48 {
            total += step(random, half_hour);
            readings.push(total);
        }
        growth += total;
    }
    (readings, growth)
}

fn rain_gauge(random: &mut Rng) -> Run {
    days(random, |random, half_hour| match random.u8(..100) {
        _ if half_hour < 2 => 0.0,
        0 => 0.25 * f64::from(random.u8(5..30)),
        1..10 => 0.25 * f64::from(random.u8(1..3)),
        _ => 0.0,
    })
}

/// A house, whose total is never seen at 0.
fn daily_total(random: &mut Rng) -> Run {
    days(random, |random, _| 0.125 * f64::from(random.u8(1..8)))
}

/// Gives what a source sends in place of a reading.
type Wrong = fn(&mut Rng, f64) -> f64;

/// Makes some readings wrong, alone or two in a row, and never the first or the last ones.
fn spoil(readings: &mut [f64], random: &mut Rng, wrong: Wrong) {
    let mut at = 48;
    while at < readings.len() - 10 {
        let value = wrong(random, readings[at]);
        readings[at..at + random.usize(1..=2)].fill(value);
        at += random.usize(6..60);
    }
}

/// Asserts the largest share of its growth by which a run is off, and the mean of those shares.
fn assert_near_truth(run: fn(&mut Rng) -> Run, wrong: Wrong, [error_max, mean_max]: [f64; 2]) {
    let mut sum = 0.0;
    for seed in 0..500 {
        let mut random = Rng::with_seed(seed);
        let (mut readings, growth) = run(&mut random);
        spoil(&mut readings, &mut random, wrong);
        let error = (total(&readings) - growth).abs() / growth;
        assert!(error <= error_max, "seed {seed} is off by {error}");
        sum += error;
    }
    assert!(sum / 500.0 <= mean_max, "the mean is {}", sum / 500.0);
}

#[test]
fn a_meter_with_seeded_glitches_gives_its_true_growth() {
    let wrong = |random: &mut Rng, reading: f64| match random.u8(..7) {
        0 => 0.0,
        1 => -1.0,
        2 => reading * 1000.0,
        3 => reading / 1000.0,
        4 => reading * (0.1 + random.f64() * 0.89),
        5 => reading * 100.0 + 65535.0,
        _ => f64::from(u32::MAX),
    };
    assert_near_truth(meter, |_, reading| reading, [1e-6; 2]);
    assert_near_truth(meter, wrong, [0.05, 0.001]);
}

fn error_value(random: &mut Rng, _: f64) -> f64 {
    [-9999.0, 65535.0, 999_999.9][random.usize(..3)]
}

/// A day that begins with a cloudburst looks like a meter that is back after zeros.
#[test]
fn a_rain_gauge_with_seeded_glitches_stays_near_its_true_growth() {
    assert_near_truth(rain_gauge, error_value, [0.12, 0.01]);
}

#[test]
fn a_daily_total_with_seeded_glitches_stays_near_its_true_growth() {
    assert_near_truth(daily_total, error_value, [0.02, 0.004]);
}
