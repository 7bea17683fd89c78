//! The Kafka door's part of `/metrics`: brokers, partition offsets and consumer group lag.
//!
//! Clients control the number of lines and the length of their labels, so the text can take ten
//! times the memory of the groups themselves. It is therefore generated one page at a time, as the
//! scraper reads it. The metric names are those of kafka_exporter, which existing Grafana
//! dashboards use.

use std::fmt::Write;
use std::iter::successors;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::atomic::Ordering;

use edge_site::state::{GroupState, PartitionState, State};
use edge_site::{Site, TopicPartition, is_internal};

use super::{Door, brokers};

/// A page ends with the line that reaches this size.
const PAGE_BYTES: usize = 64 << 10;

/// Name, help text and lines of each metric.
const METRICS: [(&str, &str, Lines); 7] = [
    (
        "kafka_topic_partitions",
        "Partitions of a topic",
        Lines::Topics,
    ),
    (
        "kafka_topic_partition_oldest_offset",
        "First offset",
        Lines::Partitions(|one| one.start),
    ),
    (
        "kafka_topic_partition_current_offset",
        "Next offset",
        Lines::Partitions(|one| one.end),
    ),
    (
        "kafka_consumergroup_current_offset",
        "Next to read",
        Lines::Offsets(|_, offset| offset),
    ),
    (
        "kafka_consumergroup_lag",
        "Records still to read",
        Lines::Offsets(lag),
    ),
    (
        "kafka_consumergroup_lag_sum",
        "Records still to read in all partitions",
        Lines::TopicsOfGroups,
    ),
    (
        "kafka_consumergroup_members",
        "Members of a group",
        Lines::Groups,
    ),
];

/// What a metric has one line for, with the function that computes each line's value.
#[derive(Clone, Copy)]
enum Lines {
    Partitions(fn(&PartitionState) -> i64),
    Offsets(fn(&PartitionState, i64) -> i64),
    Groups,
    /// The position of a topic's line is that of its first partition, here and in the next variant.
    Topics,
    TopicsOfGroups,
}

/// A generator of the door's OpenMetrics text, without the final `# EOF` line.
pub struct Metrics {
    site: Site,
    /// Lines that have been generated but not yet returned.
    text: String,
    next: Position,
}

/// The line that a page begins with.
#[derive(Clone, Default)]
struct Position {
    /// Index into `METRICS`.
    metric: usize,
    /// The line's group and partition, or `None` if the metric's heading is still to be written.
    line: Option<(String, Option<TopicPartition>)>,
}

impl Metrics {
    pub(super) fn of(door: &Door) -> Metrics {
        let connections = door.connections.load(Ordering::Relaxed);
        let in_flight_bytes = door.requests.used() + door.answers.used();
        let brokers = brokers::count_running(&door.site);
        let mut text = String::new();
        for (name, help, value) in [
            ("kafka_brokers", "Running gateways of the site", brokers),
            ("edge_kafka_connections", "Of Kafka clients", connections),
            (
                "edge_kafka_in_flight_bytes",
                "Requests and answers",
                in_flight_bytes,
            ),
        ] {
            write_heading(&mut text, name, help);
            let _ = writeln!(text, "{name}{{}} {value}.0");
        }
        let (site, next) = (door.site.clone(), Position::default());
        Metrics { site, text, next }
    }

    /// Returns the next page, or `None` at the end or if the site is stopping.
    pub async fn next_page(&mut self) -> Option<String> {
        if self.next.metric >= METRICS.len() {
            return None;
        }
        let (mut text, from) = (std::mem::take(&mut self.text), self.next.clone());
        let page = move |state: &State| (write_page(&mut text, state, from), text);
        let (next, text) = self.site.ask(page).await.ok()?;
        self.next = next;
        Some(text)
    }
}

/// Writes lines until the page is full, and returns where the next one begins.
fn write_page(text: &mut String, state: &State, mut at: Position) -> Position {
    while let Some(&(name, help, lines)) = METRICS.get(at.metric) {
        if at.line.is_none() {
            write_heading(text, name, help);
        }
        let (group, tp) = at.line.take().unwrap_or_default();
        for (group, tp, value) in lines.from(state, &group, tp) {
            if text.len() >= PAGE_BYTES {
                at.line = Some((group.unwrap_or_default().to_owned(), tp));
                return at;
            }
            let labels = labels(state, group, tp, lines.has_partition());
            let _ = writeln!(text, "{name}{{{labels}}} {value}.0");
        }
        at.metric += 1;
    }
    at
}

/// A line's group and partition, where applicable, and its value.
type Line<'s> = (Option<&'s str>, Option<TopicPartition>, i64);

