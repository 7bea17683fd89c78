//! Shows how a violation came about. All times are in UTC, as in the logs of the gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use test_support::scratch_root;

use super::cast::Role;
use super::journal::{Event, Journal, What};
use super::judge::{Kind, Violation};

/// A round shows the timelines of so many topics for each kind of violation and of topic.
const TIMELINES_MAX: usize = 2;

/// One round, as a reader needs it.
pub struct Round<'a> {
    pub title: String,
    pub since: Instant,
    pub journals: &'a [&'a Journal],
    pub faults: &'a [String],
    /// The lines that each program has printed in this round, with its name.
    pub logs: Vec<(String, Vec<String>)>,
}

impl Round<'_> {
    pub fn describe(&self, violations: &[Violation]) -> String {
        let mut lines = vec![format!("======== {}", self.title)];
        lines.extend(headlines(violations));
        lines.push("-------- the faults".to_owned());
        lines.extend_from_slice(self.faults);
        let are_alike = |one: &Violation, other: &Violation| {
            one.kind == other.kind && one.topic.split('/').next() == other.topic.split('/').next()
        };
        for alike in violations.chunk_by(are_alike) {
            let mut topics = BTreeSet::new();
            let examples = alike.iter().filter(|one| topics.insert(&one.topic));
            for violation in examples.take(TIMELINES_MAX) {
                let headline = headlines(std::slice::from_ref(violation)).concat();
                lines.push(format!("-------- {headline}"));
                lines.extend(self.timeline(violation));
            }
        }
        for (name, log) in &self.logs {
            lines.push(format!("-------- {name}"));
            lines.extend_from_slice(log);
        }
        lines.join("\n")
    }

    /// The faults, and what the offending client and the topic's publisher did with that topic.
    fn timeline(&self, violation: &Violation) -> Vec<String> {
        let Violation { topic, payload, .. } = violation;
        let mut lines = self.faults.to_vec();
        for journal in self.journals {
            let profile = &journal.profile;
            let publishes = journal.messages.iter().any(|one| one.topic == *topic);
            if !publishes && profile.name != violation.who {
                continue;
            }
            lines.push(format!("  {profile:?}"));
            // The death of a machine may be judged some rounds later.
            let shows_all = profile.role == Role::Machine && journal.is_dead;
            let is_shown = |event: &&Event| {
                let is_recent = shows_all || event.at >= self.since;
                match event.what.message() {
                    Some(about) => about.0 == topic && (is_recent || about.1 == payload),
                    None => is_recent,
                }
            };
            let events = journal.events.iter().filter(is_shown);
            lines.extend(events.map(|event| line(journal, event)));
        }
        lines.sort_by(|one, other| one.split(' ').next().cmp(&other.split(' ').next()));
        lines
    }
}

/// One line for each violation, or for all those that differ only in the client.
pub fn headlines(violations: &[Violation]) -> Vec<String> {
    let mut clients: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for one in violations {
        let key = (one.kind, &one.topic, &one.text);
        clients.entry(key).or_default().push(&one.who);
    }
    let line = |((kind, topic, text), who): ((Kind, _, _), Vec<&str>)| {
        format!("{kind:?} [{topic}] {}: {text}", who.join(", "))
    };
    clients.into_iter().map(line).collect()
}

fn line(journal: &Journal, event: &Event) -> String {
    let text = match &event.what {
        What::Connection(text) | What::Wrong(text) => text.clone(),
        What::Exchange {
            topic,
            payload,
            packet,
        } => format!("  {packet} [{topic}] {payload}"),
        What::Delivery {
            topic,
            payload,
            qos,
            dup,
            retain,
        } => {
            let dup = if *dup { ", DUP" } else { "" };
            let retain = if *retain { ", RETAIN" } else { "" };
            format!("  gets [{topic}] {payload}, QoS {qos}{dup}{retain}")
        }
    };
    let name = &journal.profile.name;
    format!("{}     {name:<14} {text}", event.time_of_day)
}

/// Writes the whole journals and logs of a run to a folder that stays.
pub fn save(run: &str, journals: &[&Journal], logs: &[(String, Vec<String>)]) -> PathBuf {
    let folder = scratch_root().join(run);
    fs::create_dir_all(&folder).unwrap();
    for (name, log) in logs {
        fs::write(folder.join(format!("{name}.log")), log.join("\n")).unwrap();
    }
    for journal in journals {
        let lines = journal.events.iter().map(|one| line(journal, one) + "\n");
        let file = folder.join(format!("{}.txt", journal.profile.name));
        fs::write(file, lines.collect::<String>()).unwrap();
    }
    folder
}
