//! Dry-runs a rule on stored messages, without writing anything.

use std::sync::Arc;

use edge_site::{Now, ReadError, Record, Site, TopicPartition};
use routes::{Publisher, Routes};
use serde::{Deserialize, Serialize};

use crate::RuleConfig;
use crate::engine::{Counts, Engine};
use crate::input::Input;
use crate::review::Review;

/// The maximum number of output messages that a trial shows.
const SAMPLES_MAX: usize = 1000;
/// The length at which a sample's key, payload and MQTT topic are truncated.
const SAMPLE_BYTES_MAX: usize = 4096;

/// The result of trying a rule on stored messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The rule's counters for the trial.
    #[serde(flatten)]
    pub counts: Counts,
    /// The first messages that the rule would have written.
    pub output: Vec<Sample>,
    /// The warnings about the rule.
    #[serde(flatten)]
    pub review: Review,
}

/// A message that a rule would have written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The message's timestamp.
    pub timestamp_ms: i64,
    /// The message's key, as text.
    pub key: Option<String>,
    /// The message's payload, as text.
    pub payload: Option<String>,
    /// The message's MQTT topic, if the rule has `mqtt_topic` or `publish`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt_topic: Option<String>,
}

/// Dry-runs a rule on the messages from `since_ms` on, and returns up to `samples` output messages.
/// `progress` is called with the percentage done. Windows that are still open at the end are
/// closed.
pub async fn try_on_log(
    site: &Site,
    routes: &Arc<Routes>,
    publisher: &Arc<dyn Publisher>,
    config: &RuleConfig,
    (since_ms, samples): (i64, usize),
    progress: &(dyn Fn(u64) + Sync),
) -> Result<Trial, String> {
    let rule = config
        .compile_at(routes.site_name())
        .map_err(|it| format!("{} {}", it.key, it.reason))?;
    let ranges = ranges(site, &config.from, since_ms).await;
    let ranges = ranges.map_err(|error| format!("{}: {error}", config.from))?;
    let total: i64 = ranges.iter().map(|(_, from, end)| end - from).sum();
    let mut engine = Box::new(Engine::for_trial(rule, publisher));
    let (mut trial, mut done) = (Trial::default(), 0);
    for (tp, mut from, end) in ranges {
        while from < end {
            let input = Input::read(site, routes.clone(), tp, from).await;
            let input = input.map_err(|error| format!("{}: {error}", config.from))?;
            let fed;
            (engine, fed) = input.feed(Now::default(), engine).await;
            done += fed.next.min(end) - std::mem::replace(&mut from, fed.next);
            trial.take(&mut engine, samples);
            progress((done * 100 / total) as u64);
        }
        engine.advance_trial(door::wall_ms());
        engine.handle_end();
        trial.take(&mut engine, samples);
    }
    if config.mqtt_topic.is_empty() && !config.publishes() {
        trial.output.iter_mut().for_each(|it| it.mqtt_topic = None);
    }
    // This brings the site's list of uplinks up to date.
    site.status().await;
    trial.review = Review::of(site, config, &trial.counts, &config.warnings(routes));
    Ok(trial)
}

/// Returns the start and end offset of each partition's records from `since_ms` on.
async fn ranges(
    site: &Site,
    topic: &str,
    since_ms: i64,
) -> Result<Vec<(TopicPartition, i64, i64)>, ReadError> {
    let topic = site
        .topics()
        .get(topic)
        .cloned()
        .ok_or(ReadError::UnknownTopic)?;
    let mut ranges = Vec::new();
    for tp in (0..topic.partitions).map(|partition| topic.partition(partition)) {
        let end = site.marks(tp).map_or(0, |marks| marks.stable_end);
        let from = site.offset_for_timestamp(tp, since_ms).await?;
        ranges.push((tp, from.unwrap_or(end).min(end), end));
    }
    Ok(ranges)
}

impl Trial {
    /// Drains the engine's steps into the counters and samples.
    fn take(&mut self, engine: &mut Engine, samples: usize) {
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(&bytes[..bytes.len().min(SAMPLE_BYTES_MAX)]).into_owned()
        };
        while let Some(step) = engine.poll_step(true) {
            self.counts += step.counts;
            let wanted = samples.min(SAMPLES_MAX) - self.output.len();
            self.output
                .extend(step.records.iter().take(wanted).map(|(_, record)| Sample {
                    timestamp_ms: record.timestamp_ms,
                    key: record.key.as_deref().map(text),
                    payload: record.value.as_deref().map(text),
                    mqtt_topic: mqtt_topic(record).map(text),
                }));
            for message in step.messages.iter().take(wanted) {
                self.output.push(Sample {
                    timestamp_ms: message.timestamp_ms,
                    key: None,
                    payload: Some(text(&message.payload)),
                    mqtt_topic: Some(text(&message.topic)),
                });
            }
        }
    }
}

fn mqtt_topic(output: &Record) -> Option<&[u8]> {
    let mut headers = output.headers.iter();
    headers
        .find(|it| it.key == edge_site::headers::TOPIC)?
        .value
        .as_deref()
}
