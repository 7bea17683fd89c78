//! Encodes the excerpt of its report that a gateway sends to the other members, and merges their
//! excerpts into its own report.
//!
//! Only the leader runs uplinks and rules, so every gateway shows the leader's alarms about them.
//! For an alarm that concerns a single machine, only the code is sent. The message is a [`Report`]
//! in JSON with few fields filled in, so other versions can read it.

use alarm_codes::AlarmCode;
use serde_json::json;

use super::drift::Summary;
use super::verdict::is_note;
use crate::report::{Alarm, Report, Uplink, UplinkTopic};

/// The maximum number of alarms in a message, and of topics per uplink.
const ROWS_MAX: usize = 20;
/// The size above which a message is rebuilt with fewer rows, so that it does not delay the
/// heartbeats on the same channel.
const BYTES_MAX: usize = 32 << 10;

/// Encodes the status message for another gateway. Pass a `summary` only if that gateway runs the
/// same version.
pub fn encode(report: &Report, summary: Option<&Summary>) -> Vec<u8> {
    let mut rows = ROWS_MAX;
    loop {
        let mut bytes = serde_json::to_vec(&excerpt(report, rows)).unwrap_or_default();
        if let Some(summary) = summary {
            // The summary becomes the last field, before the closing brace.
            bytes.pop();
            bytes.extend(format!(r#","summary":{}}}"#, json!(summary)).bytes());
        }
        if bytes.len() <= BYTES_MAX || rows == 1 {
            return bytes;
        }
        rows /= 2;
    }
}

fn excerpt(report: &Report, rows: usize) -> Report {
    let mut short = Report {
        version: report.version.clone(),
        time_ms: report.time_ms,
        ..Report::default()
    };
    short.devices.connected = report.devices.connected;
    short.device_door.connected = report.device_door.connected;
    let own = |alarm: &&Alarm| alarm.gateway.is_empty() && !is_note(&alarm.code);
    for alarm in report.alarms.iter().filter(own).take(rows) {
        short.alarms.push(match is_site_wide(&alarm.code) {
            true => alarm.clone(),
            false => Alarm::new(&alarm.code, 0, "", ""),
        });
    }
    let is_stuck = |topic: &&UplinkTopic| matches!(&*topic.state, "parked" | "held-up");
    for uplink in report.uplinks.iter().filter(|it| it.forward.is_some()) {
        short.uplinks.push(Uplink {
            name: uplink.name.clone(),
            forward: uplink.forward.clone(),
            topics: uplink
                .topics
                .iter()
                .filter(is_stuck)
                .take(rows)
                .cloned()
                .collect(),
            ..Uplink::default()
        });
    }
    short
}

/// Whether an alarm is about the work that the leader does for the whole site.
fn is_site_wide(code: &str) -> bool {
    let family = code.split('.').next().unwrap_or_default();
    matches!(family, "central" | "uplink" | "topic" | "link" | "rule")
        || code == AlarmCode::ClockRefused.as_str()
}

/// Merges the status message of the member at index `member_index` in `report.members`. The message
/// arrived `age_ms` ago. Returns how far this gateway's clock is ahead of the member's.
pub fn add(report: &mut Report, member_index: usize, message: &[u8], age_ms: i64) -> Option<i64> {
    let other = serde_json::from_slice::<Report>(message).ok()?;
    let member = report.members.get_mut(member_index)?;
    member.mqtt_clients = Some(other.devices.connected);
    member.door_devices = other.device_door.connected;
    member.alarms = codes(&other.alarms);
    let ahead_ms = (report.time_ms - age_ms).saturating_sub(other.time_ms);
    if !member.leads {
        return Some(ahead_ms);
    }
    // Convert the leader's times to our clock, because the two may be years apart.
    for mut alarm in other.alarms {
        let is_same = |own: &Alarm| own.code == alarm.code && own.about == alarm.about;
        if is_site_wide(&alarm.code) && !report.alarms.iter().any(is_same) {
            alarm.since_ms = alarm.since_ms.saturating_add(ahead_ms);
            alarm.gateway.clone_from(&member.name);
            if !alarm.fix.is_empty() {
                alarm.fix = format!("at {}, which leads: {}", member.name, alarm.fix);
            }
            report.alarms.push(alarm);
        }
    }
    for uplink in other.uplinks {
        add_uplink(report, uplink);
    }
    Some(ahead_ms)
}

fn add_uplink(report: &mut Report, remote: Uplink) {
    let is_same = |it: &&mut Uplink| it.name == remote.name;
    let Some(uplink) = report.uplinks.iter_mut().find(is_same) else {
        return;
    };
    uplink.at_leader = remote.forward;
    for stuck in remote.topics {
        if let Some(topic) = report.topics.iter_mut().find(|it| it.name == stuck.name) {
            topic.state.clone_from(&stuck.state);
            topic.reason.clone_from(&stuck.reason);
            topic.parked_ms = stuck.parked_ms;
        }
        uplink.topics.retain(|it| it.name != stuck.name);
        uplink.topics.push(stuck);
    }
}

/// Fills in this gateway's own row among the members.
pub fn add_own(report: &mut Report) {
    if let Some(own) = report.members.iter_mut().find(|it| it.is_self) {
        own.mqtt_clients = Some(report.devices.connected);
        own.alarms = codes(&report.alarms);
    }
}

fn codes(alarms: &[Alarm]) -> Vec<String> {
    let mut codes = Vec::new();
    for Alarm { code, gateway, .. } in alarms {
        // An alarm that names a gateway was relayed from there.
        if gateway.is_empty() && !is_note(code) && !codes.contains(code) {
            codes.push(code.clone());
        }
    }
    codes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Member;

    #[test]
    fn a_relayed_alarm_keeps_its_age_and_is_not_relayed_again() {
        let leader = Report {
            time_ms: 100_000,
            alarms: vec![Alarm::new("topic.parked", 10_000, "x".repeat(5000), ""); 500],
            ..Report::default()
        };
        let mut follower = Report {
            time_ms: 7_000_000,
            members: vec![Member::default()],
            ..Report::default()
        };
        let message = encode(&leader, Some(&Summary::default()));
        assert!(message.len() <= BYTES_MAX);
        add(&mut follower, 0, &message, 500);
        assert_eq!(follower.alarms, [], "that gateway does not lead");
        follower.members[0].name = "gw1".into();
        follower.members[0].leads = true;
        add(&mut follower, 0, &message, 500);
        assert_eq!(follower.time_ms - follower.alarms[0].since_ms, 90_500);
        assert_eq!(excerpt(&follower, ROWS_MAX).alarms, []);
    }
}
