//! From MQTT topics to topics of the log: topic, key, level. First match wins.
//!
//! Example: a route `filter = "tele/+/#", topic = "tele.{1}", key = "{2}"` sends
//! `tele/plug1/SENSOR` to topic `tele.plug1` with key `SENSOR`. The built-in last route takes
//! everything to topic `mqtt` with the MQTT topic as key.
//!
//! Pure; which topics exist and what their ids are is the caller's business.

mod back;
mod settings;
mod template;

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use bytes::Bytes;
use door::fits;
use edge_site::{AckLevel, check_topic_name};

use crate::codec::topic::{check_filter, shared};
use crate::config::RouteConfig;
use crate::error::StartError;
pub(crate) use back::WaysBack;
pub use settings::RouteSetting;
pub(crate) use settings::TopicSettings;
use template::{Template, Values};

/// All routes, compiled; the built-in one is last.
pub(crate) struct Routes {
    site: Bytes,
    routes: Vec<Route>,
    /// Settings of topics that they name.
    settings: HashMap<String, TopicSettings>,
}

/// One route.
pub(crate) struct Route {
    filter: Bytes,
    topic: Template,
    key: Template,
    pub(crate) ack: AckLevel,
}

/// The way of one MQTT topic of one client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    /// Which route decided, for its level and the settings of its topic.
    pub(crate) route: usize,
    /// The topic of the log.
    pub(crate) topic: String,
    /// The key.
    pub(crate) key: Bytes,
    /// Whether the name was made from the MQTT topic or the client.
    pub(crate) is_templated: bool,
}

/// Why a message went to the built-in route although another one matched.
///
/// A rule, not a memory: which of two texts has a name is the same after every start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fallback {
    /// Its dot would look like a slash: `plant/a.b` as `plant.a.b`, which is `plant/a/b`.
    Ambiguous(String),
    /// The text makes no legal name.
    NotAName(String),
}

impl fmt::Display for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fallback::Ambiguous(value) => {
                let why = "its route makes a dot of each slash, and there is a dot already";
                write!(f, "{why}: {value:?}")
            }
            Fallback::NotAName(name) => write!(f, "its route makes no topic name of it: {name:?}"),
        }
    }
}

impl Routes {
    /// Checks and compiles; the error is the first of the [`Routes::problems`].
    pub(crate) fn compile(site: &str, configs: &[RouteConfig]) -> Result<Routes, StartError> {
        Routes::compile_all(site, configs).map_err(|mut problems| problems.swap_remove(0))
    }

    /// Everything that is wrong: of each route by itself, else where routes contradict each other.
    pub(crate) fn problems(configs: &[RouteConfig]) -> Vec<StartError> {
        Routes::compile_all("", configs).err().unwrap_or_default()
    }

    fn compile_all(site: &str, configs: &[RouteConfig]) -> Result<Routes, Vec<StartError>> {
        let built_in = RouteConfig::default();
        let (mut routes, mut problems) = (Vec::with_capacity(configs.len() + 1), Vec::new());
        for (at, config) in configs.iter().chain([&built_in]).enumerate() {
            match compile_one(at, config) {
                Ok(route) => routes.push(route),
                Err(wrong) => problems.extend(wrong),
            }
        }
        if !problems.is_empty() {
            return Err(problems);
        }
        Ok(Routes {
            site: Bytes::copy_from_slice(site.as_bytes()),
            routes,
            settings: settings::gather(configs).map_err(|conflict| vec![conflict])?,
        })
    }

    /// The route a decision names.
    pub(crate) fn route(&self, index: usize) -> &Route {
        &self.routes[index]
    }

    /// Topics whose names are known without a message.
    pub(crate) fn fixed_topics(&self) -> BTreeSet<&str> {
        let fixed = self.routes.iter().filter(|route| route.topic.is_fixed());
        fixed.map(|route| route.topic.source()).collect()
    }

    /// Settings that routes give to a topic that they name.
    pub(crate) fn settings_of(&self, topic: &str) -> Option<&TopicSettings> {
        self.settings.get(topic)
    }

    /// Settings for the topic of a decision, which a template may have made.
    pub(crate) fn settings_for(&self, decision: &Decision) -> Option<&TopicSettings> {
        self.settings_of(self.routes[decision.route].topic.source())
    }

