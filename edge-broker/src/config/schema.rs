//! The schema of the configuration file, which maps each section to the settings table of the
//! package that uses it.
//!
//! Those tables are the only definition of each setting's name, default, range and description.
//! Validation, the effective configuration and `configs/edge-broker.toml` are all derived from
//! them. This module also defines how each kind of setting is written in TOML.

use admin::AdminSettings;
use admin::uplinks::{Target, UplinkSettings};
use bridge::{InConfig, OutConfig, UpstreamConfig, UpstreamTls};
use cloud_sync::{CentralConfig, CommandsConfig, SaslConfig, TlsConfig};
use device_door::{DeviceSettings, SerialSettings};
use edge_site::{MemorySettings, StorageSettings, TopicsSettings};
use host::logger::{self, LEVELS, Log};
use host::nearest::nearest;
use host::units::parse_address;
use kafka_door::{KafkaListener, KafkaSettings};
use membership::SiteSettings;
use mqtt_door::{ListenerConfig, MqttConfig, RouteConfig};
use rules::RuleConfig;
use settings::{Applies, Holds, Key, Kind, Settings, exact_bytes, parse_bytes};
use sinks::archive::{ArchiveConfig, ArchiveSettings};
use sinks::http::{HttpConfig, HttpSettings};
use sinks::{LinkSettings, TlsSettings};
use toml::{Table, Value};

use super::typed::from_table;

/// A table of the file, or a list of tables (`[[route]]`).
pub struct Section {
    /// Dotted name.
    pub name: &'static str,
    /// Whether it may occur many times.
    pub repeated: bool,
    /// A description shown with the section header, or an empty string.
    pub about: &'static str,
    /// Whether a repeated section has no entries by default. Otherwise it has one, with default
    /// values.
    pub optional: bool,
    keys: &'static [Key],
    /// For each of `keys`, when a changed value takes effect.
    applies: &'static [Applies],
    /// For each of `keys`, the kind of private data that it is declared to hold, if any.
    holds: &'static [Option<Holds>],
    /// Keys of the package's table that this section does not have.
    without: &'static [&'static str],
    defaults: fn() -> Table,
}

/// Sections in file order. Consecutive sections with the same name make up one table.
pub type Schema = &'static [Section];

/// All sections but those of the uplinks.
pub const SECTIONS: Schema = &[
    section::<SiteSettings>("site", ""),
    section::<StorageSettings>("storage", ""),
    section::<TopicsSettings>(
        "topics",
        "These are the defaults for new topics. Names and units are those of Kafka.",
    ),
    repeated::<RouteConfig>(
        "route",
        "A route says how MQTT messages are stored. The first one that matches is used. A message \
         that matches none goes to the topic mqtt.",
    ),
    section::<MqttConfig>("mqtt", ""),
    repeated::<ListenerConfig>("mqtt.listener", ""),
    section::<DeviceSettings>("device", ""),
    repeated::<SerialSettings>("device.serial", ""),
    section::<KafkaSettings>(
        "kafka",
        "These keys apply to the Kafka clients that connect to the gateway.",
    ),
    repeated::<KafkaListener>("kafka.listener", ""),
    section::<CentralConfig>(
        "central",
        "Central is the Apache Kafka cluster to which the site forwards its topics.",
    ),
    section::<TlsConfig>("central.tls", ""),
    section::<SaslConfig>("central.sasl", ""),
    section::<CommandsConfig>(
        "central.commands",
        "Commands are messages that central sends to devices.",
    ),
    optional::<RuleConfig>(
        "rule",
        "A rule computes new messages from a topic, such as alarms or summaries.",
    ),
    section::<AdminSettings>("admin", ""),
    section::<MemorySettings>("memory", ""),
    section::<Log>("log", ""),
];

/// The name of the list of uplinks.
pub const UPLINK: &str = "uplink";

const MQTT_UPLINK: Schema = &[
    section::<UplinkSettings>(UPLINK, "This uplink is a bridge to another MQTT broker."),
    section::<UpstreamConfig>(UPLINK, ""),
    section::<UpstreamTls>("uplink.tls", ""),
    optional::<OutConfig>(
        "uplink.out",
        "This section selects messages to send. An uplink that has no uplink.out and no uplink.in \
         section sends everything.",
    ),
    optional::<InConfig>("uplink.in", "This section selects messages to receive."),
];

