//! Decides about the copies that consumers write of MQTT messages, and tells the operator.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use base::lock;
use edge_site::{Site, Topic, TopicId};
use kafka_wire::CopyVerdict;
use routes::{CopyKind, Routes};

use crate::KafkaConfig;

/// The client id of a gateway that forwards, in every release. The headers of its records are those
/// of the originals, so a gateway that is central must not take them for a consumer's copies.
pub const FORWARDER_CLIENT_ID: &str = "edge-broker";

/// The remedy for a consumer that may not write its retry or its dead letter.
pub const REFUSAL_REMEDY: &str = "if this is a consumer's retry or dead letter, allow the MQTT \
    topic: edge-broker user set NAME --add --publish FILTER";

/// What the door remembers about copies.
#[derive(Default)]
pub struct Copies {
    /// The lines that were logged. There are at most five for each topic that exists.
    logged: Mutex<HashSet<(TopicId, &'static str)>>,
    /// Whether the log of a site has reached the level at which every gateway reads verdicts.
    is_site_ready: AtomicBool,
}

impl Copies {
    /// The verdict on a client's batch with records that look like copies. It is stored even if
    /// this gateway would do the same without it, so that every gateway of the site does.
    pub async fn verdict(&self, site: &Site, config: &KafkaConfig, client_id: &str) -> CopyVerdict {
        let verdict = if config.withholds_copies && client_id != FORWARDER_CLIENT_ID {
            CopyVerdict::Withheld
        } else {
            CopyVerdict::Published
        };
        if !self.is_site_ready.load(Ordering::Relaxed) {
            let has_peers = site.members().list.len() > 1;
            if !site.knows_marks().await {
                return CopyVerdict::Open;
            }
            self.is_site_ready.fetch_or(has_peers, Ordering::Relaxed);
        }
        verdict
    }

    /// Logs what becomes of a copy, unless that was already said of its topic.
    pub fn note(
        &self,
        site: &Site,
        routes: &Routes,
        writer: &dyn Display,
        topic: &Topic,
        (kind, verdict): (CopyKind, CopyVerdict),
    ) {
        let is_withheld = routes.withholds_kind(kind, verdict);
        let outcome = outcome(kind, is_withheld);
        let mut logged = lock(&self.logged);
        if !logged.insert((topic.id, outcome)) {
            return;
        }
        let table = site.topics();
        logged.retain(|(id, _)| table.by_id(*id).is_some());
        let level = match kind {
            CopyKind::Plain => log::Level::Warn,
            CopyKind::Failed | CopyKind::Forwarded => log::Level::Info,
        };
        log::log!(
            level,
            "{writer} writes copies of MQTT messages to {}: {outcome}",
            topic.name
        );
    }
}

fn outcome(kind: CopyKind, is_withheld: bool) -> &'static str {
    match (kind, is_withheld) {
        (CopyKind::Failed, _) => {
            "they have error headers, so they are not published, whatever mqtt.withhold_copies says"
        }
        (CopyKind::Plain, true) => {
            "they are not published while mqtt.withhold_copies or mqtt.withhold_misrouted is true"
        }
        (CopyKind::Plain, false) => {
            "they are published again, which can repeat commands, while mqtt.withhold_copies is \
             false or the site's log is in the format of a version before 0.9"
        }
        (CopyKind::Forwarded, true) => {
            "they are not published, because mqtt.withhold_misrouted is true; \
             mqtt.withhold_copies would let them pass"
        }
        (CopyKind::Forwarded, false) => {
            "they have the header edge-src, so they are published, whatever mqtt.withhold_copies \
             says"
        }
    }
}
