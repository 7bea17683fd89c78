//! Collects the topic settings that routes specify. Such a setting belongs to the topic, not to the
//! route.
//!
//! If no route specifies a setting, the topic keeps its own. A setting in a configured route is
//! applied at every start, and `topic set` refuses to change it. The built-in route has no
//! settings. If a route's topic is a template, the topics that it creates get the setting.

use std::collections::{BTreeMap, HashMap};

use edge_site::{AckLevel, TopicConfig};

use crate::config::{RouteConfig, RouteError};

/// A setting of a topic that a route of the configuration decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteSetting {
    /// The key in the file: `route[0].forward`.
    pub key: String,
    /// The filter of that route.
    pub filter: String,
    /// The value in the file.
    pub value: String,
}

/// The settings that routes give to one topic, keyed by name, such as `edge.forward`.
pub(crate) type TopicSettings = BTreeMap<&'static str, RouteSetting>;

/// Collects the routes' settings by topic. Fails if two routes contradict each other.
pub(super) fn gather(
    configs: &[RouteConfig],
) -> Result<HashMap<String, TopicSettings>, RouteError> {
    let mut topics: HashMap<String, TopicSettings> = HashMap::new();
    for (at, config) in configs.iter().enumerate() {
        let topic = topics.entry(config.topic.clone()).or_default();
        for (setting, value) in specified(config) {
            let key = setting.trim_start_matches("edge.");
            let first = topic.entry(setting).or_insert_with(|| RouteSetting {
                key: format!("route[{at}].{key}"),
                filter: config.filter.clone(),
                value: value.clone(),
            });
            if first.value != value {
                let first = (first.filter.clone(), first.value.clone());
                let routes = Box::new([first, (config.filter.clone(), value)]);
                return Err(RouteError::Conflict(config.topic.clone(), key, routes));
            }
        }
    }
    Ok(topics)
}

/// The topic settings that a route specifies. `ack = "central"` implies `edge.forward`.
fn specified(config: &RouteConfig) -> impl Iterator<Item = (&'static str, String)> {
    let defaults = TopicConfig::default();
    let topic = TopicConfig {
        forward: config.forward.unwrap_or(defaults.forward),
        priority: config.priority.unwrap_or(defaults.priority),
        when_full: config.when_full.unwrap_or(defaults.when_full),
        ..defaults
    };
    let is_specified = [
        (
            "edge.forward",
            config.forward.is_some() || config.ack == AckLevel::Central,
        ),
        ("edge.priority", config.priority.is_some()),
        ("edge.when_full", config.when_full.is_some()),
    ];
    let all = topic.to_map().into_iter();
    all.filter(move |(setting, _)| is_specified.contains(&(*setting, true)))
}
