//! Internal to edge-broker: maps an MQTT topic to a topic and a key of the log, and back.
//!
//! The first route that matches decides. For example, the route
//! `filter = "tele/+/#", topic = "tele.{1}", key = "{2}"` sends `tele/plug1/SENSOR` to topic
//! `tele.plug1` with key `SENSOR`. The built-in last route takes everything to topic `mqtt` with
//! the MQTT topic as key.
//!
//! [`View`] interprets a stored record in the same way for all of its readers.
//!
//! The package does no I/O. The caller has to find out which topics exist.

mod config;
mod copies;
mod history;
mod inputs;
mod message_limit;
mod output;
mod own_time;
mod partial;
mod publisher;
mod record;
mod reverse;
mod template;
mod topic_settings;
mod topic_template;
mod unnamed;
mod view;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use bytes::Bytes;
use door::{Trie, check_filter};
use edge_site::{AckLevel, COMMANDS_TOPIC, check_topic_name};

pub use config::{RouteConfig, RouteError};
pub use copies::CopyKind;
pub use history::{RouteHistory, RoutesNow};
pub use inputs::{guarding_inputs, is_named, may_receive};
pub use message_limit::{grown_limit, raised_limit};
pub use output::{
    KeptHeaders, RETAINED_OUTPUTS, Sources, as_output_topic, input_topic_header, retained_topic,
    spooled_header,
};
pub use own_time::{AHEAD_MS_MAX, Implausible, OWN_TIME, check_own_time, own_time_header};
pub use partial::Partial;
pub use publisher::{Appending, Publisher, RULE_SENDER_PREFIX, RuleMessage};
pub use record::{MqttTopics, TOPIC_HEADER, is_output_topic};
pub use reverse::ReverseRoutes;
use template::{Template, Values, capture};
pub use topic_settings::RouteSetting;
use topic_settings::TopicSettings;
pub use topic_template::TopicTemplate;
pub use view::{KAFKA_SENDER, Kind, Origin, UPLINK_SENDER_PREFIX, View, Viewer};

/// Up to this many routes, a linear search is faster than a lookup in the trie.
const LINEAR_SEARCH_MAX: usize = 8;

/// All routes, compiled; the built-in one is last.
pub struct Routes {
    site: Bytes,
    routes: Vec<Route>,
    /// The filter of each route, with the route's index as the id.
    filters: Trie<()>,
    /// The settings of the topics that the routes name.
    settings: HashMap<String, TopicSettings>,
    /// See [`Routes::withholding_misrouted`].
    withholds_misrouted: bool,
    /// See [`Routes::withholding_copies`].
    withholds_copies: bool,
}

/// One route.
struct Route {
    filter: Bytes,
    topic: Template,
    key: Template,
    ack: AckLevel,
    store_qos0: bool,
    retain_in_memory: bool,
    /// Whether it takes the unnamed messages of the route before it.
    is_hidden: bool,
}

/// The destination of one MQTT topic of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The index of the route that gives the topic's settings.
    route: usize,
    ack: AckLevel,
    /// The topic of the log.
    pub topic: String,
    /// The key.
    pub key: Bytes,
    /// Whether the name was made from the MQTT topic or the client.
    pub is_templated: bool,
}

/// Why a message went to the topic for its route's unnamed messages.
///
/// The decision is stateless, so if two MQTT topics would map to the same name, the same one gets
/// it after every restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// A dot in the text would collide with a slash: `plant/a.b` would become `plant.a.b`, which is
    /// the name for `plant/a/b`.
    Ambiguous(String),
    /// The template expands to an invalid topic name.
    NotAName(String),
    /// The route has `forward = false`, and the name is that of a topic which may be forwarded.
    Taken(String),
}

/// A route, as far as it matters to a reader of one topic.
#[derive(Clone, Copy, Debug)]
pub struct RouteSummary<'r> {
    /// The route's filter.
    pub filter: &'r [u8],
    /// Its `topic`, with the placeholders.
    pub topic: &'r str,
    /// Whether it can lead to the reader's topic.
    pub leads_here: bool,
    /// Its `store_qos0`.
    pub store_qos0: bool,
}

