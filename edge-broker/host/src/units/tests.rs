//! Values both ways, at their edges.

use std::time::Duration;

use super::*;

#[test]
fn figures_are_short_for_people() {
    assert_eq!(show_bytes(0), "0 B");
    assert_eq!(show_bytes(999), "999 B");
    assert_eq!(show_bytes(1_000), "1.0 kB");
    assert_eq!(show_bytes(999_999), "1.0 MB");
    assert_eq!(show_bytes(41_200_000), "41 MB");
    assert_eq!(show_bytes_of(3_100_000_000, 8_000_000_000), "3.1 of 8.0 GB");
    assert_eq!(show_bytes_of(31_000_000, 8_000_000_000), "31 MB of 8.0 GB");
    assert_eq!(show_count(9_182_340), "9 182 340");
    assert_eq!(show_count(182), "182");
    assert_eq!(show_count(1_000), "1 000");
}

#[test]
fn spans_show_their_two_largest_units() {
    let show = |ms: u64| show_duration(Duration::from_millis(ms));
    assert_eq!(show_duration(Duration::from_micros(980)), "980 µs");
    assert_eq!(show_duration(Duration::from_micros(4_610)), "4.6 ms");
    assert_eq!(show(420), "0.42 s");
    assert_eq!(show(21_000), "21 s");
    assert_eq!(show(11_520_000), "3 h 12 min");
    assert_eq!(show(3_600_000), "1 h");
    assert_eq!(show(3_553_200_000), "41 d 3 h");
}

#[test]
fn times_are_utc_with_milliseconds() {
    assert_eq!(show_time(0), "1970-01-01T00:00:00.000Z");
    assert_eq!(show_time(1_795_252_323_120), "2026-11-21T09:12:03.120Z");
    assert_eq!(show_time(951_782_400_000), "2000-02-29T00:00:00.000Z");
    assert_eq!(show_time(i64::MAX), "292278994-08-17T07:12:55.807Z");
    assert_eq!(show_time(-1), "1969-12-31T23:59:59.999Z");
}
