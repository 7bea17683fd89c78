//! Produces a log line whenever an alarm is raised, changes or ends, and remembers when each alarm
//! began.
//!
//! The sampling task passes in the current alarms every second and logs the returned lines. This
//! way the log shows what happened even if nobody ran `status`.

use std::collections::BTreeMap;

use host::units::show_age;
use log::Level;

use super::verdict::is_note;
use crate::report::Alarm;

/// Alarms that were raised at the last check.
#[derive(Debug, Default)]
pub struct AlarmLog {
    raised: BTreeMap<Key, Raised>,
}

/// An alarm's code and subject.
type Key = (String, String);

#[derive(Debug)]
struct Raised {
    since_ms: i64,
    /// The message without its figures, which change all the time.
    without_figures: String,
    first_seen_ms: u64,
}

/// A line for the log.
#[derive(Debug, PartialEq, Eq)]
pub struct Line {
    /// The log level.
    pub level: Level,
    /// The line itself.
    pub text: String,
}

impl AlarmLog {
    /// Returns log lines for the changes since the last call. `now_ms` must be monotonic.
    pub fn handle_alarms(&mut self, now_ms: u64, alarms: &[Alarm]) -> Vec<Line> {
        let mut lines = Vec::new();
        let mut before = std::mem::take(&mut self.raised);
        for alarm in alarms {
            let without_figures = without_figures(&alarm.message);
            let previous = before.remove(&key(alarm));
            if previous
                .as_ref()
                .is_none_or(|previous| previous.without_figures != without_figures)
            {
                lines.push(raised(alarm));
            }
            let (since_ms, first_seen_ms) =
                previous.map_or((alarm.since_ms, now_ms), |k| (k.since_ms, k.first_seen_ms));
            let raised = Raised {
                since_ms,
                without_figures,
                first_seen_ms,
            };
            self.raised.insert(key(alarm), raised);
        }
        lines.extend(
            before
                .iter()
                .map(|(key, previous)| ended(key, previous, now_ms)),
        );
        lines
    }

    /// The start time that the alarm had when it was first seen.
    pub fn since_ms(&self, alarm: &Alarm) -> Option<i64> {
        self.raised.get(&key(alarm)).map(|raised| raised.since_ms)
    }
}

fn key(alarm: &Alarm) -> Key {
    (alarm.code.clone(), alarm.about.clone())
}

/// The units of sizes and time spans, as `host::units` writes them.
const UNITS: [&str; 11] = [
    "B", "kB", "MB", "GB", "TB", "µs", "ms", "s", "min", "h", "d",
];

/// Removes digits, and the units that follow them. So `2 min` and `2 min 1 s` count as the same.
fn without_figures(message: &str) -> String {
    let mut kept = String::new();
    let mut follows_digit = false;
    for word in message.split(|c: char| !c.is_alphanumeric()) {
        if !(follows_digit && UNITS.contains(&word)) {
            kept.extend(word.chars().filter(|c| !c.is_ascii_digit()));
        }
        follows_digit = word.ends_with(|c: char| c.is_ascii_digit());
    }
    kept
}

fn raised(alarm: &Alarm) -> Line {
    let level = match alarm.code.as_str() {
        code if is_note(code) => Level::Info,
        _ => Level::Warn,
    };
    let mut text = format!("alarm {}: {}", alarm.code, alarm.text());
    if !alarm.fix.is_empty() {
        text += &format!("; {}", alarm.fix);
    }
    Line { level, text }
}

fn ended((code, subject): &Key, alarm: &Raised, now_ms: u64) -> Line {
    let after = show_age(now_ms - alarm.first_seen_ms);
    let about = if subject.is_empty() {
        String::new()
    } else {
        format!(" of {subject}")
    };
    let text = format!("alarm {code}{about} is over after {after}");
    let level = Level::Info;
    Line { level, text }
}

#[cfg(test)]
mod tests {
    use host::units::{show_bytes, show_count};

    use super::*;

    fn alarm(code: &str, message: &str) -> Alarm {
        Alarm::new(code, 7, message, "do it")
    }

    fn texts(lines: Vec<Line>) -> Vec<String> {
        lines.into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn an_alarm_is_logged_only_when_it_begins_changes_or_ends() {
        let mut log = AlarmLog::default();
        let refused = alarm("central.unreachable", "connection refused");
        let again = Alarm {
            tries: 12,
            ..refused.clone()
        };
        let other = alarm("central.unreachable", "no such host");
        let lines = log.handle_alarms(0, std::slice::from_ref(&refused));
        let said = "alarm central.unreachable: connection refused; do it";
        assert_eq!(texts(lines), [said]);
        assert!(log.handle_alarms(1000, &[again]).is_empty());
        let lines = log.handle_alarms(2000, &[other]);
        assert_eq!(
            texts(lines),
            ["alarm central.unreachable: no such host; do it"]
        );
        let lines = log.handle_alarms(3000, &[]);
        let said = "alarm central.unreachable is over after 3 s";
        assert_eq!(texts(lines), [said]);
        assert!(log.handle_alarms(4000, &[]).is_empty());
    }

    #[test]
    fn an_alarm_is_not_logged_again_because_a_figure_has_grown() {
        let mut log = AlarmLog::default();
        let mut lines = 0;
        for step in 0..2000_u64 {
            let figure = step * step * step;
            let (age, bytes, count) = (show_age(figure), show_bytes(figure), show_count(figure));
            let message = format!("for {age}, {count} messages ({bytes}) have waited");
            lines += (log.handle_alarms(step, &[alarm("site.spooling", &message)])).len();
        }
        assert_eq!(lines, 1);
    }

    #[test]
    fn two_parked_topics_are_two_alarms() {
        let mut log = AlarmLog::default();
        let parked = |topic| alarm("topic.parked", &format!("{topic}: gone")).about(topic);
        let both = ["a", "b"].map(parked);
        assert_eq!(log.handle_alarms(0, &both).len(), 2);
        let lines = log.handle_alarms(60_000, &both[..1]);
        assert_eq!(
            texts(lines),
            ["alarm topic.parked of b is over after 1 min"]
        );
    }

    #[test]
    fn an_alarm_keeps_its_first_start_time() {
        let mut log = AlarmLog::default();
        let mut pressure = alarm("memory.pressure", "full");
        log.handle_alarms(0, std::slice::from_ref(&pressure));
        pressure.since_ms = 99;
        log.handle_alarms(1000, std::slice::from_ref(&pressure));
        assert_eq!(log.since_ms(&pressure), Some(7));
    }
}