    /// Settings of the first route that leads to a topic; none if no route does.
    pub(crate) fn settings_into(&self, name: &str) -> Option<&TopicSettings> {
        static NONE: TopicSettings = TopicSettings::new();
        let is_led = |route: &&Route| {
            let mut readings = route.topic.read_name(name, &self.site).into_iter();
            readings.any(|reading| back::narrowed(route, &reading).is_some())
        };
        let route = self.leading_to(name).find(is_led)?;
        let said = self.settings_of(name);
        Some(
            said.or(self.settings_of(route.topic.source()))
                .unwrap_or(&NONE),
        )
    }

    /// Filters of the routes that lead to this topic; `None` where a template could, too.
    pub(crate) fn filters_of(&self, topic: &str) -> Option<Vec<Bytes>> {
        if self.routes.iter().any(|route| !route.topic.is_fixed()) {
            return None;
        }
        let leading = self
            .routes
            .iter()
            .filter(|route| route.topic.source() == topic);
        Some(leading.map(|route| route.filter.clone()).collect())
    }

    /// The way of a message; and the reason, if its first matching route did not decide it.
    pub(crate) fn decide(
        &self,
        mqtt_topic: &Bytes,
        client: &Bytes,
    ) -> (Decision, Option<Fallback>) {
        for (index, route) in self.routes.iter().enumerate() {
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
                topic,
                key,
                is_templated,
            };
            if route.topic.is_fixed() {
                return (decision(route.topic.source().to_owned(), false), None);
            }
            return match topic_name(&route.topic, values) {
                Ok(topic) => (decision(topic, true), None),
                Err(fallback) => (self.decide_builtin(mqtt_topic), Some(fallback)),
            };
        }
        (self.decide_builtin(mqtt_topic), None)
    }

    /// The decision of the built-in route.
    pub(crate) fn decide_builtin(&self, mqtt_topic: &Bytes) -> Decision {
        let route = self.routes.len() - 1;
        Decision {
            route,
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

/// A topic's name, and not one that gateways and Kafka's tools keep for themselves (`_…`).
fn is_topic_name(name: &str) -> bool {
    check_topic_name(name).is_ok() && !name.starts_with('_')
}

/// The parts of a topic that the wildcards of a filter stand for; `None` = no match.
///
/// Unlike in a subscription, wildcards also match topics that start with `$`.
fn capture(filter: &[u8], topic: &Bytes) -> Option<Vec<Bytes>> {
    let mut captured = Vec::new();
    fits(filter, topic, |levels| {
        captured.push(topic.slice_ref(levels))
    })
    .then_some(captured)
}

/// Its topic and its key each by themselves; with a filter that is none, only that is wrong.
fn compile_one(at: usize, config: &RouteConfig) -> Result<Route, Vec<StartError>> {
    let wrong = |name: &str, allowed: &str, value: &str| {
        StartError::config(format!("route[{at}].{name}"), allowed, value)
    };
    let RouteConfig {
        filter, topic, key, ..
    } = config;
    if check_filter(filter).is_err() || shared(filter).is_some() {
        let allowed = "must be an MQTT filter, wildcards + and # alone in their level, # last";
        return Err(vec![wrong("filter", allowed, &format!("{filter:?}"))]);
    }
    let template = |name: &str, text: &str| {
        Template::compile(text, filter).map_err(|allowed| wrong(name, &allowed, text))
    };
    let ack = match (config.ack, config.forward) {
        (AckLevel::Central, Some(false)) => Err(wrong(
            "ack",
            "must be below central where forward is false",
            "central",
        )),
        (ack, _) => Ok(ack),
    };
    let topic = template("topic", topic).and_then(|compiled| {
        let allowed = "must be 1 to 249 of a-z A-Z 0-9 . _ -, not starting with _";
        match compiled.is_fixed() && !is_topic_name(topic) {
            true => Err(wrong("topic", allowed, &format!("{topic:?}"))),
            false => Ok(compiled),
        }
    });
    match (ack, topic, template("key", key)) {
        (Ok(ack), Ok(topic), Ok(key)) => Ok(Route {
            filter: Bytes::copy_from_slice(filter.as_bytes()),
            topic,
            key,
            ack,
        }),
        (ack, topic, key) => {
            let wrong = [ack.err(), topic.err(), key.err()];
            Err(wrong.into_iter().flatten().collect())
        }
    }
}

#[cfg(test)]
mod tests;
