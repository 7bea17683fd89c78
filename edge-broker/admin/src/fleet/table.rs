//! Holds the newest status record of each gateway, and derives the gateway's current state from it.

use std::collections::{HashMap, HashSet, VecDeque};

use host::table::{cell, counted};
use host::units::show_count;
use serde::Serialize;

use super::StatusRecord;
use crate::report::Degree;
use crate::status_record::ALARMS_MAX;

/// The number of missed reporting intervals after which a gateway counts as silent.
const MISSED_MAX: i64 = 3;

/// How many run ids are remembered per name in order to detect clones.
const RUNS_MAX: usize = 8;

/// Gateways beyond this number are ignored.
const GATEWAYS_MAX: usize = 100_000;
/// Larger status records are ignored.
const RECORD_BYTES_MAX: usize = 4096;

settings::choice! {
    /// The state of a gateway, worst first.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum State {
        /// The gateway cannot store messages.
        NotStoring = "not-storing",
        /// The gateway has missed three reports, or is expected but has never reported.
        Silent = "silent",
        /// Two gateways report under the same name.
        Clone = "clone",
        /// The gateway has an alarm.
        Degraded = "degraded",
        /// All is well.
        Ok = "ok",
    }
}

/// One gateway of the fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Row {
    /// The gateway's state.
    pub state: State,
    /// The age of the newest status record.
    pub age_ms: u64,
    /// Whether two gateways report under this name. It is set even if `state` shows something
    /// worse.
    pub is_clone: bool,
    /// False for an expected gateway without a record, of which only the name is known.
    pub has_reported: bool,
    /// Whether the gateway reports other settings than the most common ones. If several are equally
    /// common, all gateways that report their settings differ.
    pub settings_differ: bool,
    /// The newest status record.
    #[serde(flatten)]
    pub record: StatusRecord,
}

#[derive(Default)]
pub(super) struct Table(HashMap<String, LastSeen>);

#[derive(Default)]
struct LastSeen {
    record: StatusRecord,
    at_ms: i64,
    /// The run ids seen under this name, most recent first. Each start of a gateway has a new id.
    runs: VecDeque<String>,
    /// When the most recent run first reported.
    run_began_ms: i64,
    /// When an earlier run last reported after a later one, which indicates a clone.
    alternated_ms: Option<i64>,
}

impl Table {
    /// Handles the next record for `key`. Without the server's timestamp `stamp_ms`, the gateway's
    /// own time is used.
    pub fn handle_record(&mut self, key: &str, value: Option<&[u8]>, stamp_ms: Option<i64>) {
        let Some(value) = value else {
            return drop(self.0.remove(key));
        };
        let has_capacity = self.0.len() < GATEWAYS_MAX || self.0.contains_key(key);
        let value =
            Some(value).filter(|it| has_capacity && it.len() + key.len() <= RECORD_BYTES_MAX);
        let Some(Ok(record)) = value.map(serde_json::from_slice::<StatusRecord>) else {
            return log::debug!("a status record is left out: {}", uplink::quote(key));
        };
        let seen = self.0.entry(key.to_owned()).or_default();
        seen.at_ms = stamp_ms.unwrap_or(record.time_ms);
        if seen.runs.front() != Some(&record.run) {
            seen.run_began_ms = seen.at_ms;
        }
        if let Some(index) = seen.runs.iter().position(|run| *run == record.run) {
            seen.alternated_ms = if index > 0 {
                Some(seen.at_ms)
            } else {
                seen.alternated_ms
            };
            seen.runs.remove(index);
        }
        seen.runs.push_front(record.run.clone());
        seen.runs.truncate(RUNS_MAX);
        seen.record = record;
    }

    /// Whether there is a record under this name, even one that `rows` leaves out.
    pub fn has_record(&self, name: &str) -> bool {
        self.0.values().any(|seen| seen.record.name == name)
    }

    /// The records, except those that gateways have left behind when they formed a site.
    ///
    /// A single gateway reports as `site`, and a member as `site/gateway`. A join ends with a
    /// restart, so a record of `site` is obsolete if a member has started after it. A single
    /// gateway that goes on reporting under that name stays in the list.
    fn current(&self) -> impl Iterator<Item = &LastSeen> {
        let mut member_started_ms = HashMap::new();
        for seen in self.0.values() {
            if let Some((site, _)) = seen.record.name.split_once('/') {
                let latest_ms = member_started_ms.entry(site).or_insert(i64::MIN);
                *latest_ms = seen.run_began_ms.max(*latest_ms);
            }
        }
        self.0.values().filter(move |seen| {
            let started_ms = member_started_ms.get(seen.record.name.as_str());
            started_ms.is_none_or(|started_ms| *started_ms < seen.at_ms)
        })
    }

    pub fn rows(&self, expected: &[String], now_ms: i64) -> Vec<Row> {
        let mut rows: Vec<_> = self.current().map(|seen| seen.row(now_ms)).collect();
        mark_differing(&mut rows);
        let mut known = HashSet::new();
        for name in self.0.values().map(|seen| &*seen.record.name) {
            known.insert(name);
            known.insert(name.split_once('/').map_or(name, |(site, _)| site));
        }
        for name in expected.iter().filter(|name| known.insert(name.as_str())) {
            rows.push(Row::missing(name));
        }
        rows.sort_by(|a, b| (a.state, &a.record.name).cmp(&(b.state, &b.record.name)));
        rows
    }
}

fn mark_differing(rows: &mut [Row]) {
    let mut counts = HashMap::<&str, usize>::new();
    for digest in rows.iter().flat_map(|row| &row.record.settings) {
        *counts.entry(digest).or_default() += 1;
    }
    let highest = counts.values().copied().max();
    counts.retain(|_, count| Some(*count) == highest);
    let usual = match Vec::from_iter(counts.into_keys())[..] {
        [only] => Some(only.to_owned()),
        _ => None,
    };
    for row in rows {
        row.settings_differ = row.record.settings.is_some() && row.record.settings != usual;
    }
}

