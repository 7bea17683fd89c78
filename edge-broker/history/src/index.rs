//! The index of one slice: which of its runs have which times and which MQTT topics.
//!
//! ```text
//! runs         0        1        2        3         each with its earliest and latest timestamp
//! oven/temp    ●        ●                 ●  last
//! door/state            ● last
//! ```
//! This module does no I/O. An index describes all that its slice has stored. Readers leave out
//! what retention has deleted since.

pub(crate) mod file;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range, RangeInclusive};

use edge_log::Run;
use edge_site::{CommittedFrame, LogPosition, RETAINED, Recency, Site, TopicPartition};
use routes::Kind;
use serde::{Deserialize, Serialize};

use crate::kept_copy::{KEPT, Origin};
use crate::selection::{Tally, everywhere};
use crate::{Direction, Found, Selection};

/// An index lists at most this many MQTT topics. Beyond them it has only the times.
const TOPICS_MAX: usize = 20_000;
const NAME_BYTES_MAX: usize = 2 << 20;

/// The memory of a topic besides its name and its runs.
const TOPIC_BYTES: usize = 176;

/// Decoding the frames of a pack takes ten times as long as unpacking it. So the index also knows
/// which stretch of this many frames has a topic, if only one has.
const STRETCH_FRAMES: u64 = 8;
const ANYWHERE: u8 = u8::MAX;

/// A run, and those of its frames that may have selected records.
pub(crate) type Wanted = (Run, RangeInclusive<u64>);

/// The MQTT topics of one partition. The empty name stands for the records without one.
type Topics = BTreeMap<Box<[u8]>, Occurrences>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Index {
    /// The last frame that the index covers.
    pub through: u64,
    /// Whether the routes have decided about a record, as they do for those of Kafka clients.
    pub uses_routes: bool,
    runs: Vec<(Run, RangeInclusive<i64>)>,
    /// This is `None` beyond the limit of topics.
    partitions: Option<BTreeMap<TopicPartition, Topics>>,
    topic_count: usize,
    name_bytes: usize,
    occurrence_count: usize,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Occurrences {
    /// The numbers of the runs, each as the distance from the one before it.
    distances: Vec<u32>,
    /// For each of these runs, the stretch that has the topic, or `ANYWHERE`.
    stretches: Vec<u8>,
    newest_run: u32,
    last: Option<(u32, Candidate)>,
}

impl Occurrences {
    /// Returns whether the run is new among them.
    fn add(&mut self, run: u32, stretch: u8) -> bool {
        if let Some(known) = self.stretches.last_mut().filter(|_| self.newest_run == run) {
            if *known != stretch {
                *known = ANYWHERE;
            }
            return false;
        }
        self.distances.push(run - self.newest_run);
        self.stretches.push(stretch);
        self.newest_run = run;
        true
    }
}

/// A message that may be the last one of its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub frame: u64,
    pub offset: i64,
    pub recency: Recency,
    pub payload_bytes: u32,
    /// Whether it is an empty retained message, or the tombstone of a copy.
    pub clears: bool,
    /// Whether it was published at QoS 0.
    pub was_live: bool,
    pub role: Role,
}

/// What a record is to its MQTT topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    Message,
    /// A record of `_retained`.
    Retained,
    /// The kept copy of a message, which was in this frame. The recency is that message's.
    Kept(u64),
}

