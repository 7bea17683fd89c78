//! Turns Sparkplug B messages into JSON. This module does no I/O.
//!
//! ```text
//! spBv1.0/plant/DBIRTH/line1/pump   alias 7 is "Flow", a Float
//! spBv1.0/plant/DDATA/line1/pump    alias 7: 12.5
//!    ─▶ {"seq":3,"metrics":[{"name":"Flow","value":12.5,"timestamp":…,"type":"Float"}],…}
//! ```

mod births;
mod payload;
mod quality;

use serde_json::{Map, Value as Json, json};

pub use self::births::{Birth, Births, Changes};
pub use self::payload::Payload;
use self::payload::{Datatype, Metric, Unusable};
use self::quality::Quality;

/// The first level of all topics, with its slash.
pub const NAMESPACE: &str = "spBv1.0/";

/// What the topic of a message says about it.
#[derive(Clone, Copy)]
pub struct Address<'t> {
    pub kind: Kind,
    group: &'t str,
    node: &'t str,
    /// This is empty for a message of the node itself.
    device: &'t str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Birth,
    /// Data, or a death.
    Report,
    Command,
}

impl<'t> Address<'t> {
    /// Returns `None` for a topic without a protobuf payload, such as the state of a host.
    pub fn parse(topic: &'t [u8]) -> Option<Address<'t>> {
        let mut levels = str::from_utf8(topic)
            .ok()?
            .strip_prefix(NAMESPACE)?
            .split('/');
        let (group, word, node) = (levels.next()?, levels.next()?, levels.next()?);
        let (device, kind) = match word.split_at_checked(1)? {
            ("N", kind) => ("", kind),
            ("D", kind) => (levels.next().filter(|it| !it.is_empty())?, kind),
            _ => return None,
        };
        let kind = match kind {
            "BIRTH" => Kind::Birth,
            "DATA" | "DEATH" => Kind::Report,
            "CMD" => Kind::Command,
            _ => return None,
        };
        levels.next().is_none().then_some(Address {
            kind,
            group,
            node,
            device,
        })
    }

    pub fn is_of_node(&self) -> bool {
        self.device.is_empty()
    }

    /// `GROUP/NODE/`, with which the names of the node and all its devices begin.
    pub fn node_name(&self) -> String {
        format!("{}/{}/", self.group, self.node)
    }

    fn name(&self) -> String {
        self.node_name() + self.device
    }
}

/// The metrics of a message that its JSON lacks.
#[derive(Default)]
pub struct LeftOut {
    /// No birth has given their name, or the type of their integer.
    pub unknown: u64,
    /// Data sets, templates, arrays, files and bytes.
    pub complex: u64,
    pub historical: u64,
}

impl Payload {
    /// The message as a rule sees it. Without `has_history`, it lacks historical values.
    pub fn to_json(&self, birth: Option<&Birth>, has_history: bool) -> (Json, LeftOut) {
        let (mut metrics, mut left_out) = (Vec::new(), LeftOut::default());
        for metric in &self.metrics {
            let (name, datatype) = identify(metric, birth);
            match (name, metric.value(datatype)) {
                (_, Err(Unusable::Complex)) => left_out.complex += 1,
                (None, _) | (_, Err(Unusable::UntypedInteger)) => left_out.unknown += 1,
                _ if metric.is_historical && !has_history => left_out.historical += 1,
                (name, Ok(value)) => {
                    let quality = metric.quality();
                    let is_void = quality.is_some_and(Quality::is_bad_or_stale);
                    let value = if is_void { Json::Null } else { value };
                    metrics.push(self.element(metric, (name, datatype), ("value", value), quality));
                }
            }
        }
        (self.with_metrics(metrics), left_out)
    }

    fn element(
        &self,
        metric: &Metric,
        (name, datatype): Identity<'_>,
        (label, value): (&str, Json),
        quality: Option<Quality>,
    ) -> Json {
        let mut element = Map::new();
        let mut add = |name: &str, value: Option<Json>| {
            element.extend(value.map(|value| (name.to_owned(), value)));
        };
        add("name", name.map(Json::from));
        add(
            "alias",
            metric.alias.filter(|_| name.is_none()).map(Json::from),
        );
        add(label, Some(value));
        add(
            "timestamp",
            metric.timestamp.or(self.timestamp).map(Json::from),
        );
        add("type", datatype.and_then(Datatype::name).map(Json::from));
        add("quality", quality.map(|it| it.0.into()));
        add("historical", metric.is_historical.then_some(true.into()));
        element.into()
    }

    fn with_metrics(&self, metrics: Vec<Json>) -> Json {
        let mut json = json!({ "timestamp": self.timestamp, "seq": self.seq });
        json["metrics"] = metrics.into();
        json
    }
}

/// The name and the type of a metric, as far as they are known.
type Identity<'m> = (Option<&'m str>, Option<Datatype>);

/// What a metric says about itself comes before what its birth has said.
fn identify<'m>(metric: &'m Metric, birth: Option<&'m Birth>) -> Identity<'m> {
    let known = birth.and_then(|birth| birth.find(metric));
    let name = metric.name().or(known.map(|it| it.0));
    (name, metric.datatype().or(known.and_then(|it| it.1)))
}

/// A Sparkplug B message as JSON for people. It knows no births, so data may have bare aliases,
/// and an integer whose sign is unknown is a `raw_value`.
pub fn sparkplug_as_json(topic: &[u8], payload: &[u8]) -> Option<String> {
    Address::parse(topic)?;
    let payload = Payload::decode(payload).filter(|_| !payload.is_empty())?;
    let element = |metric| {
        let identity = identify(metric, None);
        let value = match Metric::value(metric, identity.1) {
            Ok(value) => ("value", value),
            Err(_) => ("raw_value", metric.raw_value()),
        };
        payload.element(metric, identity, value, metric.quality())
    };
    let metrics = payload.metrics.iter().map(element).collect();
    Some(payload.with_metrics(metrics).to_string())
}

#[cfg(test)]
mod tests;
