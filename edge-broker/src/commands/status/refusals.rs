//! Formats the part of `status` that shows how often and why MQTT clients were refused.

use std::cmp::Reverse;

use admin::report::Devices;
use door::accounts::Why;
use host::table::wrap;
use host::units::show_count;

use super::{VERDICT_INDENT, WIDTH};

/// Formats the refusal counts, such as `1 connection, 12 messages`, or `0` if there are none.
pub(super) fn counts(devices: &Devices) -> String {
    let counts = [
        (devices.counts.connections_refused, "connection"),
        (devices.counts.refused, "message"),
    ];
    let counts = counts.into_iter().filter_map(|(count, noun)| match count {
        0 => None,
        1 => Some(format!("1 {noun}")),
        _ => Some(format!("{} {noun}s", show_count(count))),
    });
    let counts: Vec<String> = counts.collect();
    match counts.is_empty() {
        true => "0".to_owned(),
        false => counts.join(", "),
    }
}

/// Lists the reasons for refusals, most frequent first. `denied` covers logins and rights, and
/// `limits` covers configured limits and client id conflicts.
pub(super) fn lines(devices: &Devices) -> Vec<(&'static str, String)> {
    let mut reached: Vec<_> = devices.limits.iter().collect();
    reached.sort_by_key(|one| Reverse(one.count));
    let mut denied = Vec::new();
    let mut limits = vec![(
        devices.counts.id_conflicts,
        "two devices with one client id",
    )];
    for one in reached {
        match denial(&one.key) {
            Some(description) => denied.push((one.count, description)),
            None => limits.push((one.count, one.key.as_str())),
        }
    }
    [wrapped("denied", &denied), wrapped("limits", &limits)].concat()
}

/// Describes a refusal caused by a login or by rights, or returns `None` for one caused by a
/// setting. For the former, `key` is the remedy that is logged with the refusal.
fn denial(key: &str) -> Option<&'static str> {
    let known = [
        (Why::WrongPassword.decided_by(), "wrong password"),
        (Why::UnknownUser.decided_by(), "unknown user"),
        (Why::Locked.decided_by(), "locked user"),
        (
            Why::OldCertificate.decided_by(),
            "removed user's certificate",
        ),
        (Why::TooManyGuesses.decided_by(), "login put off"),
        ("edge-broker user list", "not permitted"),
    ];
    let found = known.into_iter().find(|(remedy, _)| *remedy == key);
    found.map(|(_, description)| description)
}

fn wrapped(name: &'static str, reasons: &[(u64, &str)]) -> Vec<(&'static str, String)> {
    let reasons = reasons.iter().filter(|(count, _)| *count > 0);
    let reasons: Vec<String> = reasons
        .map(|(count, what)| format!("{} × {what}", show_count(*count)))
        .collect();
    if reasons.is_empty() {
        return Vec::new();
    }
    let names = std::iter::once(name).chain(std::iter::repeat(""));
    let lines = wrap(&reasons.join(", "), WIDTH - VERDICT_INDENT);
    names.zip(lines).collect()
}
