//! Caches the archive objects that consumers are reading, and decides when to download another.
//! This module does no I/O.
//!
//! An object is pinned until a consumer has read it to the end or has stopped fetching. No download
//! starts while pinned objects fill half the cache. With many partitions, each download would
//! otherwise evict an object that has not been read yet.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use edge_site::{RecordBatch, TopicPartition};
use uplink::{Backoff, Ms, Problem};

use crate::archive::index::Row;
use crate::archive::name::Day;
use crate::archive::store::Listed;

const BYTES_MAX: usize = 16 << 20;
/// The overhead counted for each object. It also bounds the number of cached gaps, which are empty
/// objects.
const OBJECT_BYTES: usize = 1024;
const BATCH_BYTES: usize = 64;
/// The maximum number of names in all cached listings, which take about 3 MB.
const LISTED_MAX: usize = 50_000;
/// An object that has not been fetched for this long is considered to have no reader.
const IDLE_MS: Ms = 30_000;
const RETRY_MS_MIN: Ms = 500;
const RETRY_MS_MAX: Ms = 10_000;
/// The longest wait before a damaged object is downloaded again.
const DAMAGED_MS_MAX: Ms = 300_000;
/// A failure is forgotten when no consumer has retried for this long.
const FAILURE_MS: Ms = 600_000;

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub enum Fetched {
    /// The cached batches were passed to the callback.
    Batches,
    /// There are no records between the requested offset and this one.
    Gap(i64),
    /// The records have not been downloaded yet.
    Pending,
    /// The last download failed, and will be retried.
    Failed,
    /// The offset is before the start of the archive.
    OutOfRange,
}

/// The records of an offset range, in compressed batches. An object without batches represents a
/// gap.
pub(super) struct Object {
    offsets: Range<i64>,
    batches: Vec<RecordBatch>,
    bytes: usize,
    used_at: Ms,
    is_finished: bool,
}

struct Failure {
    problem: Problem,
    at: Ms,
    retry_at: Ms,
    count: u32,
    /// Whether a consumer has been sent this failure. It is reported only once, because a consumer
    /// that gets an error retries without a pause.
    is_reported: bool,
}

/// Identifies an index row by partition, day and run.
type ListingKey = (TopicPartition, Day, u64);

#[derive(Default)]
pub(super) struct Cache {
    objects: Vec<(TopicPartition, Object)>,
    /// The listed objects of each row, with the row's end offset at the time of the listing.
    listings: HashMap<ListingKey, (i64, Arc<[Listed]>)>,
    failures: HashMap<TopicPartition, Failure>,
    is_downloading: bool,
}

impl Object {
    pub fn new(offsets: Range<i64>, batches: Vec<RecordBatch>) -> Object {
        let bytes = batches.iter().map(|it| it.bytes().len() + BATCH_BYTES);
        Object {
            offsets,
            bytes: OBJECT_BYTES + bytes.sum::<usize>(),
            batches,
            used_at: 0,
            is_finished: false,
        }
    }

    /// Restricts the object to the offsets that no jump (as after a restore) separates from
    /// `offset`. If `offset` lies within a jump, returns the first offset after the jump instead.
    pub fn cut_at_jumps(&mut self, offset: i64) -> Option<i64> {
        let first = self.batches.iter().find(|it| it.next_offset() > offset);
        let first = first.map_or(self.offsets.end, RecordBatch::base_offset);
        if uplink::is_jump(offset, first) {
            return Some(first);
        }
        if uplink::is_jump(self.offsets.start, offset) {
            self.offsets.start = offset;
        }
        if uplink::is_jump(offset, self.offsets.end) {
            self.batches
                .retain(|it| !uplink::is_jump(offset, it.base_offset()));
            self.offsets.end = self.batches.last().map_or(first, RecordBatch::next_offset);
        }
        None
    }

    fn has_reader(&self, now: Ms) -> bool {
        !self.is_finished && now - self.used_at < IDLE_MS
    }
}

impl Cache {
    /// Passes the cached batches from `offset` on to `take`. Also returns whether the caller must
    /// start a download.
    pub fn read(
        &mut self,
        tp: TopicPartition,
        offset: i64,
        take: &mut dyn FnMut(RecordBatch) -> bool,
        now: Ms,
    ) -> (Fetched, bool) {
        let mut candidates = self
            .objects
            .iter_mut()
            .filter(|(partition, _)| *partition == tp);
        if let Some((_, object)) = candidates.rfind(|(_, it)| it.offsets.contains(&offset)) {
            let first = (object.batches).partition_point(|it| it.next_offset() <= offset);
            let rest = &object.batches[first..];
            object.is_finished = rest.iter().all(|batch| take(batch.clone()));
            object.used_at = now;
            return match rest.is_empty() {
                true => (Fetched::Gap(object.offsets.end), false),
                false => (Fetched::Batches, false),
            };
        }
        if let Some(failure) = self.failures.get_mut(&tp) {
            if !std::mem::replace(&mut failure.is_reported, true) {
                return (Fetched::Failed, false);
            } else if now < failure.retry_at {
                return (Fetched::Pending, false);
            }
        }
        let being_read = self.objects.iter().filter(|(_, it)| it.has_reader(now));
        let has_capacity = being_read.map(|(_, it)| it.bytes).sum::<usize>() < BYTES_MAX / 2;
        let must_download = has_capacity && !self.is_downloading;
        self.is_downloading |= must_download;
        (Fetched::Pending, must_download)
    }

