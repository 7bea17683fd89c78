//! Builds the alarms about the gateway's parts and the machine, including their messages.

use std::path::Path;
use std::time::Duration;

use alarm_codes::AlarmCode;
use base::Expiry;
use door::accounts::LockedOut;
use edge_site::{Memory, Pressure};
use host::table::counted;
use host::units::{show_bytes, show_count, show_day, show_time};
use mqtt_door::WhenDiskFails;

use crate::report::{Alarm, Clock, Report};

/// Adds what `mqtt.when_disk_fails` does, or could do, to the alarms about the disk.
pub fn name_disk_choice(alarms: &mut [Alarm], choice: WhenDiskFails) {
    let advice = match choice {
        WhenDiskFails::Wait => {
            "with mqtt.when_disk_fails = \"deliver\", MQTT goes on while nothing can be stored"
        }
        WhenDiskFails::Deliver => {
            "while nothing can be stored, mqtt.when_disk_fails lets MQTT go on from memory, and \
             rules pause"
        }
    };
    let codes = [
        AlarmCode::StorageFull,
        AlarmCode::StoragePoisoned,
        AlarmCode::StorageReadOnly,
    ];
    for alarm in alarms {
        if codes.iter().any(|code| code.as_str() == alarm.code) {
            alarm.fix = format!("{}; {advice}", alarm.fix);
        }
    }
}

/// The alarm for a gateway that has joined a site, raised for as long as the folder of its former
/// log exists.
pub fn of_former_log(report: &Report, folder: &Path) -> Alarm {
    let what = "messages from before this gateway joined the site are on its disk only";
    let (text, fix) = match report.brings {
        true => (
            format!("{what}, and are being added to the site's log"),
            "wait; if the alarm stays, check that the site has a leader and free space",
        ),
        false => (
            format!("{what}, in {}, and could not be added", folder.display()),
            "the gateway's log names the cause; fix it, then restart the gateway",
        ),
    };
    Alarm::new(AlarmCode::SiteMerging, report.time_ms, text, fix)
}

pub fn of_site(alarm: &edge_site::Alarm) -> Alarm {
    Alarm::new(alarm.code, alarm.since_ms, &*alarm.message, &*alarm.fix)
}

/// A listener's URL, any problem with its certificate files, and the certificate's expiry.
pub type Certificate<'d> = (&'d str, Option<String>, Option<Expiry>);

/// The alarm for a certificate that cannot be used, or that expires soon.
pub fn of_certificate(certificate: Certificate<'_>, clock: &Clock, now_ms: i64) -> Option<Alarm> {
    let (url, fault, expiry) = certificate;
    let overdue = expiry.filter(|it| clock.trusted && it.end_ms - it.notice_ms < now_ms);
    let message = match fault {
        Some(fault) => format!("{url}: {fault}"),
        None => {
            let day = show_day(overdue?.end_ms);
            format!("{url}: the certificate expires on {day}, and clients will then refuse it")
        }
    };
    let fix = "renew it: edge-broker certificate, or with the program that made it; no restart is \
               needed";
    Some(Alarm::new(AlarmCode::MqttCertificate, now_ms, message, fix).about(url))
}

/// The alarm for a password or ACL file that cannot be used.
pub fn of_accounts(problems: &[String], now_ms: i64) -> Option<Alarm> {
    Some(Alarm::new(
        AlarmCode::AccountsFile,
        now_ms,
        problems.first()?.clone(),
        "fix the file; it is reloaded automatically, and until then the previous users and rules \
         apply",
    ))
}

/// The alarm for programs on this machine that keep being refused for want of a login.
pub fn of_locked_out(clients: &[LockedOut], now_ms: i64) -> Option<Alarm> {
    clients.first()?;
    let mut names = Vec::new();
    for LockedOut { client_id, user } in clients {
        let client = match client_id.as_str() {
            "" => "one without an id".to_owned(),
            id => format!("{id:?}"),
        };
        names.push(match user {
            Some(user) => format!("{client} as the unknown user {user:?}"),
            None => client,
        });
    }
    let message = format!(
        "a client on this machine keeps being refused, because it has no login: {}",
        names.join(", ")
    );
    let mut fix = "give it one: edge-broker user add NAME".to_owned();
    if clients.iter().any(|it| it.user.is_none()) {
        fix += "; or set allow_anonymous = \"loopback\" in its listener and reload, but only if no \
                proxy or tunnel connects there, because their clients count as local";
    }
    Some(Alarm::new(AlarmCode::AccountsRefused, now_ms, message, fix))
}

