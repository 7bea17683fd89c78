//! `central check`: chooses the uplinks and their topics, and lets each kind try its own steps.
//!
//! The command calls it for the uplinks of a file. A gateway calls it for those that it runs.

use cloud_sync::CheckedTopic;
use host::failure::Failure;
use serde::{Deserialize, Serialize};
pub use uplink::check::{Check, Outcome, Step, for_one_try};

use crate::uplinks::{Target, UplinkConfig};

/// The uplinks to check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskCheck {
    /// The name of one; none = all.
    pub name: Option<String>,
}

/// The check of one uplink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// Its name.
    pub name: String,
    /// `kafka` or `mqtt`.
    pub kind: String,
    /// The addresses of its server, as configured.
    pub addresses: Vec<String>,
    /// No step failed.
    pub ok: bool,
    /// The steps and the guarantee.
    #[serde(flatten)]
    pub check: Check,
}

/// The site whose uplinks are checked.
#[derive(Debug, Clone, Default)]
pub struct CheckedSite {
    /// Its name; none if only its data folder knows it.
    pub name: Option<String>,
    /// Its topics, whether they are forwarded or not.
    pub topics: Vec<CheckedTopic>,
    /// The number of its gateways, or 0 if there is no site yet.
    pub gateways: usize,
    /// Whether central is to be tried as its referee.
    pub has_central_referee: bool,
}

impl CheckedSite {
    /// A site whose log is open.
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

    /// The outcome if central cannot be the referee. A pair needs one, and a single gateway may
    /// become half of a pair.
    pub fn without_referee(&self) -> Option<Outcome> {
        match self.gateways {
            0 | 1 if self.has_central_referee => Some(Outcome::Warning),
            2 if self.has_central_referee => Some(Outcome::Failed),
            _ => None,
        }
    }

    fn topics_of(&self, uplink: &UplinkConfig) -> Vec<CheckedTopic> {
        let cursor = uplink.cursor();
        let is_taken = |topic: &&CheckedTopic| {
            let is_forwarded = topic.config.forward && !edge_site::is_internal(&topic.name);
            is_forwarded && cursor.selects(&topic.name)
        };
        self.topics.iter().filter(is_taken).cloned().collect()
    }
}

/// The uplink of that name, or all of them. There is at least one.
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
    let (kind, check) = match &uplink.target {
        Target::Kafka(config) => ("kafka", Box::pin(kafka(uplink, config, site)).await),
        Target::Mqtt(config) => {
            let site_name = site.name.as_deref().unwrap_or("site");
            let check = bridge::upstream::check(config, uplink.name(), site_name);
            ("mqtt", Box::pin(check).await)
        }
    };
    Checked {
        name: uplink.name().to_owned(),
        kind: kind.to_owned(),
        addresses: uplink.addresses().to_vec(),
        ok: check.has_passed(),
        check,
    }
}

async fn kafka(
    uplink: &UplinkConfig,
    config: &cloud_sync::CentralConfig,
    site: &CheckedSite,
) -> Check {
    let mut topics = site.topics_of(uplink);
    let remark = if site.name.is_none() && config.topic.contains("{site}") {
        topics.clear();
        let step = Step::warning(
            "topics",
            "not checked: their names there need the site's name",
        );
        Some(step.fix("set site.name, or check again while the gateway runs"))
    } else {
        (topics.is_empty()).then(|| Step::warning("topics", "this uplink takes no topic yet"))
    };
    let site_name = site.name.as_deref().unwrap_or_default();
    let referee = site.without_referee();
    let mut check =
        cloud_sync::check_with_referee(config, uplink.name(), site_name, &topics, referee).await;
    if check.guarantee.is_some() {
        check.steps.extend(remark);
    }
    check
}
