//! The `[[route]]` section of the configuration, and the mistakes that it can contain.

use std::fmt;

use edge_site::{AckLevel, Priority, TopicWhenFull};

settings::settings! {
    /// One `[[route]]` section: which topic an MQTT topic goes to.
    pub struct RouteConfig {
        filter: String = "#".into(), Text,
            "MQTT filter; # also matches topics that begin with $";
        topic: String = "mqtt".into(), Text,
            "name of the topic; {1} = what the first wildcard matched, {2} the second; {site}; \
             {client} = client id";
        key: String = "{mqtt_topic}".into(), Text,
            "key of the record, with the same {…} and {mqtt_topic}; messages of one key stay in \
             order";
        #[serde(with = "settings::text")]
        ack: AckLevel = AckLevel::Disk, Choice(AckLevel::NAMES),
            "when a message is acknowledged: memory = at once, unless it is retained | disk = on \
             two disks while a site has them, else on one | site = on two, however long that \
             takes | central = once Kafka has it";
        store_qos0: bool = true, Bool,
            "false = messages at QoS 0 only go to connected subscribers, and are neither stored \
             nor retained; for cameras and audio";
        forward: Option<bool> = None, Bool,
            "send the topic to central? This and the next two belong to the topic: set here, they \
             are fixed; left out, edge-broker topic set changes them. Routes to one topic must \
             agree", unset "true";
        #[serde(with = "settings::some_text")]
        priority: Option<Priority> = None, Choice(Priority::NAMES),
            "normal | high = sent to central before all others", unset "\"normal\"";
        #[serde(with = "settings::some_text")]
        when_full: Option<TopicWhenFull> = None, Choice(TopicWhenFull::NAMES),
            "inherit = as storage.when_full | drop-oldest | refuse", unset "\"inherit\"";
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
