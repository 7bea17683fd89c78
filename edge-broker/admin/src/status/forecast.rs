//! Forecasts how long a backlog is safe, which is until the log is full or retention deletes it.

use alarm_codes::AlarmCode;
use edge_site::CursorStatus;
use host::units::show_age;

use crate::report::{Alarm, Disk};

/// How long before the first expected loss the alarm is raised.
const NOTICE_MS: u64 = 86_400_000;

/// A younger backlog is treated as a burst, whose rate is no basis for a forecast.
const BACKLOG_MS_MIN: i64 = 600_000;

/// Forecasts beyond this are shown as "over a year".
const YEAR_S: u64 = 365 * 86_400;

/// Returns the forecast as text, without a full stop.
pub fn forecast_text(disk: &Disk) -> Option<String> {
    let comes_first = |retention_s: &u64| {
        disk.room_s
            .is_none_or(|until_full_s| *retention_s <= until_full_s)
    };
    match disk.retention_s.filter(comes_first) {
        Some(retention_s) => Some(format!(
            "retention deletes unsent messages {}",
            when(retention_s.saturating_mul(1000))
        )),
        None => space_text(disk),
    }
}

/// Returns the forecast for free space alone.
pub fn space_text(disk: &Disk) -> Option<String> {
    let space_text = match disk.room_s? {
        YEAR_S.. => "over a year".to_owned(),
        until_full_s => show_age(until_full_s * 1000),
    };
    Some(format!("space for {space_text} at this rate"))
}

/// The alarm for an uplink whose backlog will begin to lose messages within a day. If the retention
/// is less than two days, the notice is half the retention, because otherwise every message in
/// flight would raise the alarm.
pub fn alarm(cursor: &CursorStatus, disk: &Disk, now_ms: i64) -> Option<Alarm> {
    let name = &*cursor.name;
    let expiry = cursor.expiry.as_ref();
    let expiry = expiry.filter(|it| it.left_ms <= NOTICE_MS.min(it.retention_ms / 2));
    let is_backlog = cursor.hold && now_ms - cursor.waiting_since_ms? >= BACKLOG_MS_MIN;
    let until_full_ms = disk
        .room_s
        .map(|until_full_s| until_full_s.saturating_mul(1000));
    let until_full_ms =
        until_full_ms.filter(|until_full_ms| is_backlog && *until_full_ms <= NOTICE_MS);
    let (message, fix) = match expiry.filter(|it| until_full_ms.is_none_or(|ms| it.left_ms <= ms)) {
        Some(expiry) => (
            format!(
                "retention will delete messages of the topic {} {}, before {name} has received \
                 them",
                expiry.topic,
                when(expiry.left_ms)
            ),
            format!(
                "let the uplink catch up, or keep them: edge-broker topic set {} retention.ms=-1",
                expiry.topic
            ),
        ),
        None => (
            format!(
                "the log is filling up with the backlog of {name}, and will be full {}",
                when(until_full_ms?)
            ),
            "let the uplink catch up, or raise storage.bytes_max".to_owned(),
        ),
    };
    Some(Alarm::new(AlarmCode::UplinkAtRisk, now_ms, message, fix).about(name))
}

fn when(left_ms: u64) -> String {
    match left_ms {
        ..1000 => "at any moment".to_owned(),
        _ => format!("in {}", show_age(left_ms)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forecast_names_what_comes_first() {
        let told = |room_s, retention_s| {
            forecast_text(&Disk {
                room_s,
                retention_s,
                ..Disk::default()
            })
        };
        let retention = "retention deletes unsent messages in 2 min";
        assert_eq!(told(Some(180), Some(120)).unwrap(), retention);
        assert_eq!(told(None, Some(120)).unwrap(), retention);
        let space_text = told(Some(60), Some(120)).unwrap();
        assert_eq!(space_text, "space for 1 min at this rate");
        assert!(told(Some(u64::MAX), None).unwrap().contains("over a year"));
        assert_eq!(told(None, None), None);
    }
}
