//! Loads the configuration from the file, environment variables and flags, and splits it into the
//! settings of each component.
//!
//! ```text
//!  file ─▶ check ─▶ values (defaults filled in) ◀─ variables ◀─ flags
//!                     │
//!                     ├─▶ Config: typed by the tables of each package
//!                     └─▶ render: --effective
//! ```
//! Only this folder knows TOML.

mod accounts;
mod across;
mod changes;
mod check;
mod digests;
mod fallback;
mod files;
mod moved;
mod paths;
mod profile;
mod rejection;
mod render;
mod rules;
mod schema;
mod site;
mod sources;
mod tolerated;
mod typed;
mod uplinks;
mod variables;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use admin::AdminSettings;
use admin::api::SettingSource;
use admin::uplinks::UplinkConfig;
use cloud_sync::CentralConfig;
use device_door::DeviceSettings;
use edge_site::{MemorySettings, StorageSettings, TopicsSettings};
use host::failure::{Exit, Failure};
use host::logger::Log;
use kafka_door::KafkaSettings;
use membership::SiteSettings;
use mqtt_door::{BrokerConfig, MqttConfig, RouteConfig};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::cli::ServeArgs;
pub use check::{Problem, invisible_in_password};
pub use digests::TOPIC_SECTIONS;
pub use moved::is_same_file;
pub use paths::{
    FIRST_CONFIG, HOME_DATA, LOCAL_FILE, SYSTEM_DATA, SYSTEM_FILE, Source, data_dir_by_default,
    data_dir_in, data_dir_of_system_file, is_untouched, note_data_dir,
};
pub use rejection::{Cause, Rejection};
pub use schema::holds;
pub use site::{Disk, site_config, wear_budget};
use sources::{Overrides, name_variables};
use variables::Variables;

/// The complete, validated configuration of a gateway.
#[derive(Debug)]
pub struct Config {
    /// The file the configuration was read from.
    pub source: Source,
    /// `[site]`
    pub site: SiteSettings,
    /// `[storage]`, with `dir = "auto"` resolved to a path.
    pub storage: StorageSettings,
    /// `[topics]`
    pub topics: TopicsSettings,
    /// `[mqtt]`
    pub mqtt: MqttConfig,
    /// `[[route]]`
    pub routes: Vec<RouteConfig>,
    /// Whether the file itself turns `mqtt.withhold_copies` on. Only then does the key apply to the
    /// records that were stored without a verdict: all before format level 11, and some by 0.9.
    pub withholds_unjudged_copies: bool,
    /// `[device]`
    pub device: DeviceSettings,
    /// `[kafka]`
    pub kafka: KafkaSettings,
    /// `[central]`, owned by cloud-sync. If that section names no cluster, this is the first uplink
    /// to Kafka.
    pub central: CentralConfig,
    /// `[central]` and every `[[uplink]]`, with the Kafka uplinks first.
    pub uplinks: Vec<UplinkConfig>,
    /// `[[rule]]`
    pub rules: Vec<::rules::RuleConfig>,
    /// `[admin]`
    pub admin: AdminSettings,
    /// `[memory]`
    pub memory: MemorySettings,
    /// `[log]`
    pub log: Log,
    /// A warning for each environment variable that looks like a setting but matches no key.
    pub ignored: Vec<String>,
    /// A warning for each listener in the file that a flag turns off, and for each TLS listener
    /// that a flag moves.
    pub displaced: Vec<String>,
    /// The mistakes that do not prevent a start.
    pub tolerated: Vec<Problem>,
    /// The source texts of this configuration.
    pub texts: Texts,
    values: Table,
    /// The line number of each key given in the file, or 0 if an environment variable sets the key.
    lines: BTreeMap<String, usize>,
    overrides: Overrides,
}

/// The source texts from which a configuration can be rebuilt.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Texts {
    /// The content of the configuration file.
    pub file: String,
    /// The content of a newer file that was rejected. Its access settings still apply.
    pub rejected: Option<String>,
}