impl LastSeen {
    fn row(&self, now_ms: i64) -> Row {
        let timeout_ms = MISSED_MAX * 1000 * self.record.interval_s.clamp(1, 86_400) as i64;
        let age_ms = now_ms.saturating_sub(self.at_ms);
        let is_recent = |then_ms: i64| self.at_ms.saturating_sub(then_ms) <= timeout_ms;
        let is_clone = self.alternated_ms.is_some_and(is_recent);
        let state = match self.record.verdict {
            // A record from the future proves nothing about the present.
            _ if age_ms.saturating_abs() > timeout_ms => State::Silent,
            Degree::NotStoring => State::NotStoring,
            _ if is_clone => State::Clone,
            Degree::Degraded => State::Degraded,
            Degree::Ok => State::Ok,
        };
        Row {
            state,
            age_ms: age_ms.max(0) as u64,
            is_clone,
            has_reported: true,
            settings_differ: false,
            record: self.record.clone(),
        }
    }
}

impl Row {
    fn missing(name: &str) -> Row {
        Row {
            state: State::Silent,
            age_ms: 0,
            is_clone: false,
            has_reported: false,
            settings_differ: false,
            record: StatusRecord {
                name: name.to_owned(),
                verdict: Degree::Degraded,
                ..StatusRecord::default()
            },
        }
    }

    /// The age of the newest record, formatted for display.
    pub fn seen(&self) -> String {
        match self.has_reported {
            true => format!("{} ago", host::units::show_age(self.age_ms)),
            false => "never".to_owned(),
        }
    }

    /// The number of connected devices, formatted for display.
    pub fn devices(&self) -> String {
        self.record.devices.map_or("-".to_owned(), show_count)
    }

    /// The digest of the settings and whether it differs, formatted for display.
    pub fn settings(&self) -> String {
        match &self.record.settings {
            Some(digest) if self.settings_differ => format!("{} differs", cell(digest)),
            Some(digest) => cell(digest),
            None => "-".to_owned(),
        }
    }

    /// A short list of the problems that need attention.
    pub fn remarks(&self) -> String {
        let StatusRecord {
            alarms,
            alarm_count,
            ..
        } = &self.record;
        let alarms = &alarms[..alarms.len().min(ALARMS_MAX)];
        let clone = self
            .is_clone
            .then(|| "two gateways have this name".to_owned());
        let more = alarm_count
            .checked_sub(alarms.len())
            .filter(|more| *more > 0);
        let more = more.map(|more| format!("{more} more"));
        let all: Vec<_> = clone
            .into_iter()
            .chain(alarms.iter().map(|code| cell(code)))
            .chain(more)
            .collect();
        all.join(", ")
    }

    /// The number of gateways in each state, and of those whose settings differ.
    pub fn summary(rows: &[Row]) -> String {
        let states = rows.chunk_by(|a, b| a.state == b.state);
        let counts: Vec<_> = states
            .map(|it| format!("{} {}", it.len(), it[0].state))
            .collect();
        let mut summary = match rows.len() as u64 {
            0 => "No report of a gateway was found.".to_owned(),
            count => format!("{}: {}.", counted(count, "gateway"), counts.join(", ")),
        };
        let differing = rows.iter().filter(|row| row.settings_differ).count() as u64;
        if differing > 0 {
            summary += &format!(" The settings of {} differ.", counted(differing, "gateway"));
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after one record from each of these runs, a minute apart.
    fn state(runs: &str, later_s: i64) -> State {
        let mut table = Table::default();
        for (minute, run) in (0..).zip(runs.chars()) {
            let json = format!(r#"{{"name":"a","run":"{run}","interval_s":60,"new":1}}"#);
            table.handle_record("a", Some(json.as_bytes()), Some(minute * 60_000));
        }
        table.handle_record("b", Some(b"no JSON"), None);
        let [row] = table
            .rows(&[], (runs.len() as i64 - 1) * 60_000 + later_s * 1000)
            .try_into()
            .unwrap();
        row.state
    }

    #[test]
    fn only_alternating_run_ids_indicate_a_clone() {
        assert_eq!(state("aabcd", 0), State::Ok);
        assert_eq!(state("aba", 0), State::Clone);
        assert_eq!(state("abcab", 0), State::Clone);
        assert_eq!(state("ababbbbb", 0), State::Ok, "the clone is gone");
    }

    /// Returns an `x` for each gateway that differs. A `-` stands for a record without a digest.
    fn differing(digests: &str) -> String {
        let mut table = Table::default();
        for (name, digest) in ('a'..).zip(digests.chars()) {
            let settings = (digest != '-').then_some(digest);
            let json = serde_json::json!({"name": name, "settings": settings}).to_string();
            table.handle_record(&name.to_string(), Some(json.as_bytes()), Some(0));
        }
        let mark = |row: &Row| if row.settings_differ { 'x' } else { '.' };
        table.rows(&[], 0).iter().map(mark).collect()
    }

    #[test]
    fn a_gateway_differs_unless_its_digest_is_the_most_common_one() {
        assert_eq!(differing("1"), ".");
        assert_eq!(differing("1213"), ".x.x");
        assert_eq!(differing("1122-"), "xxxx.");
        assert_eq!(differing("---1"), "....");
    }

    #[test]
    fn a_gateway_is_silent_after_three_intervals() {
        assert_eq!(
            [state("a", 180), state("a", 181)],
            [State::Ok, State::Silent]
        );
    }
}
