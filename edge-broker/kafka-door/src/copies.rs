//! Decides about the copies that consumers write of MQTT messages, and tells the operator.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use base::lock;
use edge_site::{Site, Topic, TopicId};
use kafka_wire::{ClientMarks, CopyVerdict, RecordView, TopicRules};
use routes::{CopyKind, Routes, TOPIC_HEADER};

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
    /// The lines that were logged. There are at most six for each topic that exists.
    logged: Mutex<HashSet<(TopicId, &'static str)>>,
    /// Whether the log of a site has reached the level at which every gateway reads all marks.
    is_site_ready: AtomicBool,
}

/// What the records of a batch show of being copies of MQTT messages.
pub struct CopySigns {
    /// The marks that the batch gets if it needs any.
    marks: ClientMarks,
    /// Whether a record has the headers of a copy.
    has_copy_headers: bool,
    /// Whether a record has more than one `mqtt.topic`.
    has_several_topics: bool,
    /// The kind of the first copy that was found.
    pub kind: Option<CopyKind>,
    /// The number of records that would be published without their `mqtt.client_id`.
    pub withheld: u64,
}

impl CopySigns {
    pub fn new(marks: ClientMarks) -> CopySigns {
        CopySigns {
            marks,
            has_copy_headers: false,
            has_several_topics: false,
            kind: None,
            withheld: 0,
        }
    }

    /// Looks at the next record of a batch for `topic`.
    pub fn inspect(&mut self, routes: &Routes, topic: &str, record: &RecordView<'_>) {
        let is_withholding = self.marks.verdict != CopyVerdict::Published;
        // Routing every record would slow down a gateway that is central, only for a log line.
        if self.has_copy_headers && !is_withholding {
            return;
        }
        let Some(kind) = CopyKind::by_headers(record) else {
            let mut named = record.headers().filter(|(name, _)| *name == TOPIC_HEADER);
            self.has_several_topics |= named.nth(1).is_some();
            return;
        };
        let is_first = !std::mem::replace(&mut self.has_copy_headers, true);
        let is_counted = match kind {
            CopyKind::Plain => routes.withholds_kind(kind, self.marks.verdict),
            // The gateway that has forwarded such a record has counted it.
            CopyKind::Marked => is_withholding,
            CopyKind::Failed | CopyKind::Forwarded => false,
        };
        if (is_first || is_counted) && routes.copy_kind(topic, record, self.marks).is_some() {
            self.kind.get_or_insert(kind);
            self.withheld += u64::from(is_counted);
        }
    }

    /// The marks to store. A batch that they do not concern stays as it came.
    pub fn marks(&self) -> ClientMarks {
        if self.has_copy_headers || self.has_several_topics {
            self.marks
        } else {
            ClientMarks::default()
        }
    }
}

impl Copies {
    /// The marks for the batches of a client. They are stored even if this gateway would do the
    /// same without them, so that every gateway of the site does.
    pub async fn marks(&self, site: &Site, config: &KafkaConfig, client_id: &str) -> ClientMarks {
        let verdict = if config.withholds_copies && client_id != FORWARDER_CLIENT_ID {
            CopyVerdict::Withheld
        } else {
            CopyVerdict::Published
        };
        if self.knows_topic_rules(site).await {
            let rules = TopicRules::LastHeader;
            ClientMarks { verdict, rules }
        } else if site.knows_marks().await {
            let rules = TopicRules::FirstHeader;
            ClientMarks { verdict, rules }
        } else {
            ClientMarks::default()
        }
    }

    /// Older versions ignore the mark of the rules, so a single gateway needs no level for it.
    async fn knows_topic_rules(&self, site: &Site) -> bool {
        if self.is_site_ready.load(Ordering::Relaxed) || site.members().list.len() < 2 {
            return true;
        }
        let is_ready = site.ask(|state| state.knows_topic_rules()).await == Ok(true);
        self.is_site_ready.fetch_or(is_ready, Ordering::Relaxed);
        is_ready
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
            CopyKind::Failed | CopyKind::Marked | CopyKind::Forwarded => log::Level::Info,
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
        (CopyKind::Marked, _) => {
            "they have the header edge-withheld, so they are not published, as at the gateway that \
             they came from"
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
