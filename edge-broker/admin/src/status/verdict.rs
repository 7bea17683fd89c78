//! Derives a report's verdict, the overall health and its explanation, from the alarms and metrics.

use alarm_codes::AlarmCode;
use host::table::counted;
use host::units::show_age;

use super::{backlog, forecast};
use crate::report::{Alarm, Degree, Forward, Report, Topic, Uplink, Verdict};

const STARTING: &str = "Messages are not stored yet: the first write to the log is in progress.";

/// Whether an alarm is only a note, which alone does not make a gateway degraded.
pub fn is_note(code: &str) -> bool {
    code == AlarmCode::ClockUnsynced.as_str()
}

/// Sorts the most severe alarms first, and alarms of equal severity from oldest to newest.
pub fn sort_alarms(alarms: &mut [Alarm]) {
    let rank = |alarm: &Alarm| match alarm.code.as_str() {
        code if AlarmCode::parse(code).is_some_and(AlarmCode::stops_storage) => 0,
        code if code.starts_with("storage.") => 1,
        code if code.starts_with("central.") => 2,
        code if is_note(code) => 9,
        _ => 3,
    };
    alarms.sort_by_key(|alarm| (rank(alarm), alarm.since_ms));
}

/// Judges the gateway's health. `ready` says whether appends can be stored now. `alarms` must be
/// sorted.
pub fn verdict(report: &Report, ready: bool) -> Verdict {
    let serious = |alarm: &&Alarm| !is_note(&alarm.code);
    let worst = report.alarms.iter().find(serious);
    let (degree, text) = match (worst, ready) {
        (None, true) => match trouble_elsewhere(report) {
            Some(text) => (Degree::Degraded, text),
            None => (Degree::Ok, healthy_text(report)),
        },
        (None, false) => (Degree::NotStoring, STARTING.to_owned()),
        (Some(worst), false) => {
            let text = format!("{} Messages are not stored.", full_stop(&worst.text()));
            (Degree::NotStoring, text)
        }
        (Some(worst), true) if worst.code.starts_with("central.") => {
            (Degree::Degraded, outage_text(report, worst))
        }
        (Some(worst), true) => (Degree::Degraded, degraded_text(report, worst)),
    };
    // Dead letters never reach central by themselves, so mention them whatever else is wrong.
    let refused = report
        .alarms
        .iter()
        .find(|alarm| alarm.code == AlarmCode::LettersUnseen);
    let text = match refused {
        Some(refused) if worst != Some(refused) => {
            format!("{text} Also: {}", full_stop(&refused.text()))
        }
        _ => text,
    };
    Verdict { degree, text }
}

/// The verdict text if another gateway of the site has alarms.
fn trouble_elsewhere(report: &Report) -> Option<String> {
    let other = report.members.iter().find(|it| !it.alarms.is_empty())?;
    Some(format!(
        "The gateway {} has raised {}; run edge-broker status there. This gateway is working.",
        other.name,
        other.alarms.join(", ")
    ))
}

/// The verdict text for a problem that does not stop messages from being stored.
fn degraded_text(report: &Report, worst: &Alarm) -> String {
    let space_text = forecast::space_text(&report.disk)
        .map(|space_text| format!(" There is {space_text}."))
        .unwrap_or_default();
    let next_try = (report.uplinks.iter())
        .find(|one| one.name == worst.uplink)
        .and_then(|one| one.progress()?.next_try_ms)
        .map(|ms| format!(" Next try in {}.", whole_seconds(ms)))
        .unwrap_or_default();
    format!(
        "{} {}.{space_text}{next_try}",
        full_stop(&worst.text()),
        can_publish_text(report)
    )
}

/// A sentence saying that devices can still publish, with any exception that an alarm implies.
fn can_publish_text(report: &Report) -> &'static str {
    let is_raised = |code: AlarmCode| report.alarms.iter().any(|one| one.code == code);
    if is_raised(AlarmCode::StorageFull) {
        "Devices can still publish, except to topics with when_full = \"refuse\""
    } else if is_raised(AlarmCode::SiteSpooling) {
        "Devices can still publish, except for what the alarm site.spooling lists"
    } else if is_raised(AlarmCode::DevicePort) {
        "Devices can still publish, except at the port that the alarm device.port names"
    } else if is_raised(AlarmCode::DeviceLine) {
        "Devices can still publish, except on the line that the alarm device.line names"
    } else if is_raised(AlarmCode::AccountsRefused) {
        "Devices with a login can still publish"
    } else {
        "Devices can still publish"
    }
}

