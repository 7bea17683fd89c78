//! Anonymises a bundle. Each name or address gets the same placeholder in all files, such as
//! `host-1` or `topic-2`. This module does no I/O.
//!
//! Names are first collected from the fields and settings that hold them, and recognised by their
//! form in free text. They are then replaced wherever they occur as whole words.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::path::Path;

use admin::api::LEFT_OUT;
use alarm_codes::AlarmCode;
use membership::swap::STORE_NAMES;
use serde_json::Value;

use super::Part;
use crate::line::Examination;

/// Words that are the same on every gateway, and so identify nobody.
const COMMON: &str = "mqtt mqtts kafka central upstream default anonymous localhost auto none root \
    edge-broker lock site tls ca server admin left out var/lib var/lib/private var/lib/edge-broker \
    var/lib/private/edge-broker etc/edge-broker etc/edge-broker/edge-broker.toml dev/serial \
    dev/serial/by-id run/credentials _dead_letter _retained _users _groups _devices";

/// A dotted word with one of these endings is not a host name. The endings of setting keys and
/// alarm codes are added at run time.
const ENDINGS: &str = "toml crt key pem sock service md json txt ms bytes policy path rs ebk";

/// For each kind of name, the JSON fields, metric labels and final key segments that hold one.
const FIELDS: [(&str, &str); 7] = [
    ("name", "name site node gateway uplink group groups"),
    ("client", "client client_id"),
    ("user", "user"),
    (
        "topic",
        "topic topics remote_topic central_topic state_topic filter local_prefix remote_prefix \
         include exclude",
    ),
    (
        "host",
        "host hosts address addresses advertised bootstrap mqtt kafka listen listener referee http \
         server_name",
    ),
    ("path", "path dir file socket"),
    ("id", "uuid"),
];

/// Words that introduce a name in a log line.
const INTRODUCTIONS: [&str; 6] = ["client id", "client", "user", "device", "topic", "called"];

/// Ordinary words that mark the end of a name in a log line. A name never begins with one.
const STOP_WORDS: &str = "a add are at by can cannot closed connects does ended from gets goes \
    has id in is may name of on or stays that to was will with";

