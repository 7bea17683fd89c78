//! The settings of a rule that concern time: `timestamp` and `window_from`. Does no I/O.

use jiff::civil::Time;
use jiff::tz::TimeZone;

use super::{Problem, RuleConfig, is_set, wrong};
use crate::engine::{Periods, Rule};

const DAY_S: u64 = 86_400;

impl RuleConfig {
    /// Whether the rule's output depends on the site's time zone.
    pub fn needs_time_zone(&self) -> bool {
        // The times of Sparkplug are numbers.
        let is_number = self.decodes_sparkplug() && self.timestamp.ends_with(".timestamp");
        let needs_zone = |rule: Rule| {
            let timestamp = rule.shape.timestamp.filter(|_| !is_number);
            rule.needs.has_local_time || timestamp.is_some_and(|it| it.may_be_local_time())
        };
        is_set(&self.window_from) || self.compile().is_ok_and(needs_zone)
    }

    /// The periods of the rule's windows, if it has any.
    pub(super) fn periods(&self, zone: &TimeZone) -> Result<Option<Periods>, Problem> {
        let (from, length_ms) = (self.window_from.trim(), self.window_s as i64 * 1000);
        if from.is_empty() {
            return Ok((length_ms > 0).then(|| Periods::in_utc(length_ms)));
        }
        if !DAY_S.is_multiple_of(self.window_s) {
            let needed = "needs a window_s that divides a day, such as 3600, 28800 or 86400";
            return wrong("window_from", format!("{needed}: {}", self.window_s));
        }
        let Ok(time) = Time::strptime("%H:%M", from) else {
            let needed = "needs an hour and a minute, as in window_from = \"06:00\"";
            return wrong("window_from", format!("{needed}: {from:?}"));
        };
        let from_ms = time.duration_since(Time::midnight()).as_millis() as i64;
        Ok(Some(Periods::local(length_ms, from_ms, zone.clone())))
    }
}

/// Gives `timestamp` to each window whose input comes from a rule that has it, also indirectly.
pub fn with_inherited_times(rules: &[RuleConfig]) -> Vec<RuleConfig> {
    let mut timed: Vec<&str> = Vec::new();
    while let Some(rule) = rules.iter().find(|it| {
        let has_times = is_set(&it.timestamp) || timed.contains(&&it.from[..]);
        has_times && !timed.contains(&&it.to[..])
    }) {
        timed.push(&rule.to);
    }
    let inheriting = |rule: &RuleConfig| {
        let mut rule = rule.clone();
        if rule.window_s > 0 && !is_set(&rule.timestamp) && timed.contains(&&rule.from[..]) {
            rule.timestamp = "timestamp".to_owned();
        }
        rule
    };
    rules.iter().map(inheriting).collect()
}
