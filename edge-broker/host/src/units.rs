//! Formats and parses human-readable values such as byte sizes, durations and addresses.
//!
//! The configuration, the commands and all other output use these pure functions.

use std::time::Duration;

pub use base::parse_address;
pub use settings::parse_duration_ms;

/// Formats a size in decimal units, such as `17 MB` for 16777216. Values below ten get one decimal
/// place, as in `4.1 MB`.
pub fn show_bytes(bytes: u64) -> String {
    const STEPS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let mut value = bytes as f64;
    let mut step = 0;
    while value >= 999.5 && step < STEPS.len() - 1 {
        value /= 1000.0;
        step += 1;
    }
    if step == 0 {
        format!("{bytes} B")
    } else {
        format!("{} {}", short(value), STEPS[step])
    }
}

/// Formats a part of a whole, such as `3.1 of 8.0 GB`. A shared unit is written only once.
pub fn show_bytes_of(part: u64, whole: u64) -> String {
    let (part, whole) = (show_bytes(part), show_bytes(whole));
    match (part.rsplit_once(' '), whole.rsplit_once(' ')) {
        (Some((figure, unit)), Some((_, whole_unit))) if unit == whole_unit => {
            format!("{figure} of {whole}")
        }
        _ => format!("{part} of {whole}"),
    }
}

/// Formats a number in groups of three digits, such as `9 182 340`.
pub fn show_count(count: u64) -> String {
    let digits = count.to_string();
    let mut shown = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            shown.push(' ');
        }
        shown.push(digit);
    }
    shown
}

/// A time span with its two largest units: `3 h 12 min`, `41 d 3 h`, `21 s`, `0.42 s`, `4.6 ms`.
pub fn show_duration(span: Duration) -> String {
    let micros = span.as_micros() as u64;
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..100_000 => format!("{} ms", short(micros as f64 / 1e3)),
        100_000..10_000_000 => format!("{:.2} s", micros as f64 / 1e6),
        _ => show_seconds(span.as_secs()),
    }
}

/// Formats an age or a waiting time, rounded down to whole seconds.
pub fn show_age(ms: u64) -> String {
    show_seconds(ms / 1000)
}

fn show_seconds(seconds: u64) -> String {
    let two = |large: u64, unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {unit}"),
        _ => format!("{large} {unit} {small} {small_unit}"),
    };
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => two(seconds / 60, "min", seconds % 60, "s"),
        3_600..86_400 => two(seconds / 3_600, "h", seconds % 3_600 / 60, "min"),
        _ => two(seconds / 86_400, "d", seconds % 86_400 / 3_600, "h"),
    }
}

/// Formats a number with one decimal place if it is below ten, and none otherwise: `0.9`, `4.1`,
/// `41`.
pub fn short(value: f64) -> String {
    if value < 9.95 {
        format!("{value:.1}")
    } else {
        format!("{value:.0}")
    }
}

/// Formats milliseconds since 1970 as `2026-11-21T09:12:03.120Z`.
pub fn show_time(unix_ms: i64) -> String {
    // A client may send any timestamp, but the `time` crate stops at the year 9999. The calendar
    // repeats every 400 years, so whole cycles are added separately.
    const CYCLE_MS: i64 = 146_097 * 86_400_000;
    let since_cycle = time::Duration::milliseconds(unix_ms.rem_euclid(CYCLE_MS));
    let at = time::UtcDateTime::UNIX_EPOCH + since_cycle;
    let year = i64::from(at.year()) + 400 * unix_ms.div_euclid(CYCLE_MS);
    let (month, day) = (u8::from(at.month()), at.day());
    let (hour, minute, second, ms) = at.as_hms_milli();
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// Like `show_time`, but without the time of day: `2026-11-21`.
pub fn show_day(unix_ms: i64) -> String {
    show_time(unix_ms).chars().take(10).collect()
}

#[cfg(test)]
mod tests;
