//! Routes, reversed: from the topic and the key of a record to an MQTT topic.
//!
//! ```text
//! filter      topic       key            record in    with key   MQTT topic
//! #           mqtt        {mqtt_topic}   mqtt         a/b        a/b
//! plant/+     plant.{1}   {mqtt_topic}   plant.oven   any        plant/oven
//! tele/+/#    tele.{1}    {2}            tele.plug1   POWER      tele/plug1/POWER
//! alarms/#    alarms      {client}       alarms       dev7       none: nothing says which alarm
//! ```
//! If the topic's name alone determines the MQTT topic, the key is ignored. Otherwise the MQTT
//! topic is the one that the route maps to this name and this key. If several qualify, the record
//! has no MQTT topic.

use std::borrow::Cow;

use bytes::Bytes;
use door::fits;
use door::rights::Resource;

use super::template::{Part, Reading, Values};
use super::{Route, Routes, capture, is_mqtt_topic, is_topic_name};

/// The routes that lead to one topic.
pub struct ReverseRoutes<'r> {
    site: &'r Bytes,
    pub(crate) name: &'r str,
    /// Each route with the placeholder values that the topic's name implies. A route appears once
    /// for each possible `Reading` of the name.
    candidates: Vec<(&'r Route, Reading<'r>)>,
    /// The MQTT topic of all records, if the name alone determines it.
    by_name: Option<Bytes>,
}

impl Routes {
    /// The routes that lead to a topic; allocates nothing if there are none.
    pub fn reverse<'r>(&'r self, name: &'r str) -> ReverseRoutes<'r> {
        let mut reverse = ReverseRoutes {
            site: &self.site,
            name,
            candidates: Vec::new(),
            by_name: None,
        };
        for route in self.leading_to(name) {
            let readings = route.topic.read_name(name, &self.site).into_iter();
            let possible = readings.filter(|reading| narrowed(route, reading).is_some());
            reverse
                .candidates
                .extend(possible.map(|reading| (route, reading)));
        }
        let named = reverse.candidates.iter();
        let named = named.map(|(route, reading)| reverse.mqtt_topic(route, reading, None));
        reverse.by_name = unanimous(named).flatten();
        reverse
    }

    /// Filters of the MQTT topics that routes may put into a topic: `plant/oven/#` for
    /// `plant.oven`, by a route from `plant/+/#` to `plant.{1}`.
    pub fn filters_into(&self, name: &str) -> Vec<Bytes> {
        let filter = |route: &Route| match &route.topic.read_name(name, &self.site)[..] {
            [] => None,
            [reading] => narrowed(route, reading),
            _ => Some(route.filter.clone()),
        };
        self.leading_to(name).filter_map(filter).collect()
    }

    /// The routes that may lead to this topic, by a cheap check that allows false positives.
    pub(super) fn leading_to(&self, name: &str) -> impl Iterator<Item = &Route> {
        let may_lead = move |route: &&Route| route.topic.may_make(name) && is_topic_name(name);
        self.routes.iter().filter(may_lead)
    }
}

