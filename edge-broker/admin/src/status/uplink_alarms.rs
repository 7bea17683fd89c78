//! Derives the alarms of an uplink from its status and from its cursor.
//!
//! All uplinks use the same alarm codes. For any uplink other than `central`, the message begins
//! with the uplink's name, and `about` contains it too.

use alarm_codes::AlarmCode;
use cloud_sync::TopicFailure;
use edge_site::{CENTRAL, CURSORS_MAX, CursorKind, CursorPhase, CursorStatus};
use host::table::counted;
use host::units::{show_age, show_bytes, show_time};
use membership::Duplicates;
use uplink::clock::Skew;
use uplink::{Credential, FileProblem, Label, LinkStatus, Problem, TopicState, UplinkStatus};

use crate::report::{Alarm, Report};

/// The alarms of an uplink that runs.
pub fn of_status(label: &Label, status: &UplinkStatus, now_ms: i64) -> Vec<Alarm> {
    let convert = |one: &uplink::Alarm| Alarm::new(one.code, now_ms, &*one.message, &*one.hint);
    let mut alarms = Vec::from_iter(of_failure(status, now_ms));
    alarms.extend(of_parked(status, now_ms));
    alarms.extend(of_link(label, &status.link, now_ms));
    alarms.extend(of_refused_clock(status, now_ms));
    alarms.extend(status.alarms.iter().map(convert));
    for alarm in &mut alarms {
        let is_uplink_wide = alarm.tries > 0 || alarm.code == AlarmCode::CentralDegraded.as_str();
        if (status.blocked.iter()).any(|topic| is_uplink_wide || *topic == alarm.about) {
            alarm.fix += "; if the messages themselves are bad: edge-broker uplink skip ";
            alarm.fix += label.name();
        }
    }
    alarms
        .into_iter()
        .map(|one| for_uplink(label, one))
        .collect()
}

/// The alarm for a problem that has existed since `since_ms`.
pub fn of_problem(label: &Label, problem: &Problem, since_ms: i64) -> Alarm {
    let alarm = Alarm::new(problem.cause, since_ms, &*problem.message, problem.remedy());
    for_uplink(label, alarm.about(&problem.subject))
}

/// The alarm of the records that an uplink sends again because this gateway has joined a site.
pub fn of_join(duplicates: &Duplicates, now_ms: i64) -> Alarm {
    let fix = "nothing is lost; before the next join, let the uplinks catch up";
    let code = AlarmCode::CentralPerhapsTwice;
    let alarm = Alarm::new(code, now_ms, duplicates.to_string(), fix);
    // The label's protocol does not matter, because an alarm shows only its name.
    for_uplink(&Label::kafka(&duplicates.uplink), alarm)
}

fn for_uplink(label: &Label, mut alarm: Alarm) -> Alarm {
    label.name().clone_into(&mut alarm.uplink);
    if !label.is_central() {
        let name = label.name();
        alarm.message = format!("uplink {name}: {}", alarm.message);
        alarm.about = match alarm.about.as_str() {
            "" => name.to_owned(),
            topic => format!("{name}/{topic}"),
        };
    }
    alarm
}

/// Adds the alarm for a failure to fetch commands, unless the uplink already has an alarm with the
/// same code.
pub fn add_commands(alarms: &mut Vec<Alarm>, label: &Label, failure: &TopicFailure, now_ms: i64) {
    let code = failure.code.unwrap_or(AlarmCode::CentralCommands.as_str());
    if alarms.iter().all(|known| known.code != code) {
        let message = format!("no command arrives: {}", failure.message);
        alarms.push(for_uplink(
            label,
            Alarm::new(code, now_ms, message, &*failure.hint),
        ));
    }
}

/// The beginning of a clock alarm that goes on with the server's refusal.
pub const SIGNED_LOGIN: &str = "a signed login needs the right time";

/// Turns authentication alarms into clock alarms. This is for uplinks that sign their logins with
/// the time, while the clock is not set.
pub fn blame_clock(alarms: &mut [Alarm], uplink: &str) {
    let is_auth = |alarm: &&mut Alarm| alarm.code == AlarmCode::CentralAuth.as_str();
    for alarm in alarms.iter_mut().filter(is_auth) {
        let message = format!("{SIGNED_LOGIN}: {}", alarm.message);
        let fix = "set the clock (timedatectl); until then messages wait";
        *alarm = Alarm::new(AlarmCode::ClockUnsynced, alarm.since_ms, message, fix).about(uplink);
    }
}

