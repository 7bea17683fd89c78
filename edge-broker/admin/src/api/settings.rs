//! The keys of the configuration as plain data, each with its value and its source.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use settings::{Holds, SECRET_FILES};
use sinks::http::{webhook_path, without_webhook_path};

/// The placeholder that replaces a secret.
pub const LEFT_OUT: &str = "[left out]";

/// Some brokers take a token as the user name. A name of at least this length is treated as a
/// token.
const TOKEN_LEN_MIN: usize = 16;

/// The minimum length of an argument that is redacted from other texts. A shorter one may be an
/// ordinary word, which a reader could guess from where it was removed.
const ARGUMENT_LEN_MIN: usize = 8;

/// One configuration key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Setting {
    /// The setting's path, such as `storage.dir` or `mqtt.listener[0].address`.
    pub key: String,
    /// The value in use. Null if the key is unset and its value is determined elsewhere.
    pub value: Value,
    /// The source of that value.
    #[serde(flatten)]
    pub source: SettingSource,
    /// The kind of sensitive content that the key holds. It is looked up locally by `classify`.
    #[serde(skip)]
    pub holds: Holds,
    /// The value is the URL of a webhook, whose path is secret as well.
    #[serde(skip)]
    is_webhook: bool,
}

impl Setting {
    /// A key with its value and its source.
    pub fn new(key: String, value: Value, source: SettingSource) -> Setting {
        Setting {
            key,
            value,
            source,
            holds: Holds::Nothing,
            is_webhook: false,
        }
    }

    /// Marks the sensitive content of all keys of a configuration. `holds` gives the kind for a
    /// key.
    pub fn classify(settings: &mut [Setting], holds: fn(&str) -> Holds) {
        let formats = settings.iter().filter(|it| it.value != "influx");
        let sections = formats.filter_map(|it| it.key.strip_suffix(".format"));
        let webhooks = Vec::from_iter(sections.map(|section| format!("{section}.http")));
        for setting in settings {
            setting.holds = holds(&setting.key);
            setting.is_webhook = webhooks.contains(&setting.key);
        }
    }

    /// The value if it is a string, or its strings if it is a list.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let list = self.value.as_array();
        let values = list.map_or(std::slice::from_ref(&self.value), Vec::as_slice);
        values.iter().filter_map(Value::as_str)
    }

    /// The parts of the value that are or may be secrets, and must be redacted from other texts.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        let has_arguments = matches!(self.holds, Holds::Command | Holds::Parameters);
        let texts = self.texts().enumerate();
        let all = texts.flat_map(|(position, text)| secrets_in(self.holds, position, text));
        // Only texts written by an older version contain a webhook's path. Short paths are left
        // out, because they would also match other addresses.
        let urls = self.texts().filter(|_| self.is_webhook);
        let paths = urls.filter_map(|url| webhook_path(url.trim()).split(['?', '#']).next());
        all.filter(move |secret| !has_arguments || secret.len() >= ARGUMENT_LEN_MIN)
            .chain(paths.filter(|path| path.len() >= TOKEN_LEN_MIN))
    }

    /// Takes all secrets out of the value, however short they are.
    pub fn conceal(&mut self) {
        let values = match &mut self.value {
            Value::Array(items) => items.as_mut_slice(),
            value => std::slice::from_mut(value),
        };
        for (position, value) in values.iter_mut().enumerate() {
            if let Value::String(text) = value {
                if self.is_webhook {
                    *text = without_webhook_path(text);
                }
                let secrets = secrets_in(self.holds, position, text);
                *text = secrets.fold(text.clone(), |text, it| text.replace(it, LEFT_OUT));
            }
        }
    }
}

/// Finds the secrets in one string of a value. `position` is the string's index in its list.
fn secrets_in(holds: Holds, position: usize, text: &str) -> impl Iterator<Item = &str> {
    let is_path = || text == "none" || text.starts_with('/') || Path::new(text).exists();
    let found = match holds {
        Holds::Command if position > 0 => [Some(text), None],
        // The whole command may have been written as one text.
        Holds::Command => [text.split_once(' ').map(|it| it.1), None],
        Holds::Parameters => [text.splitn(2, '=').last(), None],
        Holds::User if text.len() >= TOKEN_LEN_MIN => [Some(text), None],
        Holds::SecretFile if !text.is_empty() && !is_path() => [Some(text), None],
        _ if text.contains(':') => {
            let address = text.split_once("://").map_or(text, |it| it.1);
            match address.split_once('?') {
                // The ? may belong to a password, or the @ to a query.
                Some((_, query)) if query.contains('@') => [Some(address), None],
                query => [
                    query.map(|it| it.1),
                    address.rsplit_once('@').map(|it| it.0),
                ],
            }
        }
        _ => [None, None],
    };
    found.into_iter().flatten().filter(|it| !it.is_empty())
}

/// The source of a value. Later variants take precedence over earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "source", rename_all = "kebab-case")]
pub enum SettingSource {
    /// Nothing sets the key.
    Default,
    /// The configuration file.
    File {
        /// The file's path.
        file: String,
        /// The line of the key, counted from 1.
        line: usize,
    },
    /// The environment.
    Variable {
        /// The name of the variable.
        variable: String,
    },
    /// The command line.
    Flag {
        /// The flag, such as `--data`.
        flag: String,
    },
}

impl fmt::Display for SettingSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingSource::Default => out.write_str("default"),
            SettingSource::File { file, line } => write!(out, "{file}:{line}"),
            SettingSource::Variable { variable } => out.write_str(variable),
            SettingSource::Flag { flag } => out.write_str(flag),
        }
    }
}
