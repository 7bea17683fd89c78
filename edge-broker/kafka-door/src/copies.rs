//! Tells the operator about the copies that consumers write of MQTT messages.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Mutex;

use door::lock;
use edge_site::{Site, Topic, TopicId};
use routes::{CopyKind, Routes};

/// The remedy for a consumer that may not write its retry or its dead letter.
pub const REFUSAL_REMEDY: &str = "if this is a consumer's retry or dead letter, set \
    mqtt.withhold_copies = true and allow the MQTT topic: edge-broker user set NAME --add \
    --publish FILTER";

/// The lines that were logged. There are at most five for each topic that exists.
#[derive(Default)]
pub struct CopyLog(Mutex<HashSet<(TopicId, &'static str)>>);

impl CopyLog {
    /// Logs what becomes of a copy, unless that was already said of its topic.
    pub fn note(
        &self,
        site: &Site,
        routes: &Routes,
        writer: &dyn Display,
        topic: &Topic,
        kind: CopyKind,
    ) {
        let is_withheld = routes.withholds_kind(kind);
        let outcome = outcome(kind, is_withheld);
        let mut logged = lock(&self.0);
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
            "they are published again, which can repeat commands; unless this gateway is central \
             for others, set mqtt.withhold_copies = true"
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