fn healthy_text(report: &Report) -> String {
    let text = match report.has_named_uplinks() {
        true => uplinks_text(report),
        false => central_text(report),
    };
    let text = match report.uplinks.iter().find_map(backlog::cause) {
        Some(cause) => format!("{text} Topic {}", full_stop(&cause)),
        None => text,
    };
    let text = match last_expired_age_ms(report) {
        Some(age_ms) => format!(
            "{text} But retention deleted unsent ones {} ago; edge-broker ledger counts them.",
            show_age(age_ms)
        ),
        None => text,
    };
    let log = &report.log;
    let is_full = log.bytes_max > 0 && log.bytes_used >= log.bytes_max / 5 * 4;
    match log.oldest_age_ms.filter(|_| is_full) {
        Some(age_ms) => format!(
            "{text} The log is full: the oldest message is {} old, and new messages replace the \
             oldest.",
            show_age(age_ms)
        ),
        None => text,
    }
}

/// How long ago retention deleted a message that an uplink lacked, if that was within a day.
fn last_expired_age_ms(report: &Report) -> Option<u64> {
    let entries = report.ledger.entries.iter();
    let last_ms = entries
        .filter(|it| it.is_expired_unsent())
        .map(|it| it.last_ms)
        .max()?;
    let age_ms = (report.time_ms - last_ms).max(0) as u64;
    (age_ms < 86_400_000).then_some(age_ms)
}

fn uplinks_text(report: &Report) -> String {
    let uplinks = &report.uplinks;
    let behind = uplinks.iter().filter(|one| one.waiting > 0);
    let on_the_way = |one: &Uplink| {
        let messages = counted(one.waiting, "message");
        format!("{messages} on the way to {}", one.name)
    };
    let behind: Vec<String> = behind.map(on_the_way).collect();
    match behind.is_empty() {
        true => "All messages are stored, and no uplink has a backlog.".into(),
        false => format!("All messages are stored here; {}.", behind.join(", ")),
    }
}

fn central_text(report: &Report) -> String {
    match &report.forward {
        None if report.link.is_some() => {
            "All messages are stored here; the leader forwards them to central.".into()
        }
        None => "Storing messages locally. Forwarding is not set up.".into(),
        Some(Forward { waiting: 0, .. }) if report.topics.iter().any(is_local) => {
            "All messages are stored here, and central has those of the forwarded topics.".into()
        }
        Some(Forward { waiting: 0, .. }) => {
            "All messages are stored here, and central has them.".into()
        }
        Some(forward) => format!(
            "All messages are stored here; {} on the way to central.",
            counted(forward.waiting, "message")
        ),
    }
}

/// Whether `topic` is a non-internal topic that is not forwarded.
fn is_local(topic: &Topic) -> bool {
    topic.state == "local" && !edge_site::is_internal(&topic.name)
}

/// The verdict text for an uplink failure: what has failed and for how long, the backlog, the
/// forecast and the next retry.
fn outage_text(report: &Report, alarm: &Alarm) -> String {
    let age = show_age((report.time_ms - alarm.since_ms).max(0) as u64);
    let uplink = report.uplinks.iter().find(|one| one.name == alarm.about);
    let (who, forward) = match uplink {
        Some(uplink) => (format!("uplink {}", uplink.name), uplink.progress()),
        None => {
            let at_leader = report.uplinks.first().and_then(|it| it.at_leader.as_ref());
            ("central".to_owned(), report.forward.as_ref().or(at_leader))
        }
    };
    let what = match AlarmCode::parse(&alarm.code) {
        Some(AlarmCode::CentralUnreachable) => format!("{who} unreachable for {age}"),
        Some(AlarmCode::CentralAuth) => format!("{who} has refused the login for {age}"),
        Some(AlarmCode::CentralTls) => format!("TLS to {who} has failed for {age}"),
        Some(AlarmCode::CentralDegraded) if uplink.is_none() => stalled_text(report, alarm, &age),
        _ => alarm.text(),
    };
    let mut parts = vec![format!("{what}. {}", can_publish_text(report))];
    if let Some(forward) = forward {
        parts.push(match forward.waiting {
            0 => "no backlog".into(),
            1 => "1 message queued on disk".into(),
            waiting => format!("{} queued on disk", counted(waiting, "message")),
        });
    }
    parts.extend(forecast::forecast_text(&report.disk));
    let next_try = forward.and_then(|forward| forward.next_try_ms);
    parts.extend(next_try.map(|ms| format!("next try in {}", whole_seconds(ms))));
    full_stop(&parts.join("; "))
}

