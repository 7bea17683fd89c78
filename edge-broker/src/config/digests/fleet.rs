//! Computes the digest of all settings in force, by which `fleet` tells which sites differ. This
//! module does no I/O.
//!
//! Everybody who can read the status records knows the digest, and could try passwords against it.
//! So no part of a value that may be a secret is hashed. Keys with their default values are left
//! out, so that an update that adds a key changes no digest.

use std::collections::BTreeSet;

use settings::{Holds, Key, Kind, parse_bytes};
use toml::{Table, Value};

use super::{normal_form, servers};
use crate::config::Config;
use crate::config::render::{roots, tables};
use crate::config::schema::{Section, holds};

/// The keys that name this site or this machine.
const OWN_NAMES: [(&str, &str); 6] = [
    ("site", "name"),
    ("site", "listen"),
    ("site", "addresses"),
    ("storage", "dir"),
    ("kafka.listener", "advertised"),
    ("admin", "hosts"),
];

/// The keys that name the site's login, in any section.
const LOGIN_NAMES: [&str; 3] = ["user", "client_id", "aws_profile"];

impl Config {
    /// Returns eight hexadecimal digits that are the same for sites with the same settings.
    pub fn fleet_digest(&self) -> String {
        let mut lines = BTreeSet::new();
        for (schema, position, root) in roots(&self.values) {
            for section in schema {
                for (path, table) in tables(&root, section.name, position) {
                    lines.extend(lines_of(section, &path, table));
                }
            }
        }
        let text = Vec::from_iter(lines).join("\n");
        format!("{:08x}", admin::digest(&text) >> 32)
    }
}

/// Describes how one table differs from the defaults.
fn lines_of(section: &Section, path: &str, table: &Table) -> Vec<String> {
    let mut defaults = Table::new();
    section.fill(&mut defaults);
    // An entry of a list counts even if all of its keys have their defaults.
    let mut lines = Vec::from_iter(section.repeated.then(|| path.to_owned()));
    for key in section.keys() {
        if OWN_NAMES.contains(&(section.name, key.name)) || LOGIN_NAMES.contains(&key.name) {
            continue;
        }
        let path = format!("{path}.{}", key.name);
        let [value, default] = [table, &defaults].map(|it| {
            let value = it.get(key.name);
            value.map(|value| public_form(key, holds(&path), value))
        });
        if let Some(value) = value.filter(|value| Some(value) != default.as_ref()) {
            lines.push(format!("{path} = {value}"));
        }
    }
    lines
}

/// Reduces a value to what cannot be a secret, in one spelling.
fn public_form(key: &Key, holds: Holds, value: &Value) -> serde_json::Value {
    let items = value.as_array();
    let items = items.map_or(std::slice::from_ref(value), Vec::as_slice);
    let texts = items.iter().filter_map(Value::as_str);
    let mut texts = texts.filter(|text| !text.is_empty());
    match holds {
        // A certificate is a login, and its file is often named after the site.
        _ if key.name == "cert_file" => texts.next().is_some().into(),
        Holds::User | Holds::SecretFile | Holds::Command | Holds::Parameters => {
            texts.next().is_some().into()
        }
        Holds::Address => normal_form(texts.map(scheme_and_server).collect()),
        Holds::Nothing | Holds::Names => match number(key.kind, value) {
            Some(number) => number.to_string().into(),
            None => normal_form(serde_json::json!(value)),
        },
    }
}

fn scheme_and_server(address: &str) -> String {
    let scheme = address.split_once("://").map_or("", |it| it.0);
    format!("{scheme} {}", servers(&[address.to_owned()]))
}

/// The number that a value stands for, so that `"1KiB"`, `1024` and `1024.0` are the same.
fn number(kind: Kind, value: &Value) -> Option<f64> {
    let is_size = matches!(kind, Kind::Bytes(..) | Kind::BytesAuto(..));
    match value {
        Value::String(text) if is_size => parse_bytes(text).map(|bytes| bytes as f64),
        Value::Integer(integer) => Some(*integer as f64),
        other => other.as_float(),
    }
}