const KAFKA_UPLINK: Schema = &[
    section::<UplinkSettings>(
        UPLINK,
        "This uplink forwards to a Kafka cluster, as [central] does.",
    ),
    section::<KafkaServers>(UPLINK, ""),
    Section {
        without: &["bootstrap", "include", "exclude", "backlog_age_s_max"],
        ..section::<CentralConfig>(UPLINK, "")
    },
    section::<TlsConfig>("uplink.tls", ""),
    section::<SaslConfig>("uplink.sasl", ""),
    section::<CommandsConfig>("uplink.commands", ""),
];

const S3_UPLINK: Schema = &[
    section::<UplinkSettings>(UPLINK, "This uplink writes an archive to an S3 bucket."),
    Section {
        without: &["folder", "folder_bytes_max"],
        ..section::<ArchiveSettings>(UPLINK, "")
    },
    section::<LinkSettings>(UPLINK, ""),
    section::<TlsSettings>("uplink.tls", ""),
];

const FOLDER_UPLINK: Schema = &[
    section::<UplinkSettings>(UPLINK, "This uplink writes an archive to a folder."),
    Section {
        without: &[
            "s3",
            "aws_credentials_file",
            "aws_profile",
            "aws_region",
            "bucket_in_host",
        ],
        ..section::<ArchiveSettings>(UPLINK, "")
    },
];

const HTTP_UPLINK: Schema = &[
    section::<UplinkSettings>(
        UPLINK,
        "This uplink posts messages to InfluxDB or to a webhook.",
    ),
    section::<HttpSettings>(UPLINK, ""),
    section::<LinkSettings>(UPLINK, ""),
    section::<TlsSettings>("uplink.tls", ""),
];

/// The schema for each kind of uplink, paired with the key that names its server.
pub const UPLINKS: [(&str, Schema); 5] = [
    ("mqtt", MQTT_UPLINK),
    ("kafka", KAFKA_UPLINK),
    ("s3", S3_UPLINK),
    ("folder", FOLDER_UPLINK),
    ("http", HTTP_UPLINK),
];

/// An example of the server key for each kind of uplink, for error messages.
pub const UPLINK_EXAMPLES: &str = concat!(
    r#"mqtt = "mqtts://broker.example.com", kafka = "example.com:9092", "#,
    r#"s3 = "https://nas:9000/BUCKET", folder = "/mnt/usb/edge", or http = "https://…""#
);

/// Deserialises the validated keys that are specific to an uplink's kind. Returns `None` if the
/// table names no server.
pub fn target(mut table: Table) -> Result<Option<Target>, toml::de::Error> {
    let Some(server) = server_keys().into_iter().find(|it| table.contains_key(*it)) else {
        return Ok(None);
    };
    let mut link = || {
        let mut link = take::<LinkSettings>(&mut table);
        link.extend(table.remove_entry("tls"));
        from_table::<LinkSettings>(link)
    };
    Ok(Some(match server {
        "mqtt" => Target::Mqtt(from_table(table)?),
        "kafka" => {
            let servers = table.remove(server);
            table.extend(servers.map(|servers| ("bootstrap".to_owned(), servers)));
            Target::Kafka(from_table(table)?)
        }
        "http" => Target::Http(Box::new(HttpConfig {
            link: link()?,
            http: from_table(table)?,
        })),
        _ => Target::Archive(Box::new(ArchiveConfig {
            is_folder: server == "folder",
            link: link()?,
            archive: from_table(table)?,
        })),
    }))
}

/// Removes the keys of `T` from a table and returns them.
pub fn take<T: Settings>(table: &mut Table) -> Table {
    let keys = T::KEYS.iter();
    keys.filter_map(|key| table.remove_entry(key.name))
        .collect()
}

/// The keys that name the server of an uplink, and so decide its kind.
pub fn server_keys() -> [&'static str; UPLINKS.len()] {
    UPLINKS.map(|(key, _)| key)
}

settings::settings! {
    /// The key of an `[[uplink]]` that takes the place of `central.bootstrap`.
    pub struct KafkaServers {
        kafka: Vec<String> = Vec::new(), Addresses,
            "The bootstrap servers of the cluster, such as [\"kafka-1.example.com:9093\"].";
    }
}

/// Returns the schema for an uplink with the given keys, or `None` unless it has exactly one server
/// key.
pub fn of_uplink(has_key: impl Fn(&str) -> bool) -> Option<Schema> {
    let mut kinds = UPLINKS.into_iter().filter(|(key, _)| has_key(key));
    let (_, schema) = kinds.next()?;
    kinds.next().is_none().then_some(schema)
}

const fn section<T: Settings>(name: &'static str, about: &'static str) -> Section {
    Section {
        name,
        repeated: false,
        about,
        optional: false,
        keys: T::KEYS,
        applies: T::APPLIES,
        holds: T::HOLDS,
        without: &[],
        defaults: || Table::try_from(T::default()).unwrap_or_default(),
    }
}

