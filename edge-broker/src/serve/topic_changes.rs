//! Decides what becomes of the settings of existing topics when the file changes. Pure.
//!
//! Those settings are stored in the log, so they outlive the keys that gave them. The MQTT door
//! sets what a route says of a topic that it names. Everything else is decided here.

use std::collections::BTreeMap;

use edge_site::{SiteConfig, TOPIC_SETTINGS, Topic, TopicConfig, TopicSetting, TopicTable};
use routes::Routes;

use crate::config::Config;

/// This many settings are named, and the others only counted.
const NOTES_MAX: usize = 20;

/// New values of a topic's settings. One without a value goes back to its default.
pub type Settings = BTreeMap<String, Option<String>>;

/// The part of a configuration that gives topics their settings.
pub struct TopicPolicy {
    routes: Routes,
    defaults: TopicConfig,
    pub partitions: u32,
}

/// The consequences of other routes.
#[derive(Default)]
pub struct TopicChanges {
    /// The topics and settings that go back to their defaults, because a route lost the key.
    pub resets: Vec<(String, &'static str)>,
    /// A sentence for each of those, and for each setting that stays although the file changed.
    pub notes: Vec<String>,
}

impl TopicPolicy {
    /// None if the routes are wrong, which those of a checked file are not.
    pub fn of(config: &Config, site_name: &str) -> Option<TopicPolicy> {
        let site = SiteConfig::of(&config.storage, &config.topics, &config.memory);
        Some(TopicPolicy {
            routes: Routes::compile(site_name, &config.bridge.routes).ok()?,
            defaults: site.topic_defaults,
            partitions: site.partitions_default,
        })
    }

    /// The settings that routes give a topic; none if no route leads to it.
    fn of_routes(&self, topic: &str) -> Option<BTreeMap<String, String>> {
        match self.routes.settings_of(topic) {
            Some(_) => Some(self.routes.values_of(topic)),
            None => self.routes.initial_settings(topic),
        }
    }

    /// Compares the topics with what has changed since `old`.
    ///
    /// A topic without a route keeps its settings, or deleting a route would send its local
    /// messages away. So does one that only fits a template, since anybody may have created it.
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
            let [before, now] = [old, self].map(|it| it.of_routes(name).unwrap_or_default());
            let is_changed = |it: &&TopicSetting| before.get(it.name) != now.get(it.name);
            for setting in TOPIC_SETTINGS.iter().filter(is_changed) {
                let key = setting.name;
                let has = topic.config.get(setting);
                let default = || after_reset(topic, setting, &self.defaults);
                let wanted = now.get(key).cloned().unwrap_or_else(default);
                if has == wanted || self.routes.setting(name, key).is_some() {
                    continue;
                }
                let is_of_route = old
                    .routes
                    .setting(name, key)
                    .is_some_and(|it| it.value == has);
                changes
                    .notes
                    .push(if may_reset && is_of_route && named.contains(name) {
                        changes.resets.push((name.to_owned(), key));
                        format!("topic {name} goes back to {key}={wanted}, as no route sets it now")
                    } else {
                        let command = format!("edge-broker topic set {name} {key}={wanted}");
                        format!("topic {name} keeps {key}={has}; to change that: {command}")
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

    /// The changes that make a topic which `tried` has created into one of this configuration.
    pub fn take_over(&self, topic: &Topic, tried: &TopicPolicy) -> Settings {
        let of_trial = tried.of_routes(&topic.name).unwrap_or_default();
        let own = self.of_routes(&topic.name);
        let wanted = self.created_with(own.as_ref().unwrap_or(&of_trial));
        let created = tried.created_with(&of_trial);
        let mut settings = Settings::new();
        for setting in TOPIC_SETTINGS {
            let name = setting.name;
            let [has, of_trial, own] =
                [&topic.config, &created, &wanted].map(|it| (it.get(setting), it.is_given(name)));
            if has == of_trial && has != own {
                settings.insert(name.to_owned(), wanted.given.get(name).cloned());
            }
        }
        settings
    }

    fn created_with(&self, settings: &BTreeMap<String, String>) -> TopicConfig {
        let mut config = self.defaults.clone();
        // The values of routes were checked with their file.
        let _ = config.set_all(settings);
        config
    }
}

/// The value that a setting of a topic has while nobody sets it.
pub fn after_reset(topic: &Topic, setting: &TopicSetting, defaults: &TopicConfig) -> String {
    let mut config = topic.config.clone();
    // A default is always a valid value.
    let _ = config.reset(setting.name, defaults);
    config.get(setting)
}
