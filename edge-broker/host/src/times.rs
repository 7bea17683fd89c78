//! Parses points in time, such as `7d` (ago), `yesterday` or `2026-11-21 09:12+01:00`.
//!
//! A time without a zone is UTC, like every time that the program prints. The machine's own zone
//! is never used, so a command means the same on every gateway.

use time::{Date, Month, Time};

use crate::failure::Failure;
use crate::units::parse_duration_ms;

const DAY_MS: i64 = 86_400_000;

/// Parses the value of a flag such as `--since` into milliseconds since 1970.
pub fn flag(name: &str, text: &str, now_ms: i64) -> Result<i64, Failure> {
    parse(text, now_ms).ok_or_else(|| {
        Failure::usage(format!("{name} takes an age, a date or a time: {text}"))
            .fix("an age: 30s, 10m, 2h, 7d or 1w")
            .fix("the start of a day in UTC: 2026-11-21, today or yesterday")
            .fix("a time in UTC, or with its zone: 2026-11-21T09:12 or 2026-11-21T09:12:03+01:00")
    })
}

/// Parses an age, `now`, `today`, `yesterday`, or a form of [`parse_date`], into milliseconds since
/// 1970.
pub fn parse(text: &str, now_ms: i64) -> Option<i64> {
    let today_ms = now_ms - now_ms.rem_euclid(DAY_MS);
    match text.trim() {
        "now" => Some(now_ms),
        "today" => Some(today_ms),
        "yesterday" => Some(today_ms - DAY_MS),
        text => match parse_duration_ms(text) {
            Some(age_ms) => Some(now_ms.saturating_sub_unsigned(age_ms)),
            None => parse_date(text),
        },
    }
}

/// Parses a year-first date, with an optional time and zone, into milliseconds since 1970.
///
/// The parser takes RFC 3339, a space for the `T`, and a time without seconds. Dates such as
/// `01/02/2026` are refused, because countries read them differently.
pub fn parse_date(text: &str) -> Option<i64> {
    let text = text.trim();
    let (date, rest) = text.split_once(['T', 't', ' ']).unwrap_or((text, "0:00"));
    let rest = rest.trim_start();
    let is_time_char = |letter: char| letter.is_ascii_digit() || ":.,".contains(letter);
    let (clock, zone) = rest.split_at(rest.find(|it| !is_time_char(it)).unwrap_or(rest.len()));
    let at = day(date)?.with_time(time_of_day(clock)?).as_utc();
    let ms = at.unix_timestamp() * 1000 + i64::from(at.millisecond());
    Some(ms - zone_ms(zone.trim_start())?)
}

fn day(text: &str) -> Option<Date> {
    let parts: Vec<&str> = text.split(['-', '/']).collect();
    let [year, month, day] = parts[..] else {
        return None;
    };
    let year = digits(year, 4).filter(|_| year.len() == 4)?;
    let month = Month::try_from(digits::<u8>(month, 2)?).ok()?;
    Date::from_calendar_date(year, month, digits(day, 2)?).ok()
}

fn time_of_day(text: &str) -> Option<Time> {
    let (hour, rest) = text.split_once(':')?;
    let (minute, rest) = rest.split_once(':').unwrap_or((rest, "0"));
    let (second, fraction) = rest.split_once(['.', ',']).unwrap_or((rest, "0"));
    digits::<u32>(fraction, 9)?;
    let ms = digits(&format!("{fraction:0<3}")[..3], 3)?;
    Time::from_hms_milli(digits(hour, 2)?, digits(minute, 2)?, digits(second, 2)?, ms).ok()
}

/// How far a zone is ahead of UTC.
fn zone_ms(text: &str) -> Option<i64> {
    if ["", "Z", "z", "UTC"].contains(&text) {
        return Some(0);
    }
    let (sign, rest) = match text.split_at_checked(1)? {
        ("+", rest) => (1, rest),
        ("-", rest) => (-1, rest),
        _ => return None,
    };
    let (hours, minutes) = match rest.len() {
        2 => (rest, "0"),
        _ => rest.split_once(':').or(rest.split_at_checked(2))?,
    };
    let (hours, minutes): (i64, i64) = (digits(hours, 2)?, digits(minutes, 2)?);
    (hours < 24 && minutes < 60).then_some(sign * (hours * 60 + minutes) * 60_000)
}

/// Parses an unsigned number of at most `count_max` digits.
fn digits<T: std::str::FromStr>(text: &str, count_max: usize) -> Option<T> {
    let is_plain = text.len() <= count_max && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::show_time;

    /// 2026-11-21T09:12:03.120Z
    const NOW_MS: i64 = 1_795_252_323_120;

    #[test]
    fn ages_days_and_times_name_their_moment_in_utc() {
        for (text, moment) in [
            ("now", "2026-11-21T09:12:03.120Z"),
            ("7d", "2026-11-14T09:12:03.120Z"),
            ("1.5h", "2026-11-21T07:42:03.120Z"),
            ("today", "2026-11-21T00:00:00.000Z"),
            ("yesterday", "2026-11-20T00:00:00.000Z"),
            ("2024-02-29", "2024-02-29T00:00:00.000Z"),
            (" 2026/1/2 9:05 ", "2026-01-02T09:05:00.000Z"),
            ("2026-11-21T09:12:03.120Z", "2026-11-21T09:12:03.120Z"),
            ("2026-11-21 09:12:03,5 UTC", "2026-11-21T09:12:03.500Z"),
            ("2026-11-21T09:12:03.123999999", "2026-11-21T09:12:03.123Z"),
            ("2026-11-21T00:30+01:00", "2026-11-20T23:30:00.000Z"),
            ("2026-11-21 09:00:00 -0330", "2026-11-21T12:30:00.000Z"),
            ("2026-11-21T09:00+02", "2026-11-21T07:00:00.000Z"),
            ("1969-12-31T23:59:59.999Z", "1969-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(parse(text, NOW_MS).map(show_time).unwrap(), moment);
        }
        assert_eq!(parse("18446744073709551615ms", 0), Some(i64::MIN));
    }

    #[test]
    fn a_time_that_could_mean_two_things_or_nothing_is_refused() {
        let texts = "|10|09:12|01/02/2026|21.11.2026|26-11-21|2026-02-30|2026-13-01|2026-11|\
                     2026-11-21T|2026-11-21T9|2026-11-21T24:00|2026-11-21 09:12 CET|\
                     2026-11-21 9:12 PM|2026-11-21T09:12+25:00|2026-11-21T09:12+1é|-7d|\
                     2026-11-21T09:12:03.";
        for text in texts.split('|') {
            assert_eq!(parse(text, NOW_MS), None, "{text}");
        }
    }

    #[test]
    fn a_refusal_names_the_flag_and_shows_forms_that_work() {
        let failure = flag("--until", "noon", NOW_MS).unwrap_err();
        assert_eq!(
            failure.message,
            "--until takes an age, a date or a time: noon"
        );
        for fix in &failure.fixes {
            let examples = fix.split_once(": ").unwrap().1.replace(" or ", ", ");
            assert!(examples.split(", ").all(|it| parse(it, NOW_MS).is_some()));
        }
    }
}
