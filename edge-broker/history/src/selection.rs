//! Says which records a reader wants, and finds them in a frame.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use edge_site::{
    CommittedFrame, Correction, LogPosition, RETAINED, Recency, RecordBatch, RecordView, Site,
    Stamp, Topic, TopicPartition, Unpacked, corrected_ms,
};
use routes::{AHEAD_MS_MAX, View};
use rustc_hash::FxHashMap;

use crate::kept_copy::KEPT;
use crate::{Cause, Gap, Snapshot};

/// Says whether an MQTT topic is wanted.
#[derive(Clone)]
pub struct Filter(Arc<IsWanted>);

type IsWanted = dyn Fn(&[u8]) -> bool + Send + Sync;

impl Filter {
    /// The topics for which a function returns true.
    pub fn new(is_wanted: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Filter {
        Filter(Arc::new(is_wanted))
    }

    /// The topics that a subscription to a valid filter gets.
    pub fn of_subscription(filter: &[u8]) -> Filter {
        let filter: Box<[u8]> = filter.into();
        Filter::new(move |topic| door::filter_matches(&filter, topic))
    }

    /// The topics that fit a valid filter, in which a wildcard also matches a leading `$`.
    pub fn of_search(filter: &str) -> Filter {
        let filter = filter.to_owned();
        Filter::new(move |topic| door::fits(filter.as_bytes(), topic, |_| ()))
    }

    /// Whether it matches a topic.
    pub fn matches(&self, topic: &[u8]) -> bool {
        !topic.is_empty() && (self.0)(topic)
    }
}

/// The order of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The oldest first.
    Forwards,
    /// The newest first.
    Backwards,
}

/// A record that a selection has found.
pub struct Found<'a> {
    /// Its topic of the log. That has no name if the message is not in the log yet.
    pub topic: &'a Topic,
    /// Its place in the log.
    pub position: LogPosition,
    /// Its timestamp. For subscribers, that of a clock which was wrong is corrected.
    pub arrival_ms: i64,
    /// The same, but for subscribers it is the reading's own time if the record has one.
    pub time_ms: i64,
    /// The record and its meaning.
    pub view: &'a View<'a>,
    pub(crate) frame: &'a CommittedFrame,
}

impl Found<'_> {
    /// The payload, which is empty for a record without a value.
    pub fn payload(&self) -> &[u8] {
        self.view.record.value.unwrap_or_default()
    }

    /// The MQTT topic, which is empty for a record without one.
    pub fn mqtt_topic(&self) -> &[u8] {
        self.view.topic().unwrap_or_default()
    }

    /// Whether `topic` and `position` are those of the message, and not of a copy or of nothing.
    pub fn is_original(&self) -> bool {
        !self.topic.is_internal() && !self.topic.name.is_empty()
    }

    /// Whether it is an empty retained message.
    pub(crate) fn clears(&self) -> bool {
        self.payload().is_empty() && self.view.is_retained()
    }

    /// Whether its expiry interval has passed.
    pub(crate) fn has_expired(&self, site: &Site) -> bool {
        self.view.expiry_s().is_some_and(|expiry_s| {
            let dates = site.dates(self.position.partition);
            dates.age_ms(self.position, self.view.record.timestamp_ms) >= i64::from(expiry_s) * 1000
        })
    }

    /// Whether the message has waited for its frame, or comes from a join or an import.
    pub(crate) fn is_late(&self) -> bool {
        self.frame.late.is_some() || self.view.is_backdated()
    }

    /// The time of an imported or joined message is capped at its arrival.
    pub(crate) fn recency(&self, site: &Site) -> Recency {
        let (frame, set_back) = (self.frame, site.set_back());
        let mut recency = Recency::of_frame(frame, &set_back);
        let age_ms = (frame.site_time_ms).saturating_sub(self.view.record.timestamp_ms);
        let logged_ms = set_back.ordering_ms(frame.index, frame.site_time_ms);
        let timestamp_ms = recency.site_ms.min(logged_ms.saturating_sub(age_ms));
        if self.view.is_backdated() {
            return Recency::of_copy(timestamp_ms);
        }
        if !self.topic.is_internal() {
            return recency;
        }
        // A record of `_retained` can be written long after its message. Only a site stamps it.
        match Stamp::of(&self.view.record) {
            (_, false) => {}
            (stamp, true) if stamp.is_copy() => recency = Recency::of_copy(stamp.site_ms),
            (Stamp { gateway: 0, .. }, true) => {
                recency.site_ms = timestamp_ms;
                recency.gateway = 0;
            }
            (stamp, true) => {
                recency.site_ms = stamp.site_ms;
                recency.is_late = true;
            }
        }
        recency
    }
}

/// Takes a record, and says whether to go on.
pub type Visit<'v> = &'v mut dyn FnMut(&Found<'_>) -> ControlFlow<()>;

/// The answer of a [`Visit`] that goes on for as long as a condition holds.
pub fn go_on_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}