impl fmt::Display for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fallback::Ambiguous(value) => {
                let why = "its route makes a dot of each slash, and there is a dot already";
                write!(f, "{why}: {value:?}")
            }
            Fallback::NotAName(name) => write!(f, "its route makes no topic name of it: {name:?}"),
            Fallback::Taken(name) => {
                write!(f, "its route has forward = false, unlike the topic {name}")
            }
        }
    }
}

impl Routes {
    /// Checks and compiles; the error is the first of the [`Routes::problems`].
    pub fn compile(site: &str, configs: &[RouteConfig]) -> Result<Routes, RouteError> {
        Routes::compile_all(site, configs).map_err(|mut problems| problems.swap_remove(0))
    }

    /// Returns the errors of individual routes or, if there are none, the conflicts between routes.
    pub fn problems(configs: &[RouteConfig]) -> Vec<RouteError> {
        Routes::compile_all("", configs).err().unwrap_or_default()
    }

    fn compile_all(site: &str, configs: &[RouteConfig]) -> Result<Routes, Vec<RouteError>> {
        let built_in = RouteConfig::default();
        let (mut routes, mut problems) = (Vec::with_capacity(configs.len() + 1), Vec::new());
        for (at, config) in configs.iter().chain([&built_in]).enumerate() {
            match compile_one(at, config) {
                Ok(route) => routes.push(route),
                Err(errors) => problems.extend(errors),
            }
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        let mut settings = topic_settings::gather(configs).map_err(|conflict| vec![conflict])?;
        let routes = unnamed::add(site, routes, &mut settings);
        let mut filters = Trie::default();
        for (at, route) in (0..).zip(&routes) {
            filters.insert(&route.filter, at, ());
        }
        Ok(Routes {
            site: Bytes::copy_from_slice(site.as_bytes()),
            routes,
            filters,
            withholds_misrouted: false,
            withholds_copies: false,
            settings,
        })
    }

    /// The acknowledgement level of the route that made a decision.
    #[inline]
    pub fn ack(&self, decision: &Decision) -> AckLevel {
        decision.ack
    }

    /// Whether any route has `store_qos0 = false`.
    pub fn has_unstored(&self) -> bool {
        self.routes.iter().any(|route| !route.store_qos0)
    }

    /// Whether the route of an MQTT topic has `store_qos0 = false`.
    pub fn is_unstored(&self, mqtt_topic: &Bytes) -> bool {
        self.route_of(mqtt_topic)
            .is_some_and(|route| !route.store_qos0)
    }

    /// Whether the route of an MQTT topic has `retain_in_memory = true`.
    pub fn retains_in_memory(&self, mqtt_topic: &Bytes) -> bool {
        self.route_of(mqtt_topic)
            .is_some_and(|route| route.retain_in_memory)
    }

    fn route_of(&self, mqtt_topic: &Bytes) -> Option<&Route> {
        let mut routes = self.routes[self.first_candidate(mqtt_topic)..].iter();
        routes.find(|route| capture(&route.filter, mqtt_topic).is_some())
    }

    /// The name of the site, which `{site}` stands for.
    pub fn site_name(&self) -> &str {
        str::from_utf8(&self.site).unwrap_or_default()
    }

    /// All routes in their order, for a reader of `topic`.
    pub fn summaries(&self, topic: &str) -> Vec<RouteSummary<'_>> {
        let configured = self.routes.iter().filter(|route| !route.is_hidden);
        let summaries = configured.map(|route| RouteSummary {
            filter: &route.filter,
            topic: route.topic.source(),
            leads_here: route.topic.may_make(topic),
            store_qos0: route.store_qos0,
        });
        summaries.collect()
    }

    /// The topics that routes name literally, without placeholders, and those for the unnamed
    /// messages of routes with settings, which have to exist before there is no room for them.
    pub fn fixed_topics(&self) -> BTreeSet<&str> {
        let fixed = self.routes.iter().filter(|route| route.topic.is_fixed());
        let has_settings = |route: &Route| self.settings.contains_key(route.topic.source());
        let fixed = fixed.filter(|route| !route.is_hidden || has_settings(route));
        fixed.map(|route| route.topic.source()).collect()
    }