/// How long the alarm stays raised after something was refused for lack of memory.
const REFUSAL_ALARM_TIME: Duration = Duration::from_secs(300);

/// The alarm for a current memory shortage, or for a recent refusal or drop that one caused.
pub fn of_memory(report: &Report, memory: &Memory) -> Option<Alarm> {
    let show = |bytes: usize| show_bytes(bytes as u64);
    let refusal = memory
        .last_refusal()
        .filter(|last| last.age < REFUSAL_ALARM_TIME);
    let resident = report.memory.resident_bytes.unwrap_or(0);
    let cause = match refusal {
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
        "{cause}; sessions and other state use {}, connections {} and their buffers {}; \
         memory.bytes_max is {}",
        show(memory.kept().bytes()),
        show(memory.connections().bytes()),
        show(memory.doors().bytes()),
        show(memory.bytes_max())
    );
    let fix = "raise memory.bytes_max, connect fewer clients, or delete unused sessions: \
               edge-broker sessions, then edge-broker kick CLIENT --forget";
    let code = AlarmCode::MemoryPressure;
    Some(Alarm::new(code, report.time_ms, message, fix))
}

/// The alarm for a full index of retained messages. `key` is the setting that limits it.
pub fn of_retained(key: &str, now_ms: i64) -> Alarm {
    Alarm::new(
        AlarmCode::RetainedFull,
        now_ms,
        "the index of retained messages is full, so messages for new topics are not retained",
        format!("clear some (edge-broker retained FILTER --clear), or raise {key}"),
    )
}

/// The alarm for a system clock that has not been set, and reads `machine_ms`.
pub fn of_clock(report: &Report, machine_ms: i64) -> Alarm {
    let shown = show_time(machine_ms);
    Alarm::new(
        AlarmCode::ClockUnsynced,
        started_ms(report),
        format!("the clock of this machine is not set yet: it shows {shown}"),
        "run timedatectl set-ntp true; messages that still wait then get corrected timestamps",
    )
}

/// The alarm for a data folder that would not survive a power cut.
pub fn of_volatile(report: &Report, data: &Path, why: &str) -> Alarm {
    let data = data.display();
    Alarm::new(
        AlarmCode::StorageVolatile,
        started_ms(report),
        format!("the data folder {data} is {why}, so a power cut loses acknowledged messages"),
        "set storage.dir to a folder on a disk, or accept this: storage.allow_volatile = true",
    )
}

fn started_ms(report: &Report) -> i64 {
    report.time_ms - (report.up_s * 1000) as i64
}

/// The alarm for dead letters that have not been marked as seen.
pub fn of_letters(report: &Report) -> Option<Alarm> {
    let letters = report.letters.as_ref()?;
    let count = counted(letters.unseen, "record");
    let newest = letters.newest.as_ref();
    let newest = newest.map_or_else(String::new, |text| format!("; the newest, {text}"));
    let who = match report.has_named_uplinks() {
        true => "an uplink",
        false => "central",
    };
    let name = match report.uplinks.as_slice() {
        [only] => &only.name,
        _ => "NAME",
    };
    Some(Alarm::new(
        AlarmCode::LettersUnseen,
        letters.since_ms,
        format!("{who} refused {count}, kept in _dead_letter{newest}"),
        format!(
            "look at them: edge-broker tail _dead_letter --from-beginning -e --json; remove the \
             cause, and send them again: edge-broker uplink resend {name} --dead-letters; then: \
             edge-broker uplink letters --seen"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_raises_an_alarm_a_month_before_it_expires() {
        let told = |fault: Option<&str>, days: i64, trusted| {
            let clock = Clock {
                trusted,
                ..Clock::default()
            };
            let expiry = Expiry {
                end_ms: days * 86_400_000,
                notice_ms: base::NOTICE_MS_MAX,
            };
            let certificate = ("mqtts://[::]:8883", fault.map(String::from), Some(expiry));
            let now_ms = 1000 * 86_400_000;
            of_certificate(certificate, &clock, now_ms).map(|alarm| alarm.message)
        };
        assert_eq!(told(None, 1040, true), None);
        assert_eq!(told(None, 1020, false), None, "the clock knows no days");
        let text = "mqtts://[::]:8883: the certificate expires on 1972-10-17, and clients will \
                    then refuse it";
        assert_eq!(told(None, 1020, true).as_deref(), Some(text));
        let text = "mqtts://[::]:8883: no such file";
        assert_eq!(
            told(Some("no such file"), 5000, true).as_deref(),
            Some(text)
        );
    }
}
