//! The status record that a gateway sends for `fleet`, in less than 1,500 bytes of JSON.
//!
//! `run` is a new random id at each start, so two alternating ids reveal a cloned gateway. `alarms`
//! has the four worst codes. If alarms flap, the first five changes are reported immediately, and
//! later ones every two minutes. The devices, the settings and the texts of alarms cause no record
//! of their own.

mod alarm_text;

use serde::{Deserialize, Serialize};

pub use self::alarm_text::AlarmText;
use crate::api::Setting;
use crate::report::{Degree, Report};

/// A record with texts stays below this size.
const BYTES_MAX: usize = 1500;

/// The number of alarms that are listed by code. The others are only counted.
pub(crate) const ALARMS_MAX: usize = 4;

/// The settings in force, and their digest.
#[derive(Clone, Copy)]
pub(crate) struct InForce<'a> {
    pub settings: &'a [Setting],
    pub digest: &'a str,
}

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
    /// The connected MQTT clients and devices of the device door. Version 0.7 does not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub devices: Option<u64>,
    /// The digest of the settings in force. Version 0.7 does not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<String>,
    /// The texts of the first `alarms`, as far as they fit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarm_texts: Vec<AlarmText>,
}

impl StatusRecord {
    /// Builds the record from a report. `is_site_wide` means that the leader reports for the whole
    /// site.
    pub(crate) fn of(
        report: &Report,
        in_force: InForce<'_>,
        run: &str,
        interval_s: u64,
        is_site_wide: bool,
    ) -> Self {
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
        let mut record = StatusRecord {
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
            devices: Some(devices(report, is_site_wide)),
            settings: Some(in_force.digest.to_owned()),
            alarm_texts: Vec::new(),
        };
        // A note can last for ever, and a healthy site should not pay for its text.
        if record.verdict != Degree::Ok {
            record.add_texts(report, in_force);
        }
        record
    }

    /// Adds a text for each code, worst first, until the record is full. Alarms that only another
    /// gateway of the site has raised have no text here.
    fn add_texts(&mut self, report: &Report, in_force: InForce<'_>) {
        for code in &self.alarms {
            let Some(alarm) = report.alarms.iter().find(|it| it.code == *code) else {
                continue;
            };
            let text = AlarmText::of(alarm, in_force.settings);
            self.alarm_texts.push(text);
            if !serde_json::to_vec(self).is_ok_and(|json| json.len() < BYTES_MAX) {
                self.alarm_texts.pop();
                return;
            }
        }
    }
}

/// Counts the devices at this gateway, or at all gateways if the record is that of the whole site.
fn devices(report: &Report, is_site_wide: bool) -> u64 {
    let own = report.devices.connected + report.device_door.connected;
    if !is_site_wide {
        return own;
    }
    let others = report.members.iter().filter(|it| !it.is_self);
    let elsewhere = others.map(|it| it.mqtt_clients.unwrap_or(0) + it.door_devices);
    own + elsewhere.sum::<u64>()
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
    use crate::report::{Alarm, Member};

    fn record(report: &Report, is_site_wide: bool) -> StatusRecord {
        let in_force = InForce {
            settings: &[],
            digest: "0123abcd",
        };
        StatusRecord::of(report, in_force, "0123abcd", 86_400, is_site_wide)
    }

    /// A report with the longest name, large numbers and every alarm, each with this text.
    fn troubled(text: &str) -> Report {
        let mut codes = AlarmCode::ALL.to_vec();
        codes.sort_by_key(|code| std::cmp::Reverse(code.as_str().len()));
        let alarms = codes.iter().map(|code| Alarm::new(code, 0, text, text));
        let mut report = Report {
            site: "s".repeat(81),
            version: "10.10.10".into(),
            time_ms: 1 << 42,
            alarms: alarms.collect(),
            ..Report::default()
        };
        report.verdict.degree = Degree::NotStoring;
        report.devices.connected = 1 << 40;
        report.ledger.expired_unsent = 1 << 40;
        report
    }

    #[test]
    fn a_record_stays_below_1500_bytes_and_has_the_text_of_the_worst_alarm() {
        for letter in ["a", "ä", "\"", "\u{1}", "😀"] {
            for length in (0..500).chain([100_000]) {
                let record = record(&troubled(&letter.repeat(length)), false);
                let json = serde_json::to_string(&record).unwrap();
                assert!(json.len() < 1500, "{json}");
                assert_eq!(record.alarm_texts[0].code, record.alarms[0]);
            }
        }
        assert_eq!(record(&troubled("short"), false).alarm_texts.len(), 4);
    }

    #[test]
    fn a_healthy_record_has_no_texts() {
        let mut report = troubled("a note");
        report.verdict.degree = Degree::Ok;
        let json = serde_json::to_string(&record(&report, false)).unwrap();
        assert!(json.len() < 500 && !json.contains("alarm_texts"), "{json}");
    }

    #[test]
    fn only_the_record_of_a_whole_site_counts_the_devices_of_other_gateways() {
        let member = |is_self, mqtt_clients, door_devices| Member {
            is_self,
            mqtt_clients,
            door_devices,
            ..Member::default()
        };
        let mut report = Report {
            members: vec![member(true, Some(1), 0), member(false, Some(4), 8)],
            ..Report::default()
        };
        (report.devices.connected, report.device_door.connected) = (1, 2);
        assert_eq!(record(&report, false).devices, Some(3));
        assert_eq!(record(&report, true).devices, Some(15));
    }
}