/// The alarm for a clock that disagrees with the uplink's server or with a command's timestamp.
/// `machine_ms` is this machine's time.
pub fn of_skew(label: &Label, skew: Skew, report: &Report, machine_ms: i64) -> Alarm {
    let use_ntp = "give this machine a time service (timedatectl set-ntp true)";
    let (message, fix) = match skew {
        Skew::Server(lead_ms) => {
            let (name, apart) = (label.name(), show_age(lead_ms.unsigned_abs()));
            let side = if lead_ms > 0 { "behind" } else { "ahead of" };
            let (own, other) = (show_time(machine_ms), show_time(machine_ms + lead_ms));
            let fix = match report.clock.synced {
                Some(true) => format!("set the clock of {name}; a time service confirms this one"),
                _ if label.protocol() == CursorKind::Http => use_ntp.to_owned(),
                _ => format!("{use_ntp}; until then commands are judged by the time of {name}"),
            };
            let what = format!("this machine's clock is {apart} {side} that of {name}");
            (format!("{what}: it shows {own}, and {name} {other}"), fix)
        }
        Skew::Command(ahead_ms) => {
            let (ahead, key) = (show_age(ahead_ms.unsigned_abs()), label.key("status_topic"));
            (
                format!(
                    "a command was refused that is dated {ahead} ahead of this machine's clock"
                ),
                format!("{use_ntp}, or let {key} name a topic with LogAppendTime"),
            )
        }
    };
    let alarm = Alarm::new(AlarmCode::ClockWrong, report.time_ms, message, fix);
    for_uplink(label, alarm)
}

/// The alarm for the certificate or token that expires first, if it expires soon.
pub fn of_credentials(label: &Label, all: &[Credential], now_ms: i64) -> Option<Alarm> {
    let due = all.iter().filter(|it| it.end_ms - it.notice_ms < now_ms);
    let first = due.min_by_key(|it| it.end_ms)?;
    let (key, end) = (label.key(first.key), show_time(first.end_ms));
    let message = if first.end_ms < now_ms {
        format!("{key} ended at {end}, so a new connection may be refused")
    } else {
        format!("{key} ends at {end}, and then a new connection may be refused")
    };
    let path = &first.path;
    let fix = format!("get a new one from its issuer, and save it as {path}; no restart is needed");
    let alarm = Alarm::new(AlarmCode::UplinkCertificate, now_ms, message, fix);
    Some(for_uplink(label, alarm))
}

/// Adds alarms for unusable credential files, unless a failed connection has already raised the
/// same alarm.
pub fn add_files(alarms: &mut Vec<Alarm>, problems: &[(Label, FileProblem)], now_ms: i64) {
    for (label, problem) in problems {
        let (code, message) = (problem.alarm_code, &*problem.message);
        let alarm = for_uplink(label, Alarm::new(code, now_ms, message, problem.hint()));
        let is_known = |known: &Alarm| known.code == code && known.about == alarm.about;
        if !alarms.iter().any(is_known) {
            alarms.push(alarm);
        }
    }
}

/// The alarm for an uplink that exists only in the log, or only in this gateway's configuration.
pub fn of_cursor(cursor: &CursorStatus, now_ms: i64) -> Option<Alarm> {
    let name = &*cursor.name;
    if cursor.phase == CursorPhase::Missing {
        let waiting = counted(cursor.waiting, "message");
        let message = format!("the uplink {name} is not in the configuration, and lacks {waiting}");
        let fix = match name {
            CENTRAL => "add [central] to this gateway's file, or remove it from every file".into(),
            _ => format!("put it back, or give it up: edge-broker uplink forget {name}"),
        };
        return Some(Alarm::new(AlarmCode::UplinkMissing, now_ms, message, fix).about(name));
    }
    let (cause, fix) = why_stopped(cursor.phase)?;
    let message = format!("the uplink {name} sends nothing, because {cause}");
    Some(Alarm::new(AlarmCode::UplinkStopped, now_ms, message, fix).about(name))
}

fn why_stopped(phase: CursorPhase) -> Option<(String, &'static str)> {
    Some(match phase {
        CursorPhase::AwaitsLeader => (
            "the leader has not added it to the log".into(),
            "give every gateway of the site the same uplinks, and reload them",
        ),
        CursorPhase::NoRoom => (
            format!("the log has {CURSORS_MAX} uplinks already"),
            "give up one that edge-broker uplink list shows as missing",
        ),
        _ => return None,
    })
}

fn of_failure(status: &UplinkStatus, now_ms: i64) -> Option<Alarm> {
    let failure = status.failure.as_ref()?;
    let since_ms = now_ms - status.since_ms as i64;
    Some(Alarm {
        tries: failure.tries,
        ..Alarm::new(failure.code, since_ms, &*failure.message, &*failure.hint)
    })
}

