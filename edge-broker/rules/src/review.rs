//! Detects signs that a valid rule does not do what its author intended.

use edge_site::{Site, Topic};
use serde::{Deserialize, Serialize};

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
}

impl Review {
    /// Checks a rule's source topic and its fault counters, and adds the `warnings` about its keys.
    pub fn of(site: &Site, config: &RuleConfig, counts: &Counts, warnings: &[Problem]) -> Review {
        let sentence = |it: &Problem| format!("{} {}", it.key, it.reason);
        let mut review = Review {
            publishes: config.publishes(),
            warnings: warnings.iter().map(sentence).collect(),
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
        review
    }

    fn add_faults(&mut self, config: &RuleConfig, counts: &Counts) {
        let fields = config.compile().map(|it| it.fields).unwrap_or_default();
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
