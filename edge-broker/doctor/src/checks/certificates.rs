//! Checks the configured certificates for expiry, and the doors' certificates for missing host
//! names.

use std::net::IpAddr;
use std::path::Path;

use host::machine;
use host::units::show_day;

use super::files::is_uplink_key;
use crate::line::{Line, Outcome};
use crate::subject::{Listener, Settings, Subject};

const CHECK: &str = "certificate";

/// A certificate in use.
#[derive(Default)]
struct Certificate {
    /// The key of the setting that names the file.
    key: String,
    path: String,
    expiry_ms: i64,
    /// How long before its expiry the certificate causes a warning, and the gateway's alarm.
    notice_ms: i64,
    names: Vec<String>,
    /// The listener that presents the certificate.
    listener: Option<Listener>,
    /// The command that renews the certificate, if edge-broker generated it.
    renewal: Option<String>,
}

/// Reports one line per certificate file. Unreadable files are left to the `files` check.
pub fn check(subject: &Subject, settings: &Settings) -> Vec<Line> {
    let (now_ms, own_addresses) = (machine::date_ms(), machine::own_addresses());
    let mut lines: Vec<Line> = Vec::new();
    for (key, path) in &settings.files {
        let Some(certificate) = read(key, path, subject, settings) else {
            continue;
        };
        let line = judge(&certificate, now_ms, &own_addresses);
        match lines.iter_mut().find(|existing| existing.about == *path) {
            Some(existing) if existing.outcome < line.outcome => *existing = line,
            Some(_) => {}
            None => lines.push(line),
        }
    }
    let has_none = !settings.files.iter().any(|(key, _)| expiry_matters(key));
    lines.extend(has_none.then(|| Line::ok(CHECK, "none configured")));
    lines
}

/// Whether this setting names a certificate whose expiry matters. That of a pinned certificate does
/// not.
fn expiry_matters(key: &str) -> bool {
    key.ends_with(".cert_file") || key.ends_with("ca_file")
}

fn read(key: &str, path: &str, subject: &Subject, settings: &Settings) -> Option<Certificate> {
    let all = expiry_matters(key).then(|| base::certificates(path, key).ok())??;
    let ends = all.iter().filter_map(|one| base::expiry(one));
    let section = key.strip_suffix(".cert_file");
    // A chain fails as soon as any of its certificates expires, and a CA bundle only when all have.
    let expiry = if section.is_some() {
        ends.min()
    } else {
        ends.max()
    }?;
    let mut listeners = settings.listeners.iter();
    let listener = listeners.find(|it| Some(&*it.section) == section);
    let file = Path::new(path);
    let is_generated = file.ends_with("server.crt") && file.with_file_name("ca.key").exists();
    let folder = settings::shell_word(file.parent()?.display());
    Some(Certificate {
        key: key.to_owned(),
        path: path.to_owned(),
        expiry_ms: expiry.end_ms,
        notice_ms: expiry.notice_ms,
        names: base::host_names(all.first()?),
        listener: listener.filter(|_| !is_uplink_key(key)).cloned(),
        renewal: is_generated.then(|| subject.command(&format!("certificate --out {folder}"))),
    })
}

fn judge(certificate: &Certificate, now_ms: i64, own_addresses: &[IpAddr]) -> Line {
    let Certificate { key, path, .. } = certificate;
    let (day, left_ms) = (
        show_day(certificate.expiry_ms),
        certificate.expiry_ms - now_ms,
    );
    let (mut outcome, end) = match left_ms {
        ..0 => (Outcome::Fail, format!("expired on {day}")),
        _ if left_ms < certificate.notice_ms => (Outcome::Warn, format!("expires soon, on {day}")),
        _ => (Outcome::Ok, format!("is valid until {day}")),
    };
    let mut detail = format!("{key} {end}");
    let mut flag = String::new();
    if let Some(listener) = &certificate.listener {
        let names = &certificate.names;
        if !names.is_empty() {
            detail += &format!(", for {}", names.join(", "));
        }
        if let Some((problem, host)) = name_problem(names, listener, own_addresses) {
            (outcome, detail) = (outcome.max(Outcome::Warn), format!("{detail}; {problem}"));
            flag = host.map_or(flag, |host| {
                format!(" --name {}", settings::shell_word(host))
            });
        }
    }
    let fix = match (outcome, &certificate.renewal) {
        (Outcome::Ok, _) => String::new(),
        (_, Some(renewal)) => format!("renew it: {renewal}{flag}"),
        (_, None) => format!("get a new one from its issuer, and save it as {path}"),
    };
    Line::new(outcome, CHECK, detail).fix(fix).about(path)
}

/// Returns why host name verification will fail for clients, and the name to add if it is known.
fn name_problem(
    names: &[String],
    listener: &Listener,
    own_addresses: &[IpAddr],
) -> Option<(String, Option<String>)> {
    let covers = |name: &String, host: &str| match name.strip_prefix("*.") {
        Some(domain) => (host.split_once('.')).is_some_and(|it| it.1.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    };
    if let Ok((host, _)) = base::parse_address(&listener.advertised) {
        let is_lacking = !names.iter().any(|name| covers(name, &host));
        return is_lacking.then(|| (format!("it lacks the advertised {host}"), Some(host)));
    }
    let public: Vec<&String> = names
        .iter()
        .filter(|name| !base::is_loopback(name))
        .collect();
    let addresses: Vec<IpAddr> = public.iter().flat_map(|name| name.parse()).collect();
    let problem = if names.is_empty() {
        "it has no alternative names, which most clients insist on"
    } else if listener.is_local() {
        return None;
    } else if public.is_empty() {
        "other machines cannot use any of these names"
    } else if !addresses.is_empty() && !addresses.iter().any(|it| own_addresses.contains(it)) {
        "this machine has none of these addresses now"
    } else {
        return None;
    };
    Some((problem.to_owned(), None))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Fail, Ok, Warn};

    fn line(days: i64, names: &str, address: &str, advertised: &str) -> Line {
        let certificate = Certificate {
            expiry_ms: days * 86_400_000,
            notice_ms: base::NOTICE_MS_MAX,
            names: names.split_whitespace().map(String::from).collect(),
            listener: Some(Listener {
                address: address.into(),
                advertised: advertised.into(),
                ..Listener::default()
            }),
            renewal: Some("renew".into()),
            ..Certificate::default()
        };
        judge(&certificate, 0, &[[192, 168, 7, 2].into()])
    }

    #[test]
    fn expiry_causes_a_warning_a_month_ahead() {
        let outcome = |days| line(days, "gw7", ":8883", "").outcome;
        assert_eq!([31, 29, -1].map(outcome), [Ok, Warn, Fail]);
    }

    #[test]
    fn a_certificate_needs_a_name_that_clients_can_connect_to() {
        let outcome = |names, address| line(99, names, address, "").outcome;
        assert_eq!(outcome("gw7 127.0.0.1 192.168.7.2", ":8883"), Ok);
        assert_eq!(outcome("gw7.example.com", ":8883"), Ok);
        assert_eq!(outcome("localhost", "localhost:8883"), Ok);
        assert_eq!(outcome("localhost ::1", ":8883"), Warn);
        assert_eq!(
            outcome("gw7 127.0.0.1 192.168.7.9", ":8883"),
            Warn,
            "a new lease"
        );
        assert_eq!(outcome("", ":8883"), Warn);
        let told = |names| line(99, names, ":9093", "gw7.example.com:9093");
        assert_eq!(told("*.example.com").outcome, Ok);
        assert_eq!(told("gw7").fix, "renew it: renew --name gw7.example.com");
    }
}