impl Lines {
    fn has_partition(self) -> bool {
        matches!(self, Lines::Partitions(_) | Lines::Offsets(_))
    }

    /// Iterates over the lines, starting at the given group and partition.
    fn from<'s>(
        self,
        state: &'s State,
        group: &'s str,
        tp: Option<TopicPartition>,
    ) -> Box<dyn Iterator<Item = Line<'s>> + 's> {
        let groups = &state.coordinated.groups;
        let groups = groups.range::<str, _>((Included(group), Unbounded));
        match self {
            Lines::Partitions(value) => {
                let rest = partitions(state).filter(move |(one, _)| Some(*one) >= tp);
                Box::new(rest.map(move |(tp, marks)| (None, Some(tp), value(marks))))
            }
            Lines::Offsets(value) => Box::new(groups.flat_map(move |(id, one)| {
                let from = tp.filter(|_| id == group).map_or(Unbounded, Included);
                let offsets = one.offsets.range((from, Unbounded));
                offsets.filter_map(move |(&tp, committed)| {
                    let value = value(state.partition(tp)?, committed.offset);
                    Some((Some(id.as_str()), Some(tp), value))
                })
            })),
            Lines::Groups => Box::new(groups.map(|(id, one)| (Some(&**id), None, members(one)))),
            Lines::Topics => {
                let firsts = partitions(state).filter(|(one, _)| one.partition == 0);
                let rest = firsts.filter(move |(one, _)| Some(*one) >= tp);
                Box::new(rest.filter_map(|(first, _)| {
                    let count = state.topics.get(&first.topic)?.partitions.len();
                    Some((None, Some(first), count as i64))
                }))
            }
            Lines::TopicsOfGroups => Box::new(groups.flat_map(move |(id, one)| {
                let from = match tp {
                    Some(tp) if id == group => Included(tp),
                    _ => Unbounded,
                };
                let sums = lag_sums(state, one, from);
                sums.map(|(first, sum)| (Some(id.as_str()), Some(first), sum))
            })),
        }
    }
}

/// The lag of a group in each topic for which it has committed an offset, with the topic's first
/// partition.
fn lag_sums<'s>(
    state: &'s State,
    group: &'s GroupState,
    from: Bound<TopicPartition>,
) -> impl Iterator<Item = (TopicPartition, i64)> + 's {
    let next_topic = move |from: Bound<TopicPartition>| {
        let (tp, _) = group.offsets.range((from, Unbounded)).next()?;
        Some(tp.topic)
    };
    let at = |topic, partition| TopicPartition { topic, partition };
    let topics = successors(next_topic(from), move |topic| {
        next_topic(Excluded(at(*topic, u32::MAX)))
    });
    let existing = topics.filter(|topic| state.topics.contains_key(topic));
    existing.map(move |topic| {
        let offsets = group.offsets.range(at(topic, 0)..=at(topic, u32::MAX));
        let lags = offsets
            .filter_map(|(tp, committed)| Some(lag(state.partition(*tp)?, committed.offset)));
        (at(topic, 0), lags.sum())
    })
}

/// The partitions of all topics but the gateway's own, in their order.
fn partitions(state: &State) -> impl Iterator<Item = (TopicPartition, &PartitionState)> {
    let topics = state
        .topics
        .iter()
        .filter(|(_, one)| !is_internal(&one.name));
    topics.flat_map(|(&topic, one)| {
        let partitions = (0..).zip(&one.partitions);
        partitions.map(move |(partition, marks)| (TopicPartition { topic, partition }, marks))
    })
}

fn lag(marks: &PartitionState, offset: i64) -> i64 {
    let records = marks.records_between(offset.max(marks.start), marks.end);
    records.cast_signed()
}

fn members(group: &GroupState) -> i64 {
    (group.generation.members.len() + group.consumers.members.len()) as i64
}

fn write_heading(text: &mut String, name: &str, help: &str) {
    // Writing to a String cannot fail.
    let _ = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} gauge");
}

/// Formats the labels of a line. A group id can be any text and is escaped, which a topic name does
/// not need.
fn labels(
    state: &State,
    group: Option<&str>,
    tp: Option<TopicPartition>,
    has_partition: bool,
) -> String {
    let group = group.map(|id| {
        let id = id
            .replace('\\', r"\\")
            .replace('"', r#"\""#)
            .replace('\n', r"\n");
        format!("consumergroup=\"{id}\"")
    });
    let partition_labels = tp.and_then(|tp| {
        let name = &state.topics.get(&tp.topic)?.name;
        Some(match has_partition {
            true => format!("topic=\"{name}\",partition=\"{}\"", tp.partition),
            false => format!("topic=\"{name}\""),
        })
    });
    Vec::from_iter(group.into_iter().chain(partition_labels)).join(",")
}
