//! Compares two configurations, and determines which changes a reload can apply. This module does
//! no I/O.

use admin::api::{KeyChange, SettingSource};
use settings::{Kind, parse_bytes};
use sinks::http::without_webhook_path;
use toml::{Table, Value};

use super::schema::{self, SECTIONS, Schema, Section, UPLINK};
use super::{Config, KeyLocator, Refused, check};

impl Config {
    /// Returns the keys whose values differ from `before`, in the order of the file.
    pub fn changes_since(&self, before: &Config) -> Vec<KeyChange> {
        changes(&before.values, &self.values)
    }

    /// Returns the keys that have changed in the file but are overridden by a flag or an
    /// environment variable, each with the source of its override.
    pub fn overridden_since(&self, before: &Config) -> Vec<(String, &SettingSource)> {
        let file_values = |config: &Config| check::check_with(&config.texts.file, "", None).values;
        let with_source = |change: KeyChange| {
            // A flag that sets a door's address also removes all of its listeners but the first.
            let (door, rest) = change.key.split_once(".listener[").unwrap_or_default();
            let flag = self.overrides.get(&format!("{door}.listener[0].address"));
            let is_flag = |it: &&SettingSource| matches!(it, SettingSource::Flag { .. });
            let flag = flag.filter(|it| is_flag(it) && !rest.starts_with("0]"));
            let source = self.overrides.get(&change.key).or(flag)?;
            Some((change.key, source))
        };
        let changed = changes(&file_values(before), &file_values(self)).into_iter();
        changed.filter_map(with_source).collect()
    }

    /// Returns the configuration in effect after a reload, in which keys that need a restart keep
    /// their values from `running`. Fails if the new values contradict those.
    pub fn applied_to(&self, running: &Config) -> Result<Config, Refused> {
        let (mut values, mut lines) = (self.values.clone(), self.lines.clone());
        let changes = self.changes_since(running).into_iter();
        for change in changes.filter(|change| change.needs_restart) {
            let (section, key) = change.key.split_once('.').unwrap_or_default();
            let kept = running.values.get(section).and_then(|it| it.get(key));
            let table = values.get_mut(section).and_then(Value::as_table_mut);
            if let Some((table, kept)) = table.zip(kept) {
                table.insert(key.to_owned(), kept.clone());
            }
            lines.remove(&change.key);
            lines.extend(running.lines.get(&change.key).map(|at| (change.key, *at)));
        }
        let locator = KeyLocator {
            source: &self.source,
            lines: &lines,
            flagged_uplink: None,
        };
        let mut applied = Config::whole(values, &locator, Vec::new(), self.overrides.clone())?;
        applied.storage.dir.clone_from(&running.storage.dir);
        applied.texts = self.texts.clone();
        Ok(applied)
    }
}

fn changes(before: &Table, after: &Table) -> Vec<KeyChange> {
    let mut walk = Walk {
        schema: SECTIONS,
        is_influx: false,
        found: Vec::new(),
    };
    walk.table("", "", before, after);
    walk.uplinks(&items(before, UPLINK), &items(after, UPLINK));
    walk.found
}

/// Compares two configurations section by section. Both must have their defaults filled in.
struct Walk {
    schema: Schema,
    /// The uplink that is being compared writes to InfluxDB, before and after the change.
    is_influx: bool,
    found: Vec<KeyChange>,
}

impl Walk {
    /// Compares two tables of a section. `path` is the prefix for their keys, and is empty or ends
    /// with a dot.
    fn table(&mut self, name: &str, path: &str, before: &Table, after: &Table) {
        let schema = self.schema;
        for section in schema.iter().filter(|it| it.name == name) {
            for key in section.keys() {
                let (from, to) = (before.get(key.name), after.get(key.name));
                if !is_same(key.kind, from, to) {
                    let needs_restart = section.needs_restart(key.name);
                    self.add(format!("{path}{}", key.name), from, to, needs_restart);
                }
            }
        }
        for section in schema {
            let (parent, last) = section.name.rsplit_once('.').unwrap_or(("", section.name));
            let path = format!("{path}{last}");
            match (before.get(last), after.get(last)) {
                _ if parent != name => {}
                (Some(Value::Table(before)), Some(Value::Table(after))) => {
                    self.table(section.name, &format!("{path}."), before, after);
                }
                _ => self.list(section, &path, &items(before, last), &items(after, last)),
            }
        }
    }

    /// Compares two lists of tables. Their common suffix is skipped, so that inserting a table
    /// counts as one change.
    fn list(&mut self, section: &Section, path: &str, before: &[&Table], after: &[&Table]) {
        let ends = before.iter().rev().zip(after.iter().rev());
        let common = ends.take_while(|(one, other)| one == other).count();
        let (before, after) = (
            &before[..before.len() - common],
            &after[..after.len() - common],
        );
        for at in 0..before.len().max(after.len()) {
            let path = format!("{path}[{at}]");
            match (before.get(at), after.get(at)) {
                (Some(from), Some(to)) => self.table(section.name, &format!("{path}."), from, to),
                (from, to) => {
                    let [from, to] =
                        [from, to].map(|it| it.map(|it| without_defaults(section, it)));
                    self.add(path, from.as_ref(), to.as_ref(), false);
                }
            }
        }
    }

