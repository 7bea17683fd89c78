//! The status record that a gateway sends for `fleet`, in less than 500 bytes of JSON.
//!
//! `run` is a new random id at each start, so two alternating ids reveal a cloned gateway. `alarms`
//! has the four worst codes. If alarms flap, the first five changes are reported immediately, and
//! later ones every two minutes.

use serde::{Deserialize, Serialize};

use crate::report::{Degree, Report};

/// The number of alarms that are listed by code. The others are only counted.
const ALARMS_MAX: usize = 4;

/// A status record. Later versions may add fields, and readers must treat all except `name` as
/// optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRecord {
    /// The site's name, or `site/gateway` if several of its gateways report separately.
    pub name: String,
    /// A random id that changes each time the gateway starts.
    #[serde(default)]
    pub run: String,
    /// The version of the program.
    #[serde(default)]
    pub version: String,
    /// The gateway's wall clock.
    #[serde(default)]
    pub time_ms: i64,
    /// The time until the next record.
    #[serde(default)]
    pub interval_s: u64,
    /// The verdict of `status`.
    #[serde(default)]
    pub verdict: Degree,
    /// The codes of the worst alarms, worst first.
    #[serde(default)]
    pub alarms: Vec<String>,
    /// The total number of alarms.
    #[serde(default)]
    pub alarm_count: usize,
    /// The messages that wait for the uplink that is furthest behind.
    #[serde(default)]
    pub waiting: u64,
    /// The age of the oldest message that waits.
    #[serde(default)]
    pub oldest_s: u64,
    /// Messages in the ledger that a disk lost, or that were dropped other than by the operator's
    /// choice.
    #[serde(default)]
    pub lost: u64,
    /// Messages in the ledger that retention deleted before an uplink had them.
    #[serde(default)]
    pub expired: u64,
    /// Messages that may have been forwarded twice since the start.
    #[serde(default)]
    pub perhaps_twice: u64,
    /// The bytes on all uplinks this month.
    #[serde(default)]
    pub month_bytes: u64,
}

impl StatusRecord {
    /// Builds the record from a report. `is_site_wide` means that the leader reports for the whole
    /// site.
    pub(crate) fn of(report: &Report, run: &str, interval_s: u64, is_site_wide: bool) -> Self {
        let is_one_of_many = report.members.len() > 1 && !is_site_wide;
        let suffix = report
            .members
            .iter()
            .find(|it| it.is_self && is_one_of_many);
        let suffix = suffix.map(|it| format!("/{}", it.name)).unwrap_or_default();
        let uplinks = || report.uplinks.iter();
        let ages_ms = uplinks().filter_map(|it| it.oldest_age_ms);
        let forwards = uplinks().flat_map(|it| &it.forward);
        let links = uplinks().flat_map(|it| &it.link);
        let losses = report.ledger.entries.iter().filter(|it| !it.chosen);
        StatusRecord {
            name: report.site.clone() + &suffix,
            run: run.to_owned(),
            version: report.version.clone(),
            time_ms: report.time_ms,
            interval_s,
            verdict: report.verdict.degree,
            alarms: worst_codes(report),
            alarm_count: report.alarms.len() + codes_elsewhere(report).count(),
            waiting: uplinks().map(|it| it.waiting).max().unwrap_or(0),
            oldest_s: ages_ms.max().unwrap_or(0) / 1000,
            lost: losses.map(|it| it.count).sum(),
            expired: report.ledger.expired_unsent,
            perhaps_twice: forwards.map(|it| it.perhaps_twice).sum(),
            month_bytes: links.map(|it| it.month_bytes).sum(),
        }
    }
}

/// The codes that only other gateways of the site have raised.
fn codes_elsewhere(report: &Report) -> impl Iterator<Item = &String> {
    let codes = report.members.iter().flat_map(|it| &it.alarms);
    codes.filter(|code| report.alarms.iter().all(|own| own.code != **code))
}

fn worst_codes(report: &Report) -> Vec<String> {
    let mut codes = Vec::new();
    let own = report.alarms.iter().map(|alarm| &alarm.code);
    for code in own.chain(codes_elsewhere(report)) {
        if codes.len() < ALARMS_MAX && !codes.contains(code) {
            codes.push(code.clone());
        }
    }
    codes
}

#[cfg(test)]
mod tests {
    use alarm_codes::AlarmCode;

    use super::*;
    use crate::report::Alarm;

    #[test]
    fn a_record_stays_below_500_bytes() {
        let mut codes = AlarmCode::ALL.to_vec();
        codes.sort_by_key(|code| std::cmp::Reverse(code.as_str().len()));
        let report = Report {
            site: "s".repeat(81),
            version: "10.10.10".into(),
            time_ms: 1 << 42,
            alarms: codes
                .into_iter()
                .map(|code| Alarm::new(code, 0, "", ""))
                .collect(),
            ..Report::default()
        };
        let mut record = StatusRecord::of(&report, "0123abcd", 86_400, false);
        [
            record.waiting,
            record.oldest_s,
            record.lost,
            record.expired,
            record.perhaps_twice,
            record.month_bytes,
        ] = [1 << 40; 6];
        let json = serde_json::to_string(&record).unwrap();
        assert!(json.len() < 500, "{json}");
    }
}
