//! Keeps the last retained output for each MQTT topic, for a broker that loses its data.
//!
//! The output's own topic will not do, because retention takes a value that has not changed for
//! days. The copies go ahead of their step in a write of their own: a step that is taken again
//! writes the same ones, and a copy that is refused does not stop the rule.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};

use door::background;
use edge_site::{AckLevel, AppendRequest, Record, Site, Topic};
use routes::{RETAINED_OUTPUTS, retained_topic};

/// A rule can make up any number of MQTT topics, so the oldest copies go beyond 32 MiB.
const SETTINGS: [(&str, &str); 3] = [
    ("cleanup.policy", "compact,delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "33554432"),
];

/// Hands in copies of the retained ones among some outputs, and does not wait for the disk.
pub async fn keep(site: &Site, to: &Topic, outputs: &[(u32, Record)]) {
    let copies = copies(to, outputs);
    if copies.is_empty() {
        return;
    }
    let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings = BTreeMap::from(settings);
    let tp = match site.ensure_topic_with(RETAINED_OUTPUTS, &settings).await {
        Ok(topic) => topic.partition(0),
        Err(error) => return report(Some(error.to_string())),
    };
    let items = copies.into_iter().map(|copy| (tp, copy));
    let mut request = AppendRequest::records(items.collect(), AckLevel::Disk);
    request.in_log = true;
    request.relaxed = true;
    let ticket = site.append(request).await;
    background::spawn(async move {
        let stored = async { ticket?.await }.await;
        report(stored.err().map(|refused| refused.to_string()));
    })
    .detach();
}

/// The last one for each MQTT topic. An empty payload deletes its key.
fn copies(to: &Topic, outputs: &[(u32, Record)]) -> Vec<Record> {
    let mut seen = HashSet::new();
    let newest_first = outputs.iter().rev().filter_map(|(_, output)| {
        let topic = retained_topic(&output.headers).filter(|it| seen.insert(it.to_vec()))?;
        Some(Record {
            key: Some([to.name.as_bytes(), b"/", topic].concat().into()),
            value: output.value.clone().filter(|value| !value.is_empty()),
            ..output.clone()
        })
    });
    newest_first.collect()
}

/// Logs the first of a run of failures.
fn report(failure: Option<String>) {
    static IS_FAILING: AtomicBool = AtomicBool::new(false);
    let was_failing = IS_FAILING.swap(failure.is_some(), Ordering::Relaxed);
    if let Some(why) = failure.filter(|_| !was_failing) {
        log::warn!(
            "a broker that loses its data may get outdated retained output of rules, because \
             {RETAINED_OUTPUTS} takes no message: {why}"
        );
    }
}
