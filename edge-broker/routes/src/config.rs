//! The `[[route]]` section of the configuration, and the mistakes that it can contain.

use std::fmt;

use edge_site::{AckLevel, Priority, TopicWhenFull};

settings::settings! {
    /// One `[[route]]` section: which topic an MQTT topic goes to.
    pub struct RouteConfig {
        filter: String = "#".into(), Text,
            "The MQTT filter that selects the messages of this route. Here, # also matches MQTT \
             topics that begin with $.";
        topic: String = "mqtt".into(), Text,
            "The topic in which the messages are stored. In its name, {1} stands for what the \
             filter's first wildcard matched, {2} for what the second matched, {site} for the \
             site's name, and {client} for the client id.";
        key: String = "{mqtt_topic}".into(), Text,
            "The key of the stored record. Messages with the same key stay in order. It may \
             contain the same placeholders as topic, and {mqtt_topic} for the whole MQTT topic.";
        #[serde(with = "settings::text")]
        ack: AckLevel = AckLevel::Disk, Choice(AckLevel::NAMES),
            "When a message is acknowledged. \"memory\" acknowledges it at once, unless it is \
             retained. \"disk\" waits until it is on two disks, or on one if the site has no \
             second one available. \"site\" waits for two disks, however long that takes. \
             \"central\" waits until the central Kafka cluster has it.";
        store_qos0: bool = true, Bool,
            "With false, QoS 0 messages only go to the subscribers that are connected, and are \
             neither stored nor retained. This suits cameras and audio.";
        retain_in_memory: bool = false, Bool,
            "With true, a message that store_qos0 = false keeps out of the log can still be \
             retained. It stays in memory until the gateway restarts. This suits the snapshots of \
             cameras.";
        forward: Option<bool> = None, Bool,
            "Whether the topic is forwarded to central. The keys forward, priority and when_full \
             are settings of the topic, so all routes to one topic must agree on them. If you set \
             one here, it is fixed. If you leave it out, you can change it with edge-broker topic \
             set.", unset "true";
        #[serde(with = "settings::some_text")]
        priority: Option<Priority> = None, Choice(Priority::NAMES),
            "The priority of the topic, \"normal\" or \"high\". Topics with \"high\" are sent to \
             central before all others.", unset "\"normal\"";
        #[serde(with = "settings::some_text")]
        when_full: Option<TopicWhenFull> = None, Choice(TopicWhenFull::NAMES),
            "What happens to this topic when the log is full: \"drop-oldest\" or \"refuse\". With \
             \"inherit\", storage.when_full decides.", unset "\"inherit\"";
    }
}

impl Eq for RouteConfig {}

/// A mistake in the routes.
#[derive(Debug)]
pub enum RouteError {
    /// A key has a value that cannot work. The fields are the key, what it allows, and its value.
    Invalid(String, String, String),
    /// Two routes give a topic (first field) different values of a setting (second field). The
    /// last field has the filter and the value of each route.
    Conflict(String, &'static str, Box<[(String, String); 2]>),
}

impl fmt::Display for RouteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RouteError::Invalid(key, allowed, value) => write!(f, "{key} {allowed}: {value}"),
            RouteError::Conflict(topic, setting, routes) => write!(
                f,
                "routes {:?} and {:?} give topic {topic} different {setting}; \
                 it belongs to the topic, make them equal: {} and {}",
                routes[0].0, routes[1].0, routes[0].1, routes[1].1
            ),
        }
    }
}

impl std::error::Error for RouteError {}
