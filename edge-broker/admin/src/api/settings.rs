//! The keys of the configuration as plain data, each with its value and its source.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One key. No key holds a secret: those stay in the files that keys name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Setting {
    /// Its path, such as `storage.dir` or `mqtt.listener[0].address`.
    pub key: String,
    /// The value in use; null for a key that is left out so that something else decides.
    pub value: serde_json::Value,
    /// The source of that value.
    #[serde(flatten)]
    pub source: SettingSource,
}

impl Setting {
    /// A key with its value and its source.
    pub fn new(key: String, value: serde_json::Value, source: SettingSource) -> Setting {
        Setting { key, value, source }
    }
}

/// The source of a value. Each one wins over those before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "source", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum SettingSource {
    /// Nothing sets the key.
    Default,
    /// The configuration file.
    File {
        /// Its path.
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
