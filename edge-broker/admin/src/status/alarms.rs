//! Derives alarms from the state of the parts and of the machine, and gives each its message. Pure.

use std::path::Path;
use std::time::Duration;

use alarm_codes::AlarmCode;
use cloud_sync::{CentralStatus, FileProblem, TopicState};
use edge_site::{Memory, Pressure};
use host::failure::Failure;
use host::table::counted;
use host::units::{show_bytes, show_count, show_day, show_time};

use crate::report::{Alarm, Clock, Report};

/// The alarm of a gateway that has joined a site, while the folder of its former log is there.
pub fn of_former_log(report: &Report, folder: &Path) -> Alarm {
    let what = "messages from before this gateway joined the site are on its disk only";
    let (text, fix) = match report.brings {
        true => (
            format!("{what}, and are being added to the site's log"),
            "wait; if the alarm stays, check that the site has a leader and room",
        ),
        false => (
            format!("{what}, in {}, and could not be added", folder.display()),
            "the gateway's log names the cause; once that is repaired, restart the gateway",
        ),
    };
    Alarm::new(AlarmCode::SiteMerging, report.time_ms, text, fix)
}

/// The alarms about central and the link to it.
pub fn of_forwarder(central: &CentralStatus, report: &Report) -> Vec<Alarm> {
    let mut alarms = Vec::from_iter(of_central(central, report.time_ms));
    alarms.extend(of_parked(central, report.time_ms));
    alarms.extend(of_link(report));
    alarms.extend(of_refused_clock(central, report.time_ms));
    alarms
}

pub fn of_site(alarm: &edge_site::Alarm) -> Alarm {
    Alarm::new(alarm.code, alarm.since_ms, &*alarm.message, &*alarm.fix)
}

fn of_central(central: &CentralStatus, now_ms: i64) -> Option<Alarm> {
    let failure = central.failure.as_ref().filter(|_| central.configured)?;
    let since_ms = now_ms - central.since_ms as i64;
    Some(Alarm {
        tries: failure.tries,
        ..Alarm::new(failure.code, since_ms, &*failure.message, &*failure.hint)
    })
}

/// Files that no connection could use: known before one is made. One that was made says more.
pub fn add_files(alarms: &mut Vec<Alarm>, problems: &[FileProblem], now_ms: i64) {
    for problem in problems {
        if alarms.iter().any(|known| known.code == problem.alarm_code) {
            continue;
        }
        let (code, message) = (problem.alarm_code, &*problem.message);
        alarms.push(Alarm::new(code, now_ms, message, problem.hint()));
    }
}

/// The certificate of a door for clients: its address, a fault of its files, its last second.
pub type Certificate<'d> = (&'d str, Option<String>, Option<u64>);

/// A certificate that cannot be used, or that clients will refuse within a month.
pub fn of_certificate(certificate: Certificate<'_>, clock: &Clock, now_ms: i64) -> Option<Alarm> {
    const EARLY_MS: i64 = 30 * 86_400_000;
    let (url, fault, not_after) = certificate;
    let end_ms = not_after.map_or(i64::MAX, |end_s| end_s.cast_signed().saturating_mul(1000));
    let message = match fault {
        Some(fault) => format!("{url}: {fault}"),
        None if clock.trusted && end_ms < now_ms + EARLY_MS => {
            let day = show_day(end_ms);
            format!("{url}: the certificate ends on {day}, and clients refuse it from then on")
        }
        None => return None,
    };
    let fix = "renew it: edge-broker certificate, or with the program that made it; no restart is \
               needed";
    Some(Alarm::new(AlarmCode::MqttCertificate, now_ms, message, fix).about(url))
}

/// A configuration that does not check: the one before goes on ruling.
pub fn of_reload(failure: &Failure, now_ms: i64) -> Alarm {
    let mut problems = failure.message.split("\nerror: ");
    let first = problems.next().and_then(|problem| problem.lines().next());
    let more = match problems.count() {
        0 => String::new(),
        count => format!(" (and {count} more)"),
    };
    Alarm::new(
        AlarmCode::ConfigRejected,
        now_ms,
        format!(
            "the configuration was read again and not taken, nothing changed: {}{more}",
            first.unwrap_or_default()
        ),
        "mend it (edge-broker check-config FILE), then send SIGHUP again",
    )
}

