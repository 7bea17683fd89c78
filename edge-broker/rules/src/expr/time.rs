//! Times in expressions: milliseconds since 1970, or a text in RFC 3339, which may lack its offset.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use routes::{Implausible, check_own_time};

use super::{Column, Expr, Function, Row, Value};

impl Value<'_> {
    /// The value as milliseconds since 1970. JavaScript often sends those as a text.
    ///
    /// A text without an offset is a time in `zone`. In the hour that the end of summer time
    /// repeats, it is the one that is nearer to `near_ms`.
    pub fn time_ms(&self, zone: &TimeZone, near_ms: i64) -> Option<i64> {
        if let Some(ms) = self.cast_to_number() {
            return Some(ms as i64);
        }
        let text = self.text()?.trim();
        if let Ok(time) = text.parse::<Timestamp>() {
            return Some(time.as_millisecond());
        }
        // A date alone is no time.
        let clock: DateTime = text.parse().ok().filter(|_| text.contains(':'))?;
        let time = zone.to_ambiguous_timestamp(clock);
        let both_ms = [time.earlier().ok()?, time.later().ok()?].map(Timestamp::as_millisecond);
        both_ms.into_iter().min_by_key(|ms| ms.abs_diff(near_ms))
    }
}

impl Expr {
    /// Whether the value may be a time without an offset.
    pub fn may_be_local_time(&self) -> bool {
        !matches!(
            self,
            Expr::Column(Column::Timestamp)
                | Expr::Call(Function::Arithmetic(_) | Function::ToNumber, _)
        )
    }
}

/// The local time for the arguments of `hour` and `weekday`, which are a time and the zone.
pub(super) fn local(arguments: &[Expr], row: &Row<'_>) -> Option<DateTime> {
    let [argument, Expr::Zone(zone)] = arguments else {
        return None;
    };
    let value = Some(argument.value(row)).filter(|it| !it.is_null())?;
    let time_ms = value.time_ms(zone, row.timestamp_ms);
    if time_ms.is_some_and(|ms| check_own_time(ms, ms) == Err(Implausible::TooEarly)) {
        row.note(|it| it.has_early_time = true);
        return None;
    }
    let time = time_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
    if time.is_none() {
        row.note_mistyped(&[argument]);
    }
    Some(zone.to_datetime(time?))
}