/// Everything that is wrong with a configuration.
#[derive(Debug)]
pub struct Refused {
    /// The errors. This list is never empty.
    pub problems: Vec<Problem>,
}

impl Refused {
    fn sorted(mut problems: Vec<Problem>) -> Refused {
        problems.sort_by_key(|problem| problem.line);
        Refused { problems }
    }
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Failure {
        let lines: Vec<String> = refused.problems.iter().map(Problem::to_string).collect();
        // An invalid flag is a usage error, but errors in the configuration take precedence.
        let code = if refused.problems.iter().all(Problem::is_about_flag) {
            Exit::USAGE
        } else {
            Exit::CONFIG
        };
        // Each problem is escaped already, and keeps its own lines.
        Failure {
            code,
            message: lines.join("\nerror: "),
            fixes: Vec::new(),
        }
    }
}

impl Config {
    /// Reads the configuration file, and applies the environment variables and flags on top of it.
    pub fn load(args: &ServeArgs) -> Result<Config, Failure> {
        Ok(Config::read(args)?)
    }

    /// Reads the configuration, and reports each mistake separately.
    pub fn read(args: &ServeArgs) -> Result<Config, Rejection> {
        let source = Source::find(args.common.config.as_deref());
        Ok(Config::from_text(&source.read()?, &source, args)?)
    }

    /// Reads the configuration from a text.
    pub fn from_text(text: &str, source: &Source, args: &ServeArgs) -> Result<Config, Refused> {
        let (file, rejected) = (text.to_owned(), None);
        Config::from_texts(Texts { file, rejected }, source, args)
    }

    /// Builds the configuration from `texts`, including the access settings of the rejected file if
    /// there is one.
    pub fn from_texts(texts: Texts, source: &Source, args: &ServeArgs) -> Result<Config, Refused> {
        let (variables, mut overrides) = (Variables::of(args), Overrides::new());
        let mut checked = check::check_with(&texts.file, &source.to_string(), variables.server);
        if let Some(rejected) = &texts.rejected {
            fallback::overlay_rights(&mut checked.values, rejected);
        }
        variables.overlay(&mut checked, &mut overrides);
        profile::overlay(&mut checked.values, &|key| checked.lines.contains_key(key));
        let mut problems = checked.problems;
        let mut displaced = first_listener_only(&mut checked.values, "mqtt", args.mqtt.as_deref());
        displaced.extend(first_listener_only(
            &mut checked.values,
            "kafka",
            args.kafka.as_deref(),
        ));
        problems.extend(overlay_flags(&mut checked.values, args, &mut overrides));
        let flagged_uplink = uplinks::overlay_flag(&mut checked.values, &args.uplink);
        overrides
            .extend(flagged_uplink.map(|at| flagged(format!("uplink[{at}].mqtt"), "--uplink")));
        let locator = KeyLocator {
            source,
            lines: &checked.lines,
            flagged_uplink,
        };
        let mut config = Config::whole(checked.values, &locator, problems, overrides)?;
        config.ignored = variables.warnings;
        config.texts = texts;
        config.displaced = displaced;
        Ok(config)
    }

    /// Builds the typed configuration and checks for conflicts between keys. `problems` holds the
    /// errors already found in individual values.
    fn whole(
        values: Table,
        locator: &KeyLocator<'_>,
        mut problems: Vec<Problem>,
        overrides: Overrides,
    ) -> Result<Config, Refused> {
        let (config, mut conflicts) = match Config::typed(values, locator) {
            Ok(typed) => typed,
            // No further checks are possible. If errors were already found, they caused this one,
            // so only they are reported.
            Err(refused) if problems.is_empty() => return Err(refused),
            Err(_) => return Err(Refused::sorted(problems)),
        };
        conflicts.extend(config.across(locator));
        conflicts.retain(|found| !problems.iter().any(|known| known.hides(found)));
        for problem in &mut conflicts {
            name_variables(problem, &overrides);
        }
        problems.extend(conflicts);
        if problems.iter().all(|it| it.is_tolerated) {
            Ok(Config {
                tolerated: problems,
                overrides,
                ..config
            })
        } else {
            Err(Refused::sorted(problems))
        }
    }