/// The names collected from one gateway.
#[derive(Default)]
pub struct Names {
    /// Pairs of name and placeholder, grouped by the name's first word and sorted longest first.
    by_first_word: HashMap<String, Vec<(String, String)>>,
    /// How many placeholders of each kind have been assigned.
    counts: HashMap<&'static str, usize>,
    /// The last parts of keys, alarm codes and file names.
    endings: HashSet<String>,
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn is_word_char(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn first_word(text: &str) -> &str {
    text.split(|letter| !is_word_char(letter))
        .next()
        .unwrap_or_default()
}

fn last_part(key: &str) -> &str {
    key.rsplit('.').next().unwrap_or(key)
}

impl Names {
    /// Collects the names in the findings, in the parts and in `known`.
    pub fn learn(findings: &Examination, parts: &[Part], known: &Value) -> Names {
        let mut names = Names::default();
        let settings = parts.iter().filter_map(|part| part.1.as_array()).flatten();
        let keys = settings.filter_map(|setting| setting["key"].as_str());
        let codes = AlarmCode::ALL.iter().map(|code| code.as_str());
        let endings = keys.chain(codes).map(last_part).chain(ENDINGS.split(' '));
        names.endings = endings.map(str::to_owned).collect();
        for (name, content) in parts {
            match (*name, content.as_str()) {
                ("metrics.txt", Some(text)) => names.scan_metrics(text),
                ("files.txt", Some(text)) => text.lines().for_each(|it| names.scan_file_name(it)),
                (_, Some(text)) => text.lines().for_each(|line| names.scan_log_line(line)),
                (_, None) => names.scan_value("", content),
            }
        }
        names.scan_value("", known);
        for line in &findings.lines {
            if line.about.starts_with('/') || line.check == "configuration" {
                names.add_as("path", &line.about);
            }
            names.scan_sentence(&line.detail);
            names.scan_sentence(&line.fix);
        }
        names
    }

    /// Collects the value of a setting that is not listed in `FIELDS`, such as an expression. Its
    /// quoted strings and dotted paths are collected too, because a warning may repeat just those.
    pub fn scan_free_text(&mut self, key: &str, text: &str) {
        let has_kind = FIELDS.iter().any(|it| is_listed(it.1, last_part(key)));
        if has_kind || key.ends_with("_file") || text == LEFT_OUT {
            return;
        }
        self.add("text", text);
        // A deadband names a field without quotes, whatever characters it has.
        if let ("deadband", Some((field, _))) = (last_part(key), text.rsplit_once('=')) {
            let names = field.split(['.', '[']).skip(1);
            names.for_each(|name| self.add("text", name));
        }
        let quoted = text.split(['\'', '"']).skip(1).step_by(2);
        let words = text.split(|letter| !is_word_char(letter) && letter != '.');
        let paths = words.filter(|it| it.contains('.') && it.starts_with(char::is_alphabetic));
        quoted.chain(paths).for_each(|name| self.add("text", name));
    }

    /// Returns `text` with every name replaced by its placeholder.
    pub fn replace(&self, mut text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        while let Some(start) = text.find(is_word_char) {
            out += &text[..start];
            text = &text[start..];
            let word = first_word(text);
            let is_here = |(name, _): &&(String, String)| {
                (text.strip_prefix(name.as_str()))
                    .is_some_and(|rest| !rest.starts_with(is_word_char))
            };
            let found = self
                .by_first_word
                .get(word)
                .and_then(|all| all.iter().find(is_here));
            let (name, placeholder) = found.map_or((word, word), |it| (&*it.0, &*it.1));
            out += placeholder;
            text = &text[name.len()..];
        }
        out + text
    }

    fn add(&mut self, kind: &'static str, name: &str) {
        let name = name.trim_matches(|letter| !is_word_char(letter));
        let ip = name.parse::<IpAddr>();
        let is_generic = ip.is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified());
        let is_number = name.len() < 6 && name.bytes().all(|byte| byte.is_ascii_digit());
        if is_generic || is_number || is_listed(COMMON, name) {
            return;
        }
        let all = self
            .by_first_word
            .entry(first_word(name).to_owned())
            .or_default();
        let order = |known: &(String, String)| (name.len(), name).cmp(&(known.0.len(), &*known.0));
        if let Err(index) = all.binary_search_by(order) {
            let count = self.counts.entry(kind).or_default();
            *count += 1;
            all.insert(index, (name.to_owned(), format!("{kind}-{count}")));
        }
    }

    /// Adds the value of a field. An address contributes only its host, and a path also contributes
    /// its parent folders.
    fn add_as(&mut self, kind: &'static str, value: &str) {
        match kind {
            "host" => {
                let address = value.split_once("://").map_or(value, |it| it.1);
                let address = address.rsplit('@').next().unwrap_or(address);
                match base::parse_address(address) {
                    Ok((host, _)) => self.add(kind, &host),
                    Err(_) => self.add(kind, address),
                }
            }
            "path" if value.starts_with("/dev/tty") => {}
            "path" => {
                let folders = Path::new(value).ancestors().skip(1);
                self.add(kind, value);
                for folder in folders.filter(|folder| folder.iter().count() > 2) {
                    self.add(kind, &folder.to_string_lossy());
                }
            }
            _ => self.add(kind, value),
        }
    }

    fn scan_field(&mut self, field: &str, text: &str) {
        let field = if field.ends_with("_file") {
            "file"
        } else {
            field
        };
        match FIELDS.iter().find(|(_, fields)| is_listed(fields, field)) {
            Some((kind, _)) => self.add_as(kind, text),
            None => self.scan_sentence(text),
        }
    }

    fn scan_value(&mut self, field: &str, value: &Value) {
        match value {
            Value::String(text) => self.scan_field(field, text),
            Value::Array(items) => items.iter().for_each(|item| self.scan_value(field, item)),
            Value::Object(fields) => {
                // A setting's value is classified by its key. Default values identify nobody.
                let key = value["key"].as_str().map_or("", last_part);
                for (name, inner) in fields {
                    match name.as_str() {
                        "value" if value["source"] == "default" => {}
                        "value" if key == "key" => self.scan_value("topic", inner),
                        "value" => self.scan_value(key, inner),
                        "key" => {}
                        _ => self.scan_value(name, inner),
                    }
                }
            }
            _ => {}
        }
    }

    fn scan_metrics(&mut self, text: &str) {
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let labels = line.split_once('{').and_then(|it| it.1.rsplit_once("\"}"));
            let labels = labels.map_or("", |it| it.0).split("\",");
            for (label, value) in labels.filter_map(|label| label.split_once("=\"")) {
                self.scan_field(label, value);
            }
        }
    }

    /// Collects names from a line of the file listing. Client certificates are named after their
    /// clients, and other programs' files may have any name.
    fn scan_file_name(&mut self, line: &str) {
        let path = line.trim_start().split_once(' ').map_or("", |it| it.1);
        let (top, rest) = path.split_once('/').unwrap_or((path, ""));
        let stem = |name: &'_ str| name.rsplit_once('.').map_or(name, |it| it.0).to_owned();
        let is_ours = [
            "before",
            "joining",
            "last-good",
            "last-backup",
            "shortage",
            "trial",
            "data-folder",
        ]
        .contains(&&*stem(top));
        match top {
            "tls" => self.add("client", &stem(rest)),
            _ if is_ours || STORE_NAMES.contains(&top) || is_listed(COMMON, &stem(top)) => {}
            _ => self.add("path", path),
        }
    }

