//! Prepares the text of an alarm for the status record. This module does no I/O.
//!
//! Other sites can read the record, so a text loses every part that may have a secret or a payload.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};

use crate::api::{LEFT_OUT, Setting};
use crate::report::Alarm;

/// The size of a message or a remedy in JSON. With this limit, the worst alarm always fits into the
/// record.
const TEXT_BYTES_MAX: usize = 400;

/// The words after which a message quotes another program, which may repeat what it was sent: the
/// reason for a dead letter, for a topic that Kafka or an MQTT broker has parked, and the errors of
/// a `token_command`.
const BEFORE_QUOTES: [&str; 4] = [
    "kept in _dead_letter",
    ": record ",
    "takes none of its next messages",
    "no token from the command",
];

/// The cause and the remedy of one alarm.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlarmText {
    /// The alarm's code.
    pub code: String,
    /// A description of the cause.
    pub message: String,
    /// The remedy, or an empty string if there is nothing to do.
    pub fix: String,
}

impl AlarmText {
    pub(super) fn of(alarm: &Alarm, settings: &[Setting]) -> AlarmText {
        let mut secrets = Vec::from_iter(settings.iter().flat_map(Setting::secrets));
        // One secret may be a part of another.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        let [message, fix] = [without_quote(&alarm.message), alarm.fix.clone()].map(|mut text| {
            for secret in &secrets {
                text = text.replace(secret, LEFT_OUT);
            }
            shortened(text)
        });
        let code = alarm.code.clone();
        AlarmText { code, message, fix }
    }
}

/// Ends a message where it begins to quote another program.
fn without_quote(message: &str) -> String {
    let end_of = |words: &&str| Some(message.find(words)? + words.trim_end().len());
    let ends = BEFORE_QUOTES.iter().filter_map(end_of);
    match ends.chain(end_of_http_status(message)).min() {
        Some(end) if end < message.len() => format!("{} {LEFT_OUT}", &message[..end]),
        _ => message.to_owned(),
    }
}

/// Finds the end of an HTTP status, such as `400 Bad Request`, that the response's body follows.
fn end_of_http_status(message: &str) -> Option<usize> {
    message.match_indices(' ').find_map(|(space, _)| {
        let (digits, rest) = message[space + 1..].split_at_checked(3)?;
        let reason = digits.parse::<StatusCode>().ok()?.canonical_reason();
        let body = match reason {
            Some(reason) => rest.strip_prefix(' ')?.strip_prefix(reason)?,
            None => rest,
        };
        body.starts_with(": ").then(|| message.len() - body.len())
    })
}

fn shortened(text: String) -> String {
    let mut json_bytes = 0;
    for (at, letter) in text.char_indices() {
        json_bytes += match letter {
            '"' | '\\' => 2,
            ..' ' => r"\u0000".len(),
            _ => letter.len_utf8(),
        };
        if json_bytes > TEXT_BYTES_MAX {
            return format!("{}…", &text[..at]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Holds, SettingSource};

    #[test]
    fn a_message_ends_where_it_quotes_another_program() {
        for (kept, quote) in [
            ("hook:443: 400 Bad Request", ": cannot parse 'pin=1234'"),
            ("the server says 599", ": pin=1234"),
            ("no token from https://h/t: 401 Unauthorized", ": 1234"),
            ("k:1: no login: no token from the command", ": 1234"),
            ("plant: record", " 0@7: the field pin is 1234"),
            ("plant: the broker takes none of its next messages", " (12"),
        ] {
            let expected = format!("{kept} [left out]");
            assert_eq!(without_quote(&format!("{kept}{quote}")), expected);
        }
        for whole in [
            "10.0.0.200:443: connection refused",
            "hook:443: 503 Service Unavailable",
            "plant: central refuses 200 records: grant Write on größe",
        ] {
            assert_eq!(without_quote(whole), whole);
        }
    }

    #[test]
    fn the_secrets_of_the_settings_are_left_out() {
        let user = "a-token-as-the-user-name";
        let mut setting = Setting::new("user".into(), user.into(), SettingSource::Default);
        setting.holds = Holds::User;
        let alarm = Alarm::new("a", 0, format!("{user} is refused"), format!("add {user}"));
        let text = AlarmText::of(&alarm, &[setting]);
        assert_eq!(text.message, "[left out] is refused");
        assert_eq!(text.fix, "add [left out]");
    }
}
