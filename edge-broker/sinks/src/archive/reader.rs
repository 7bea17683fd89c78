//! Serves Kafka consumers the records that have left the log and exist only in the archive.
//!
//! ```text
//! offset ─▶ index ─▶ in the cache? ──yes─▶ batches
//!                          └─no─▶ pending; meanwhile: list the day ─▶ download ─▶ check ─▶ cache
//! ```
//! One download runs at a time, in the background. A consumer skips offsets only if they lie before
//! the archive's start, or if their object is missing from a complete listing of the archive that
//! it was written to.

mod cache;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use alarm_codes::AlarmCode;
use base::{Broadcast, background, lock};
use edge_site::{Held, RecordBatch, Topic, TopicPartition};
use kafka_wire::{BatchBuilder, Compression};
use smol::{Task, Timer};
use uplink::{Alarm, Problem, is_jump};

pub use self::cache::Fetched;
use self::cache::{Cache, Object};
use super::index::{Entry, Index, Located, Row};
use super::name::{Day, FileName, Name};
use super::object;
use super::store::{Listed, Store};
use crate::Sink;
use crate::schedule::Fault;

/// The records of an object are cached in batches of up to this size before compression.
const BATCH_BYTES_MAX: usize = 64 << 10;
const EXPIRE_EVERY: Duration = Duration::from_secs(30);

/// The reading side of an archive with `serve_reads`.
pub struct Reader {
    sink: Arc<Sink>,
    store: Store,
    index: Arc<Index>,
    cache: Mutex<Cache>,
    memory: Mutex<Held>,
    /// The download task. After the download, it keeps running to expire the cache.
    task: Mutex<Option<Task<()>>>,
    changed: Broadcast,
}

/// An offset that is not in the cache.
struct CacheMiss {
    topic: Arc<Topic>,
    tp: TopicPartition,
    offset: i64,
    rows: Vec<Row>,
    /// The days to search if no index row covers the offset.
    days: Option<RangeInclusive<Day>>,
    /// The first offset of the next index row, or the start of the log if that is lower.
    before: i64,
}

/// Why a download failed, and whether the object was downloaded in full but is damaged.
type Failed = (Problem, bool);

impl Reader {
    pub(super) fn new(sink: Arc<Sink>, store: Store, index: Arc<Index>) -> Reader {
        Reader {
            memory: Mutex::new(Held::of(sink.site().memory().forwarder())),
            sink,
            store,
            index,
            cache: Mutex::default(),
            task: Mutex::default(),
            changed: Broadcast::default(),
        }
    }

    fn uplink(&self) -> &str {
        self.sink.name()
    }

    /// Returns the topic if it is served from the archive. Compacted topics are not, because their
    /// superseded values must not reappear.
    fn topic(&self, tp: TopicPartition) -> Option<Arc<Topic>> {
        let topic = self.sink.site().topics().by_id(tp.topic)?.clone();
        (!topic.config.cleanup_policy.compacts()).then_some(topic)
    }

    pub(super) async fn start(&self, tp: TopicPartition) -> Result<Option<i64>, String> {
        let start = self.index.rows().await?.start(self.uplink(), tp);
        Ok(start.filter(|_| self.topic(tp).is_some()))
    }

    /// Returns the first offset of the first archived day that has a record at or after `time_ms`.
    pub async fn first_from(
        &self,
        tp: TopicPartition,
        time_ms: i64,
    ) -> Result<Option<i64>, String> {
        let rows = self.index.rows().await?;
        let first = rows.first_from(self.uplink(), tp, time_ms);
        Ok(first.filter(|_| self.topic(tp).is_some()))
    }

