//! The topic for the messages of which their route's template makes no usable name.
//!
//! Each route with a template is followed by a hidden one, which has the same filter and settings,
//! and a fixed topic: `zigbee.{1}` has `zigbee.unnamed-1`. It never matches first, but everything
//! that asks which routes lead to a topic finds it. Its key is the MQTT topic, because the name no
//! longer tells the senders apart.

use std::collections::HashMap;

use bytes::Bytes;

use crate::template::Template;
use crate::topic_settings::TopicSettings;
use crate::{Decision, Route, Routes};

const FORWARD: &str = "edge.forward";

/// Adds the hidden routes, and gives their topics the settings of the templates.
pub(super) fn add(
    site: &str,
    configured: Vec<Route>,
    settings: &mut HashMap<String, TopicSettings>,
) -> Vec<Route> {
    let mut routes = Vec::new();
    for route in configured {
        let hidden = (!route.topic.is_fixed()).then(|| Route {
            filter: route.filter.clone(),
            topic: route.topic.unnamed(site),
            key: Template::mqtt_topic(),
            is_hidden: true,
            ..route
        });
        if let Some(hidden) = &hidden
            && let Some(own) = settings.get(route.topic.source()).cloned()
            && !own.is_empty()
            && route.topic.depends_on_message()
        {
            let name = hidden.topic.source().to_owned();
            settings.entry(name).or_insert(own);
        }
        routes.push(route);
        routes.extend(hidden);
    }
    routes
}

impl Routes {
    /// Where a message goes if the topic of `decision` cannot be created. That is first the topic
    /// for its route's unnamed messages, and then that of the built-in route. The caller has to
    /// ask [`Routes::keeps_local`] before it uses the latter.
    pub fn decide_instead(&self, decision: &Decision, mqtt_topic: &Bytes) -> Decision {
        if self.routes[decision.route].topic.is_fixed() {
            return Decision {
                ack: decision.ack,
                ..self.decide_builtin(mqtt_topic)
            };
        }
        self.decide_unnamed(decision.route, mqtt_topic)
    }

    /// Whether the route of a decision has `forward = false`.
    pub fn keeps_local(&self, decision: &Decision) -> bool {
        self.is_local(self.routes[decision.route].topic.source())
    }

    /// Where a message goes if the topic of `decision` turns out to be forwarded. Returns `None` if
    /// it may stay there.
    pub fn decide_locally(&self, decision: &Decision, mqtt_topic: &Bytes) -> Option<Decision> {
        let is_template = !self.routes[decision.route].topic.is_fixed();
        (is_template && self.keeps_local(decision))
            .then(|| self.decide_unnamed(decision.route, mqtt_topic))
    }

    /// Whether the first route that leads to a topic has a placeholder and `forward = false`, and
    /// no route names the topic.
    pub fn has_local_template(&self, topic: &str) -> bool {
        let is_named = self.routes.iter().any(|it| it.topic.source() == topic);
        let settings = self.initial_settings(topic).unwrap_or_default();
        !is_named && settings.get(FORWARD).is_some_and(|it| it == "false")
    }

    /// The decision of the hidden route behind the one at `index`.
    pub(super) fn decide_unnamed(&self, index: usize, mqtt_topic: &Bytes) -> Decision {
        let hidden = &self.routes[index + 1];
        Decision {
            route: index + 1,
            ack: hidden.ack,
            topic: hidden.topic.source().to_owned(),
            key: mqtt_topic.clone(),
            is_templated: true,
        }
    }

    /// Whether a route that keeps its messages local has made the name of another route's topic,
    /// which may be forwarded. `{1}` makes `mqtt` of `home/mqtt`.
    pub(super) fn would_forward(&self, route: &Route, name: &str) -> bool {
        let names_it = |other: &Route| !other.is_hidden && other.topic.source() == name;
        self.is_local(route.topic.source())
            && !self.is_local(name)
            && self.routes.iter().any(names_it)
    }

    fn is_local(&self, topic: &str) -> bool {
        let forward = self.settings_of(topic).and_then(|all| all.get(FORWARD));
        forward.is_some_and(|it| it.value == "false")
    }
}
