//! Merges a running gateway's alarms into the doctor's report, so that each fault has one line.
//! This module does no I/O.
//!
//! If a check has already found an alarm's cause, the alarm is noted in that check's line. Any
//! other alarm gets a line of its own, which replaces an `ok` line on the same subject.

use admin::report::{Alarm, Degree, Report};
use alarm_codes::{AlarmCode, DoctorCheck, Severity};
use edge_site::CENTRAL;

use crate::line::{Line, Outcome};

/// Adds the alarms, and the verdict if no line explains why messages are not stored.
pub fn add(lines: &mut Vec<Line>, report: &Report) {
    for alarm in &report.alarms {
        let (alarm_line, has_check) = line_of(alarm);
        let found = lines.iter_mut().find(|line| {
            let is_cause = line.raises.is_some_and(|code| alarm.code == code);
            let is_same = has_check && is_same_subject(line, &alarm_line);
            line.outcome >= alarm_line.outcome && (is_same || is_cause)
        });
        match found {
            Some(line) => line.alarms.push(alarm.code.clone()),
            None => insert(lines, alarm_line),
        }
    }
    let has_failed = lines.iter().any(|line| line.outcome == Outcome::Fail);
    if report.verdict.degree == Degree::NotStoring && !has_failed {
        let fix = "wait a moment; if it stays so, the gateway's log names the cause";
        insert(lines, Line::fail("gateway", &*report.verdict.text, fix));
    }
}

fn is_same_subject(line: &Line, alarm_line: &Line) -> bool {
    line.check == alarm_line.check
        && (alarm_line.about.is_empty() || line.about == alarm_line.about)
}

/// Inserts a line after the others of its check, and removes passing lines on the same subject.
fn insert(lines: &mut Vec<Line>, new: Line) {
    let last = lines.iter().rposition(|line| line.check == new.check);
    let tail = lines.split_off(last.map_or(lines.len(), |last| last + 1));
    lines.retain(|line| line.outcome >= Outcome::Warn || !is_same_subject(line, &new));
    lines.push(new);
    lines.extend(tail);
}

/// The line of an alarm, and whether a check finds the same fault by itself.
fn line_of(alarm: &Alarm) -> (Line, bool) {
    let code = AlarmCode::parse(&alarm.code);
    let (check, has_check) = match code.map(AlarmCode::check) {
        Some(DoctorCheck::FoundBy(check)) => (check, true),
        Some(DoctorCheck::ShownWith(check)) => (check, false),
        // The alarm comes from a newer version of edge-broker.
        None => (alarm.code.split('.').next().unwrap_or_default(), false),
    };
    let about = match check {
        "uplink" => uplink_of(alarm),
        "serial" => &alarm.about,
        _ => "",
    };
    let outcome = match code.map(AlarmCode::severity) {
        Some(Severity::Failure) => Outcome::Fail,
        Some(Severity::Warning) | None => Outcome::Warn,
    };
    let mut line = Line::new(outcome, check, alarm.text()).fix(&*alarm.fix);
    line.alarms.push(alarm.code.clone());
    (line.about(about), has_check)
}

/// The name of the uplink that an alarm concerns. If the field `uplink` is empty, the name is at
/// the start of `about`, which omits it for central.
fn uplink_of(alarm: &Alarm) -> &str {
    match alarm.about.split_once('/') {
        _ if !alarm.uplink.is_empty() => &alarm.uplink,
        Some((uplink, _topic)) => uplink,
        None if alarm.about.is_empty() || alarm.code == AlarmCode::TopicParked => CENTRAL,
        None => &alarm.about,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mut lines: Vec<Line>, alarms: &[(&str, &str, &str)]) -> Vec<String> {
        let alarm = |&(code, about, message): &(&str, &str, &str)| Alarm {
            about: about.into(),
            ..Alarm::new(code, 0, message, "")
        };
        let report = Report {
            alarms: alarms.iter().map(alarm).collect(),
            ..Report::default()
        };
        add(&mut lines, &report);
        let told = |it: &Line| format!("{:?} {} {}", it.outcome, it.detail, it.alarms.join(","));
        lines.iter().map(told).collect()
    }

    #[test]
    fn a_fault_reported_by_both_a_check_and_an_alarm_has_one_line() {
        let lines = vec![
            Line::fail("uplink", "refused", "").about("central"),
            Line::ok("uplink", "answers").about("aws"),
            Line {
                raises: Some(AlarmCode::MqttCertificate),
                ..Line::fail("files", "no key", "")
            },
        ];
        let alarms = [
            ("central.auth", "", "central refuses"),
            ("central.tls", "aws", "uplink aws: no TLS"),
            ("mqtt.certificate", "mqtts://:8883", "in any words"),
        ];
        let expected = [
            "Fail refused central.auth",
            "Fail uplink aws: no TLS central.tls",
            "Fail no key mqtt.certificate",
        ];
        assert_eq!(with(lines, &alarms), expected);
    }

    #[test]
    fn a_warning_about_something_else_hides_no_alarm() {
        let lines = vec![Line::warn("serial", "by id", "").about("/dev/ttyUSB0")];
        let locked = [("device.port", "/dev/ttyUSB0", "locked")];
        assert_eq!(
            with(lines, &locked),
            ["Warn by id ", "Fail locked device.port"]
        );
    }

    #[test]
    fn every_alarm_gets_a_line_and_so_does_one_of_a_later_version() {
        let codes = AlarmCode::ALL.iter().map(|code| code.as_str());
        for code in codes.chain(["fleet.lost"]) {
            let lines = with(Vec::new(), &[(code, "", "it")]);
            assert!(lines.len() == 1 && lines[0].ends_with(code), "{lines:?}");
        }
    }
}
