//! Waits until committed records reach the acknowledgement level `site` (a second disk) or
//! `central`.
//!
//! ```text
//! ticket: in the log ─▶ another gateway says that it has them: site ─▶ forwarded: central
//! ```
//! That may take days, so the core stores nothing for it. A door waits here for as long as its
//! client does.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use edge_log::TopicPartition;

use super::Site;
use crate::model::{AckLevel, Appended, LETTERS, Refused};

/// The records of one request that need the acknowledgement level `site` or `central`.
#[derive(Debug)]
pub struct Goal {
    /// Each record's position in the request, its partition and its level.
    records: Vec<(usize, TopicPartition, AckLevel)>,
    /// The number of dead letters that had been stored before these records were appended.
    dead_letters: i64,
}

impl Goal {
    /// Adds a record by its position in the request.
    pub fn add(&mut self, item: usize, partition: TopicPartition, level: AckLevel) {
        self.records.push((item, partition, level));
    }

    /// The first and last offset of the records that need `level`, by partition.
    fn offsets(&self, appended: &Appended, level: AckLevel) -> Spans {
        let mut spans = Spans::new();
        for &(item, tp, _) in self.records.iter().filter(|one| one.2 == level) {
            if let Some(&offset @ 0..) = appended.offsets.get(item) {
                let span = spans.entry(tp).or_insert(offset..=offset);
                *span = *span.start()..=offset;
            }
        }
        spans
    }
}

type Spans = BTreeMap<TopicPartition, RangeInclusive<i64>>;

impl Site {
    /// Creates an empty goal. Call this before appending its records.
    pub fn goal(&self) -> Goal {
        Goal {
            records: Vec::new(),
            dead_letters: self.dead_letters(),
        }
    }

    /// Waits until appended records have reached the levels in their goal. This method is
    /// cancel-safe.
    ///
    /// If any dead letter was stored in the meantime, the result stays below `central`, because it
    /// may be one of these records. [`Refused::Unknown`] means that the records were deleted
    /// locally, perhaps before central had them.
    pub fn reach(
        &self,
        goal: Goal,
        mut appended: Appended,
    ) -> impl Future<Output = Result<Appended, Refused>> + Send + use<> {
        let (site, index) = (self.clone(), self.committed_index());
        async move {
            let shared = site.shared();
            let mut progressed = shared.progressed.listen();
            let wants_site = !goal.offsets(&appended, AckLevel::Site).is_empty();
            if wants_site && appended.level < AckLevel::Site {
                while shared.copied_index.load(Ordering::Acquire) < index {
                    progressed.heard().await;
                }
                appended.level = AckLevel::Site;
            }
            let spans = goal.offsets(&appended, AckLevel::Central);
            while !site.is_forwarded(&spans)? {
                progressed.heard().await;
            }
            if !spans.is_empty() && site.dead_letters() == goal.dead_letters {
                appended.level = AckLevel::Central;
            }
            Ok(appended)
        }
    }

    fn is_forwarded(&self, spans: &Spans) -> Result<bool, Refused> {
        // A new cursor may begin after these records.
        if !spans.is_empty() && !self.is_first_cursor_ready() {
            return Err(Refused::Unknown);
        }
        spans.iter().try_fold(true, |all, (tp, span)| {
            // `forwarded` advances with the start offset, even past records that central never got.
            let marks = self.marks(*tp).filter(|marks| marks.start <= *span.start());
            let forwarded = marks.ok_or(Refused::Unknown)?.forwarded;
            Ok(all && forwarded > Some(*span.end()))
        })
    }

    /// The total number of dead letters that have ever been stored.
    fn dead_letters(&self) -> i64 {
        let topics = self.topics();
        let dead_letters = topics.get(LETTERS).into_iter();
        let all =
            dead_letters.flat_map(|topic| (0..topic.partitions).map(|at| topic.partition(at)));
        let marks = all.filter_map(|tp| self.marks(tp));
        marks.map(|marks| marks.committed_end).sum()
    }
}
