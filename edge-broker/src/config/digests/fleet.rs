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

#[cfg(test)]
mod tests {
    use crate::cli::ServeArgs;
    use crate::config::{Config, Source};

    fn digest(text: &str) -> String {
        let config = Config::from_text(text, &Source::BuiltIn, &ServeArgs::default());
        config.unwrap().fleet_digest()
    }

    /// Whether a file has the same digest whichever of two texts replaces its `%`.
    fn agree((file, one, other): (&str, &str, &str)) -> bool {
        digest(&file.replace('%', one)) == digest(&file.replace('%', other))
    }

    const UPLINK: &str = "[[uplink]]\nname = 'u'\n%";
    const CENTRAL: &str = "[central]\nbootstrap = ['k:1']\n%";

    #[test]
    fn no_secret_and_no_login_counts() {
        let uplink = |keys| UPLINK.replace('%', keys);
        let sasl =
            |keys| CENTRAL.replace('%', &format!("tls.enabled = true\n[central.sasl]\n{keys}"));
        for file in [
            "[site]\nname = '%'".to_owned(),
            uplink("http = 'https://h/hooks/%'"),
            uplink("http = 'https://h/%/write?db=a&p=%'\nformat = 'influx'"),
            uplink("http = 'https://h'\nheaders_file = '%'"),
            uplink("mqtt = 'wss://h/%?token=%'"),
            uplink("mqtt = 'mqtts://h'\nuser = '%'\nclient_id = '%'\npassword_file = '%'"),
            uplink("mqtt = 'mqtts://h'\ntls = { cert_file = '/%.crt', key_file = '/%.key' }"),
            sasl("mechanism = 'PLAIN'\nuser = '%'\npassword_file = '/%'"),
            sasl("mechanism = 'OAUTHBEARER'\ntoken_command = ['get', '%']\nextensions = ['a=%']"),
            sasl(
                "mechanism = 'OAUTHBEARER'\ntoken_url = 'https://h/t?k=%'\nclient_id = '%'\n\
                 secret_file = '%'\ntoken_parameters = ['a=%']",
            ),
        ] {
            assert!(agree((&file, "hunter2", "letmein")), "{file}");
        }
    }

    #[test]
    fn spelling_and_written_defaults_do_not_count() {
        let defaults = Config::from_text("", &Source::BuiltIn, &ServeArgs::default());
        for case in [
            ("%", "", "# A comment.\n[mqtt]\nwill_after_s = 30"),
            ("%", "", &defaults.unwrap().effective()),
            ("[mqtt]\npresence_keep_s = %", "60", "'1m'"),
            ("[storage]\ncache_bytes = %", "'8MiB'", "8388608"),
            ("[topics]\n'retention.bytes' = %", "'1GiB'", "1073741824"),
            (
                CENTRAL,
                "link_gb_per_month_max = 2",
                "link_gb_per_month_max = 2.0",
            ),
            ("[central]\nbootstrap = [%]", "'a:1', 'b:1'", "'B:1', 'a:1'"),
            (
                "[log]\nmodules = { % }",
                "bridge = 'debug', door = 'warn'",
                "door = 'warn', bridge = 'debug'",
            ),
        ] {
            assert!(agree(case), "{case:?}");
        }
    }

    #[test]
    fn every_other_change_counts() {
        let [a, b] = ["a/#", "+/b"].map(|it| format!("[[route]]\nfilter = '{it}'\n"));
        let rule = "[[rule]]\nname = 'r'\nfrom = 'a'\nto = 'b'\ndeadband = { 'payload.a' = % }";
        for case in [
            (CENTRAL, "", "linger_ms = 30000"),
            (CENTRAL, "", "tls.enabled = true"),
            (CENTRAL, "", "commands.allow = ['a']"),
            ("[central]\nbootstrap = ['%']", "a:1", "a:2"),
            (UPLINK, "mqtt = 'mqtt://h'", "mqtt = 'mqtts://h'"),
            (UPLINK, "folder = '/a'", "folder = '/b'"),
            ("[mqtt]\n%", "", "password_file = '/a'"),
            ("%", &format!("{a}{b}"), &format!("{b}{a}")),
            ("%", &a, &format!("{a}[[route]]\nfilter = '#'")),
            (rule, "2.0", "2.5"),
        ] {
            assert!(!agree(case), "{case:?}");
        }
    }

    /// Otherwise the sites of a fleet would differ while they are updated one by one.
    #[test]
    fn a_file_keeps_its_digest_in_later_versions() {
        let file = "[[route]]\nfilter = 'a/#'\n[central]\nbootstrap = ['k:1']\nlinger_ms = 30000\n\
                    [[uplink]]\nname = 'u'\nmqtt = 'mqtts://h'\nuser = 'u'\npassword_file = '/p'";
        assert_eq!(digest(file), "851e93ab");
    }
}
