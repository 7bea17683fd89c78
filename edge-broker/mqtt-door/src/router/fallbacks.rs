//! Remembers the routes whose messages went to the built-in route instead, for an alarm.
//!
//! Connections cache their targets, so a device that goes on sending is routed only once. An entry
//! therefore does not expire, but stays until the routes change.

use std::fmt::Display;

use base::lock;
use bytes::Bytes;
use routes::Routes;

use super::Router;

/// The first message that could not go to the topic of its route.
#[derive(Clone, Debug)]
pub struct RouteFallback {
    /// The route's `topic`, with its placeholders.
    pub template: String,
    /// The beginning of the message's MQTT topic.
    pub mqtt_topic: String,
    /// The topic that the message went to instead.
    pub topic: String,
    /// Why the route's topic could not be used.
    pub reason: String,
}

impl Router {
    pub(super) fn note_fallback(&self, routes: &Routes, mqtt_topic: &Bytes, reason: &dyn Display) {
        let mut all = lock(&self.fallbacks);
        if let Some(template) = routes.template_for(mqtt_topic)
            && all.iter().all(|known| known.template != template)
        {
            all.push(RouteFallback {
                template: template.to_owned(),
                mqtt_topic: String::from_utf8_lossy(mqtt_topic)
                    .chars()
                    .take(100)
                    .collect(),
                topic: routes.decide_builtin(mqtt_topic).topic,
                reason: reason.to_string().chars().take(300).collect(),
            });
        }
    }

    pub(crate) fn fallbacks(&self) -> Vec<RouteFallback> {
        lock(&self.fallbacks).clone()
    }
}