/// A file with users or rights that cannot be used.
pub fn of_accounts(problems: &[String], now_ms: i64) -> Option<Alarm> {
    Some(Alarm::new(
        AlarmCode::AccountsFile,
        now_ms,
        problems.first()?.clone(),
        "mend the file; the gateway reads it again by itself, until then its users and rules of \
         before go on",
    ))
}

fn of_parked(central: &CentralStatus, now_ms: i64) -> impl Iterator<Item = Alarm> {
    let parked = central
        .topics
        .iter()
        .filter(|topic| topic.state == TopicState::Parked);
    parked.map(move |topic| {
        let (name, since_ms) = (&topic.topic, topic.parked_ms.unwrap_or(0) as i64);
        let reason = topic.reason.as_deref().unwrap_or("central refuses it");
        let fix = format!("remove the cause, then: edge-broker central retry {name}");
        let message = format!("{name}: {reason}");
        Alarm::new(AlarmCode::TopicParked, now_ms - since_ms, message, fix).about(name)
    })
}

/// The month's budget is used up, or will be at this rate.
fn of_link(report: &Report) -> Option<Alarm> {
    let link = report.link.as_ref()?;
    let budget = link.month_bytes_max?;
    let projected = link.month_projected_bytes.unwrap_or(0);
    let message = match (link.month_bytes, projected) {
        (used, _) if used > budget => format!(
            "{} were sent and received on the link to central this month, {} are planned",
            show_bytes(used),
            show_bytes(budget)
        ),
        (used, projected) if projected > budget => format!(
            "{} were sent and received on the link to central; at this rate it will be {} this \
             month, {} are planned",
            show_bytes(used),
            show_bytes(projected),
            show_bytes(budget)
        ),
        _ => return None,
    };
    Some(Alarm::new(
        AlarmCode::LinkBudget,
        report.time_ms,
        message,
        "raise central.linger_ms, forward fewer topics, or raise \
              central.link_gb_per_month_max; forwarding goes on",
    ))
}

/// A refusal for lack of memory keeps the alarm raised so long.
const REFUSAL_SHOWN: Duration = Duration::from_secs(300);

/// Memory is short now, or something was refused or dropped for that reason a moment ago.
pub fn of_memory(report: &Report, memory: &Memory) -> Option<Alarm> {
    let show = |bytes: usize| show_bytes(bytes as u64);
    let refusal = memory
        .last_refusal()
        .filter(|last| last.age < REFUSAL_SHOWN);
    let resident = report.memory.resident_bytes.unwrap_or(0);
    let what = match refusal {
        Some(last) => format!(
            "there was no memory for {} (refused or dropped since the start: {})",
            last.what,
            show_count(last.count)
        ),
        None if memory.kept_room() == 0 => "there is no memory for new sessions".to_owned(),
        None if memory.pressure() > Pressure::Low => "the buffers are nearly full".to_owned(),
        None if resident > report.memory.bytes_max => {
            format!("the process uses {}", show_bytes(resident))
        }
        None => return None,
    };
    let message = format!(
        "{what}; sessions and other kept things take {}, connections {} and their buffers {}; \
         memory.bytes_max is {}",
        show(memory.kept().bytes()),
        show(memory.connections().bytes()),
        show(memory.doors().bytes()),
        show(memory.bytes_max())
    );
    let fix = "raise memory.bytes_max, connect fewer clients, or end sessions that nobody needs: \
               edge-broker sessions, then edge-broker kick --forget";
    Some(Alarm::new(
        AlarmCode::MemoryPressure,
        report.time_ms,
        message,
        fix,
    ))
}

/// The index of retained messages has reached the limit of this setting.
pub fn of_retained(key: &str, now_ms: i64) -> Alarm {
    Alarm::new(
        AlarmCode::RetainedFull,
        now_ms,
        "the index of retained messages is full, so messages for new topics are not retained",
        format!("clear some (edge-broker retained FILTER --clear), or raise {key}"),
    )
}

