//! A message that subscribers have had before the log, and whether it is still the newest of its
//! topic. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use edge_site::{
    CommittedFrame, Compression, LogPosition, RecordBatch, RecordParts, RecordView,
    SpooledProposal, Topic, TopicConfig, TopicId, Unpacked,
};
use kafka_wire::BatchBuilder;
use routes::{Kind, View};

use super::journal::{Entry, Mark};
use crate::index::Candidate;
use crate::{Filter, Found};

/// The limits of a table. Beyond them, it forgets its older half.
const TOPICS_MAX: usize = 20_000;
const BYTES_MAX: usize = 8 << 20;
/// The memory of a value besides its record.
const VALUE_BYTES: usize = 300;

/// Stands for the topic of a record that is in none yet.
static NO_TOPIC: LazyLock<Topic> = LazyLock::new(|| Topic {
    id: TopicId::nil(),
    name: "".into(),
    partitions: 0,
    config: TopicConfig::default(),
});

/// Where a message is while the log lacks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// It is on its way to the log or the spool.
    Memory,
    /// It is from a time when the disk took nothing.
    Unstored,
    /// It is in the proposal with this number.
    Spool(u64),
}

/// A message that subscribers have had before the log.
#[derive(Debug)]
pub struct EarlyValue {
    /// It has one record.
    batch: RecordBatch,
    pub(crate) source: Source,
    pub(crate) after: Mark,
    /// When it was accepted, by the site's time.
    site_ms: i64,
    was_live: bool,
    pub(crate) clears: bool,
}

impl EarlyValue {
    /// Returns `None` for an entry that cannot be a last value.
    pub(crate) fn of_entry(
        entry: Entry<'_>,
        source: Source,
        site_ahead_ms: i64,
    ) -> Option<EarlyValue> {
        let place = (source, entry.after, entry.timestamp_ms + site_ahead_ms);
        EarlyValue::new(entry.timestamp_ms, entry.parts, place)
    }

    /// Calls `each` with the messages of a proposal that subscribers get from the spool, as far as
    /// their topics are wanted.
    pub(crate) fn each_spooled(
        proposal: &SpooledProposal,
        is_wanted: impl Fn(&[u8]) -> bool,
        is_internal: impl Fn(TopicId) -> bool,
        mut each: impl FnMut(&[u8], EarlyValue),
    ) {
        let after = Mark {
            frame: proposal.seen,
            proposal: proposal.number,
        };
        let place = (Source::Spool(proposal.number), after, proposal.accepted_ms);
        let batches = proposal.batches.iter();
        for (_, batch) in batches.filter(|(tp, _)| !is_internal(tp.topic)) {
            let unpacked = Unpacked::new(batch, 0);
            for record in unpacked.records().filter_map(|(_, record)| record.ok()) {
                let view = View::of_own(record);
                if let Some(topic) = view
                    .topic()
                    .filter(|it| is_spoolable(&view) && is_wanted(it))
                    && let Some(value) = EarlyValue::new(record.timestamp_ms, &parts(record), place)
                {
                    each(topic, value);
                }
            }
        }
    }

    fn new(
        timestamp_ms: i64,
        parts: &[u8],
        (source, after, site_ms): (Source, Mark, i64),
    ) -> Option<EarlyValue> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push_written(timestamp_ms, Some(parts).filter(|it| !it.is_empty())?);
        let mut value = EarlyValue {
            batch: builder.build(0, 0),
            source,
            after,
            site_ms,
            was_live: false,
            clears: false,
        };
        (value.was_live, value.clears) = value.visit(|found| {
            let view = found.view;
            (view.can_be_last_value()).then(|| (view.qos() == 0, found.clears()))
        })?;
        Some(value)
    }

    /// Shows the message as a reader of the log would, but without a place there.
    pub(crate) fn visit<T>(&self, convert: impl FnOnce(&Found<'_>) -> Option<T>) -> Option<T> {
        let unpacked = Unpacked::new(&self.batch, 0);
        let view = View::of_own(unpacked.records().next()?.1.ok()?);
        let arrival_ms = view.record.timestamp_ms;
        let frame = CommittedFrame {
            index: 0,
            term: 0,
            gateway: 0,
            site_time_ms: self.site_ms,
            last_append: 0,
            late: None,
            batches: Vec::new(),
        };
        convert(&Found {
            topic: &NO_TOPIC,
            position: LogPosition::start_of(0),
            arrival_ms,
            time_ms: view.own_time_ms(arrival_ms).unwrap_or(arrival_ms),
            view: &view,
            frame: &frame,
        })
    }

    /// Whether subscribers have had this after the last value of the log. `own` is this gateway.
    pub(crate) fn follows(&self, logged: &Candidate, own: u64) -> bool {
        if logged.frame <= self.after.frame {
            return true;
        }
        if logged.recency.gateway != own {
            let can_be_older = logged.recency.is_late || logged.was_live;
            let is_waiting = matches!(self.source, Source::Spool(_));
            return (can_be_older || is_waiting) && logged.recency.site_ms <= self.site_ms;
        }
        match self.source {
            // A later message at QoS 0 would be in the journal, too.
            Source::Memory => logged.was_live,
            Source::Unstored => false,
            Source::Spool(_) => true,
        }
    }

    /// Whether subscribers have had this message from the spool after one from memory.
    pub(crate) fn is_spooled_after(&self, other: &EarlyValue) -> bool {
        let is_known = self.was_live && other.source == Source::Memory;
        self.after.proposal > other.after.proposal && !is_known
    }

    pub(crate) fn bytes(&self) -> usize {
        VALUE_BYTES + self.batch.bytes().len()
    }
}

/// Whether subscribers get a message from the spool. The leader may discard one at QoS 2.
pub(crate) fn is_spoolable(view: &View<'_>) -> bool {
    view.kind() == Kind::Published && view.qos() < 2
}

fn parts(record: RecordView<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let (key, value, headers) = (None, record.value, record.headers());
    let parts = RecordParts {
        key,
        value,
        headers,
    };
    parts.put(&mut bytes);
    bytes
}

/// The newest value of each topic.
#[derive(Default)]
pub(crate) struct Values {
    topics: BTreeMap<Bytes, Arc<EarlyValue>>,
    bytes: usize,
}

impl Values {
    pub fn insert(&mut self, topic: &[u8], value: EarlyValue) {
        self.bytes += value.bytes();
        let earlier = (self.topics).insert(Bytes::copy_from_slice(topic), Arc::new(value));
        self.bytes -= earlier.map_or(0, |it| it.bytes());
        while self.topics.len() > TOPICS_MAX || self.bytes > BYTES_MAX {
            let mut times = Vec::from_iter(self.topics.values().map(|it| it.site_ms));
            let middle = (times.len() - 1) / 2;
            let median_ms = *times.select_nth_unstable(middle).1;
            self.retain(|it| it.site_ms > median_ms);
        }
    }

    pub fn retain(&mut self, is_kept: impl Fn(&EarlyValue) -> bool) {
        self.topics.retain(|_, value| is_kept(value));
        self.bytes = self.topics.values().map(|it| it.bytes()).sum();
    }

    pub fn matching(&self, filter: &Filter) -> BTreeMap<Bytes, Arc<EarlyValue>> {
        let matching = self.topics.iter().filter(|it| filter.matches(it.0));
        matching.map(|it| (it.0.clone(), it.1.clone())).collect()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