const fn repeated<T: Settings>(name: &'static str, about: &'static str) -> Section {
    Section {
        repeated: true,
        ..section::<T>(name, about)
    }
}

const fn optional<T: Settings>(name: &'static str, about: &'static str) -> Section {
    Section {
        optional: true,
        ..repeated::<T>(name, about)
    }
}

impl Section {
    /// The section's keys, in file order.
    pub fn keys(&self) -> impl Iterator<Item = &'static Key> {
        let keys = self.keys.iter();
        keys.filter(|key| !self.without.contains(&key.name))
    }

    /// Looks up a key by name.
    pub fn key(&self, name: &str) -> Option<&'static Key> {
        self.keys().find(|key| key.name == name)
    }

    /// Whether a change to the key `name` takes effect only after a restart.
    pub fn needs_restart(&self, name: &str) -> bool {
        let mut rows = self.keys.iter().zip(self.applies);
        rows.any(|(key, applies)| key.name == name && *applies == Applies::Restart)
    }

    /// Adds the default value of each missing key. Optional keys without a default stay unset.
    pub fn fill(&self, table: &mut Table) {
        let mut defaults = (self.defaults)();
        for (key, value) in crate::container::defaults(self.name) {
            defaults.insert(key.to_owned(), value.into());
        }
        for key in self.keys() {
            if let Some(value) = defaults.remove(key.name) {
                table.entry(key.name).or_insert(value);
            }
        }
    }
}

/// Returns the keys of the section with the given dotted name.
pub fn keys_in(schema: Schema, name: &str) -> impl Iterator<Item = &'static Key> {
    let parts = schema.iter().filter(move |section| section.name == name);
    parts.flat_map(Section::keys)
}

/// Looks up a key by its full name, such as `storage.dir` or `topics.retention.ms`.
pub fn key_named(path: &str) -> Option<&'static Key> {
    let in_section = |section: &'static Section| {
        section.key(path.strip_prefix(section.name)?.strip_prefix('.')?)
    };
    SECTIONS.iter().find_map(in_section)
}

/// Returns the kind of private data that a key holds, given a path such as `uplink[0].sasl.user`.
pub fn holds(path: &str) -> Holds {
    let path: String = path.split(['[', ']']).step_by(2).collect();
    let in_section = |section: &Section| {
        let name = path.strip_prefix(section.name)?.strip_prefix('.')?;
        let mut rows = section.keys.iter().zip(section.holds);
        let (key, holds) = rows.find(|(key, _)| key.name == name)?;
        Some(holds.unwrap_or_else(|| key.holds_by_default()))
    };
    let mut sections = SECTIONS.iter().chain(UPLINKS.iter().flat_map(|it| it.1));
    sections.find_map(in_section).unwrap_or(Holds::Names)
}

/// Describes the allowed values, for error messages.
pub fn allowed(kind: Kind) -> String {
    let size = |least: i64, most: i64| {
        let [least, most] = [least, most].map(|bytes| exact_bytes(bytes.unsigned_abs()));
        format!("{least} to {most}")
    };
    match kind {
        Kind::Bool => "true or false".into(),
        Kind::Text | Kind::Name | Kind::Address | Kind::AddressOrOff => "a text".into(),
        Kind::Choice(names) => {
            let quoted: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
            quoted.join(", ")
        }
        Kind::Int(least, i64::MAX) => format!("a whole number from {least} on"),
        Kind::Int(least, most) => format!("a whole number from {least} to {most}"),
        Kind::Number(least, most) => format!("a number from {least} to {most}"),
        Kind::NumberAuto(least, most) => format!("\"auto\" or a number from {least} to {most}"),
        Kind::Bytes(least, most) => format!("a size such as \"16MiB\", {}", size(least, most)),
        Kind::BytesAuto(least, most) => format!("\"auto\" or a size, {}", size(least, most)),
        Kind::Addresses => "a list such as [\"kafka-1.example.com:9092\"]".into(),
        Kind::Texts => "a list of texts, such as [\"orders\", \"plant.*\"]".into(),
        Kind::Numbers(least, most) => format!("a list of numbers from {least} to {most}"),
        Kind::Levels => format!("a table such as {{ mqtt = \"debug\" }}: {LEVELS:?}"),
    }
}

