//! The refusals to MQTT clients in `status`: how many there were, and why.

use std::cmp::Reverse;

use admin::report::Devices;
use door::accounts::Why;
use host::table::wrap;
use host::units::show_count;

use super::{VERDICT_INDENT, WIDTH};

/// `1 connection, 12 messages`, or `0`.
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

/// The lines `denied` for logins and rights, and `limits` for settings and for ids that two devices
/// share. The most frequent reason comes first.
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
            Some(words) => denied.push((one.count, words)),
            None => limits.push((one.count, one.key.as_str())),
        }
    }
    [wrapped("denied", &denied), wrapped("limits", &limits)].concat()
}

/// The words for a refusal that no setting decided. Its key is the remedy that the log names.
fn denial(key: &str) -> Option<&'static str> {
    let known = [
        (Why::WrongPassword.decided_by(), "wrong password"),
        (Why::UnknownUser.decided_by(), "unknown user"),
        (Why::Locked.decided_by(), "locked user"),
        (Why::TooManyGuesses.decided_by(), "login put off"),
        ("edge-broker user list", "not permitted"),
    ];
    let found = known.into_iter().find(|(remedy, _)| *remedy == key);
    found.map(|(_, words)| words)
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
