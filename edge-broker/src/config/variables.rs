//! Maps environment variables to configuration keys. For example, `EDGE_BROKER_CENTRAL__BOOTSTRAP`
//! sets `central.bootstrap`.
//!
//! A name without `__` is never a key, because Kubernetes and Docker derive variables such as
//! `EDGE_BROKER_PORT` from the name of a service. This module does no I/O.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::LazyLock;

use admin::api::SettingSource;
use host::nearest::nearest;
use settings::{Key, Kind};
use toml::{Table, Value};

use super::check::{Checked, Problem, fill_uplink, shorten, with_defaults};
use super::schema::{self, SECTIONS, Schema, Section, UPLINK, UPLINKS, keys_in};
use super::sources::Overrides;
use super::uplinks::UPSTREAM;
use crate::cli::{ServeArgs, VARIABLE_PREFIX};

/// Replaces the dots of a key in a variable's name.
const DOT: &str = "__";

/// The variables of a process that are meant for the configuration.
#[derive(Debug, Default)]
pub struct Variables<'a> {
    known: Vec<Variable<'a>>,
    /// The key that names the server of the first uplink, if a variable or `--uplink` gives it.
    pub server: Option<&'static str>,
    /// Errors for names that contain `__` but match no key.
    pub problems: Vec<Problem>,
    /// Warnings for names that would match a key if they used `__` instead of `_`.
    pub warnings: Vec<String>,
}

#[derive(Debug)]
struct Variable<'a> {
    name: &'a str,
    section: &'static str,
    key: &'static str,
    value: &'a OsStr,
}

/// Returns the name of the variable that sets a key.
pub fn name_of(section: &str, key: &str) -> String {
    let name = format!("{section}.{key}").replace('.', DOT);
    format!("{VARIABLE_PREFIX}{}", name.to_ascii_uppercase())
}

/// The section and the key of each variable.
static NAMES: LazyLock<BTreeMap<String, (&str, &str)>> = LazyLock::new(|| {
    let of_uplinks = UPLINKS.iter().flat_map(|(_, schema)| schema.iter());
    let rows = |section: &'static Section| section.keys().map(|key| (section.name, key.name));
    let rows = SECTIONS.iter().chain(of_uplinks).flat_map(rows);
    rows.map(|row| (name_of(row.0, row.1), row)).collect()
});

impl<'a> Variables<'a> {
    /// Classifies the environment variables that the command was started with.
    pub fn of(args: &'a ServeArgs) -> Variables<'a> {
        let mut found = Variables::default();
        for (name, value) in &args.variables {
            match NAMES.get(name) {
                Some(&(section, key)) => found.known.push(Variable {
                    name,
                    section,
                    key,
                    value,
                }),
                None if is_service_link(name, value) => {}
                None if name.contains(DOT) => found.problems.push(unknown(name)),
                None => found.warnings.extend(single_underscore_warning(name)),
            }
        }
        let mut servers = UPLINKS.iter().map(|(server, _)| *server);
        let is_flagged = !args.uplink.is_empty() && !found.has(UPLINK, "name");
        let server = servers.find(|server| found.has(UPLINK, server));
        found.server = server.or(is_flagged.then_some("mqtt"));
        found
    }

    /// Whether a variable sets this key.
    pub fn has(&self, section: &str, key: &str) -> bool {
        self.text(section, key).is_some()
    }

    /// Returns the unquoted value of the variable for a key, if it is set.
    pub fn text(&self, section: &str, key: &str) -> Option<&'a str> {
        let mut known = self.known.iter();
        let found = known.find(|it| it.section == section && it.key == key)?;
        found.value.to_str().map(unquoted)
    }

    /// Applies the variables on top of the file's values, and adds any errors to
    /// `checked.problems`.
    pub fn overlay(&self, checked: &mut Checked, overrides: &mut Overrides) {
        checked.problems.extend_from_slice(&self.problems);
        for variable in &self.known {
            match self.set(variable, &mut checked.values) {
                Ok(path) => {
                    // Line 0 marks the key as set explicitly, but not in the file.
                    checked.lines.insert(path.clone(), 0);
                    let variable = variable.name.to_owned();
                    overrides.insert(path, SettingSource::Variable { variable });
                }
                Err(problem) => checked.problems.push(*problem),
            }
        }
        self.choose_address_or_socket(checked, overrides);
        checked.values = with_defaults(SECTIONS, std::mem::take(&mut checked.values));
        let uplinks = checked.values.get_mut(UPLINK);
        let first = uplinks.and_then(|list| list.get_mut(0)?.as_table_mut());
        first.into_iter().for_each(fill_uplink);
    }