    /// Stores the result of a download. The flag in an error is true if the object is damaged.
    pub fn handle_download(
        &mut self,
        tp: TopicPartition,
        found: Result<Object, (Problem, bool)>,
        now: Ms,
    ) {
        self.is_downloading = false;
        let last_failure = self.failures.remove(&tp);
        match found {
            Ok(mut object) => {
                object.used_at = now;
                self.objects.push((tp, object));
                self.evict(now);
            }
            Err((problem, is_damaged)) => {
                let count = last_failure.map_or(0, |it| it.count) + 1;
                let ms_max = [RETRY_MS_MAX, DAMAGED_MS_MAX][usize::from(is_damaged)];
                let failure = Failure {
                    problem,
                    at: now,
                    retry_at: now + Backoff::doubled(RETRY_MS_MIN, ms_max, count),
                    count,
                    is_reported: false,
                };
                self.failures.insert(tp, failure);
                self.listings.retain(|key, _| key.0 != tp);
            }
        }
    }

    /// Evicts objects that have no reader, oldest first, until the cache is within its limit.
    fn evict(&mut self, now: Ms) {
        let mut bytes = self.bytes();
        self.objects.retain(|(_, object)| {
            let is_evicted = bytes > BYTES_MAX && !object.has_reader(now);
            bytes -= if is_evicted { object.bytes } else { 0 };
            !is_evicted
        });
    }

    fn bytes(&self) -> usize {
        self.objects.iter().map(|(_, object)| object.bytes).sum()
    }

    /// Drops entries that have not been used recently. Returns the bytes still cached, and whether
    /// no objects remain.
    pub fn expire(&mut self, now: Ms) -> (usize, bool) {
        (self.objects).retain(|(_, object)| now - object.used_at < 2 * IDLE_MS);
        self.failures.retain(|_, it| now - it.at < FAILURE_MS);
        if self.objects.is_empty() {
            self.listings.clear();
        }
        (self.bytes(), self.objects.is_empty())
    }

    /// Returns the cached listing of a row, unless the row has grown since.
    pub fn listing(&self, tp: TopicPartition, row: &Row) -> Option<Arc<[Listed]>> {
        let (next, objects) = self.listings.get(&(tp, row.day, row.run))?;
        (*next == row.next).then(|| objects.clone())
    }

    pub fn keep_listing(&mut self, tp: TopicPartition, row: &Row, objects: Arc<[Listed]>) {
        let listed = self.listings.values().map(|(_, objects)| objects.len() + 2);
        if listed.sum::<usize>() > LISTED_MAX {
            self.listings.clear();
        }
        (self.listings).insert((tp, row.day, row.run), (row.next, objects));
    }

    /// Returns the most recent failure, unless it has expired.
    pub fn problem(&self, now: Ms) -> Option<Problem> {
        let newest = self.failures.values().max_by_key(|it| it.at)?;
        (now - newest.at < FAILURE_MS).then(|| newest.problem.clone())
    }
}

#[cfg(test)]
mod tests {
    use edge_site::Record;
    use kafka_wire::{BatchBuilder, Compression};

    use super::*;
    use crate::schedule::FaultKind;
    use crate::schedule::tests::{fault, topic};

    /// An object of 3 MiB with offset 0.
    fn object() -> Object {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: 0,
            key: None,
            value: Some(vec![0; 3 << 20].into()),
            headers: Vec::new(),
        });
        Object::new(0..1, vec![builder.build(0, -1)])
    }

    #[test]
    fn no_download_pushes_out_an_object_that_is_yet_to_be_read() {
        let (topic, mut cache) = (topic(1, 20), Cache::default());
        let mut waiting = Vec::from_iter((0..20).map(|it| topic.partition(it)));
        let mut downloads = 0;
        while let Some(&first) = waiting.first() {
            // Only the first partition of each fetch has room in its response.
            waiting.retain(|&tp| {
                let (fetched, begins) = cache.read(tp, 0, &mut |_| tp == first, 0);
                if begins {
                    cache.handle_download(tp, Ok(object()), 0);
                    downloads += 1;
                }
                assert!(cache.bytes() <= BYTES_MAX);
                tp != first || fetched != Fetched::Batches
            });
        }
        assert_eq!(downloads, 20);
        assert_eq!(cache.expire(2 * IDLE_MS), (0, true));
    }

    #[test]
    fn a_failure_is_reported_once_and_retried_after_a_pause() {
        let (tp, mut cache) = (topic(1, 1).partition(0), Cache::default());
        let problem = fault(FaultKind::Early, false).problem;
        cache.handle_download(tp, Err((problem, false)), 0);
        let outcomes = [0, 1, RETRY_MS_MAX].map(|now| cache.read(tp, 0, &mut |_| true, now));
        let (failed, pending) = (Fetched::Failed, || Fetched::Pending);
        assert_eq!(
            outcomes,
            [(failed, false), (pending(), false), (pending(), true)]
        );
    }
}