/// The maximum number of topics named in the verdict. `status` lists them all.
const TOPICS_NAMED: usize = 3;

/// The verdict text when central is reachable but does not accept everything. It names the stalled
/// topics.
fn stalled_text(report: &Report, alarm: &Alarm, age: &str) -> String {
    let held_up = report
        .topics
        .iter()
        .filter(|topic| topic.state == "held-up");
    let names: Vec<&str> = held_up.map(|topic| topic.name.as_str()).collect();
    let what = alarm.text();
    let mut text = format!(
        "central is reachable, but has not accepted everything for {age}: \
                            {what}"
    );
    if !names.is_empty() {
        let named = names.len().min(TOPICS_NAMED);
        text += &format!(". Stalled: {}", names[..named].join(", "));
    }
    if names.len() > TOPICS_NAMED {
        text += &format!(" and {} more", names.len() - TOPICS_NAMED);
    }
    text
}

fn whole_seconds(ms: u64) -> String {
    format!("{} s", ms.div_ceil(1000))
}

fn full_stop(text: &str) -> String {
    if text.ends_with('.') {
        text.to_owned()
    } else {
        format!("{text}.")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Disk, Topic};

    const HOUR_MS: i64 = 3_600_000;

    fn alarm(code: &str, since_ms: i64, message: &str) -> Alarm {
        Alarm::new(code, since_ms, message, "")
    }

    fn report(alarms: Vec<Alarm>) -> Report {
        let forward = Forward {
            waiting: 182_311,
            next_try_ms: Some(20_400),
            ..Forward::default()
        };
        Report {
            time_ms: 10 * HOUR_MS,
            alarms,
            forward: Some(forward),
            disk: Disk {
                room_s: Some(19 * 86_400),
                ..Disk::default()
            },
            ..Report::default()
        }
    }

    #[test]
    fn an_outage_shows_the_backlog_and_the_time_until_full() {
        let report = report(vec![alarm("central.unreachable", 7 * HOUR_MS, "timed out")]);
        let verdict = verdict(&report, true);
        assert_eq!(verdict.degree, Degree::Degraded);
        assert_eq!(
            verdict.text,
            "central unreachable for 3 h. Devices can still publish; 182 311 messages queued on \
             disk; space for 19 d at this rate; next try in 21 s."
        );
    }

    #[test]
    fn a_full_log_does_not_say_that_all_devices_are_served() {
        let report = report(vec![alarm("storage.full", 0, "the store is full")]);
        let text = verdict(&report, true).text;
        assert!(text.contains("except to topics with"), "{text}");
    }

    #[test]
    fn a_backlog_of_one_message_uses_the_singular() {
        let mut report = report(vec![alarm("central.unreachable", 0, "timed out")]);
        report.forward.as_mut().unwrap().waiting = 1;
        let text = verdict(&report, true).text;
        assert!(text.contains("; 1 message queued on disk;"), "{text}");
    }

    /// Central must not be called unreachable while some of its brokers accept records.
    #[test]
    fn a_partial_outage_names_the_brokers_and_topics() {
        let what = "kafka-2:9092: no connection: connection refused, 12 tries";
        let mut report = report(vec![alarm("central.degraded", 7 * HOUR_MS, what)]);
        let topic = |name: &str, state: &str| Topic {
            name: name.into(),
            state: state.into(),
            ..Topic::default()
        };
        report.topics = vec![topic("alarms", "held-up"), topic("mqtt", "sending")];
        report
            .topics
            .extend(["a", "b", "c"].map(|name| topic(name, "held-up")));
        assert_eq!(
            verdict(&report, true).text,
            "central is reachable, but has not accepted everything for 3 h: kafka-2:9092: no \
             connection: connection refused, 12 tries. Stalled: alarms, a, b and 1 more. Devices \
             can still publish; 182 311 messages queued on disk; space for 19 d at this rate; \
             next try in 21 s."
        );
    }

    #[test]
    fn an_unsynchronised_clock_alone_is_a_note() {
        let mut report = report(vec![alarm("clock.unsynced", 0, "no time service")]);
        assert_eq!(verdict(&report, true).degree, Degree::Ok);
        report.forward = None;
        assert!(
            verdict(&report, true)
                .text
                .contains("Forwarding is not set up")
        );
    }

    /// A log that is full of deletable records is normal, and must not degrade the verdict.
    #[test]
    fn a_log_full_of_deletable_records_is_ok_and_shows_its_age() {
        let mut report = report(vec![]);
        report.forward = Some(Forward::default());
        report.log.oldest_age_ms = Some(26 * HOUR_MS as u64);
        (report.log.bytes_used, report.log.bytes_max) = (870, 1000);
        let full = verdict(&report, true);
        assert_eq!(full.degree, Degree::Ok);
        assert_eq!(
            full.text,
            "All messages are stored here, and central has them. The log is full: the oldest \
             message is 1 d 2 h old, and new messages replace the oldest."
        );
        report.log.bytes_used = 100;
        assert!(verdict(&report, true).text.ends_with("central has them."));
    }

    #[test]
    fn central_is_not_said_to_have_topics_that_stay_here() {
        let mut report = report(vec![]);
        report.forward = Some(Forward::default());
        report.topics = vec![Topic {
            name: "_users".into(),
            state: "local".into(),
            ..Topic::default()
        }];
        assert!(verdict(&report, true).text.ends_with("central has them."));
        report.topics[0].name = "orders".into();
        assert!(verdict(&report, true).text.ends_with("forwarded topics."));
    }

    #[test]
    fn a_stopped_store_outranks_everything() {
        let mut alarms = vec![
            alarm("clock.unsynced", 0, "no time service"),
            alarm("central.unreachable", 1, "timed out"),
            alarm("storage.full", 2, "the filesystem is full"),
        ];
        sort_alarms(&mut alarms);
        assert_eq!(alarms[0].code, "storage.full");
        assert_eq!(alarms[2].code, "clock.unsynced");
        let verdict = verdict(&report(alarms), false);
        assert_eq!(verdict.degree, Degree::NotStoring);
        assert_eq!(
            verdict.text,
            "the filesystem is full. Messages are not stored."
        );
    }

    /// The verdict must not claim that central has everything while there are unseen dead letters.
    #[test]
    fn dead_letters_are_mentioned_beside_any_other_alarm() {
        let refused = alarm(
            "letters.unseen",
            0,
            "central refused 20 records; the newest, x",
        );
        let alone = verdict(&report(vec![refused.clone()]), true);
        assert_eq!(alone.degree, Degree::Degraded);
        assert!(
            alone
                .text
                .starts_with("central refused 20 records; the newest, x. Devices")
        );
        let away = alarm("central.unreachable", 7 * HOUR_MS, "timed out");
        let both = verdict(&report(vec![away, refused]), true).text;
        assert!(both.starts_with("central unreachable for 3 h."), "{both}");
        assert!(
            both.ends_with(" Also: central refused 20 records; the newest, x."),
            "{both}"
        );
    }

    #[test]
    fn a_parked_topic_degrades() {
        let report = report(vec![alarm(
            "topic.parked",
            0,
            "recipes: central refuses Write",
        )]);
        let verdict = verdict(&report, true);
        assert_eq!(verdict.degree, Degree::Degraded);
        assert!(
            verdict
                .text
                .starts_with("recipes: central refuses Write. Devices can still publish.")
        );
    }
}