fn of_parked(status: &UplinkStatus, now_ms: i64) -> impl Iterator<Item = Alarm> {
    let topics = status.topics.iter();
    let parked = topics.filter(|topic| topic.state == TopicState::Parked);
    parked.map(move |topic| {
        let (name, parked_ms) = (&topic.topic, topic.parked_ms.unwrap_or(0) as i64);
        let reason = topic.reason.as_deref().unwrap_or("central refuses it");
        let fix = format!("remove the cause, then: edge-broker uplink retry {name}");
        let message = format!("{name}: {reason}");
        Alarm::new(AlarmCode::TopicParked, now_ms - parked_ms, message, fix).about(name)
    })
}

/// The alarm for a monthly traffic budget that is used up, or will be at the current rate.
fn of_link(label: &Label, link: &LinkStatus, now_ms: i64) -> Option<Alarm> {
    let (budget, used) = (link.month_bytes_max?, link.month_bytes);
    let projected = link.month_projected_bytes.unwrap_or(0);
    let when = match used > budget {
        true => " this month".to_owned(),
        false if projected <= budget => return None,
        false => format!(
            "; at this rate it will be {} this month",
            show_bytes(projected)
        ),
    };
    let (used, budget, name) = (show_bytes(used), show_bytes(budget), label.name());
    let message =
        format!("{used} were sent and received on the link to {name}{when}, {budget} are planned");
    let linger = match label.protocol() {
        CursorKind::Kafka | CursorKind::Http => format!("raise {}, ", label.key("linger_ms")),
        _ => String::new(),
    };
    let key = label.key("link_gb_per_month_max");
    let fix = format!("{linger}forward fewer topics, or raise {key}; forwarding goes on");
    Some(Alarm::new(AlarmCode::LinkBudget, now_ms, message, fix))
}

/// The alarm raised when central rejects this gateway's timestamps.
fn of_refused_clock(central: &UplinkStatus, now_ms: i64) -> Option<Alarm> {
    let refusal = central.clock.as_ref()?;
    let accepted = match refusal.taken_ms {
        Some((_, latest)) if now_ms > latest => {
            format!(", central takes none after {}", show_time(latest))
        }
        Some((earliest, _)) if now_ms < earliest => {
            format!(", central takes none before {}", show_time(earliest))
        }
        _ => String::new(),
    };
    Some(Alarm::new(
        AlarmCode::ClockRefused,
        now_ms - refusal.since_ms as i64,
        format!(
            "central refuses the timestamps of this gateway's clock: it shows {}{accepted}",
            show_time(now_ms)
        ),
        "set the clock (timedatectl), to UTC and not to local time, or central's where that \
              one is wrong; until then records wait, and timestamps are corrected once it is set",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(used: u64, projected: Option<u64>, budget: Option<u64>) -> Option<Alarm> {
        let link = LinkStatus {
            month_bytes: used,
            month_projected_bytes: projected,
            month_bytes_max: budget,
            ..LinkStatus::default()
        };
        of_link(&Label::central(), &link, 0)
    }

    #[test]
    fn a_file_that_cannot_be_used_is_one_alarm_for_each_uplink() {
        let problem = FileProblem {
            alarm_code: "central.auth",
            key: "sasl.password_file".into(),
            message: "missing".into(),
        };
        let problems = [Label::central(), Label::mqtt("aws")].map(|it| (it, problem.clone()));
        let mut alarms = Vec::new();
        add_files(&mut alarms, &problems, 5);
        add_files(&mut alarms, &problems, 5);
        let told = alarms.iter().map(|a| [&*a.code, &*a.about, &*a.message]);
        let expected = [
            ["central.auth", "", "missing"],
            ["central.auth", "aws", "uplink aws: missing"],
        ];
        assert_eq!(told.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_link_budget_raises_an_alarm_before_it_is_used_up() {
        const GB: u64 = 1_000_000_000;
        assert_eq!(with(9 * GB, Some(20 * GB), None), None, "no budget");
        assert_eq!(with(2 * GB, Some(9 * GB), Some(10 * GB)), None);
        let early = with(2 * GB, Some(12 * GB), Some(10 * GB));
        let early = early.map(|alarm| (alarm.code, alarm.message));
        let text = "2.0 GB were sent and received on the link to central; at this rate it will be \
                    12 GB this month, 10 GB are planned";
        assert_eq!(early, Some(("link.budget".into(), text.into())));
        assert!(with(11 * GB, None, Some(10 * GB)).is_some());
    }
}
