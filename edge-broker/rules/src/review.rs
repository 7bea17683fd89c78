//! Detects signs that a valid rule does not do what its author intended.

use edge_site::{Site, Topic};
use serde::{Deserialize, Serialize};

use crate::Zone;
use crate::config::{Problem, RuleConfig};
use crate::engine::Counts;

/// The number of windows closed by late messages that triggers a warning. A few are normal after a
/// clock adjustment or when a spool drains.
const LATE_MIN: u64 = 10;

/// The warnings about a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Review {
    /// Whether the rule's input is forwarded as well as its output, so that it saves no traffic.
    pub source_forwarded: bool,
    /// Whether the rule publishes MQTT messages, in which case it is not meant to save traffic.
    pub publishes: bool,
    /// One sentence for each problem, including the remedy.
    pub warnings: Vec<String>,
    /// The time zone in force, if the rule needs the time of day.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

impl Review {
    /// Checks a rule's source topic and its fault counters, and adds the `warnings` about its keys.
    pub fn of(
        site: &Site,
        (config, zone): (&RuleConfig, &Zone),
        counts: &Counts,
        warnings: &[Problem],
    ) -> Review {
        let sentence = |it: &Problem| format!("{} {}", it.key, it.reason);
        let mut review = Review {
            publishes: config.publishes(),
            warnings: warnings.iter().map(sentence).collect(),
            time_zone: config.needs_time_zone().then(|| zone.name.clone()),
            ..Review::default()
        };
        let topics = site.topics();
        let from = &config.from;
        match topics.get(from) {
            None => review.warnings.push(format!(
                "its source {from} does not exist: unless its first message is still to come, \
                 take a name from edge-broker topic list"
            )),
            Some(_) if review.publishes => {}
            Some(source) if is_forwarded(site, source, topics.get(&config.to).map(|it| &**it)) => {
                review.source_forwarded = true;
                review.warnings.push(format!(
                    "its source {from} is forwarded, too: set forward = false in its route, or \
                     run edge-broker topic set {from} edge.forward=false"
                ));
            }
            Some(_) => {}
        }
        if counts.missing + counts.mistyped > 0 {
            review.add_faults(config, counts);
        }
        if let count @ LATE_MIN.. = counts.closed_by_late {
            review.warnings.push(format!(
                "{count} windows were closed early by messages dated more than a period before \
                 them: set the clocks of the senders, or run edge-broker topic set {from} \
                 message.timestamp.type=LogAppendTime"
            ));
        }
        if config.decodes_sparkplug() && topics.get(from).is_some_and(|it| it.partitions > 1) {
            review.warnings.push(format!(
                "its source {from} has several partitions, which can mix up a birth and its data: \
                 give the route for spBv1.0/+/+/+/# the key \"{{1}}/{{3}}\", or a topic of its own"
            ));
        }
        if counts.published_by_rules > 0 && counts.excluded == counts.read {
            review.warnings.push(
                "another rule publishes the messages that where asks for, and no rule reads what a \
                 rule has published: copy that rule with to = \"steps\" in place of publish, and \
                 write from = \"steps\" here"
                    .to_owned(),
            );
        }
        review.add_unused_values(counts);
        review
    }

    /// Says why times or Sparkplug metrics were not used.
    fn add_unused_values(&mut self, counts: &Counts) {
        if counts.faults.has_early_time {
            self.warnings.push(
                "hour or weekday gave NULL for a time before the year 2000: if that is in seconds, \
                 multiply it by 1000"
                    .to_owned(),
            );
        }
        for (count, why) in [
            (
                counts.time_unreadable,
                "was NULL or no time: it needs milliseconds since 1970, or a text such as \
                 2026-11-21T09:12:03+01:00",
            ),
            (
                counts.time_too_early,
                "was before the year 2000: if it is in seconds, multiply it by 1000",
            ),
            (
                counts.time_ahead,
                "was more than an hour ahead: check its unit, and the clocks of the sender and of \
                 this gateway",
            ),
        ] {
            let share = format!("{count} of {} messages", counts.read);
            let warning = format!("the arrival was used in {share}, because timestamp {why}");
            self.warnings.extend((count > 0).then_some(warning));
        }
        for (count, why) in [
            (
                counts.metrics_unknown,
                "no birth has given their name or type: have their node send a rebirth",
            ),
            (
                counts.metrics_skipped,
                "they are data sets, templates, arrays or bytes: have the node send scalars",
            ),
        ] {
            let warning = format!("Sparkplug metrics were left out, {count} in all, because {why}");
            self.warnings.extend((count > 0).then_some(warning));
        }
    }

    fn add_faults(&mut self, config: &RuleConfig, counts: &Counts) {
        let fields = config
            .compile()
            .map(|it| it.needs.fields)
            .unwrap_or_default();
        let mut add = |count: u64, field_set, what: &str, remedy: &str| {
            if count > 0 {
                let names = fields.names(field_set);
                let share = format!("{count} of {} messages", counts.read);
                self.warnings
                    .push(format!("{what} in {share}: {names}; {remedy}"));
            }
        };
        add(
            counts.missing,
            counts.faults.missing,
            "a field was missing",
            "check the spelling, and put a name with a dash in double quotes",
        );
        add(
            counts.mistyped,
            counts.faults.mistyped,
            "a field had the wrong type or form",
            "CAST(… AS REAL) makes a number of a text, and CAST(… AS TEXT) a text of a number",
        );
    }
}

/// Whether the source topic is forwarded. If any uplinks forward the output, only those are
/// considered.
fn is_forwarded(site: &Site, source: &Topic, output: Option<&Topic>) -> bool {
    let mut uplinks = site.cursors();
    let takes = |name: &str, topic| site.cursor(name).takes(topic);
    let takes_output = |name: &str| output.is_some_and(|topic| takes(name, topic));
    if uplinks.iter().any(|it| takes_output(&it.name)) {
        uplinks.retain(|it| takes_output(&it.name));
    }
    source.config.forward
        && (uplinks.is_empty() || uplinks.iter().any(|it| takes(&it.name, source)))
}