impl Candidate {
    /// Returns the MQTT topic of which a record can be the last value, with its description.
    pub fn of<'f>(found: &'f Found<'_>, site: &Site) -> Option<(&'f [u8], Candidate)> {
        let view = found.view;
        let mut candidate = Candidate {
            frame: found.position.frame,
            offset: found.position.offset,
            recency: found.recency(site),
            payload_bytes: found.payload().len() as u32,
            clears: found.clears(),
            was_live: view.qos() == 0,
            role: Role::Message,
        };
        match &*found.topic.name {
            RETAINED => {
                (candidate.role, candidate.clears) = (Role::Retained, found.payload().is_empty())
            }
            KEPT => {
                let origin = Origin::of(&view.record);
                candidate.role = Role::Kept(origin.map_or(0, |it| it.frame));
                candidate.recency = origin.map_or(candidate.recency, |it| it.recency);
                candidate.clears = origin.is_none();
            }
            _ if found.topic.is_internal() || !view.can_be_last_value() => return None,
            _ => return Some((view.topic()?, candidate)),
        }
        Some((view.record.key?, candidate))
    }

    /// A kept copy in the place of its message. Any other record stays as it is.
    pub fn as_message(self) -> Candidate {
        let Role::Kept(frame) = self.role else {
            return self;
        };
        let role = Role::Message;
        Candidate {
            frame,
            role,
            ..self
        }
    }

    /// Of two kept copies, the later one counts, as it does for compaction.
    pub fn rank(&self, partition: TopicPartition) -> (LogPosition, Recency) {
        let position = LogPosition {
            frame: self.frame,
            partition,
            offset: self.offset,
        };
        let is_late = self.recency.is_late && !matches!(self.role, Role::Kept(_));
        (
            position,
            Recency {
                is_late,
                ..self.recency
            },
        )
    }
}

/// Whether a message takes the place of the `present` one. They can come in either order.
pub(crate) fn replaces(message: (LogPosition, Recency), present: (LogPosition, Recency)) -> bool {
    if message.0 >= present.0 {
        !message.1.is_older_than(present.1)
    } else {
        present.1.is_older_than(message.1)
    }
}

/// Whether a record of `_retained` is newer than a message. It is not if it is that message's own,
/// or a tombstone, which may only mean that the retained message has expired.
pub(crate) fn outdates(retained: &Candidate, message: &Candidate) -> bool {
    if retained.clears || retained.frame == message.frame {
        return false;
    }
    if retained.frame < message.frame {
        return message.recency.is_older_than(retained.recency);
    }
    // Without a stamp, only its time tells whether it was written long after its message.
    let is_late = retained.recency.is_late || retained.recency.gateway == 0;
    let recency = Recency {
        is_late,
        ..retained.recency
    };
    !recency.is_older_than(message.recency)
}

/// Takes an MQTT topic, and the last message that one partition has of it in some run.
pub(crate) type EachLast<'a> = &'a mut dyn FnMut(&[u8], TopicPartition, &Run, &Candidate);

impl Index {
    /// An index that covers nothing of a slice which begins with this frame.
    pub fn new(first_frame: u64) -> Index {
        Index {
            through: first_frame.saturating_sub(1),
            uses_routes: false,
            runs: Vec::new(),
            partitions: Some(BTreeMap::new()),
            topic_count: 0,
            name_bytes: 0,
            occurrence_count: 0,
        }
    }

    /// Adds the next run. `all` selects every record of every topic.
    pub fn add(&mut self, run: Run, frames: &[CommittedFrame], all: &Selection) {
        if !(self.runs.last_mut()).is_some_and(|(last, _)| last.absorb(&run)) {
            self.runs
                .push((run, RangeInclusive::new(i64::MAX, i64::MIN)));
        }
        let (number, mut tally) = (self.runs.len() - 1, Tally::default());
        let (mut earliest_ms, mut latest_ms) = self.runs[number].1.clone().into_inner();
        for frame in frames {
            let how = (&everywhere(), Direction::Forwards);
            let _ = all.visit_frame(frame, how, &mut tally, &mut |found| {
                let own_ms = found.view.claimed_time_ms().unwrap_or(found.time_ms);
                earliest_ms = earliest_ms.min(found.time_ms).min(own_ms);
                latest_ms = latest_ms.max(found.time_ms).max(own_ms);
                self.add_record(number as u32, found, all.snapshot.site());
                ControlFlow::Continue(())
            });
        }
        if !tally.gaps.is_empty() {
            // Every reader has to meet a batch that cannot be decoded, in order to report it.
            self.partitions = None;
            earliest_ms = i64::MIN;
            latest_ms = i64::MAX;
        }
        self.runs[number].1 = earliest_ms..=latest_ms;
        self.through = run.last;
    }

