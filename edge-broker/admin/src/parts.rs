//! The parts of a running gateway, and their common life cycle: start, reload, status and stop.
//!
//! Each part is started by its crate's `start` function, outside the trait because the arguments
//! differ. It is then added to [`Parts`], which reloads it, collects its status, and stops it.

mod doors;
mod rules;
mod site;
pub(crate) mod uplinks;

use std::path::PathBuf;
use std::sync::Arc;

use edge_site::SiteStatus;
use smol::future::Boxed;

pub use self::rules::RulesPart;
pub(crate) use self::site::partitions;
use crate::report::{Doors, Report};
use crate::status::drift::Digests;
use crate::status::rates::Rates;

/// A part of the gateway that has been started.
pub trait Part: Send + Sync {
    /// Rereads the part's files. Called at each reload.
    fn reload(self: Arc<Self>) -> Boxed<()> {
        Box::pin(async {})
    }

    /// Adds the part's metrics and alarms to the report. Parts are called in the order in which
    /// they started.
    fn status(&self, _snapshot: &Snapshot<'_>, _report: &mut Report) {}

    /// Stops the part.
    fn stop(self: Arc<Self>) -> Boxed<()>;
}

/// The values that are read once for a report, so that all parts describe the same moment.
pub struct Snapshot<'a> {
    pub(crate) site: &'a SiteStatus,
    pub(crate) rates: &'a Rates,
    pub(crate) facts: &'a Facts,
    pub(crate) current: &'a Current,
}

/// Facts that do not change while the process runs.
#[derive(Debug, Clone)]
pub struct Facts {
    /// Data folder.
    pub data: PathBuf,
    /// The file that the configuration was read from.
    pub config: String,
    /// This gateway's name for itself.
    pub node: String,
    /// The value of the setting `memory.bytes_max`.
    pub memory_bytes_max: u64,
}

/// Facts that a reload may change.
#[derive(Debug, Clone, Default)]
pub struct Current {
    /// Every setting, with the value in effect.
    pub settings: Vec<crate::api::Setting>,
    /// The digests of the settings that the gateways of a site have to agree on.
    pub digests: Digests,
    /// The digest of all settings, by which `fleet` compares sites.
    pub fleet_digest: String,
    /// A text that gives `storage.wear_gb_per_day` and the reason for its value.
    pub wear_budget: String,
    /// Why the data folder would not survive a power cut. `None` if it would, or if
    /// `storage.allow_volatile` is set.
    pub volatile: Option<String>,
    /// The filter of a route that requires the acknowledgement level `site`, if there is one.
    pub site_ack_filter: Option<String>,
    /// The addresses that the doors are actually bound to.
    pub doors: Doors,
}

/// The order in which parts stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Doors stop first, so that no new message arrives.
    Door,
    /// Uplinks stop before the log, because they record their progress in it.
    Uplink,
    /// The admin server answers for as long as the log is open.
    Admin,
    /// The log stores everything that it has accepted before leadership moves to another gateway.
    Log,
    /// The links carry the leadership transfer, so they close last.
    Links,
}

/// The running parts, in the order in which they started.
#[derive(Clone, Default)]
pub struct Parts(Vec<(Stage, Arc<dyn Part>)>);

impl Parts {
    /// Adds a part that has just started, and returns it.
    pub fn add<P: Part + 'static>(&mut self, stage: Stage, part: Arc<P>) -> Arc<P> {
        self.0.push((stage, part.clone()));
        part
    }

    /// Reloads every part.
    pub async fn reload(&self) {
        for (_, part) in &self.0 {
            part.clone().reload().await;
        }
    }

    pub(crate) fn status(&self, snapshot: &Snapshot<'_>, report: &mut Report) {
        for (_, part) in &self.0 {
            part.status(snapshot, report);
        }
    }

    /// Stops stage after stage. Within a stage, the part that started last stops first.
    pub async fn stop(mut self) {
        self.0.reverse();
        self.0.sort_by_key(|(stage, _)| *stage);
        for (_, part) in self.0 {
            part.stop().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    struct Named(&'static str, Arc<Mutex<Vec<&'static str>>>);

    impl Part for Named {
        fn stop(self: Arc<Self>) -> Boxed<()> {
            Box::pin(async move { base::lock(&self.1).push(self.0) })
        }
    }

    #[test]
    fn parts_stop_by_stage_and_the_newest_of_a_stage_first() {
        let (mut parts, stopped) = (Parts::default(), Arc::default());
        let started = [
            (Stage::Log, "log"),
            (Stage::Links, "links"),
            (Stage::Door, "mqtt"),
            (Stage::Uplink, "central"),
            (Stage::Door, "kafka"),
        ];
        for (stage, name) in started {
            parts.add(stage, Arc::new(Named(name, Arc::clone(&stopped))));
        }
        smol::block_on(parts.stop());
        assert_eq!(
            *base::lock(&stopped),
            ["kafka", "mqtt", "central", "log", "links"]
        );
    }
}
