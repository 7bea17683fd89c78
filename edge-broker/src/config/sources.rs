//! Tracks where each value comes from: a default, a line of the file, an environment variable or a
//! flag. This module does no I/O.

use std::collections::BTreeMap;

use admin::api::{Setting, SettingSource};

use super::render::{roots, tables};
use super::schema::{Section, holds};
use super::{Config, Problem};

/// The keys that a variable or a flag has set, by their paths, such as `route[0].filter`.
pub type Overrides = BTreeMap<String, SettingSource>;

impl Config {
    /// Every key with its value and its source, in the order of the file.
    pub fn settings(&self) -> Vec<Setting> {
        let mut settings = Vec::new();
        for (schema, position, root) in roots(&self.values) {
            for parts in schema.chunk_by(|a, b| a.name == b.name) {
                for (path, table) in tables(&root, parts[0].name, position) {
                    settings.extend(parts.iter().flat_map(Section::keys).map(|key| {
                        let path = format!("{path}.{}", key.name);
                        let value = serde_json::to_value(table.get(key.name)).unwrap_or_default();
                        let source = self.source_of(&path);
                        Setting::new(path, value, source)
                    }));
                }
            }
        }
        Setting::classify(&mut settings, holds);
        settings
    }

    pub(super) fn source_of(&self, path: &str) -> SettingSource {
        match (self.overrides.get(path), self.lines.get(path)) {
            (Some(source), _) => source.clone(),
            (None, Some(&line)) => SettingSource::File {
                file: self.source.to_string(),
                line,
            },
            (None, None) => SettingSource::Default,
        }
    }
}

/// Adds to a problem the environment variables that may have caused it: those that set a key in the
/// same table, or the conflicting key.
pub fn name_variables(problem: &mut Problem, overrides: &Overrides) {
    let table_of = |path| str::rsplit_once(path, '.').map_or(path, |it| it.0);
    let key = problem.key.clone();
    for (path, source) in overrides {
        let SettingSource::Variable { variable } = source else {
            continue;
        };
        let is_near = [table_of(&key), &key].contains(&table_of(path));
        if *path == key {
            problem.place.clone_from(variable);
        } else if is_near || problem.conflicts_with.as_ref() == Some(path) {
            problem.message += &format!(" ({path} is from {variable})");
        }
    }
}