    /// The configuration of the MQTT door, without any user.
    pub fn broker(&self) -> BrokerConfig {
        BrokerConfig {
            site_name: self.site.name.clone(),
            mqtt: self.mqtt.clone(),
            routes: self.routes.clone(),
            accounts: Arc::default(),
            log_repeat_s: self.log.repeat_s,
            withholds_unjudged_copies: self.withholds_unjudged_copies,
        }
    }

    /// Renders every key with its effective value and its source, as a commented TOML file.
    pub fn effective(&self) -> String {
        render::render(&self.values, &|path| self.source_of(path))
    }

    /// The values as JSON.
    pub fn effective_json(&self) -> serde_json::Value {
        serde_json::to_value(&self.values).unwrap_or_default()
    }

    /// Deserialises the values into a `Config`. Also returns the problems of `[central]` and the
    /// uplinks.
    fn typed(values: Table, locator: &KeyLocator<'_>) -> Result<(Config, Vec<Problem>), Refused> {
        let refused = |error: toml::de::Error| Refused {
            problems: vec![locator.problem("", error.message().to_owned())],
        };
        let mut sections: Sections = typed::from_table(values.clone()).map_err(refused)?;
        let given = uplinks::typed(std::mem::take(&mut sections.uplink)).map_err(refused)?;
        if sections.storage.dir == Path::new("auto") {
            sections.storage.dir = data_dir_by_default();
        }
        let problems = uplinks::problems(&sections.central, &given, locator);
        let uplinks = uplinks::all(&mut sections.central, &given);
        Ok((Config::of(sections, uplinks, values, locator), problems))
    }

    fn of(
        sections: Sections,
        uplinks: Vec<UplinkConfig>,
        values: Table,
        locator: &KeyLocator<'_>,
    ) -> Config {
        Config {
            source: locator.source.clone(),
            lines: locator.lines.clone(),
            overrides: Overrides::new(),
            ignored: Vec::new(),
            displaced: Vec::new(),
            tolerated: Vec::new(),
            texts: Texts::default(),
            storage: sections.storage,
            withholds_unjudged_copies: sections.mqtt.withhold_copies
                && locator.lines.contains_key("mqtt.withhold_copies"),
            mqtt: sections.mqtt,
            routes: sections.route,
            site: sections.site,
            topics: sections.topics,
            device: sections.device,
            kafka: sections.kafka,
            central: sections.central,
            uplinks,
            rules: sections.rule,
            admin: sections.admin,
            memory: sections.memory,
            log: sections.log,
            values,
        }
    }
}

/// The typed sections of the file, deserialised after the defaults have been filled in.
#[derive(Deserialize)]
struct Sections {
    site: SiteSettings,
    storage: StorageSettings,
    topics: TopicsSettings,
    route: Vec<RouteConfig>,
    mqtt: MqttConfig,
    device: DeviceSettings,
    kafka: KafkaSettings,
    central: CentralConfig,
    #[serde(default)]
    uplink: Vec<Table>,
    rule: Vec<::rules::RuleConfig>,
    admin: AdminSettings,
    memory: MemorySettings,
    log: Log,
}

/// Looks up the line of a key, for problems that are found after the individual values were
/// checked.
struct KeyLocator<'a> {
    source: &'a Source,
    lines: &'a BTreeMap<String, usize>,
    /// The position of the uplink whose addresses `--uplink` gave.
    flagged_uplink: Option<usize>,
}