    /// The settings that routes give to a topic that they name.
    pub fn settings_of(&self, topic: &str) -> Option<&TopicSettings> {
        self.settings.get(topic)
    }

    /// One setting that routes give to a topic. `None` means that the topic's own setting applies.
    pub fn setting(&self, topic: &str, setting: &str) -> Option<RouteSetting> {
        self.settings_of(topic)?.get(setting).cloned()
    }

    /// The values of the settings that routes give to a topic, in the form that the site accepts.
    pub fn values_of(&self, topic: &str) -> BTreeMap<String, String> {
        let all = self.settings_of(topic).into_iter().flatten();
        all.map(|(name, setting)| ((*name).to_owned(), setting.value.clone()))
            .collect()
    }

    /// The settings for the topic of a decision, which a template may have made.
    pub fn values_for(&self, decision: &Decision) -> BTreeMap<String, String> {
        self.values_of(self.routes[decision.route].topic.source())
    }

    /// The settings that a topic starts with, from the first route that leads to it, if any does.
    pub fn initial_settings(&self, name: &str) -> Option<BTreeMap<String, String>> {
        let leads_here = |route: &&Route| {
            let mut readings = route.topic.read_name(name, &self.site).into_iter();
            readings.any(|reading| reverse::narrowed(route, &reading).is_some())
        };
        let route = self.leading_to(name).find(leads_here)?;
        Some(match self.settings.contains_key(name) {
            true => self.values_of(name),
            false => self.values_of(route.topic.source()),
        })
    }

    /// Returns the filters of the routes that lead to `topic`. Returns `None` if other messages
    /// could be in it too: if any route has a templated topic, or for the commands from central,
    /// which bypass the routes.
    pub fn filters_of(&self, topic: &str) -> Option<Vec<Bytes>> {
        if topic == COMMANDS_TOPIC || self.routes.iter().any(|route| !route.topic.is_fixed()) {
            return None;
        }
        let leading = self
            .routes
            .iter()
            .filter(|route| route.topic.source() == topic);
        Some(leading.map(|route| route.filter.clone()).collect())
    }

    /// The number of routes that certainly do not match a topic, ahead of the first that may.
    fn first_candidate(&self, mqtt_topic: &[u8]) -> usize {
        // The wildcards of routes also match topics that begin with `$`, unlike those of the trie.
        if self.routes.len() <= LINEAR_SEARCH_MAX || mqtt_topic.starts_with(b"$") {
            return 0;
        }
        let mut first = self.routes.len() - 1;
        (self.filters).matches(mqtt_topic, |at, ()| first = first.min(at as usize));
        first
    }

    /// Routes a message. Also returns the reason if its first matching route could not be used.
    pub fn decide(&self, mqtt_topic: &Bytes, client: &Bytes) -> (Decision, Option<Fallback>) {
        let skipped = self.first_candidate(mqtt_topic);
        for (index, route) in (skipped..).zip(&self.routes[skipped..]) {
            let Some(wildcards) = capture(&route.filter, mqtt_topic) else {
                continue;
            };
            let values = Values {
                site: &self.site,
                client,
                mqtt_topic,
                wildcards: &wildcards,
            };
            let key = route.key.expand_key(values);
            let decision = |topic, is_templated| Decision {
                route: index,
                ack: route.ack,
                topic,
                key,
                is_templated,
            };
            if route.topic.is_fixed() {
                return (decision(route.topic.source().to_owned(), false), None);
            }
            return match topic_name(&route.topic, values) {
                Ok(topic) if self.would_forward(route, &topic) => (
                    self.decide_unnamed(index, mqtt_topic),
                    Some(Fallback::Taken(topic)),
                ),
                Ok(topic) => (decision(topic, true), None),
                Err(fallback) => (self.decide_unnamed(index, mqtt_topic), Some(fallback)),
            };
        }
        (self.decide_builtin(mqtt_topic), None)
    }

