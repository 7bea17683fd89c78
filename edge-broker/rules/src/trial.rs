//! Dry-runs a rule on stored messages, without writing anything.

use std::ops::Range;
use std::sync::Arc;

use edge_site::{Now, ReadError, Topic, headers};
use history::History;
use routes::{Publisher, Routes};
use serde::{Deserialize, Serialize};

use crate::engine::{Counts, Engine, Rule, Step, header, own_time_ms};
use crate::input::{Needs, Source};
use crate::review::Review;
use crate::{RuleConfig, Zone};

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
    /// The reading's own time, or else the message's timestamp.
    pub timestamp_ms: i64,
    /// The message's key, as text.
    pub key: Option<String>,
    /// The message's payload, as text.
    pub payload: Option<String>,
    /// The message's MQTT topic, if the rule has `mqtt_topic` or `publish`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mqtt_topic: Option<String>,
}

/// What a trial covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialScope {
    /// The wall-clock time at which the period begins.
    pub since_ms: i64,
    /// The number of messages to show.
    pub samples: usize,
    /// The `site.time_zone` of the file that has the rule. `None` means that of the gateway.
    #[serde(default)]
    pub time_zone: Option<String>,
}

/// The gateway on which a rule is tried.
pub(crate) struct Context<'c> {
    pub history: &'c History,
    pub routes: Arc<Routes>,
    pub publisher: &'c Arc<dyn Publisher>,
    pub zone: Zone,
}

impl Context<'_> {
    /// Dry-runs a rule. Windows that are still open at the end are closed.
    pub async fn try_rule(
        &self,
        config: &RuleConfig,
        scope: &TrialScope,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<Trial, String> {
        let rule = config.compile_at(self.routes.site_name(), &self.zone);
        let rule = rule.map_err(|it| format!("{} {}", it.key, it.reason))?;
        let trial = self.run(rule, &config.from, scope, progress).await;
        let mut trial = trial.map_err(|error| format!("{}: {error}", config.from))?;
        if config.mqtt_topic.is_empty() && !config.publishes() {
            trial.output.iter_mut().for_each(|it| it.mqtt_topic = None);
        }
        let (site, warnings) = (self.history.site(), config.warnings(&self.routes));
        // This brings the site's list of uplinks up to date.
        site.status().await;
        trial.review = Review::of(site, (config, &self.zone), &trial.counts, &warnings);
        Ok(trial)
    }

    async fn run(
        &self,
        rule: Rule,
        from: &str,
        scope: &TrialScope,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<Trial, ReadError> {
        let topic = self.history.site().topics().get(from).cloned();
        let topic = topic.ok_or(ReadError::UnknownTopic)?;
        let ranges = self.ranges(&topic, scope.since_ms).await?;
        let mut trial = Trial::default();
        let mut take = |step| trial.take(&step, scope.samples);
        self.replay(rule, (topic, &ranges), &mut take, progress)
            .await?;
        Ok(trial)
    }

    /// Runs a rule on a range of each partition, and passes its steps to `take`.
    pub async fn replay(
        &self,
        rule: Rule,
        (topic, ranges): (Arc<Topic>, &[Range<i64>]),
        take: &mut (dyn FnMut(Step) + Send),
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), ReadError> {
        let (starts, ends): (Vec<_>, Vec<_>) = ranges.iter().map(|it| (it.start, it.end)).unzip();
        let left = |next: &[i64]| -> i64 {
            let each = ends.iter().zip(next).map(|(end, next)| (end - next).max(0));
            each.sum()
        };
        let (total, partitions) = (left(&starts), topic.partitions);
        let (needs, needs_births) = (Needs::of(&rule), rule.shape.decodes_sparkplug);
        let mut source = Source::open(self.history, (topic, starts), Arc::default(), needs).await?;
        let mut engine = Box::new(Engine::for_trial(rule, self.publisher));
        if needs_births {
            source.load_births(&mut engine).await?;
        }
        let mut drain = |engine: &mut Engine| {
            while let Some(step) = engine.poll_step(true) {
                take(step);
            }
        };
        for group in source.groups(0..partitions) {
            while source.is_before(&group, &ends)
                && let Some(read) = source.read(self.routes.clone(), &group).await?
            {
                (engine, _) = source.feed(read, Now::default(), engine).await;
                drain(&mut engine);
                progress((100 - left(&source.next) * 100 / total) as u64);
            }
            engine.advance_trial(base::wall_ms());
            engine.handle_end();
            drain(&mut engine);
        }
        Ok(())
    }

    /// Returns the offsets of each partition's records from `since_ms` on.
    async fn ranges(&self, topic: &Topic, since_ms: i64) -> Result<Vec<Range<i64>>, ReadError> {
        let (site, mut ranges) = (self.history.site(), Vec::new());
        for tp in (0..topic.partitions).map(|partition| topic.partition(partition)) {
            let end = site.marks(tp).map_or(0, |marks| marks.stable_end);
            let from = site.offset_for_timestamp(tp, since_ms).await?;
            ranges.push(from.unwrap_or(end).min(end)..end);
        }
        Ok(ranges)
    }
}

impl Trial {
    /// Adds a step to the counters and samples.
    fn take(&mut self, step: &Step, samples: usize) {
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(&bytes[..bytes.len().min(SAMPLE_BYTES_MAX)]).into_owned()
        };
        self.counts += &step.counts;
        let wanted = samples.min(SAMPLES_MAX) - self.output.len();
        self.output
            .extend(step.records.iter().take(wanted).map(|(_, record)| Sample {
                timestamp_ms: own_time_ms(record).unwrap_or(record.timestamp_ms),
                key: record.key.as_deref().map(text),
                payload: record.value.as_deref().map(text),
                mqtt_topic: header(record, headers::TOPIC).map(text),
            }));
        for message in step.messages.iter().take(wanted) {
            self.output.push(Sample {
                timestamp_ms: message.own_time_ms.unwrap_or(message.timestamp_ms),
                key: None,
                payload: Some(text(&message.payload)),
                mqtt_topic: Some(text(&message.topic)),
            });
        }
    }
}