    /// Compares the uplinks by their names.
    fn uplinks(&mut self, before: &[&Table], after: &[&Table]) {
        let is_influx = |it: &Table| it.get("format").and_then(Value::as_str) == Some("influx");
        let mut unpaired: Vec<_> = before.iter().enumerate().collect();
        for (at, to) in after.iter().enumerate() {
            let is_same_uplink = |from: &Table| {
                let is_alike = |key: &&str| from.contains_key(*key) == to.contains_key(*key);
                from.get("name") == to.get("name") && schema::server_keys().iter().all(is_alike)
            };
            let path = format!("{UPLINK}[{at}]");
            self.is_influx = is_influx(to);
            let Some(found) = unpaired.iter().position(|(_, from)| is_same_uplink(from)) else {
                self.add(path, None, Some(&name_and_server(to)), false);
                continue;
            };
            self.is_influx &= is_influx(unpaired[found].1);
            self.schema = schema::of_uplink(|key| to.contains_key(key)).unwrap_or_default();
            self.table(UPLINK, &format!("{path}."), unpaired.remove(found).1, to);
        }
        for (at, from) in unpaired {
            self.is_influx = is_influx(from);
            let from = name_and_server(from);
            self.add(format!("{UPLINK}[{at}]"), Some(&from), None, false);
        }
    }

    fn add(&mut self, key: String, from: Option<&Value>, to: Option<&Value>, needs_restart: bool) {
        let [from, to] = [from, to].map(|it| serde_json::to_value(it).unwrap_or_default());
        let [from, to] = [from, to].map(|it| without_secret(&key, it, self.is_influx));
        self.found.push(KeyChange {
            key,
            from,
            to,
            needs_restart,
        });
    }
}

/// Redacts the parts of an HTTP uplink's URL that can contain a secret: the query, and the path of
/// a webhook.
fn without_secret(key: &str, mut value: serde_json::Value, is_influx: bool) -> serde_json::Value {
    let url = match key.starts_with(UPLINK) {
        true if key.ends_with(".http") => Some(&mut value),
        true => value.get_mut("http"),
        false => None,
    };
    if let Some(serde_json::Value::String(url)) = url {
        if !is_influx {
            *url = without_webhook_path(url);
        } else if let Some(at) = url.find('?') {
            url.replace_range(at + 1.., "[left out]");
        }
    }
    value
}

fn items<'t>(table: &'t Table, name: &str) -> Vec<&'t Table> {
    let items = table.get(name).and_then(Value::as_array).into_iter();
    items.flatten().filter_map(Value::as_table).collect()
}

/// Whether two values mean the same, as `"1KiB"` and `1024` do.
fn is_same(kind: Kind, one: Option<&Value>, other: Option<&Value>) -> bool {
    let is_size = matches!(kind, Kind::Bytes(..) | Kind::BytesAuto(..));
    let number = |value: Option<&Value>| match value? {
        Value::String(text) if is_size => parse_bytes(text).map(|bytes| bytes as f64),
        Value::Integer(integer) => Some(*integer as f64),
        other => other.as_float(),
    };
    one == other || number(one).is_some_and(|one| Some(one) == number(other))
}

/// Returns a copy of a table without the keys that have their default values. A rule always names
/// its input.
fn without_defaults(section: &Section, table: &Table) -> Value {
    let (mut defaults, mut table) = (Table::new(), table.clone());
    section.fill(&mut defaults);
    table.retain(|key, value| key == "from" || defaults.get(key) != Some(value));
    table.into()
}

fn name_and_server(uplink: &Table) -> Value {
    let mut uplink = uplink.clone();
    uplink.retain(|key, _| key == "name" || schema::server_keys().contains(&key));
    uplink.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::ServeArgs;
    use crate::config::Source;

    fn config(text: &str) -> Config {
        Config::from_text(text, &Source::BuiltIn, &ServeArgs::default()).unwrap()
    }

    fn changed(before: &str, after: &str) -> Vec<String> {
        let changes = config(after).changes_since(&config(before)).into_iter();
        let shown = |it: KeyChange| format!("{} {} {}", it.key, it.from, it.to);
        changes.map(shown).collect()
    }

    #[test]
    fn a_table_that_is_put_into_a_list_is_one_change() {
        let [a, b, c] = ["a", "b", "c"].map(|it| format!("[[route]]\nfilter = '{it}'\n"));
        let (short, long) = (format!("{a}{c}"), format!("{a}{b}{c}"));
        assert_eq!(changed(&short, &long), [r#"route[1] null {"filter":"b"}"#]);
        assert_eq!(changed(&long, &short), [r#"route[1] {"filter":"b"} null"#]);
    }

    #[test]
    fn uplinks_are_compared_by_name_and_sizes_by_value() {
        let uplink = |name, more| format!("[[uplink]]\nname = '{name}'\nkafka = 'k:1'\n{more}\n");
        let before = uplink("a", "") + &uplink("b", "[storage]\ncache_bytes = 4194304");
        let after = uplink("b", "tls.enabled = true");
        let found = changed(&before, &after);
        assert_eq!(found[0], "uplink[0].tls.enabled false true");
        assert!(
            found[1].starts_with("uplink[0] {") && found.len() == 2,
            "{found:?}"
        );
    }

    #[test]
    fn a_reload_checks_the_new_keys_against_those_that_wait_for_a_restart() {
        let running = config("");
        let fresh = config("[storage]\nslice_bytes = '1MiB'\nbytes_max = '1GiB'");
        let storage = fresh.applied_to(&running).unwrap().storage;
        assert_eq!(
            (storage.slice_bytes, storage.bytes_max),
            (16 << 20, Some(1 << 30))
        );
        let fresh = config("[storage]\nslice_bytes = '1MiB'\nbytes_max = '8MiB'");
        let refused = fresh.applied_to(&running).unwrap_err();
        assert_eq!(refused.problems[0].key, "storage.bytes_max");
    }
}
