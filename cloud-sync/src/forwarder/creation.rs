//! Creates the topics that central lacks, or waits for them to appear.
//!
//! A topic that central never had is created immediately. If a topic was deleted, the forwarder
//! waits a minute, because an operator may want to recreate it with other settings. For example,
//! `mqtt` is deleted at 12:00:00 to give it 12 partitions. If the operator recreates it at
//! 12:00:20, forwarding resumes then. Otherwise it is created at 12:01:00 with the gateway's
//! partition count.
//!
//! A locally compacted topic is created as compacted, so that a null value also deletes its key at
//! central. Kafka then refuses records without a key. Other settings are the cluster's defaults,
//! unless those would refuse records that the local topic accepts.

use edge_site::{TopicConfig, TopicId};

use super::{
    Forwarder, outcome, partitions_of,
    topic::Phase,
    types::{Accepts, Control, CreateAnswer, Ms, NewTopic, Note, Output},
};

/// How long to wait before recreating a topic that was deleted at central, so that an operator can
/// recreate it with other settings.
const RECREATE_DELAY_MS: Ms = 60_000;

/// The allowance for the headers `edge-id` and `edge-src`, which contains the site and topic names.
const SOURCE_HEADER_BYTES: i64 = 1_024;

impl Accepts {
    /// Derives what central must accept from the local topic's settings, allowing for source
    /// headers if they are added.
    pub fn of(config: &TopicConfig, grown_limit: u32, has_source_header: bool) -> Self {
        let header_bytes = SOURCE_HEADER_BYTES * i64::from(has_source_header);
        let ahead_ms = config.given.get("message.timestamp.after.max.ms");
        Self {
            bytes: i64::from(config.max_message_bytes) + header_bytes,
            grown_bytes: i64::from(grown_limit) + header_bytes,
            ahead_ms: ahead_ms.and_then(|ms| ms.parse().ok()),
        }
    }
}

impl Forwarder {
    /// Handles a topic that is missing from the metadata. Returns true if metadata should be
    /// requested again soon.
    pub(super) fn topic_is_missing(&mut self, id: TopicId, now: Ms) -> bool {
        let create = self.settings.create_topics;
        let Some(topic) = self.topics.get_mut(&id) else {
            return false;
        };
        let name = topic.central_name().to_owned();
        let deleted = topic.has_existed;
        if !create {
            let key = self.settings.label.key("create_topics");
            let why = format!("create it there, or set {key} = true");
            self.park(id, format!("central has no topic {name}: {why}"), now);
            return false;
        }
        if let Phase::Missing { failures, .. } = topic.phase {
            return deleted || failures > 0;
        }
        topic.phase = Phase::Missing {
            not_before: now + if deleted { RECREATE_DELAY_MS } else { 0 },
            failures: 0,
        };
        // The topic is gone, so its partitions should stop waiting for their brokers.
        let parked = partitions_of(&mut self.partitions, id).filter(|p| p.awaits_brokers());
        parked.for_each(|p| p.try_now(now));
        if deleted {
            self.report_deleted(id, name, now);
        }
        deleted
    }

    fn report_deleted(&mut self, id: TopicId, central_topic: String, now: Ms) {
        let recreate_in_ms = RECREATE_DELAY_MS;
        let why = format!(
            "central has no {central_topic} any more: it is created again {} s after it was \
             missed, unless somebody creates it there before",
            recreate_in_ms / 1000
        );
        self.note_absent(id, why, now);
        self.outputs.push_back(Output::Note(Note::Deleted {
            central_topic,
            recreate_in_ms,
        }));
    }

    /// Returns a query that creates the missing topics that are due, if any.
    pub(super) fn topics_to_create(&mut self, now: Ms) -> Option<Control> {
        let mut topics = Vec::new();
        let mut wake_at = None;
        for topic in self.unready() {
            match topic.phase {
                Phase::Missing { not_before, .. } if not_before <= now => {
                    topics.push(NewTopic {
                        name: topic.central_name().to_owned(),
                        partitions: topic.local.partitions,
                        cleanup_policy: topic.local.cleanup_policy,
                        accepts: Some(topic.local.accepts),
                        copies: None,
                        settings: &[],
                    });
                }
                Phase::Missing { not_before, .. } => {
                    wake_at = Some(wake_at.map_or(not_before, |at: Ms| at.min(not_before)));
                }
                _ => {}
            }
        }
        if let Some(at) = wake_at {
            self.wake(at);
        }
        (!topics.is_empty()).then_some(Control::CreateTopics { topics })
    }

    /// Handles the outcome of `CreateTopics`, topic by topic.
    pub(super) fn apply_created(&mut self, created: Vec<CreateAnswer>, now: Ms) {
        for answer in created {
            let Some(id) = self.central_names.get(&answer.name).copied() else {
                continue;
            };
            match answer.error_code {
                outcome::NONE => {
                    self.outputs.push_back(Output::Note(Note::Created {
                        central_topic: answer.name,
                    }));
                    self.await_metadata(id);
                }
                // Not all brokers know the topic or the controller yet, so metadata is requested
                // again.
                outcome::TOPIC_ALREADY_EXISTS | outcome::NOT_CONTROLLER => {
                    self.creation_failed(id, None, now);
                }
                code => {
                    let error_text = answer.error_message.as_deref();
                    let why = outcome::not_created(code, error_text, &answer.name);
                    if outcome::is_creation_refused(code) {
                        self.park(id, why, now);
                    } else {
                        self.creation_failed(id, Some(why), now);
                    }
                }
            }
        }
        self.refresh_metadata(now);
    }

    /// Requests the metadata of a topic that was just created. The response may still report it as
    /// missing.
    fn await_metadata(&mut self, id: TopicId) {
        if let Some(topic) = self.topics.get_mut(&id)
            && !topic.is_parked()
        {
            topic.phase = Phase::Unknown;
            topic.has_existed = false;
        }
    }

    /// Schedules another attempt to create the topic. `why` is reported meanwhile.
    fn creation_failed(&mut self, id: TopicId, why: Option<String>, now: Ms) {
        let Some(Phase::Missing { failures, .. }) = self.topics.get(&id).map(|t| t.phase) else {
            return;
        };
        let wait = self.backoff(failures + 1);
        if let Some(topic) = self.topics.get_mut(&id) {
            topic.phase = Phase::Missing {
                not_before: now + wait,
                failures: failures + 1,
            };
        }
        if let Some(why) = why {
            self.note_absent(id, why, now);
        }
    }

    /// Records why central does not have a topic yet, for `status`.
    pub(super) fn note_absent(&mut self, id: TopicId, why: String, now: Ms) {
        if let Some(topic) = self.topics.get_mut(&id) {
            let since = topic.absent.take().map_or(now, |(_, since)| since);
            topic.absent = Some((why, since));
        }
    }
}
