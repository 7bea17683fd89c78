//! Times in expressions: milliseconds since 1970, or a text in RFC 3339.

use jiff::Timestamp;
use jiff::civil::DateTime;

use super::{Expr, Row, Value};

impl Value<'_> {
    /// The value as milliseconds since 1970. JavaScript often sends those as a text.
    pub fn time_ms(&self) -> Option<i64> {
        if let Some(ms) = self.cast_to_number() {
            return Some(ms as i64);
        }
        let time: Timestamp = self.text()?.trim().parse().ok()?;
        Some(time.as_millisecond())
    }
}

/// The local time for the arguments of `hour` and `weekday`, which are a time and the zone.
pub(super) fn local(arguments: &[Expr], row: &Row<'_>) -> Option<DateTime> {
    let [time, Expr::Zone(zone)] = arguments else {
        return None;
    };
    let time = time.typed(row, |it| Timestamp::from_millisecond(it.time_ms()?).ok())?;
    Some(zone.to_datetime(time))
}