    /// Resolves when a read that returned `Pending` is worth retrying.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        self.changed.next()
    }

    /// Reads from an offset that is missing from the log, which continues at `log_start`. Batches
    /// are passed to `take` until it returns false. This never waits for a download.
    pub async fn read(
        self: &Arc<Self>,
        (tp, offset): (TopicPartition, i64),
        log_start: i64,
        take: &mut (dyn FnMut(RecordBatch) -> bool + Send),
    ) -> Fetched {
        let Some(topic) = self.topic(tp) else {
            return Fetched::OutOfRange;
        };
        let Ok(index) = self.index.rows().await else {
            return Fetched::Failed;
        };
        let may_be_unindexed = is_jump(offset, log_start)
            && offset >= index.deleted(tp)
            && self.sink.shell.cursor.takes(&topic);
        let (rows, days, later) = match index.locate(self.uplink(), tp, offset) {
            Located::OutOfRange if may_be_unindexed => (Vec::new(), Some(Day::ALL), None),
            Located::OutOfRange => return Fetched::OutOfRange,
            Located::Before(start) => return Fetched::Gap(start.min(log_start)),
            Located::Among(rows, later) => (rows, None, later),
            Located::Between(days, later) => (Vec::new(), Some(days), later),
        };
        drop(index);
        let before = later.map_or(log_start, |later| later.min(log_start));
        let mut cache = lock(&self.cache);
        let (fetched, must_download) = cache.read(tp, offset, take, self.sink.now());
        if must_download {
            let miss = CacheMiss {
                topic,
                tp,
                offset,
                rows,
                days,
                before,
            };
            *lock(&self.task) = Some(background::spawn(self.clone().download(miss)));
        }
        fetched
    }

    async fn download(self: Arc<Self>, miss: CacheMiss) {
        let found = async {
            let found = self.find_around_jump(&miss).await;
            lock(&self.cache).handle_download(miss.tp, found, self.sink.now());
        };
        self.sink.shell.guard.run("archive's reader", found).await;
        self.sink.shell.record_link();
        self.changed.notify();
        let reader = Arc::downgrade(&self);
        drop(self);
        expire(&reader).await;
    }

    /// Like `find`, but handles the jump in offsets after a restore. A row or object may span that
    /// jump, while the lost gateway archived other objects within it.
    async fn find_around_jump(&self, miss: &CacheMiss) -> Result<Object, Failed> {
        let mut object = self.find(miss).await?;
        match object.cut_at_jumps(miss.offset) {
            Some(before) if miss.days.is_none() => {
                self.find_unindexed(miss, &Day::ALL, before).await
            }
            _ => Ok(object),
        }
    }

    /// Downloads the object that contains the offset. If there is none, returns an empty object
    /// that covers the gap.
    async fn find(&self, miss: &CacheMiss) -> Result<Object, Failed> {
        if let Some(days) = &miss.days {
            return self.find_unindexed(miss, days, miss.before).await;
        }
        let (offset, name) = (miss.offset, &*miss.topic.name);
        let (mut next, mut failure, mut incomplete) = (miss.before, None, Vec::new());
        for row in &miss.rows {
            let objects = self.objects(miss, row).await?;
            let later = objects.partition_point(|it| it.file.from <= offset);
            next = next.min(objects.get(later).map_or(row.next, |it| it.file.from));
            if let Some(listed) = objects[..later].iter().rfind(|it| offset < it.file.next) {
                match self.load(listed.name(name, &row.site)).await {
                    // A resend may have written an intact copy, which would be in another row.
                    Err(failed) => failure = Some(failed),
                    found => return found,
                }
            } else if objects.len() < row.objects as usize && row.store != self.store.id() {
                let message = format!("offset {offset} of {name} is in another bucket or folder");
                let remedy = "copy its objects here, or give them up: edge-broker verify --adopt";
                failure = Some((problem(message, remedy), false));
            } else if objects.len() < row.objects as usize {
                incomplete.push((row, objects));
            }
        }
        if let Some(failed) = failure {
            return Err(failed);
        }
        for (row, objects) in incomplete {
            self.note_gone(miss, row, &objects, next).await;
        }
        Ok(Object::new(offset..next, Vec::new()))
    }

    /// Searches the listings for an object that is not in the index. That happens if the log was
    /// full when the object was written, or after a restore.
    async fn find_unindexed(
        &self,
        miss: &CacheMiss,
        days: &RangeInclusive<Day>,
        mut next: i64,
    ) -> Result<Object, Failed> {
        let (topic, site) = (&*miss.topic.name, &*self.sink.site().name());
        let failed = |fault: Fault| (fault.problem, false);
        let is_unindexed = |it: &Listed| miss.rows.iter().all(|row| row.run != it.file.run);
        let all_days = self.store.days(topic, site).await.map_err(failed)?;
        for day in all_days.into_iter().filter(|day| days.contains(day)) {
            let objects = self.store.objects((topic, site, day), Some(miss.tp));
            let mut objects = objects.await.map_err(failed)?.into_iter();
            match objects.find(|it| miss.offset < it.file.next && is_unindexed(it)) {
                Some(it) if it.file.from > miss.offset => next = next.min(it.file.from),
                Some(it) => return self.load(it.name(topic, site)).await,
                None => {}
            }
        }
        Ok(Object::new(miss.offset..next, Vec::new()))
    }

    async fn load(&self, name: Name) -> Result<Object, Failed> {
        let body = self.store.get(&name).await;
        let Some(body) = body.map_err(|fault| (fault.problem, false))? else {
            let message = format!("{} has just been deleted", name.path());
            return Err((problem(message, "it is listed again by itself"), false));
        };
        let file = name.file;
        let batches = background::unblock(move || batches_of(&file, &body)).await;
        let remedy = "put a whole copy in its place, or delete it to let consumers pass it";
        let damaged = |why| (problem(format!("{}: {why}", name.path()), remedy), true);
        Ok(Object::new(file.from..file.next, batches.map_err(damaged)?))
    }

    async fn objects(&self, miss: &CacheMiss, row: &Row) -> Result<Arc<[Listed]>, Failed> {
        if let Some(cached) = lock(&self.cache).listing(miss.tp, row) {
            return Ok(cached);
        }
        let folder = (&*miss.topic.name, &*row.site, row.day);
        let listed = self.store.objects(folder, Some(miss.tp)).await;
        let listed = listed.map_err(|fault| (fault.problem, false))?.into_iter();
        let objects: Arc<[Listed]> = listed.filter(|it| it.file.run == row.run).collect();
        lock(&self.cache).keep_listing(miss.tp, row, objects.clone());
        Ok(objects)
    }

    /// Records that some of a row's objects are gone and only `left` remain. Counts the loss once,
    /// and advances the archive's start if the gap is at the start.
    async fn note_gone(&self, miss: &CacheMiss, row: &Row, left: &[Listed], next: i64) {
        let CacheMiss { tp, offset, .. } = *miss;
        let (uplink, topic) = (self.uplink(), &miss.topic.name);
        let Ok(Some(start)) = self.start(tp).await else {
            return;
        };
        let gap_starts = [row.from]
            .into_iter()
            .chain(left.iter().map(|it| it.file.next));
        let gap_ends = left.iter().map(|it| it.file.from).chain([row.next]);
        let gaps = gap_starts
            .zip(gap_ends)
            .map(|(from, next)| from.max(start)..next);
        let gaps = Vec::from_iter(gaps.filter(|gap| !gap.is_empty()));
        let mut entries = vec![Entry::with_objects(uplink, tp, row, left.len() as u32)];
        if gaps
            .first()
            .is_some_and(|it| it.start == start && it.contains(&offset))
        {
            entries.push(Entry::gone(uplink, tp, next));
        }
        // A failure is ignored, because the next consumer then finds the same gaps.
        let _ = self.index.write(entries).await;
        for gap in gaps {
            log::warn!(
                "{topic}[{}]: offsets {} to {} are gone from the archive {uplink}, and consumers \
                 pass them",
                tp.partition,
                gap.start,
                gap.end - 1
            );
            self.index.count_unread(tp, gap).await;
        }
    }

    pub(super) fn alarm(&self) -> Option<Alarm> {
        let problem = lock(&self.cache).problem(self.sink.now())?;
        let message = format!("consumers wait for archived messages: {}", problem.message);
        Some(Alarm::new(
            AlarmCode::ArchiveRead,
            message,
            problem.remedy(),
        ))
    }
}