/// What is wanted of one partition.
#[derive(Clone)]
pub(crate) struct Part {
    pub topic: Arc<Topic>,
    pub offsets: Range<i64>,
    corrections: Arc<[Correction]>,
}

/// The records that a reader wants.
#[derive(Clone)]
pub struct Selection {
    pub(crate) snapshot: Snapshot,
    pub(crate) parts: FxHashMap<TopicPartition, Part>,
    pub(crate) filter: Option<Filter>,
    pub(crate) period: Range<i64>,
    is_for_subscribers: bool,
}

/// What the visits of frames have cost, and what they could not read.
#[derive(Default)]
pub(crate) struct Tally {
    /// The size of the batches, or of their records if those are larger.
    pub read_bytes: usize,
    pub gaps: Vec<Gap>,
}

impl Snapshot {
    /// Selects every record of some topics, as a Kafka consumer sees it.
    pub fn records(&self, is_wanted: impl Fn(&Topic) -> bool) -> Selection {
        let mut parts = FxHashMap::default();
        for topic in self.topics.iter().filter(|topic| is_wanted(topic)) {
            for tp in (0..topic.partitions).map(|number| topic.partition(number)) {
                let part = self.site().marks(tp).map(|marks| Part {
                    topic: topic.clone(),
                    offsets: marks.start..i64::MAX,
                    corrections: Arc::default(),
                });
                parts.extend(part.map(|part| (tp, part)));
            }
        }
        Selection {
            snapshot: self.clone(),
            parts,
            filter: None,
            period: i64::MIN..i64::MAX,
            is_for_subscribers: false,
        }
    }

    /// Selects the messages that MQTT and HTTP clients may ask for (see `View::is_remembered`).
    pub fn messages(&self) -> Selection {
        self.records(|topic| !topic.is_internal()).for_subscribers()
    }

    /// Selects the records that can be last values: messages, and their retained and kept copies.
    pub(crate) fn messages_and_copies(&self) -> Selection {
        self.records(|topic| !topic.is_internal() || [RETAINED, KEPT].contains(&&*topic.name))
    }
}

impl Selection {
    pub(crate) fn for_subscribers(mut self) -> Selection {
        for (tp, part) in &mut self.parts {
            part.corrections = self.snapshot.site().corrections(*tp);
        }
        self.is_for_subscribers = true;
        self
    }

    /// Keeps only the records whose MQTT topic matches.
    pub fn matching(mut self, filter: Option<Filter>) -> Selection {
        self.filter = filter;
        self
    }

    /// Keeps only the records of a period. Its end is exclusive.
    pub fn within(mut self, since_ms: Option<i64>, until_ms: Option<i64>) -> Selection {
        self.period = since_ms.unwrap_or(i64::MIN)..until_ms.unwrap_or(i64::MAX);
        self
    }

    /// Keeps only the offsets that a function returns for each partition.
    pub fn at_offsets(mut self, of: impl Fn(&Topic, TopicPartition) -> Range<i64>) -> Selection {
        self.parts.retain(|tp, part| {
            let wanted = of(&part.topic, *tp);
            part.offsets = part.offsets.start.max(wanted.start)..part.offsets.end.min(wanted.end);
            !part.offsets.is_empty()
        });
        self
    }

    /// Whether an index can tell that most records are not wanted.
    pub(crate) fn is_narrow(&self) -> bool {
        self.filter.is_some() || self.period.end < i64::MAX
    }

    /// The periods in which the stored timestamp of a wanted record can lie.
    pub(crate) fn stored_periods(&self) -> Vec<Range<i64>> {
        let Range { start, end } = self.period;
        let corrections = self.parts.values().flat_map(|part| &*part.corrections);
        let wrong = corrections.filter_map(|it| {
            let from = start.saturating_sub(it.add_ms?).max(it.stamped_from_ms);
            let to = (end.saturating_sub(it.add_ms?)).min(it.stamped_to_ms.saturating_add(1));
            (from < to).then_some(from..to)
        });
        let mut periods: Vec<_> = wrong.chain([self.period.clone()]).collect();
        periods.sort_unstable_by_key(|period| (period.start, period.end));
        periods.dedup();
        periods
    }

    /// Whether a record is among the selected offsets.
    pub(crate) fn has(&self, at: LogPosition) -> bool {
        let part = self.parts.get(&at.partition);
        part.is_some_and(|part| part.offsets.contains(&at.offset))
    }

