//! Tells an edited file from a stale one, across the restart of a gateway in a site.
//!
//! Both differ from the site's topics. So a member stores the keys whose changes the topics have
//! last followed. A stale file still has those keys, and an edited one has others. An edit raises
//! `config.unapplied` until a reload or the agreement of all files applies it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use admin::report::Alarm;
use alarm_codes::AlarmCode;
use base::{background, lock};
use edge_site::Site;

use super::topic_keys::TopicKeys;

const FILE: &str = "site/topic-keys.json";

/// The maximum number of topics that a message names. Further ones are only counted.
const NAMES_MAX: usize = 5;

/// The edits of this gateway's file that the site's topics have not followed yet.
pub struct Edits {
    file: PathBuf,
    /// The stored keys. A gateway that has never been in a site has none.
    applied: Mutex<Option<TopicKeys>>,
    /// The topics that wait for the operator to reload.
    waiting: Mutex<Vec<String>>,
}

impl Edits {
    /// Reads the stored keys. Without them the file counts as unedited, which changes no topic.
    pub fn read(data: &Path) -> Edits {
        let file = data.join(FILE);
        let bytes = fs::read(&file).unwrap_or_default();
        Edits {
            applied: Mutex::new(serde_json::from_slice(&bytes).ok()),
            waiting: Mutex::default(),
            file,
        }
    }

    /// The keys whose changes the topics have last followed.
    pub fn applied(&self) -> Option<TopicKeys> {
        lock(&self.applied).clone()
    }

    /// Names the topics that have not followed the edits which led to `keys`.
    pub fn unapplied(&self, site: &Site, keys: &TopicKeys) -> Vec<String> {
        match self.applied() {
            Some(old) if old != *keys => keys.unapplied_since(&old, &site.name(), &site.topics()),
            _ => Vec::new(),
        }
    }

    /// Stores the keys, which the topics have followed.
    pub async fn set_applied(&self, keys: TopicKeys) {
        let before = lock(&self.applied).replace(keys.clone());
        if before.as_ref() == Some(&keys) {
            return;
        }
        let file = self.file.clone();
        let write = move || durable::replace(&file, keys.to_json().as_bytes(), |_| Ok(()));
        if let Err(error) = background::unblock(write).await {
            log::warn!("{} cannot be written: {error}", self.file.display());
        }
    }

    /// Raises the alarm for these topics, or clears it if there are none.
    pub fn set_waiting(&self, topics: Vec<String>) {
        *lock(&self.waiting) = topics;
    }

    /// Whether the alarm is raised.
    pub fn is_waiting(&self) -> bool {
        !lock(&self.waiting).is_empty()
    }

    pub fn alarm(&self, now_ms: i64) -> Option<Alarm> {
        let topics = list(&lock(&self.waiting))?;
        let message = format!(
            "an edit of the routes, central.include or central.exclude waits, because a restart \
             changes no topic of a site; it concerns {topics}"
        );
        let fix = "to apply it to the whole site: edge-broker reload";
        Some(Alarm::new(AlarmCode::ConfigUnapplied, now_ms, message, fix))
    }

    /// The note of a reload to `keys`, if that applies an edit which has been waiting.
    pub fn reload_note(&self, site: &Site, keys: &TopicKeys) -> Option<String> {
        let mut topics = self.unapplied(site, keys);
        topics.retain(|topic| lock(&self.waiting).contains(topic));
        let topics = list(&topics)?;
        Some(format!(
            "the reload applies the edit from before the restart to {topics}"
        ))
    }
}

fn list(topics: &[String]) -> Option<String> {
    let (named, more) = topics.split_at(topics.len().min(NAMES_MAX));
    let names = named.join(", ");
    match topics.len() {
        0 => None,
        1 => Some(format!("the topic {names}")),
        2..=NAMES_MAX => Some(format!("the topics {names}")),
        _ => Some(format!("the topics {names} and {} more", more.len())),
    }
}
