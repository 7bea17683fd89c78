//! Changes the settings of topics for a reload or the end of a trial, once the site has a leader.

use std::sync::Arc;

use admin::App;
use edge_site::{Refused, Site, TopicError};

use super::topic_changes::{FORWARD, Settings, TopicChanges, TopicPolicy};
use crate::config::Config;

/// Returns the effects that switching from `old` to `new` has on the site's current topics.
pub fn changes(site: &Site, old: &Config, new: &Config, may_reset: bool) -> TopicChanges {
    match [old, new].map(|config| TopicPolicy::of(config, &site.name())) {
        [Some(old), Some(new)] => new.changes_since(&old, &site.topics(), may_reset),
        _ => TopicChanges::default(),
    }
}

/// Resets topic settings to their defaults.
pub async fn reset(app: Arc<App>, resets: Vec<(String, &'static str)>) {
    for (topic, setting) in resets {
        configure(&app, &topic, [(setting.to_owned(), None)].into()).await;
    }
}

/// Stops the forwarding of topics.
pub async fn keep_local(app: Arc<App>, topics: Vec<String>) {
    for topic in topics {
        let settings = [(FORWARD.to_owned(), Some("false".to_owned()))];
        configure(&app, &topic, settings.into()).await;
    }
}

/// Changes a topic's settings, retrying until there is a leader. Settings that a route controls are
/// skipped. That is checked on each attempt, because a reload may add a route in the meantime.
pub async fn configure(app: &App, topic: &str, mut settings: Settings) {
    loop {
        settings.retain(|setting, _| app.broker.route_setting(topic, setting).is_none());
        if settings.is_empty() {
            return;
        }
        match app.site.configure_topic(topic, settings.clone()).await {
            Ok(_) => return,
            Err(TopicError::Refused(Refused::NoLeader)) => {}
            Err(error) => return log::warn!("topic {topic} keeps its earlier settings: {error}"),
        }
    }
}
