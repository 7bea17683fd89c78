//! A configuration on trial, as the file `trial.json` in the data folder records it.
//!
//! The record is durable before the gateway switches, so a start after a power cut goes back, too.
//! It stays when the trial has gone back, because the configuration file still has the settings
//! that failed, and neither a restart nor the SIGHUP of logrotate may apply them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use edge_site::{Refused, Site, TopicError};
use host::failure::{Exit, Failure};
use routes::Routes;
use serde::{Deserialize, Serialize};

use crate::config::{Cause, Config, Rejection, Source, Texts};

const FILE: &str = "trial.json";

/// The record of a trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Trial {
    /// It has gone back.
    pub is_over: bool,
    /// The text of the file on trial.
    pub tried: String,
    /// The configuration that ran before.
    pub before: Texts,
    pub undo: Undo,
}

/// The traces of a trial in the log, which the earlier configuration would not remove.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Undo {
    /// The settings of topics before routes changed them.
    topics: BTreeMap<String, BTreeMap<String, String>>,
    /// The uplinks that were added. The log would go on keeping messages for them.
    uplinks: Vec<String>,
}

impl Trial {
    /// The record in a data folder, if there is one.
    pub fn read(data: &Path) -> Option<Trial> {
        serde_json::from_slice(&fs::read(data.join(FILE)).ok()?).ok()
    }

    /// Stores it durably.
    pub fn write(&self, data: &Path) -> Result<(), Failure> {
        let bytes = serde_json::to_vec(self).map_err(io::Error::from);
        let written = bytes.and_then(|bytes| write_durably(data, FILE, &bytes));
        written.map_err(|error| cannot("written", data, &error))
    }

    /// Removes the record durably, if there is one.
    pub fn remove(data: &Path) -> Result<(), Failure> {
        let removed = match fs::remove_file(data.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            removed => removed.and_then(|()| File::open(data)?.sync_all()),
        };
        removed.map_err(|error| cannot("removed", data, &error))
    }
}

/// Replaces a file in the data folder, so that a power cut leaves the old one or the new one.
pub fn write_durably(data: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    door::replace_file(&data.join(name), bytes, File::sync_all)?;
    File::open(data)?.sync_all()
}

fn cannot(what: &str, data: &Path, error: &io::Error) -> Failure {
    let file = data.join(FILE);
    Failure::io(format!("{} cannot be {what}: {error}", file.display()))
        .fix("a trial needs a data folder that takes writes; see edge-broker status")
}

/// The reason why a file whose trial went back does not run.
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
    /// Notes what a configuration is about to change in the log. Earlier notes stay.
    pub async fn note(&mut self, config: &Config, site: &Site) {
        let routes = Routes::compile("", &config.bridge.routes).ok();
        for topic in site.topics().iter() {
            let given = routes.iter().flat_map(|it| it.values_of(&topic.name));
            let has = topic.config.to_map();
            for (setting, value) in given {
                if let Some(old) = has.get(setting.as_str()).filter(|old| **old != value) {
                    let settings = self.topics.entry(topic.name.to_string()).or_default();
                    settings.entry(setting).or_insert_with(|| old.clone());
                }
            }
        }
        site.status().await;
        let known = [site.cursors(), site.cursors_of(edge_site::CursorKind::Rule)].concat();
        let names = config.uplinks.iter().map(|it| it.name().to_owned());
        let names = names.chain(config.rules.iter().map(|it| it.cursor().name));
        let is_new = |name: &String| known.iter().all(|it| it.name != *name);
        self.uplinks.extend(names.filter(is_new));
    }

    /// Removes the traces. It waits for a leader.
    pub async fn run(self, site: Site) {
        for (name, settings) in &self.topics {
            let mut altered = site.alter_topic(name, None, settings).await;
            while matches!(altered, Err(TopicError::Refused(Refused::NoLeader))) {
                altered = site.alter_topic(name, None, settings).await;
            }
            if let Err(error) = altered {
                log::warn!("topic {name} keeps the settings of the trial: {error}");
            }
        }
        for name in &self.uplinks {
            // One that stays in the log raises an alarm, which says what to do.
            let _ = site.forget_cursor(name).await;
        }
    }
}
