//! The keys of a file that give existing topics their settings. This module does no I/O.

use std::sync::Arc;

use edge_site::{FORWARD_DEFAULT, TopicTable};
use kafka_door::ForwardRules;
use routes::{RouteConfig, Routes};
use serde::{Deserialize, Serialize};

use crate::config::Config;

/// The routes, `central.include` and `central.exclude`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct TopicKeys {
    routes: Vec<RouteConfig>,
    include: Vec<String>,
    exclude: Vec<String>,
}

impl TopicKeys {
    pub fn of(config: &Config) -> TopicKeys {
        TopicKeys {
            routes: config.routes.clone(),
            include: config.central.include.clone(),
            exclude: config.central.exclude.clone(),
        }
    }

    /// Encodes the keys as JSON. A route is read as from a file, which has no `null`, so its unset
    /// keys are left out.
    pub fn to_json(&self) -> String {
        let mut json = serde_json::json!(self);
        let routes = json["routes"].as_array_mut().into_iter().flatten();
        for route in routes.filter_map(|route| route.as_object_mut()) {
            route.retain(|_, value| !value.is_null());
        }
        json.to_string()
    }

    /// Returns the keys in the forms that the doors apply, or `None` if the routes are invalid.
    pub fn compile(&self, site_name: &str) -> Option<(Arc<Routes>, ForwardRules)> {
        let routes = Arc::new(Routes::compile(site_name, &self.routes).ok()?);
        let rules = ForwardRules::new(&self.include, &self.exclude, &routes);
        Some((routes, rules))
    }

    /// Names the topics that lack a setting which has changed since `old`.
    pub fn unapplied_since(
        &self,
        old: &TopicKeys,
        site_name: &str,
        topics: &TopicTable,
    ) -> Vec<String> {
        let mut names = Vec::new();
        let [Some(old), Some(new)] = [old, self].map(|keys| keys.compile(site_name)) else {
            return names;
        };
        for topic in topics.iter() {
            let mut current = topic.config.to_map();
            // The patterns apply only to the topics of Kafka clients, which have this setting.
            let default = topic.config.given.get(FORWARD_DEFAULT);
            current.extend(default.map(|value| (FORWARD_DEFAULT, value.clone())));
            let [before, wanted] = [&old, &new].map(|(routes, rules)| {
                let mut settings = routes.values_of(&topic.name);
                if default.is_some() {
                    settings.extend(
                        rules
                            .settings_for(&topic.name)
                            .remove_entry(FORWARD_DEFAULT),
                    );
                }
                settings
            });
            let is_unapplied = wanted.iter().any(|(key, value)| {
                before.get(key) != Some(value) && current.get(key.as_str()) != Some(value)
            });
            if is_unapplied {
                names.push(topic.name.to_string());
            }
        }
        names
    }
}
