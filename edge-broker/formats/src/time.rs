//! Parses the timestamps in an imported file. The unit of a number is never guessed. This module
//! does no I/O.

use std::ops::Range;

use clap::ValueEnum;
use host::times::parse_date;

use crate::row::{Mistake, parse_integer};

/// The Unix timestamps of the years 0 to 9999. CSV shows these as dates, and all others as
/// milliseconds.
pub const DATED_MS: Range<i64> = -62_167_219_200_000..253_402_300_800_000;

/// The Unix timestamps of the years 2000 to 2099, used to suggest a unit in error messages.
const LIKELY_MS: Range<i64> = 946_684_800_000..4_102_444_800_000;

/// Units of a time that is a number since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[allow(missing_docs)] // They would become lines of `--help`.
pub enum TimeUnit {
    S,
    Ms,
    Us,
    Ns,
}

/// The context needed to parse the timestamp of one row.
#[derive(Clone, Copy)]
pub struct TimeParser {
    /// The value of `--time-unit`.
    pub unit: Option<TimeUnit>,
    /// The row has an offset, so it comes from a log, where a timestamp can be any number.
    pub has_offset: bool,
}

impl TimeParser {
    /// Parses a numeric field, which is in milliseconds unless `--time-unit` is given.
    pub fn of_number(self, field: &str, text: &str) -> Result<i64, Mistake> {
        let found = match self.unit {
            Some(unit) => scaled(text, unit),
            None => parse_integer(text).filter(|ms| self.has_offset || DATED_MS.contains(ms)),
        };
        let expected = "it takes whole milliseconds since 1970, up to the year 9999";
        found.ok_or_else(|| wrong(field, expected, text))
    }

    /// Parses a date field. A number could be a spreadsheet's day count, so it is accepted only
    /// with `--time-unit`, or if it is an exported timestamp outside `DATED_MS`.
    pub fn of_date(self, field: &str, text: &str) -> Result<i64, Mistake> {
        let number = || match self.unit {
            Some(unit) => scaled(text, unit),
            None => parse_integer(text).filter(|ms| self.has_offset && !DATED_MS.contains(ms)),
        };
        let expected = "it takes a time with the year first, such as 2026-11-21T09:12:03.120Z";
        let found = parse_date(text).or_else(number);
        found.ok_or_else(|| wrong(field, expected, text))
    }
}

/// Converts a decimal number in `unit` to milliseconds, truncating fractions of a millisecond.
fn scaled(text: &str, unit: TimeUnit) -> Option<i64> {
    let (number, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let count: i64 = number.parse().ok()?;
    let ms = match unit {
        TimeUnit::S => format!("{number}{fraction:0<3.3}").parse().ok()?,
        TimeUnit::Ms => count,
        TimeUnit::Us => count / 1000,
        TimeUnit::Ns => count / 1_000_000,
    };
    DATED_MS.contains(&ms).then_some(ms)
}

fn wrong(field: &str, expected: &str, text: &str) -> Mistake {
    let units = [
        (TimeUnit::S, "seconds", "s"),
        (TimeUnit::Ms, "milliseconds", "ms"),
        (TimeUnit::Us, "microseconds", "us"),
        (TimeUnit::Ns, "nanoseconds", "ns"),
    ];
    let is_likely = |unit| scaled(text, unit).is_some_and(|ms| LIKELY_MS.contains(&ms));
    match units.iter().find(|(unit, ..)| is_likely(*unit)) {
        Some((_, name, flag)) => {
            let remedy = format!("if these are {name} since 1970, use --time-unit {flag}");
            Mistake::of(field, &remedy, text)
        }
        None => Mistake::of(field, expected, text),
    }
}