    /// Sets one key, and returns its path.
    fn set(&self, variable: &Variable<'_>, values: &mut Table) -> Result<String, Box<Problem>> {
        let schema = match variable.section.starts_with(UPLINK) {
            true => self.first_uplink(variable, values)?,
            false => SECTIONS,
        };
        let mut keys = keys_in(schema, variable.section);
        let key = keys.find(|key| key.name == variable.key);
        let key = key.ok_or_else(|| variable.wrong_uplink_kind())?;
        let value = variable.checked(key)?;
        let found = first_table(values, schema, variable.section);
        let (table, path) = found.ok_or_else(|| variable.wrong_uplink_kind())?;
        table.insert(key.name.to_owned(), value);
        Ok(format!("{path}.{}", key.name))
    }

    /// Returns the schema of the first uplink, creating the uplink if the file has none.
    fn first_uplink(
        &self,
        variable: &Variable<'_>,
        values: &mut Table,
    ) -> Result<Schema, Box<Problem>> {
        let has_one = values.get(UPLINK).is_some_and(|list| list.get(0).is_some());
        if let (false, Some(server)) = (has_one, self.server) {
            let name = ("name".to_owned(), Value::from(UPSTREAM));
            let uplink = Table::from_iter([name, (server.to_owned(), Value::Array(Vec::new()))]);
            values.insert(UPLINK.to_owned(), vec![uplink].into());
        }
        let first = values.get(UPLINK).and_then(|list| list.get(0));
        let schema = first.and_then(|first| schema::of_uplink(|key| first.get(key).is_some()));
        schema.ok_or_else(|| {
            let servers = UPLINKS.map(|(server, _)| name_of(UPLINK, server));
            let remedy = format!("name its server in {}", servers.join(" or "));
            variable.problem("is set, and there is no uplink", remedy)
        })
    }

    /// Chooses between the first MQTT listener's address and its socket. If a variable sets one of
    /// them, the file's value for the other is ignored.
    fn choose_address_or_socket(&self, checked: &mut Checked, overrides: &mut Overrides) {
        const LISTENER: &str = "mqtt.listener";
        match (self.has(LISTENER, "address"), self.has(LISTENER, "socket")) {
            (false, true) => {
                checked.lines.remove("mqtt.listener[0].address");
            }
            (true, false) => {
                let first = first_table(&mut checked.values, SECTIONS, LISTENER);
                let socket = first.and_then(|(first, _)| first.insert("socket".into(), "".into()));
                if socket.is_some_and(|socket| socket.as_str() != Some("")) {
                    let variable = name_of(LISTENER, "address");
                    let source = SettingSource::Variable { variable };
                    overrides.insert("mqtt.listener[0].socket".into(), source);
                }
            }
            _ => {}
        }
    }
}

impl Variable<'_> {
    /// Parses the value and validates it against `key`.
    fn checked(&self, key: &Key) -> Result<Value, Box<Problem>> {
        let Some(text) = self.value.to_str() else {
            return Err(self.problem("is not in UTF-8", "set it in that encoding".into()));
        };
        if key.name.ends_with("_file") && (text.contains('\n') || text.contains("-----BEGIN")) {
            let remedy = "secrets stay in files: save it in one, and give its path here";
            return Err(self.problem("is the content of a file", remedy.into()));
        }
        let value = schema::without_unit(key, parse(key.kind, unquoted(text)));
        let Err(allowed) = schema::check(key.kind, &value) else {
            return Ok(value);
        };
        Err(match text {
            "" => self.problem(
                "cannot be empty",
                format!("{allowed}; or unset the variable"),
            ),
            _ => self.problem(&format!("cannot be {}", shorten(text)), allowed),
        })
    }

    fn wrong_uplink_kind(&self) -> Box<Problem> {
        let remedy = "variables set the first uplink; write any other into the file";
        self.problem("is not a key of the first uplink's kind", remedy.into())
    }

    fn problem(&self, predicate: &str, remedy: String) -> Box<Problem> {
        let key = format!("{}.{}", self.section, self.key);
        Box::new(Problem {
            allowed: Some(remedy),
            ..Problem::at(self.name, 0, &key, format!("{key} {predicate}"))
        })
    }
}

