//! Records a configuration trial (`reload --try`) in `trial.json` in the data folder, so that it
//! can be rolled back.
//!
//! The record is durable before the gateway switches, so a start after a power cut also rolls back.
//! It remains after the rollback, because the configuration file still has the failed settings, and
//! neither a restart nor logrotate's SIGHUP may apply them.
//!
//! A further reload becomes part of the trial. A rollback restores the topic settings that routes
//! changed, forgets the uplinks that were added, and sends the messages that an uplink skipped. A
//! topic created during the trial gets the settings of the earlier file, except for those set by
//! hand. It keeps its partition count, and also its route's settings if the earlier file has no
//! route for it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use admin::App;
use edge_site::{Site, TOPIC_SETTINGS};
use host::failure::{Exit, Failure};
use routes::Routes;
use serde::{Deserialize, Serialize};

use super::topic_changes::{FORWARD, Settings, TopicPolicy, after_reset};
use super::{agreement, topics};
use crate::cli::ServeArgs;
use crate::config::{Cause, Config, Rejection, Source, Texts};

const FILE: &str = "trial.json";

/// The maximum number of file versions recorded for one trial. The oldest are dropped.
const FILES_MAX: usize = 16;

/// The record of a trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    /// Whether the trial has been rolled back.
    pub is_over: bool,
    /// The text of the file on trial.
    pub tried: String,
    /// The configuration that ran before.
    pub before: Texts,
    pub undo: Undo,
}

/// A trial's changes to the log, which restoring the earlier configuration would not revert.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Undo {
    /// The settings of topics before routes changed them.
    topics: BTreeMap<String, Settings>,
    /// The sorted names of the topics that existed when the trial began.
    #[serde(default)]
    older_topics: Vec<String>,
    /// The texts of the files on trial, newest first. Topics created during the trial got their
    /// settings from these.
    #[serde(default)]
    files: Vec<String>,
    /// The uplinks and rules that the trial added. Unless they are forgotten, the log retains
    /// messages for them.
    uplinks: Vec<String>,
}

impl Trial {
    /// The record in a data folder, if there is one.
    pub fn read(data: &Path) -> Option<Trial> {
        serde_json::from_slice(&fs::read(data.join(FILE)).ok()?).ok()
    }

    /// Stores the trial durably.
    pub fn write(&self, data: &Path) -> Result<(), Failure> {
        let bytes = serde_json::to_vec(self).map_err(io::Error::from);
        let written =
            bytes.and_then(|bytes| durable::replace(&data.join(FILE), &bytes, |_| Ok(())));
        written.map_err(|error| io_failure("written", data, &error))
    }

    /// Removes the record durably, if there is one.
    pub fn remove(data: &Path) -> Result<(), Failure> {
        let removed = match fs::remove_file(data.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            removed => removed.and_then(|()| durable::sync(data)),
        };
        removed.map_err(|error| io_failure("removed", data, &error))
    }
}

fn io_failure(what: &str, data: &Path, error: &io::Error) -> Failure {
    let file = data.join(FILE);
    Failure::io(format!("{} cannot be {what}: {error}", file.display()))
        .fix("a trial needs a data folder that takes writes; see edge-broker status")
}

/// Returns the rejection for a file whose trial was rolled back.
pub fn not_kept(source: &Source) -> Rejection {
    let text = format!("{source} was on trial, and was not kept");
    let again = "edge-broker reload --try 5m, and then edge-broker reload --keep";
    let fix = format!("change the file, or try it again: {again}");
    Rejection {
        failure: Failure::new(Exit::CONFIG, text).fix(fix),
        cause: Cause::NotKept,
    }
}

impl Undo {
    /// Records what `config` is about to change in the log, without overwriting values recorded
    /// earlier.
    pub async fn note(&mut self, config: &Config, site: &Site) {
        if self.files.is_empty() {
            self.older_topics = site.topics().iter().map(|it| it.name.to_string()).collect();
        }
        self.files.retain(|text| *text != config.texts.file);
        self.files.insert(0, config.texts.file.clone());
        self.files.truncate(FILES_MAX);
        if let Ok(routes) = Routes::compile("", &config.routes) {
            self.note_settings(&routes, site);
        }
        // The site knows its cursors only as of its last status, so this renews them.
        site.status().await;
        let known = [site.cursors(), site.cursors_of(edge_site::CursorKind::Rule)].concat();
        let names = config.uplinks.iter().map(|it| it.name().to_owned());
        let names = names.chain(config.rules.iter().map(|it| it.cursor().name));
        let is_new = |name: &String| known.iter().all(|it| it.name != *name);
        self.uplinks.extend(names.filter(is_new));
    }

    /// Records the current topic settings that `routes` will override. One that was not set
    /// explicitly is recorded as `None`, so that a rollback resets it to its default.
    fn note_settings(&mut self, routes: &Routes, site: &Site) {
        let config = site.current_config();
        for topic in site.topics().iter() {
            let set_by_route = |name| {
                routes.setting(&topic.name, name).is_some()
                    || name == FORWARD && routes.has_local_template(&topic.name)
            };
            for setting in TOPIC_SETTINGS.iter().filter(|it| set_by_route(it.name)) {
                let current = topic.config.get(setting);
                let is_set = topic.config.is_given(setting.name)
                    || current != after_reset(topic, setting, &config.topic_defaults);
                let settings = self.topics.entry(topic.name.to_string()).or_default();
                settings
                    .entry(setting.name.to_owned())
                    .or_insert(is_set.then_some(current));
            }
        }
    }

    /// The configurations that were on trial, the newest first.
    pub fn tried(&self, source: &Source, args: &ServeArgs) -> Vec<Config> {
        let config = |text: &String| Config::from_text(text, source, args).ok();
        self.files.iter().filter_map(config).collect()
    }

    /// Gives the topics created under `tried` the settings of `before`.
    async fn roll_back_new_topics(&self, app: &App, before: &Config, tried: &Config) {
        let policies = [before, tried].map(|config| TopicPolicy::of(config, &app.site.name()));
        let [Some(before), Some(tried)] = policies else {
            return;
        };
        for topic in app.site.topics().iter() {
            let name = topic.name.to_string();
            if topic.is_internal() || self.older_topics.binary_search(&name).is_ok() {
                continue;
            }
            topics::configure(app, &name, before.rollback_settings(topic, &tried)).await;
            let count = topic.partitions;
            if count == tried.partitions && count != before.partitions {
                log::warn!("topic {name} keeps the number of partitions of the trial: {count}");
            }
        }
    }

    /// Reverts the trial's changes, and logs a warning for those that remain. Waits for a leader.
    pub async fn run(self, app: Arc<App>, before: Arc<Config>, tried: Vec<Config>) {
        let site = &app.site;
        for (name, settings) in &self.topics {
            topics::configure(&app, name, settings.clone()).await;
        }
        for config in &tried {
            agreement::undo(&app, config).await;
            self.roll_back_new_topics(&app, &before, config).await;
        }
        if let Some(last) = tried.first() {
            let changes = topics::changes(site, last, &before, false);
            changes.notes.iter().for_each(|note| log::warn!("{note}"));
            topics::keep_local(app.clone(), changes.local).await;
        }
        for name in &self.uplinks {
            // A cursor that cannot be removed raises an alarm, which explains what to do.
            let _ = site.forget_cursor(name).await;
        }
    }
}
