//! Formats numbers for the demo.
//!
//! They often have one more digit than `host::units` would give them.

use std::time::Duration;

pub use host::units::show_count as count;

/// Formats a size, such as `4.1 MB`.
pub fn bytes(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.0} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

/// Formats a latency, such as `0.90 ms`, `4.6 ms` or `2.34 s`.
pub fn latency(us: u64) -> String {
    match us {
        0..1_000 => format!("{:.2} ms", us as f64 / 1e3),
        1_000..1_000_000 => format!("{:.1} ms", us as f64 / 1e3),
        _ => seconds(Duration::from_micros(us)),
    }
}

/// Formats a duration, such as `0.21 s`.
pub fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::{bytes, latency};

    #[test]
    fn units_fit() {
        assert_eq!(bytes(12_900_000), "12.9 MB");
        assert_eq!(bytes(999), "999 B");
        assert_eq!(latency(900), "0.90 ms");
        assert_eq!(latency(4_620), "4.6 ms");
        assert_eq!(latency(2_340_000), "2.34 s");
    }
}
