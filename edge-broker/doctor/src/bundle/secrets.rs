//! Redacts secrets in a text, by their value where that is known and otherwise by their form.
//!
//! The gateway itself never shows a secret. But users sometimes put one in the wrong place, such as
//! a URL or a line of the configuration, and the resulting error message quotes it.

use admin::api::{LEFT_OUT as MARK, Setting, SettingSource};

use super::material::{Material, configured_paths};
use crate::line::Examination;

/// The minimum length of a password that is redacted by value. A shorter one may be an ordinary
/// word, which the gaps in the text would give away.
const LETTERS_MIN: usize = 8;

/// A run of this many letters and digits is assumed to be a key or a hash.
const KEY_LETTERS_MIN: usize = 32;

const VALUES_MAX: usize = 1000;

/// Prefixes that introduce a secret. They are matched case-insensitively.
const LABELS: [&str; 7] = [
    "password=",
    "passwd=",
    "pwd=",
    "token=",
    "secret=",
    "sig=",
    "accesskey=",
];

/// The secrets of one gateway.
#[derive(Default)]
pub struct Secrets {
    /// The known secret values, longest first.
    values: Vec<String>,
    /// The paths by which the configuration file is known.
    configuration: Vec<String>,
    /// The files that the configuration names.
    files: Vec<String>,
}

impl Secrets {
    pub fn new(material: &Material, findings: &Examination) -> Secrets {
        let settings = &material.settings;
        let lines = material.secrets.iter().flat_map(|text| text.lines());
        // A line of a password file or of AWS credentials starts with a name. Hashes are recognised
        // by their form instead.
        let value_start = |line: &'_ str| line.find([':', '=']).map_or(0, |at| at + 1);
        let lines = lines.flat_map(|line| [line, &line[value_start(line)..]]);
        let lines = lines
            .map(str::trim)
            .filter(|it| it.len() >= LETTERS_MIN && !is_hash(it));
        let misplaced = settings.iter().flat_map(Setting::secrets);
        let values = misplaced.chain(lines).take(VALUES_MAX);
        let mut values: Vec<String> = values.map(str::to_owned).collect();
        values.sort_by_key(|value_start| std::cmp::Reverse(value_start.len()));
        let checked = findings
            .lines
            .iter()
            .filter(|line| line.check == "configuration");
        let mut configuration: Vec<String> = checked.map(|line| line.about.clone()).collect();
        configuration.extend(settings.iter().find_map(|setting| match &setting.source {
            SettingSource::File { file, .. } => Some(file.clone()),
            _ => None,
        }));
        configuration.retain(|path| !path.is_empty());
        Secrets {
            values,
            configuration,
            files: configured_paths(settings, &["_file"])
                .map(str::to_owned)
                .collect(),
        }
    }

    /// Returns `text` with its secrets redacted.
    pub fn redact(&self, text: &str) -> String {
        let mut text = match self.quotation_start(text) {
            Some(start) => format!("{} {MARK}", text[..start].trim_end()),
            None => text.to_owned(),
        };
        for value in &self.values {
            if text.contains(value) {
                text = text.replace(value, MARK);
            }
        }
        text.split(' ')
            .map(redact_by_shape)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// The offset from which an error message may quote a line of a file or an environment
    /// variable.
    fn quotation_start(&self, text: &str) -> Option<usize> {
        let end_of = |start: &str| text.find(start).map(|at| at + start.len());
        let after_line_number = self
            .configuration
            .iter()
            .chain(&self.files)
            .flat_map(|path| {
                text.match_indices(path).filter_map(move |(at, _)| {
                    let (number, rest) = text[at + path.len()..]
                        .strip_prefix(':')?
                        .split_once(": ")?;
                    number.parse::<u32>().ok().map(|_| text.len() - rest.len())
                })
            });
        let after_path = self
            .configuration
            .iter()
            .flat_map(|path| end_of(&format!("{path}: ")));
        let variable = end_of("EDGE_BROKER_").and_then(|at| Some(at + text[at..].find(": ")? + 2));
        let message = after_line_number.chain(after_path).chain(variable).min();
        let message = message.map(|at| at + key_length(&text[at..]));
        quoted_value(text).into_iter().chain(message).min()
    }
}

/// Finds the start of the value in `LOCATION: KEY … "VALUE"`. Any location matches, because the
/// journal can mention a file that no longer exists.
fn quoted_value(text: &str) -> Option<usize> {
    let after_location = text.match_indices(": ").map(|(at, _)| at + 2);
    let key = [0]
        .into_iter()
        .chain(after_location)
        .find(|at| key_length(&text[*at..]) > 0)?;
    let mut words = text[key..].match_indices(' ').map(|(at, _)| key + at + 1);
    words.find(|at| text[*at..].starts_with(['"', '\'', '[', '{']))
}

/// The length of the key that a message begins with, or 0.
fn key_length(message: &str) -> usize {
    let word = message.split(' ').next().unwrap_or_default();
    let is_key_char =
        |letter: char| matches!(letter, 'a'..='z' | '0'..='9' | '_' | '.' | '[' | ']');
    match word.contains('.') && word.chars().all(is_key_char) {
        true => word.len(),
        false => 0,
    }
}

fn is_hash(word: &str) -> bool {
    word.matches('$').count() >= 3
}

/// Redacts what looks like a secret in one word: a hash, a key, a URL's credentials or query, or a
/// labelled value.
fn redact_by_shape(word: &str) -> String {
    let mut runs = word.split(|letter: char| !letter.is_ascii_alphanumeric());
    if is_hash(word) || runs.any(|run| run.len() >= KEY_LETTERS_MIN) {
        // For a metric, keep the name and redact only the labels.
        return match word.split_once('{') {
            Some((metric, _)) if metric.starts_with("edge_") => format!("{metric}{{{MARK}}}"),
            _ => MARK.to_owned(),
        };
    }
    let mut word = word.to_owned();
    if let Some(start) = word.find("://").map(|at| at + 3) {
        if let Some(end) = word.rfind('@').filter(|end| *end > start) {
            word.replace_range(start..end, MARK);
        }
        if let Some(query) = word[start..].find(['?', '#']) {
            word.replace_range(start + query + 1.., MARK);
        }
    }
    let lowercase = word.to_ascii_lowercase();
    let labelled = LABELS
        .iter()
        .flat_map(|label| lowercase.find(label).map(|at| at + label.len()));
    if let Some(start) = labelled.min() {
        word.replace_range(start.., MARK);
    }
    word
}

#[cfg(test)]
mod tests {
    use admin::api::Holds;
    use serde_json::json;