    fn add_record(&mut self, run: u32, found: &Found<'_>, site: &Site) {
        self.uses_routes |= matches!(found.view.kind(), Kind::Produced | Kind::Copied);
        let Some(partitions) = &mut self.partitions else {
            return;
        };
        let (tp, last) = (found.position.partition, Candidate::of(found, site));
        let name = last.map_or(found.mqtt_topic(), |(name, _)| name);
        let topics = partitions.entry(tp).or_default();
        let occurrences = match topics.get_mut(name) {
            Some(known) => known,
            None => {
                self.topic_count += 1;
                self.name_bytes += name.len();
                topics.entry(name.into()).or_default()
            }
        };
        let stretch = (found.position.frame - self.runs[run as usize].0.first) / STRETCH_FRAMES;
        let stretch = u8::try_from(stretch).unwrap_or(ANYWHERE);
        self.occurrence_count += usize::from(occurrences.add(run, stretch));
        if let Some((_, new)) = last
            && (occurrences.last).is_none_or(|(_, old)| replaces(new.rank(tp), old.rank(tp)))
        {
            occurrences.last = Some((run, new));
        }
        if self.topic_count > TOPICS_MAX || self.name_bytes > NAME_BYTES_MAX {
            self.partitions = None;
        }
    }

    /// The earliest and the latest timestamp.
    pub fn times(&self) -> RangeInclusive<i64> {
        let all = self.runs.iter().map(|(_, times)| times);
        let earliest_ms = all.clone().map(|times| *times.start()).min();
        let latest_ms = all.map(|times| *times.end()).max();
        earliest_ms.unwrap_or(i64::MAX)..=latest_ms.unwrap_or(i64::MIN)
    }

    /// The runs that may have selected records with a timestamp in one of `periods`.
    pub fn runs(&self, selection: &Selection, periods: &[Range<i64>]) -> Vec<Wanted> {
        let mut stretches = vec![self.partitions.is_none().then_some(ANYWHERE); self.runs.len()];
        let partitions = self.partitions.iter().flatten();
        let selected = partitions.filter(|(tp, _)| selection.parts.contains_key(tp));
        for (name, occurrences) in selected.flat_map(|(_, topics)| topics) {
            if (selection.filter.as_ref()).is_none_or(|filter| filter.matches(name)) {
                let mut number = 0;
                for (distance, stretch) in occurrences.distances.iter().zip(&occurrences.stretches)
                {
                    number += *distance as usize;
                    let is_only = stretches[number].is_none_or(|known| known == *stretch);
                    stretches[number] = Some(if is_only { *stretch } else { ANYWHERE });
                }
            }
        }
        let wanted = |((run, times), stretch): (&(Run, _), Option<u8>)| {
            let frames = frames_in(run, stretch?);
            overlaps(times, periods).then_some((*run, frames))
        };
        self.runs.iter().zip(stretches).filter_map(wanted).collect()
    }

    /// Calls `each` for every topic. Returns false if there were too many to list.
    pub fn each_last(&self, each: EachLast<'_>) -> bool {
        for (tp, topics) in self.partitions.iter().flatten() {
            for (name, occurrences) in topics {
                if let Some((run, last)) = &occurrences.last {
                    each(name, *tp, &self.runs[*run as usize].0, last);
                }
            }
        }
        self.partitions.is_some()
    }

    /// Its memory, roughly.
    pub fn bytes(&self) -> usize {
        let topics = self.topic_count * TOPIC_BYTES + self.name_bytes + self.occurrence_count * 10;
        size_of_val(&self.runs[..]) + self.partitions.as_ref().map_or(0, |_| topics)
    }
}

/// Whether one of the periods has one of the times.
pub(crate) fn overlaps(times: &RangeInclusive<i64>, periods: &[Range<i64>]) -> bool {
    let has_some = |period: &Range<i64>| {
        period.start <= *times.end() && (*times.start() < period.end || period.end == i64::MAX)
    };
    periods.iter().any(has_some)
}

fn frames_in(run: &Run, stretch: u8) -> RangeInclusive<u64> {
    if stretch == ANYWHERE {
        return run.first..=run.last;
    }
    let first = run.first + u64::from(stretch) * STRETCH_FRAMES;
    first..=first + STRETCH_FRAMES - 1
}