fn problem(message: String, remedy: &str) -> Problem {
    Problem::new(AlarmCode::ArchiveRead, message, remedy)
}

/// Periodically drops unused objects from the cache, until it is empty.
async fn expire(reader: &Weak<Reader>) {
    while let Some(reader) = reader.upgrade() {
        let (bytes, is_empty) = lock(&reader.cache).expire(reader.sink.now());
        lock(&reader.memory).set(bytes);
        if is_empty {
            return;
        }
        drop(reader);
        Timer::after(EXPIRE_EVERY).await;
    }
}

/// Decodes an object into batches with the records' original offsets. Fails if the checksum is
/// wrong.
fn batches_of(file: &FileName, body: &[u8]) -> Result<Vec<RecordBatch>, String> {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    let (mut batches, mut base) = (Vec::new(), file.from);
    object::read(file, body, &mut |line| {
        let follows = line.offset == base + builder.len() as i64;
        let has_capacity = builder.bytes_estimate() + line.record.bytes() <= BATCH_BYTES_MAX;
        if !(builder.is_empty() || follows && has_capacity) {
            batches.push(builder.build(base, -1));
        }
        if builder.is_empty() {
            base = line.offset;
        }
        builder.push(&line.record);
    })?;
    batches.push(builder.build(base, -1));
    Ok(batches)
}