/// Converts a value such as `"30d"` or `"1G"` to a number in the unit that the key's name
/// specifies.
pub fn without_unit(key: &Key, value: Value) -> Value {
    let number = value.as_str().and_then(|text| match key.kind {
        Kind::Int(..) => Some(Value::Integer(
            settings::in_unit_of(key.name, text)?.try_into().ok()?,
        )),
        Kind::Number(..) | Kind::NumberAuto(..) if key.name.contains("_gb_") => Some(Value::Float(
            settings::in_unit_of("bytes", text)? as f64 / 1e9,
        )),
        _ => None,
    });
    number.unwrap_or(value)
}

/// Validates a value. The error describes the allowed values.
pub fn check(kind: Kind, value: &Value) -> Result<(), String> {
    let fits = match (kind, value) {
        (Kind::Bool, Value::Boolean(_)) | (Kind::Text, Value::String(_)) => true,
        (Kind::Name, Value::String(text)) => return name(text),
        (Kind::AddressOrOff, Value::String(text)) if text.is_empty() => true,
        (Kind::Address, Value::String(text)) => {
            return check_address(text, "localhost:1883 or :1883");
        }
        (Kind::AddressOrOff, Value::String(text)) => return check_address(text, "localhost:9883"),
        (Kind::Choice(names), Value::String(text)) => names.contains(&text.as_str()),
        (Kind::Int(least, most), Value::Integer(value)) => (least..=most).contains(value),
        (Kind::BytesAuto(..) | Kind::NumberAuto(..), Value::String(text)) if text == "auto" => true,
        (Kind::Number(least, most) | Kind::NumberAuto(least, most), value) => {
            number_of(value).is_some_and(|number| (least..=most).contains(&number))
        }
        (Kind::Bytes(least, most) | Kind::BytesAuto(least, most), value) => {
            bytes_of(value).is_some_and(|bytes| (least..=most).contains(&bytes))
        }
        (Kind::Addresses, Value::Array(items)) => return check_addresses(items),
        (Kind::Texts, Value::Array(items)) => items.iter().all(Value::is_str),
        (Kind::Numbers(least, most), Value::Array(items)) => {
            let mut numbers = items.iter().map(Value::as_integer);
            numbers.all(|number| number.is_some_and(|number| (least..=most).contains(&number)))
        }
        (Kind::Levels, Value::Table(table)) => return check_levels(table),
        _ => false,
    };
    match fits {
        true => Ok(()),
        false => Err(format!("allowed: {}", allowed(kind))),
    }
}

fn number_of(value: &Value) -> Option<f64> {
    let integer = value.as_integer().map(|number| number as f64);
    integer.or_else(|| value.as_float())
}

/// Parses a size given as an integer or as a string with a unit.
fn bytes_of(value: &Value) -> Option<i64> {
    match value {
        Value::Integer(bytes) => Some(*bytes),
        Value::String(text) => parse_bytes(text)?.try_into().ok(),
        _ => None,
    }
}

/// Validates per-module log levels. Unknown modules are rejected, because they would silently have
/// no effect.
fn check_levels(table: &Table) -> Result<(), String> {
    for (module, level) in table {
        if !level.as_str().is_some_and(|level| LEVELS.contains(&level)) {
            return Err(format!("allowed: {}", allowed(Kind::Levels)));
        }
        if !logger::is_known(module) {
            let known = logger::OURS.iter().chain(&logger::OTHERS).copied();
            let near = nearest(module, known).map(|near| format!("; did you mean {near}?"));
            let (ours, near) = (logger::OURS.join(", "), near.unwrap_or_default());
            return Err(format!(
                "no module {module} logs anything; ours: {ours}{near}"
            ));
        }
    }
    Ok(())
}

fn name(name: &str) -> Result<(), String> {
    let fits = name.len() <= 40
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if fits {
        Ok(())
    } else {
        Err("allowed: a-z, 0-9 and -, at most 40".into())
    }
}

fn check_address(text: &str, example: &str) -> Result<(), String> {
    let parsed = parse_address(text).map(drop);
    parsed.map_err(|what| format!("{what}, as in {example}"))
}

/// An example of a bootstrap server.
const KAFKA_EXAMPLE: &str = "as in kafka-1.example.com:9092";

fn check_addresses(items: &[Value]) -> Result<(), String> {
    items.iter().try_for_each(|item| {
        let text = item
            .as_str()
            .ok_or("allowed: texts such as \"kafka-1.example.com:9092\"")?;
        match parse_address(text) {
            Ok((host, port)) if !host.is_empty() && port > 0 => Ok(()),
            Ok(_) => Err(format!(
                "needs a host and a port, {KAFKA_EXAMPLE}: {text:?}"
            )),
            Err(what) => Err(format!("{what}, {KAFKA_EXAMPLE}: {text:?}")),
        }
    })
}