    /// The `topic` of the first route that matches, with its placeholders.
    pub fn template_for(&self, mqtt_topic: &Bytes) -> Option<&str> {
        let mut routes = self.routes[self.first_candidate(mqtt_topic)..].iter();
        let route = routes.find(|route| capture(&route.filter, mqtt_topic).is_some())?;
        Some(route.topic.source())
    }

    /// The decision of the built-in route.
    pub fn decide_builtin(&self, mqtt_topic: &Bytes) -> Decision {
        let route = self.routes.len() - 1;
        Decision {
            route,
            ack: self.routes[route].ack,
            topic: self.routes[route].topic.source().to_owned(),
            key: mqtt_topic.clone(),
            is_templated: false,
        }
    }
}

/// The topic name that a template makes.
fn topic_name(template: &Template, values: Values) -> Result<String, Fallback> {
    let name = template.expand_name(values).map_err(Fallback::Ambiguous)?;
    if is_topic_name(&name) {
        Ok(name)
    } else {
        Err(Fallback::NotAName(name))
    }
}

/// Whether a client may publish to this MQTT topic: it is not empty, and has no wildcard or NUL.
#[inline]
fn is_mqtt_topic(name: &[u8]) -> bool {
    // Without an early exit, the compiler makes vector instructions of this loop.
    let add = |bad: bool, byte: &u8| bad | matches!(byte, b'+' | b'#' | 0);
    !name.is_empty() && !name.iter().fold(false, add)
}

/// Whether this is a valid topic name that is not reserved for gateways and Kafka's tools (`_…`).
fn is_topic_name(name: &str) -> bool {
    check_topic_name(name).is_ok() && !name.starts_with('_')
}

/// Compiles one route. Errors in its topic and its key are reported separately. If the filter is
/// invalid, that is the only error.
fn compile_one(at: usize, config: &RouteConfig) -> Result<Route, Vec<RouteError>> {
    let invalid = |name: &str, allowed: &str, value: &str| {
        let key = format!("route[{at}].{name}");
        RouteError::Invalid(key, allowed.to_owned(), value.to_owned())
    };
    let RouteConfig {
        filter, topic, key, ..
    } = config;
    if check_filter(filter).is_err() || filter.starts_with("$share/") {
        let allowed = "must be an MQTT filter, wildcards + and # alone in their level, # last";
        return Err(vec![invalid("filter", allowed, &format!("{filter:?}"))]);
    }
    if config.retain_in_memory && config.store_qos0 {
        let allowed = "must be false unless the route has store_qos0 = false";
        return Err(vec![invalid("retain_in_memory", allowed, "true")]);
    }
    let template = |name: &str, text: &str| {
        Template::compile(text, filter).map_err(|allowed| invalid(name, &allowed, text))
    };
    let ack = match (config.ack, config.forward) {
        (AckLevel::Central, Some(false)) => Err(invalid(
            "ack",
            "must be below central where forward is false",
            "central",
        )),
        (ack, _) => Ok(ack),
    };
    let topic = template("topic", topic).and_then(|compiled| {
        let allowed = "must be 1 to 249 of a-z A-Z 0-9 . _ -, not starting with _";
        match compiled.is_fixed() && !is_topic_name(topic) {
            true => Err(invalid("topic", allowed, &format!("{topic:?}"))),
            false => Ok(compiled),
        }
    });
    match (ack, topic, template("key", key)) {
        (Ok(ack), Ok(topic), Ok(key)) => Ok(Route {
            filter: Bytes::copy_from_slice(filter.as_bytes()),
            topic,
            key,
            ack,
            store_qos0: config.store_qos0,
            retain_in_memory: config.retain_in_memory,
            is_hidden: false,
        }),
        (ack, topic, key) => {
            let invalid = [ack.err(), topic.err(), key.err()];
            Err(invalid.into_iter().flatten().collect())
        }
    }
}

#[cfg(test)]
mod tests;