impl KeyLocator<'_> {
    fn problem(&self, key: &str, message: String) -> Problem {
        let line = self.lines.get(key).copied().unwrap_or(0);
        Problem::at(&self.source.to_string(), line, key, message)
    }
}

/// Applies the command-line flags, which override the environment and the file. Returns the
/// problems with their values.
fn overlay_flags(values: &mut Table, args: &ServeArgs, overrides: &mut Overrides) -> Vec<Problem> {
    let text = |text: &str| Value::String(text.to_owned());
    let data = args.common.data.as_ref();
    let data = data.map(|dir| text(&dir.to_string_lossy()));
    let servers = args.central.iter().map(|server| text(server.trim()));
    let servers = (!args.central.is_empty()).then(|| Value::Array(servers.collect()));
    let anonymous = args.allow_anonymous.then(|| text("yes"));
    let mqtt = args.mqtt.as_deref().map(text);
    let no_socket = mqtt.as_ref().map(|_| text(""));
    let device = args.device.as_deref().map(text);
    let (anon_flag, kafka) = ("--allow-anonymous", args.kafka.as_deref().map(text));
    let flags = [
        ("--data", "storage.dir", data),
        ("--admin", "admin.http", args.admin.as_deref().map(text)),
        ("--central", "central.bootstrap", servers),
        (
            anon_flag,
            "mqtt.listener.allow_anonymous",
            anonymous.clone(),
        ),
        (anon_flag, "kafka.listener.allow_anonymous", anonymous),
        ("--mqtt", "mqtt.listener.address", mqtt),
        ("--mqtt", "mqtt.listener.socket", no_socket),
        ("--device", "device.listener", device),
        ("--kafka", "kafka.listener.address", kafka),
    ];
    let given = flags.into_iter().filter_map(|it| Some((it.0, it.1, it.2?)));
    let set = |(flag, path, value)| overlay_flag(values, flag, path, value, overrides);
    given.filter_map(set).collect()
}

/// Sets one key from a flag. In a list of tables, the key is set in every table.
fn overlay_flag(
    values: &mut Table,
    flag: &str,
    path: &str,
    value: Value,
    overrides: &mut Overrides,
) -> Option<Problem> {
    let (section, key) = path.rsplit_once('.')?;
    let tables = render::tables(values, section, 0).into_iter();
    overrides.extend(tables.map(|(table, _)| flagged(format!("{table}.{key}"), flag)));
    check::set(values, path, value, flag)
}

fn flagged(path: String, flag: &str) -> (String, SettingSource) {
    let flag = flag.to_owned();
    (path, SettingSource::Flag { flag })
}

/// Removes all of a door's listeners but the first if `--mqtt` or `--kafka` is given. The flag
/// replaces that listener's address or Unix socket, and its other settings remain. Returns a
/// warning for each removed listener, and for a TLS listener that moves.
fn first_listener_only(values: &mut Table, door: &str, flag: Option<&str>) -> Vec<String> {
    let list = values
        .get_mut(door)
        .and_then(|it| it.get_mut("listener")?.as_array_mut());
    let (Some(list), Some(flag)) = (list, flag) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    for (at, listener) in list.iter().enumerate().filter(|_| !flag.is_empty()) {
        let text = |key: &str| listener.get(key)?.as_str().filter(|it| !it.is_empty());
        let endpoint = text("socket").or(text("address")).unwrap_or_default();
        let what = match (at, text("cert_file")) {
            (0, Some(_)) if endpoint != flag => {
                format!("moves the TLS listener {endpoint} to {flag}")
            }
            (0, _) => continue,
            (_, Some(_)) => format!("turns off the TLS listener {endpoint}"),
            (_, None) => format!("turns off the listener {endpoint}"),
        };
        warnings.push(format!(
            "--{door} {what}; to keep it, drop the flag and put the address in a \
             [[{door}.listener]] of the file"
        ));
    }
    list.truncate(1);
    warnings
}

#[cfg(test)]
mod tests;