impl ReverseRoutes<'_> {
    /// Whether the routes send this MQTT topic to this topic, for at least one client id.
    pub(crate) fn is_target(&self, routes: &Routes, mqtt_topic: &[u8]) -> bool {
        let (mqtt_topic, anybody) = (Bytes::copy_from_slice(mqtt_topic), Bytes::from("client"));
        let named = self
            .candidates
            .iter()
            .map(|(_, named)| value(named, &Part::Client));
        let mut clients = named.map(|client| client.unwrap_or(&anybody));
        clients.any(|client| routes.decide(&mqtt_topic, client).0.topic == self.name)
    }

    /// The MQTT topic of a record with this key.
    pub(crate) fn of_key<'k>(&'k self, key: Option<&'k [u8]>) -> Option<Cow<'k, [u8]>> {
        if let Some(topic) = &self.by_name {
            return Some(Cow::Borrowed(topic));
        }
        let key = key?;
        let candidates = self.candidates.iter();
        unanimous(candidates.flat_map(|(route, from_name)| self.by_key(route, from_name, key)))
    }

    /// Returns an MQTT topic or filter that `may_write` refuses, and whose messages would have this
    /// key in this topic.
    ///
    /// A record with that key would pass for such a message, and would replace it in a compacted
    /// topic. With `needs_allowance`, the MQTT topic must be explicitly allowed, and not merely not
    /// denied. If the key does not determine the whole MQTT topic, only denials apply.
    pub fn denied_key(
        &self,
        key: Option<&[u8]>,
        needs_allowance: bool,
        may_write: &impl Fn(Resource<'_>) -> bool,
    ) -> Option<Bytes> {
        let is_denied = |filter: &[u8]| match is_mqtt_topic(filter) {
            true if needs_allowance => !may_write(Resource::Topic(filter)),
            _ => !may_write(Resource::Records(filter)),
        };
        if let Some(topic) = &self.by_name {
            return is_denied(topic).then(|| topic.clone());
        }
        let key = key?;
        self.candidates.iter().find_map(|(route, from_name)| {
            if route.topic.is_fixed() && route.key.source() == "{mqtt_topic}" {
                let is_routed = is_mqtt_topic(key) && fits(&route.filter, key, |_| ());
                return (is_routed && is_denied(key)).then(|| Bytes::copy_from_slice(key));
            }
            let readings = route.key.read_key(key, self.site).into_iter();
            let combined = readings.map(|reading| [reading, from_name.clone()].concat());
            let mut filters = combined.filter_map(|reading| {
                self.mqtt_topic(route, &reading, Some(key))
                    .or_else(|| narrowed(route, &reading))
            });
            filters.find(|filter| is_denied(filter))
        })
    }

    /// Returns the MQTT topics that `route` maps to this topic and this key.
    fn by_key<'k>(&self, route: &Route, from_name: &Reading, key: &'k [u8]) -> Vec<Cow<'k, [u8]>> {
        if route.topic.is_fixed() && route.key.source() == "{mqtt_topic}" {
            let does_fit = fits(&route.filter, key, |_| ());
            return does_fit.then_some(Cow::Borrowed(key)).into_iter().collect();
        }
        let readings = route.key.read_key(key, self.site).into_iter();
        let combined = readings.map(|reading| [reading, from_name.clone()].concat());
        let found = combined.filter_map(|reading| self.mqtt_topic(route, &reading, Some(key)));
        found.map(|topic| Cow::Owned(topic.into())).collect()
    }

    /// Builds the MQTT topic from a reading, and checks that the route maps it back to this name
    /// and key.
    fn mqtt_topic(&self, route: &Route, reading: &Reading, key: Option<&[u8]>) -> Option<Bytes> {
        let mqtt_topic = filled(route, reading, |_| None)?;
        let client = value(reading, &Part::Client).cloned().unwrap_or_default();
        let values = Values {
            site: self.site,
            client: &client,
            mqtt_topic: &mqtt_topic,
            wildcards: &capture(&route.filter, &mqtt_topic)?,
        };
        let is_name = route.topic.expand_name(values).ok()? == self.name;
        let is_key = key.is_none_or(|key| route.key.expand_key(values) == key);
        (is_name && is_key).then_some(mqtt_topic)
    }
}

/// Returns the route's filter with the wildcards filled in whose values the reading has, or `None`
/// if the reading contradicts the filter.
pub(super) fn narrowed(route: &Route, reading: &Reading) -> Option<Bytes> {
    filled(route, reading, Some)
}

/// The filter of a route with values in place of wildcards. `unknown` gives the level for a
/// wildcard without a value.
fn filled<'f>(
    route: &'f Route,
    reading: &'f Reading,
    unknown: impl Fn(&'f [u8]) -> Option<&'f [u8]>,
) -> Option<Bytes> {
    if let Some(topic) = value(reading, &Part::MqttTopic) {
        return fits(&route.filter, topic, |_| ()).then(|| topic.clone());
    }
    let (mut levels, mut wildcards) = (Vec::new(), 0..);
    for level in route.filter.split(|byte| *byte == b'/') {
        let part = match level {
            b"+" => Part::Level(wildcards.next()?),
            b"#" => Part::Levels(wildcards.next()?),
            _ => {
                levels.push(level);
                continue;
            }
        };
        match value(reading, &part) {
            // `a/#` also matches `a`.
            Some(value) if value.is_empty() && level == b"#" => levels.extend(unknown(level)),
            Some(value) => levels.push(value),
            None => levels.push(unknown(level)?),
        }
    }
    Some(levels.join(&b'/').into())
}

fn value<'v>(reading: &'v Reading, part: &Part) -> Option<&'v Bytes> {
    let found = reading.iter().find(|(known, _)| *known == part);
    found.map(|(_, value)| value)
}

/// Returns the first item if all items are equal.
fn unanimous<T: PartialEq>(mut all: impl Iterator<Item = T>) -> Option<T> {
    let first = all.next()?;
    all.all(|other| other == first).then_some(first)
}
