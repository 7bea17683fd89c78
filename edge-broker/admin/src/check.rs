//! Implements `uplink check`: selects the uplinks and their topics, and runs the checks for each
//! kind of uplink.
//!
//! The CLI uses this module for the uplinks in a configuration file, and a gateway for its running
//! uplinks.

use cloud_sync::CheckedTopic;
use host::failure::Failure;
use serde::{Deserialize, Serialize};
pub use uplink::check::{Check, Outcome, Step};

pub use crate::uplinks::CheckedSite;
use crate::uplinks::UplinkConfig;

/// The uplinks to check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRequest {
    /// The name of one uplink. `None` means all.
    pub name: Option<String>,
}

/// The result of checking one uplink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// The uplink's name.
    pub name: String,
    /// `kafka`, `mqtt`, `s3`, `folder` or `http`.
    pub kind: String,
    /// The configured addresses of the uplink's server.
    pub addresses: Vec<String>,
    /// No step failed.
    pub ok: bool,
    /// The result of each step, and the delivery guarantee.
    #[serde(flatten)]
    pub check: Check,
}

impl CheckedSite {
    /// Describes a running site.
    pub(crate) fn of(site: &edge_site::Site) -> Self {
        let table = site.topics();
        let topics = table.iter();
        let topics = topics.map(|it| CheckedTopic::new(&it.name, it.partitions, it.config.clone()));
        Self {
            name: Some(site.name()),
            topics: topics.collect(),
            gateways: site.members().list.len(),
            has_central_referee: false,
        }
    }

    /// Notes how far `mqtt.packet_bytes_max` lets the size limit of each topic grow.
    pub fn set_packet_bytes_max(&mut self, bytes: usize) {
        for topic in &mut self.topics {
            topic.grown_limit = routes::grown_limit(&topic.config, bytes);
        }
    }

    /// The outcome to report if central cannot act as the referee. That is a failure for a pair of
    /// gateways, and a warning for a single gateway, which may become half of a pair.
    pub fn without_referee(&self) -> Option<Outcome> {
        match self.gateways {
            0 | 1 if self.has_central_referee => Some(Outcome::Warning),
            2 if self.has_central_referee => Some(Outcome::Failed),
            _ => None,
        }
    }

    fn topics_of(&self, uplink: &UplinkConfig) -> Vec<CheckedTopic> {
        let cursor = uplink.cursor();
        let is_forwarded = |topic: &&CheckedTopic| cursor.takes(&topic.name, &topic.config);
        self.topics.iter().filter(is_forwarded).cloned().collect()
    }
}

/// Selects the uplink called `name`, or all uplinks. Fails if that leaves none.
pub fn choose(uplinks: &[UplinkConfig], name: Option<&str>) -> Result<Vec<UplinkConfig>, Failure> {
    if uplinks.is_empty() {
        return Err(Failure::refused("no uplink is configured")
            .fix("name a Kafka cluster with --central HOST:PORT, or in [central]")
            .fix("or add an [[uplink]] to the configuration"));
    }
    let is_chosen = |it: &&UplinkConfig| name.is_none_or(|name| it.name() == name);
    let chosen: Vec<_> = uplinks.iter().filter(is_chosen).cloned().collect();
    if chosen.is_empty() {
        let names: Vec<_> = uplinks.iter().map(UplinkConfig::name).collect();
        let text = format!("no such uplink: {}", name.unwrap_or_default());
        return Err(Failure::refused(text).fix(format!("use one of: {}", names.join(", "))));
    }
    Ok(chosen)
}

/// Checks one uplink.
pub async fn check(uplink: &UplinkConfig, site: &CheckedSite) -> Checked {
    let site = CheckedSite {
        topics: site.topics_of(uplink),
        ..site.clone()
    };
    let topics = site.topics.iter().map(|it| (&*it.name, &it.config));
    let unmatched = uplink.unmatched(&Vec::from_iter(topics));
    let mut check = uplink.target.check(uplink.name(), site).await;
    for warning in unmatched {
        let fix = "see edge-broker topic list; MQTT messages need a [[route]] to reach a topic";
        check.steps.push(Step::warning("topics", warning).fix(fix));
    }
    Checked {
        name: uplink.name().to_owned(),
        kind: uplink.cursor().kind.to_string(),
        addresses: uplink.addresses(),
        ok: check.has_passed(),
        check,
    }
}