    /// Visits the selected records of a frame that lie within `positions`. The frame's batches have
    /// to be sorted by partition. A break has the position of the record that caused it.
    pub(crate) fn visit_frame(
        &self,
        frame: &CommittedFrame,
        (positions, direction): (&Range<LogPosition>, Direction),
        tally: &mut Tally,
        visit: Visit<'_>,
    ) -> ControlFlow<LogPosition> {
        let mut each = |(tp, batch): &(TopicPartition, RecordBatch)| {
            tally.read_bytes += batch.bytes().len();
            let Some(part) = self.parts.get(tp) else {
                return ControlFlow::Continue(());
            };
            let stored = batch.base_offset()..batch.next_offset();
            let offsets = part.wanted_of(stored, (frame.index, *tp), positions);
            if offsets.is_empty() || !self.snapshot.counts(*tp, batch) {
                return ControlFlow::Continue(());
            }
            let place = (frame, *tp, part);
            self.visit_batch(place, batch, (offsets, direction), tally, visit)
        };
        match direction {
            Direction::Forwards => frame.batches.iter().try_for_each(&mut each),
            Direction::Backwards => frame.batches.iter().rev().try_for_each(&mut each),
        }
    }

    fn visit_batch(
        &self,
        (frame, partition, part): (&CommittedFrame, TopicPartition, &Part),
        batch: &RecordBatch,
        (offsets, direction): (Range<i64>, Direction),
        tally: &mut Tally,
        visit: Visit<'_>,
    ) -> ControlFlow<LogPosition> {
        let viewer = self.snapshot.routes.viewer_of(&part.topic.name, batch);
        let unpacked = Unpacked::new(batch, offsets.start);
        tally.read_bytes += unpacked.bytes().saturating_sub(batch.bytes().len());
        let records = unpacked.records().take_while(|(at, _)| *at < offsets.end);
        let mut records = records.filter_map(|(offset, record)| {
            let gap = || part.gap(partition, offset..offsets.end, Cause::Undecodable);
            record.inspect_err(|_| tally.gaps.push(gap())).ok()
        });
        let each = |record: RecordView<'_>| {
            let view = viewer.view(record);
            let arrival_ms = corrected_ms(&part.corrections, record.offset, record.timestamp_ms);
            let time_ms = self.time_of(&view, arrival_ms);
            let is_outside =
                time_ms < self.period.start || time_ms >= self.period.end && self.has_end();
            if is_outside || !self.wants(&part.topic, &view) {
                return ControlFlow::Continue(());
            }
            let position = LogPosition {
                frame: frame.index,
                partition,
                offset: record.offset,
            };
            let found = Found {
                topic: &part.topic,
                position,
                arrival_ms,
                time_ms,
                view: &view,
                frame,
            };
            visit(&found).map_break(|()| position)
        };
        match direction {
            Direction::Forwards => records.try_for_each(each),
            Direction::Backwards => Vec::from_iter(records).into_iter().rev().try_for_each(each),
        }
    }

    fn time_of(&self, view: &View<'_>, arrival_ms: i64) -> i64 {
        if !self.is_for_subscribers {
            return arrival_ms;
        }
        view.own_time_ms(arrival_ms).unwrap_or(arrival_ms)
    }

    /// How much earlier than its time a selected record can have arrived.
    pub(crate) fn lead_ms(&self) -> i64 {
        if self.is_for_subscribers {
            AHEAD_MS_MAX
        } else {
            0
        }
    }

    fn has_end(&self) -> bool {
        self.period.end < i64::MAX
    }

    fn wants(&self, topic: &Topic, view: &View<'_>) -> bool {
        // The tombstone of a copy has only a key.
        if self.is_for_subscribers && topic.is_internal() && view.record.value.is_none() {
            let topic = view.record.key.unwrap_or_default();
            return self.filter.as_ref().is_none_or(|it| it.matches(topic));
        }
        let matches = |filter: &Filter| view.topic().is_some_and(|topic| filter.matches(topic));
        self.filter.as_ref().is_none_or(matches)
            && (!self.is_for_subscribers || view.is_remembered())
    }
}

impl Part {
    /// Those of a batch's offsets that are selected and lie within `positions`.
    pub fn wanted_of(
        &self,
        stored: Range<i64>,
        place: (u64, TopicPartition),
        positions: &Range<LogPosition>,
    ) -> Range<i64> {
        let bound = |at: &LogPosition| match (at.frame, at.partition).cmp(&place) {
            std::cmp::Ordering::Less => i64::MIN,
            std::cmp::Ordering::Equal => at.offset,
            std::cmp::Ordering::Greater => i64::MAX,
        };
        let start = stored.start.max(self.offsets.start);
        let end = stored.end.min(self.offsets.end);
        start.max(bound(&positions.start))..end.min(bound(&positions.end))
    }

    pub fn gap(&self, tp: TopicPartition, offsets: Range<i64>, cause: Cause) -> Gap {
        Gap {
            place: Some((self.topic.name.clone(), tp.partition, offsets)),
            cause,
        }
    }
}

/// Every position of the log.
pub(crate) fn everywhere() -> Range<LogPosition> {
    LogPosition::start_of(0)..LogPosition::start_of(u64::MAX)
}

/// The stored size of a frame's batches.
pub(crate) fn batch_bytes(frame: &CommittedFrame) -> usize {
    frame.batches.iter().map(|(_, it)| it.bytes().len()).sum()
}