    /// Collects names from a log line, which may mention clients that left long ago and MQTT topics
    /// that are listed nowhere else.
    fn scan_log_line(&mut self, line: &str) {
        for quoted in line.split('"').skip(1).step_by(2) {
            self.add("name", quoted);
        }
        for introduction in INTRODUCTIONS {
            let kind = match introduction {
                "user" | "topic" => introduction,
                _ => "client",
            };
            for (at, words) in line.match_indices(&format!("{introduction} ")) {
                let rest = &line[at + words.len()..];
                let rest = rest
                    .split([',', ';', '(', ')', '"'])
                    .next()
                    .unwrap_or_default();
                let words = rest.split(": ").next().unwrap_or_default().split(' ');
                let words = words.take_while(|word| !is_listed(STOP_WORDS, word));
                self.add(kind, &words.collect::<Vec<_>>().join(" "));
            }
        }
        let is_path = |word: &&str| word.contains('/') && !word.contains("://");
        for word in line.split(' ').filter(is_path) {
            match word.starts_with('/') {
                true => self.add_as("path", word),
                false => self.add("topic", word),
            }
        }
        self.scan_sentence(line);
    }

    /// Finds addresses and host names by their shape.
    fn scan_sentence(&mut self, text: &str) {
        let is_address_char = |letter: char| is_word_char(letter) || ".-:".contains(letter);
        for word in text.split(|letter| !is_address_char(letter)) {
            let word = word.trim_end_matches(['.', ':']);
            let (host, port) = word.rsplit_once(':').unwrap_or((word, ""));
            let has_port = port.len() > 1 && port.parse::<u16>().is_ok();
            let host = if has_port { host } else { word };
            let ending = last_part(host);
            let is_dotted = ending != host && ending.bytes().all(|it| it.is_ascii_alphabetic());
            let is_named = host.starts_with(char::is_alphabetic) && !host.contains(':');
            let is_v4 = |part: &&str| part.parse::<IpAddr>().is_ok();
            if word.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback()) {
                self.add(
                    "host",
                    word.rsplit(':').next().filter(is_v4).unwrap_or(word),
                );
            } else if is_v4(&host)
                || (is_dotted || has_port && is_named) && !self.endings.contains(ending)
            {
                self.add("host", host);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(log: &str) -> Names {
        let status = json!({
            "site": "plant-north",
            "topics": [{ "name": "recipes" }, { "name": "mqtt" }],
            "uplinks": [{ "addresses": ["mqtts://iot:8883"] }],
        });
        let settings = json!([
            { "key": "storage.dir", "value": "/home/anna/gw", "source": "flag" },
            { "key": "mqtt.listener[0].address", "value": "localhost:1883", "source": "default" },
        ]);
        let parts = [
            ("status.json", status),
            ("settings.json", settings),
            (
                "metrics.txt",
                json!("edge_lag{group=\"billing\",code=\"site.away\"} 3\n"),
            ),
            (
                "files.txt",
                json!("  12 tls/press-7.crt\n  12 tls/ca.crt\n  5 slices/1/db\n"),
            ),
            ("log.txt", json!(log)),
        ];
        Names::learn(&Examination::of(Vec::new()), &parts, &Value::Null)
    }

    #[test]
    fn a_name_has_one_placeholder_and_is_replaced_as_a_whole_word() {
        let names = names("");
        let text = "plant-north-check sends recipes of plant-north to iot, no riot, by mqtt";
        let expected = "name-1-check sends name-2 of name-1 to host-1, no riot, by mqtt";
        assert_eq!(names.replace(text), expected);
        let text = names.replace("billing /home/anna /home/anna/gw/tls/press-7.crt");
        assert_eq!(text, "name-3 /path-2 /path-1/tls/client-1.crt");
    }

    #[test]
    fn the_log_gives_away_no_client_that_has_left() {
        let log = "client Acme Oven 3 (user acme) from 10.1.2.3:50123 refused: wrong password\n\
                   client id acme7 is used at [2001:db8::acc]:4000 and [::ffff:10.1.2.4]:4001\n\
                   Kafka client \"acme app\" from acme-kafka:9092 refused\n\
                   device acme_9 may not write to acme/hall/1, see kafka.acme.example.\n\
                   two devices are called acmex, on /dev/ttyUSB0\n";
        let text = names(log).replace(log).to_lowercase();
        for name in ["acme", "oven", "10.1.2", "db8"] {
            assert!(!text.contains(name), "{text}");
        }
        assert!(text.contains(":50123 refused: wrong password"), "{text}");
    }

    #[test]
    fn the_field_of_a_deadband_is_replaced_in_a_warning() {
        let mut names = names("");
        names.scan_free_text("rule[0].deadband", "payload.acme-x = 1");
        let warning = names.replace(r#"payload."acme-x" is missing"#);
        assert!(!warning.contains("acme"), "{warning}");
    }

    #[test]
    fn keys_codes_times_and_loopback_stay() {
        let log = "2026-11-21T09:12:03.120Z bridge::codec: site.away at 127.0.0.1:1883, [::1]:1883 \
                   and [::]:4883 in 0.2.0; raise storage.bytes_max or storage.dir, see ca.crt";
        assert_eq!(names(log).replace(log), log);
    }
}