/// Returns a section's table and its path, creating the table if it is missing. For a repeated
/// section, this is the first table.
fn first_table<'t>(
    values: &'t mut Table,
    schema: Schema,
    section: &str,
) -> Option<(&'t mut Table, String)> {
    let (parent, path, last) = match section.rsplit_once('.') {
        Some((parents, last)) => {
            let (parent, path) = first_table(values, schema, parents)?;
            (parent, format!("{path}.{last}"), last)
        }
        None => (values, section.to_owned(), section),
    };
    let is_list = schema.iter().any(|it| it.name == section && it.repeated);
    let empty = match is_list {
        true => Value::Array(Vec::new()),
        false => Value::Table(Table::new()),
    };
    match parent.entry(last).or_insert(empty) {
        Value::Array(items) => {
            if items.is_empty() {
                items.push(Table::new().into());
            }
            Some((items[0].as_table_mut()?, format!("{path}[0]")))
        }
        table => Some((table.as_table_mut()?, path)),
    }
}

/// Strips surrounding quotes, which `docker run --env-file` leaves in the value, unlike a shell.
fn unquoted(text: &str) -> &str {
    let inner = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inner('"').or_else(|| inner('\'')).unwrap_or(text)
}

/// Parses a value as TOML or in the short form for its kind, such as a comma-separated list.
fn parse(kind: Kind, text: &str) -> Value {
    let as_toml = |text: &str| text.trim().parse::<Value>().ok();
    let items = || text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let number = |text: &str| as_toml(text).unwrap_or_else(|| text.into());
    let level = |item: &str| {
        let (module, level) = item.split_once('=').unwrap_or((item, ""));
        (module.trim().to_owned(), Value::from(level.trim()))
    };
    match (kind, as_toml(text)) {
        (Kind::Text | Kind::Name | Kind::Choice(_) | Kind::Address | Kind::AddressOrOff, _) => {
            text.into()
        }
        (Kind::Addresses | Kind::Texts | Kind::Numbers(..), Some(list @ Value::Array(_))) => list,
        (Kind::Addresses | Kind::Texts, _) => Vec::from_iter(items().map(unquoted)).into(),
        (Kind::Numbers(..), _) => Value::Array(items().map(number).collect()),
        (Kind::Levels, Some(table @ Value::Table(_))) => table,
        (Kind::Levels, _) => Value::Table(items().map(level).collect()),
        (_, value) => value.unwrap_or_else(|| text.trim().into()),
    }
}

/// Whether Kubernetes or a Docker link created the variable. Such a name contains `__` if the
/// service has `--` in its name, or if Docker passes on a linked gateway's variables with an `ENV_`
/// prefix.
fn is_service_link(name: &str, value: &OsStr) -> bool {
    let is_url = |scheme: &&str| value.as_encoded_bytes().starts_with(scheme.as_bytes());
    let mut ports = name.split("_PORT_").skip(1);
    let service = name.split(DOT).next().unwrap_or_default();
    service.contains("_ENV_")
        || name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && ["tcp://", "udp://", "sctp://"].iter().any(is_url)
        || ports.any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
}

/// Reports an unknown variable. Its value is never repeated, because it may be a secret.
fn unknown(name: &str) -> Problem {
    let short = |name| str::trim_start_matches(name, VARIABLE_PREFIX);
    let key = short(name).replace(DOT, ".").to_lowercase();
    let file = format!("{name}_FILE");
    let near = nearest(short(name), NAMES.keys().map(|name| short(name)));
    let (near, remedy) = match near {
        _ if NAMES.contains_key(&file) => (Some(file), "secrets stay in files: name the file"),
        Some(near) => (Some(format!("{VARIABLE_PREFIX}{near}")), UNKNOWN_REMEDY),
        None => (None, UNKNOWN_REMEDY),
    };
    Problem {
        nearest: near,
        allowed: Some(remedy.into()),
        ..Problem::at(
            name,
            0,
            &key,
            format!("unknown variable: there is no key {key}"),
        )
    }
}

const UNKNOWN_REMEDY: &str = "rename or unset it; without it, this lists the keys: edge-broker \
                       check-config --effective";

/// The warning about a name such as `EDGE_BROKER_STORAGE_DIR`.
fn single_underscore_warning(name: &str) -> Option<String> {
    let meant = NAMES.keys().find(|it| it.replace(DOT, "_") == name)?;
    Some(format!("{name} is ignored; did you mean {meant}?"))
}
