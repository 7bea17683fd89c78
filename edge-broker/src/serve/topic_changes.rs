//! Decides how the settings of existing topics change when the configuration changes. This module
//! does no I/O.
//!
//! Topic settings are stored in the log, so they outlive the keys that set them. The MQTT door
//! applies a route's settings to the topic that the route names explicitly. All other cases are
//! decided here.

use std::collections::BTreeMap;

use edge_site::{SiteConfig, TOPIC_SETTINGS, Topic, TopicConfig, TopicSetting, TopicTable};
use routes::Routes;

use crate::config::Config;

/// The maximum number of notes on individual settings. Further ones are only counted.
const NOTES_MAX: usize = 20;

pub const FORWARD: &str = "edge.forward";

/// New values for a topic's settings. `None` resets a setting to its default.
pub type Settings = BTreeMap<String, Option<String>>;

/// The part of a configuration that gives topics their settings.
pub struct TopicPolicy {
    routes: Routes,
    /// The topics that rules write to.
    outputs: Vec<String>,
    defaults: TopicConfig,
    pub partitions: u32,
}

/// The effects of changed routes on existing topics.
#[derive(Default)]
pub struct TopicChanges {
    /// The topics and settings to reset to their defaults, because the key was removed from a
    /// route.
    pub resets: Vec<(String, &'static str)>,
    /// The topics that are not forwarded any more, because a route with a placeholder leads to
    /// them and has got `forward = false`.
    pub local: Vec<String>,
    /// A message for each change, and for each setting that keeps its value although the file
    /// changed.
    pub notes: Vec<String>,
}

impl TopicPolicy {
    /// Extracts the policy. Returns `None` if the routes are invalid, which cannot happen for a
    /// validated configuration.
    pub fn of(config: &Config, site_name: &str) -> Option<TopicPolicy> {
        let site = SiteConfig::of(&config.storage, &config.topics, &config.memory);
        Some(TopicPolicy {
            routes: Routes::compile(site_name, &config.routes).ok()?,
            outputs: config.rules.iter().map(|it| it.to.clone()).collect(),
            defaults: site.topic_defaults,
            partitions: site.partitions_default,
        })
    }

    /// Returns the settings that routes give a topic, or `None` if no route leads to it.
    fn route_settings(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        match self.routes.settings_of(topic) {
            Some(_) => Some(self.routes.values_of(topic)),
            None => self.routes.initial_settings(topic),
        }
    }

    /// Whether a route with a placeholder keeps a topic local. A rule's output only happens to have
    /// a name that fits.
    fn keeps_local(&self, topic: &str) -> bool {
        self.routes.has_local_template(topic) && self.outputs.iter().all(|it| it != topic)
    }

    /// Determines how the changes since `old` affect the existing topics.
    ///
    /// A topic that no longer has a route keeps its settings, because deleting a route could
    /// otherwise start forwarding local messages. A topic that only matches a route's name template
    /// also keeps them, because anybody may have created it, but it follows `forward = false`.
    pub fn changes_since(
        &self,
        old: &TopicPolicy,
        topics: &TopicTable,
        may_reset: bool,
    ) -> TopicChanges {
        let mut changes = TopicChanges::default();
        let named = self.routes.fixed_topics();
        for topic in topics.iter().filter(|topic| !topic.is_internal()) {
            let name = &*topic.name;
            let [before, now] = [old, self].map(|it| it.route_settings(name).unwrap_or_default());
            let is_changed = |it: &&TopicSetting| before.get(it.name) != now.get(it.name);
            for setting in TOPIC_SETTINGS.iter().filter(is_changed) {
                let key = setting.name;
                let current = topic.config.get(setting);
                let default = || after_reset(topic, setting, &self.defaults);
                let wanted = now.get(key).cloned().unwrap_or_else(default);
                if current == wanted || self.routes.setting(name, key).is_some() {
                    continue;
                }
                if key == FORWARD && self.keeps_local(name) {
                    changes.local.push(name.to_owned());
                    let note = format!("topic {name} is not forwarded any more, as its route says");
                    changes.notes.push(note);
                    continue;
                }
                let set_by_route = old
                    .routes
                    .setting(name, key)
                    .is_some_and(|it| it.value == current);
                changes
                    .notes
                    .push(if may_reset && set_by_route && named.contains(name) {
                        changes.resets.push((name.to_owned(), key));
                        format!("topic {name} goes back to {key}={wanted}, as no route sets it now")
                    } else {
                        let command = format!("edge-broker topic set {name} {key}={wanted}");
                        format!("topic {name} keeps {key}={current}; to change that: {command}")
                    });
            }
        }
        if let more @ 1.. = changes.notes.len().saturating_sub(NOTES_MAX) {
            changes.notes.truncate(NOTES_MAX);
            changes
                .notes
                .push(format!("and {more} more; see edge-broker topic list"));
        }
        if self.defaults != old.defaults || self.partitions != old.partitions {
            let note = "[topics] counts for new topics; edge-broker topic set changes the others";
            changes.notes.push(note.to_owned());
        }
        changes
    }

    /// Returns the changes that give a topic created under `tried` the settings that this policy
    /// would have given it.
    pub fn rollback_settings(&self, topic: &Topic, tried: &TopicPolicy) -> Settings {
        let on_trial = tried.route_settings(&topic.name).unwrap_or_default();
        let own = self.route_settings(&topic.name);
        let wanted = self.created_with(own.as_ref().unwrap_or(&on_trial));
        let created = tried.created_with(&on_trial);
        let mut settings = Settings::new();
        for setting in TOPIC_SETTINGS {
            let name = setting.name;
            let [current, on_trial, own] =
                [&topic.config, &created, &wanted].map(|it| (it.get(setting), it.is_given(name)));
            if current == on_trial && current != own {
                settings.insert(name.to_owned(), wanted.given.get(name).cloned());
            }
        }
        settings
    }

    fn created_with(&self, settings: &BTreeMap<String, String>) -> TopicConfig {
        let mut config = self.defaults.clone();
        // The routes' values were validated when the file was loaded.
        let _ = config.set_all(settings);
        config
    }
}

/// Returns the value that a topic's setting would have after a reset to its default.
pub fn after_reset(topic: &Topic, setting: &TopicSetting, defaults: &TopicConfig) -> String {
    let mut config = topic.config.clone();
    // A default is always a valid value.
    let _ = config.reset(setting.name, defaults);
    config.get(setting)
}