pub fn of_clock(report: &Report) -> Option<Alarm> {
    if report.clock.trusted {
        return None;
    }
    Some(Alarm::new(
        AlarmCode::ClockUnsynced,
        report.time_ms - (report.up_s * 1000) as i64,
        format!(
            "the clock of this machine is not set yet: it shows {}",
            show_time(report.time_ms)
        ),
        "nothing to do: once it is set, timestamps are corrected on the way to central",
    ))
}

/// Central takes none of this clock's stamps.
fn of_refused_clock(central: &CentralStatus, now_ms: i64) -> Option<Alarm> {
    let refusal = central.clock.as_ref()?;
    let taken = match refusal.taken_ms {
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
            "central refuses the stamps of this gateway's clock: it shows {}{taken}",
            show_time(now_ms)
        ),
        "set the clock (timedatectl), to UTC and not to local time, or central's where that \
              one is wrong; until then records wait, and stamps are mended once it is set",
    ))
}

/// Central refused records for good, and nobody knows yet.
pub fn of_letters(report: &Report) -> Option<Alarm> {
    let letters = report.letters.as_ref()?;
    let count = counted(letters.unseen, "record");
    let newest = letters.newest.as_ref();
    let newest = newest.map_or_else(String::new, |text| format!("; the newest, {text}"));
    Some(Alarm::new(
        AlarmCode::LettersUnseen,
        letters.since_ms,
        format!("central refused {count}, kept in _dead_letter{newest}"),
        "look at them: edge-broker tail _dead_letter --from-beginning -e --json; then: \
              edge-broker central letters --seen",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloud_sync::LinkStatus;

    fn with(used: u64, projected: Option<u64>, budget: Option<u64>) -> Option<Alarm> {
        of_link(&Report {
            link: Some(LinkStatus {
                month_bytes: used,
                month_projected_bytes: projected,
                month_bytes_max: budget,
                ..LinkStatus::default()
            }),
            ..Report::default()
        })
    }

    #[test]
    fn a_refused_reload_names_the_first_problem() {
        let text = "gateway.toml:3: unknown key log.levl\n  did you mean log.level?\n\
                    error: gateway.toml:4: storage.dir cannot be 1";
        let mut failure = Failure::new(78, "");
        // A refused configuration is the one failure that keeps its lines.
        failure.message = text.into();
        let alarm = of_reload(&failure, 5);
        let expected = "nothing changed: gateway.toml:3: unknown key log.levl (and 1 more)";
        assert!(alarm.message.ends_with(expected), "{}", alarm.message);
        assert!(AlarmCode::parse(&alarm.code).is_some());
    }

    #[test]
    fn a_file_that_cannot_be_used_is_an_alarm_before_central_is_reached() {
        let problem = FileProblem {
            alarm_code: "central.auth",
            key: "central.sasl.password_file",
            message: "missing".into(),
        };
        let mut alarms = Vec::new();
        add_files(&mut alarms, std::slice::from_ref(&problem), 5);
        let codes = |alarms: &[Alarm]| alarms.iter().map(|a| a.code.clone()).collect::<Vec<_>>();
        assert_eq!(codes(&alarms), ["central.auth"]);
        add_files(&mut alarms, &[problem], 5);
        assert_eq!(alarms.len(), 1, "once");
    }

    #[test]
    fn a_certificate_is_an_alarm_a_month_before_its_end() {
        let told = |fault: Option<&str>, days: i64, trusted| {
            let clock = Clock {
                trusted,
                ..Clock::default()
            };
            let end_s = (days * 86_400).cast_unsigned();
            let certificate = ("mqtts://[::]:8883", fault.map(String::from), Some(end_s));
            let now_ms = 1000 * 86_400_000;
            of_certificate(certificate, &clock, now_ms).map(|alarm| alarm.message)
        };
        assert_eq!(told(None, 1040, true), None);
        assert_eq!(told(None, 1020, false), None, "the clock knows no days");
        let text = "mqtts://[::]:8883: the certificate ends on 1972-10-17, and clients refuse it \
                    from then on";
        assert_eq!(told(None, 1020, true).as_deref(), Some(text));
        let text = "mqtts://[::]:8883: no such file";
        assert_eq!(
            told(Some("no such file"), 5000, true).as_deref(),
            Some(text)
        );
    }

    #[test]
    fn the_links_budget_is_an_alarm_before_it_is_used_up() {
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