    use super::*;
    use crate::line::Line;

    fn secrets() -> Secrets {
        let setting = |key: &str, value| Setting::new(key.into(), value, SettingSource::Default);
        let mut material = Material {
            settings: vec![
                setting("central.bootstrap", json!(["hunter2@kafka:9092"])),
                setting("central.sasl.password_file", json!("hunter3")),
                setting("uplink[0].user", json!("A1b2hunterC3d4E5f6G7")),
                setting("uplink[1].user", json!("edge")),
                setting("central.sasl.secret_file", json!("hunter4")),
                setting(
                    "central.sasl.token_command",
                    json!(["get", "-p", "hunter567"]),
                ),
                setting("mqtt.acl_file", json!("/etc/acl")),
            ],
            secrets: vec!["correct hunter staple\n".into(), "mqtt\n".into()],
            ..Material::default()
        };
        material.conceal(|key| match key.rsplit('.').next() {
            Some("user") => Holds::User,
            Some("token_command") => Holds::Command,
            Some("password_file" | "secret_file") => Holds::SecretFile,
            _ => Holds::Names,
        });
        let line = Line::ok("configuration", "").about("gw.toml");
        Secrets::new(&material, &Examination::of(vec![line]))
    }

    #[test]
    fn a_secret_is_redacted_wherever_it_appears() {
        let secrets = secrets();
        for text in [
            "mqtts://anna:hunter@broker:8883 is wrong",
            "redis://:hun@ter@hunter@host/",
            "\"mqtts://broker/?password=hunter&x=hunter\"",
            "http://gw:9883/#hunter",
            "HostName=h;SharedAccessKey=hunter",
            "anna:$7$101$hunter$hunter==",
            "a key hunter0123456789abcdef0123456789abcdef.",
            "hunter2@kafka has no address",
            "there is no such file: hunter3",
            "there is no such file: hunter4",
            "get -p hunter567",
            "accepted as A1b2hunterC3d4E5f6G7",
            "it said correct hunter staple.",
            "nothing changed: gw.toml:3: hunter is wrong\n  hunter",
            "gw.toml:3: unknown key hunter",
            "gw.toml: invalid type: string \"hunter\"",
            "old.toml:3: site.name cannot be \"my hunter\"",
            "mqtt.acl_file /etc/acl:7: a line begins with user, topic or pattern: hunter",
            "old.toml:3: site.name is refused in other words: 'hunter'",
            "EDGE_BROKER_SITE__NAME: hunter",
        ] {
            let cleaned = secrets.redact(text);
            assert!(
                !cleaned.contains("hunter") && cleaned.contains(MARK),
                "{cleaned}"
            );
        }
    }

    #[test]
    fn text_other_than_secrets_is_preserved() {
        let secrets = secrets();
        for text in [
            "mqtts://broker.example.com:8883: connection refused",
            "127.0.0.1:9092: accepted as edge, for mqtt",
            "the log cannot be read at _retained@12, see $SYS/broker/load",
            "edge_mqtt_limit_refusals{key=\"mqtt.sessions_max\"} 3",
        ] {
            assert_eq!(secrets.redact(text), text);
        }
        let cleaned = secrets.redact("gw.toml:3: storage.bytes_max is 1 GB");
        assert_eq!(cleaned, "gw.toml:3: storage.bytes_max [left out]");
        let cleaned = secrets.redact("mqtt://a:b@broker:1883");
        assert_eq!(cleaned, "mqtt://[left out]@broker:1883");
    }
}
