//! Gives Kafka consumers the records that only the archive has.
//!
//! ```text
//! offset ─▶ index ─▶ in the cache? ──yes─▶ batches
//!                          └─no─▶ pending; meanwhile: list the day ─▶ download ─▶ check ─▶ cache
//! ```
//! One download runs at a time, beside the requests. A consumer passes offsets only if they lie
//! before the archive's start, or if a complete listing of the same archive lacks their object.

mod cache;

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use alarm_codes::AlarmCode;
use door::{Broadcast, background, lock};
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

/// The records of an object are kept in batches of this size before compression.
const BATCH_BYTES_MAX: usize = 64 << 10;
const EXPIRE_EVERY: Duration = Duration::from_secs(30);

/// The reading side of an archive with `serve_reads`.
pub struct Reader {
    sink: Arc<Sink>,
    store: Store,
    index: Arc<Index>,
    cache: Mutex<Cache>,
    memory: Mutex<Held>,
    /// The download, which afterwards stays to empty the cache.
    task: Mutex<Option<Task<()>>>,
    changed: Broadcast,
}

/// An offset that is not in the cache.
struct Wanted {
    topic: Arc<Topic>,
    tp: TopicPartition,
    offset: i64,
    rows: Vec<Row>,
    /// The days to search if no row spans it.
    days: Option<RangeInclusive<Day>>,
    /// The first offset of a later row, or of the log.
    before: i64,
}

/// A failed download, and whether the link has carried a whole object for it.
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
        self.sink.label.name()
    }

    /// The topic, if it is served. Old values of a compacted topic must not come back.
    fn topic(&self, tp: TopicPartition) -> Option<Arc<Topic>> {
        let topic = self.sink.site().topics().by_id(tp.topic)?.clone();
        (!topic.config.cleanup_policy.compacts()).then_some(topic)
    }

    pub(super) async fn start(&self, tp: TopicPartition) -> Result<Option<i64>, String> {
        let start = self.index.rows().await?.start(self.uplink(), tp);
        Ok(start.filter(|_| self.topic(tp).is_some()))
    }

    /// The first offset of the first day in the archive that reaches a time.
    pub async fn first_from(
        &self,
        tp: TopicPartition,
        time_ms: i64,
    ) -> Result<Option<i64>, String> {
        let rows = self.index.rows().await?;
        let first = rows.first_from(self.uplink(), tp, time_ms);
        Ok(first.filter(|_| self.topic(tp).is_some()))
    }

    /// Ends when a read that was pending may have another result.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        self.changed.next()
    }

    /// Reads from an offset that the log lacks up to `log_start`. `take` gets one batch after the
    /// other, until it returns false. It never waits for the archive.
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
            && self.sink.cursor.takes(&topic);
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
        let (fetched, is_wanted) = cache.read(tp, offset, take, self.sink.now());
        if is_wanted {
            let wanted = Wanted {
                topic,
                tp,
                offset,
                rows,
                days,
                before,
            };
            *lock(&self.task) = Some(background::spawn(self.clone().download(wanted)));
        }
        fetched
    }

    async fn download(self: Arc<Self>, wanted: Wanted) {
        let found = async {
            let found = self.find_around_jump(&wanted).await;
            lock(&self.cache).handle_download(wanted.tp, found, self.sink.now());
        };
        self.sink.guard.run("archive's reader", found).await;
        self.sink.record_link();
        self.changed.notify();
        let reader = Arc::downgrade(&self);
        drop(self);
        expire(&reader).await;
    }

    /// A row or an object may span the jump of a restore, in which the lost gateway has others.
    async fn find_around_jump(&self, wanted: &Wanted) -> Result<Object, Failed> {
        let mut object = self.find(wanted).await?;
        match object.cut_at_jumps(wanted.offset) {
            Some(before) if wanted.days.is_none() => {
                self.find_unindexed(wanted, &Day::ALL, before).await
            }
            _ => Ok(object),
        }
    }

    /// The object that has an offset, or the gap in which it lies.
    async fn find(&self, wanted: &Wanted) -> Result<Object, Failed> {
        if let Some(days) = &wanted.days {
            return self.find_unindexed(wanted, days, wanted.before).await;
        }
        let (offset, name) = (wanted.offset, &*wanted.topic.name);
        let (mut next, mut failure, mut thinned) = (wanted.before, None, Vec::new());
        for row in &wanted.rows {
            let objects = self.objects(wanted, row).await?;
            let later = objects.partition_point(|it| it.file.from <= offset);
            next = next.min(objects.get(later).map_or(row.next, |it| it.file.from));
            if let Some(listed) = objects[..later].iter().rfind(|it| offset < it.file.next) {
                match self.load(listed.name(name, &row.site)).await {
                    // A resend may have written a whole copy, which another row has.
                    Err(failed) => failure = Some(failed),
                    found => return found,
                }
            } else if objects.len() < row.objects as usize && row.store != self.store.id() {
                let message = format!("offset {offset} of {name} is in another bucket or folder");
                let remedy = "copy its objects here, or give them up: edge-broker verify --adopt";
                failure = Some((problem(message, remedy), false));
            } else if objects.len() < row.objects as usize {
                thinned.push((row, objects));
            }
        }
        if let Some(failed) = failure {
            return Err(failed);
        }
        for (row, objects) in thinned {
            self.note_gone(wanted, row, &objects, next).await;
        }
        Ok(Object::new(offset..next, Vec::new()))
    }

    /// The index lacks an object if the log was full when it was written, or after a restore.
    async fn find_unindexed(
        &self,
        wanted: &Wanted,
        days: &RangeInclusive<Day>,
        mut next: i64,
    ) -> Result<Object, Failed> {
        let (topic, site) = (&*wanted.topic.name, &*self.sink.site().name());
        let failed = |fault: Fault| (fault.problem, false);
        let is_other = |it: &Listed| wanted.rows.iter().all(|row| row.run != it.file.run);
        let all_days = self.store.days(topic, site).await.map_err(failed)?;
        for day in all_days.into_iter().filter(|day| days.contains(day)) {
            let objects = self.store.objects((topic, site, day), Some(wanted.tp));
            let mut objects = objects.await.map_err(failed)?.into_iter();
            match objects.find(|it| wanted.offset < it.file.next && is_other(it)) {
                Some(it) if it.file.from > wanted.offset => next = next.min(it.file.from),
                Some(it) => return self.load(it.name(topic, site)).await,
                None => {}
            }
        }
        Ok(Object::new(wanted.offset..next, Vec::new()))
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

    async fn objects(&self, wanted: &Wanted, row: &Row) -> Result<Arc<[Listed]>, Failed> {
        if let Some(known) = lock(&self.cache).listing(wanted.tp, row) {
            return Ok(known);
        }
        let folder = (&*wanted.topic.name, &*row.site, row.day);
        let listed = self.store.objects(folder, Some(wanted.tp)).await;
        let listed = listed.map_err(|fault| (fault.problem, false))?.into_iter();
        let objects: Arc<[Listed]> = listed.filter(|it| it.file.run == row.run).collect();
        lock(&self.cache).keep_listing(wanted.tp, row, objects.clone());
        Ok(objects)
    }

    /// Counts all that a row has lost, once, and moves the start if that was its beginning.
    async fn note_gone(&self, wanted: &Wanted, row: &Row, left: &[Listed], next: i64) {
        let Wanted { tp, offset, .. } = *wanted;
        let (uplink, topic) = (self.uplink(), &wanted.topic.name);
        let Ok(Some(start)) = self.start(tp).await else {
            return;
        };
        let froms = [row.from]
            .into_iter()
            .chain(left.iter().map(|it| it.file.next));
        let nexts = left.iter().map(|it| it.file.from).chain([row.next]);
        let gaps = froms.zip(nexts).map(|(from, next)| from.max(start)..next);
        let gaps = Vec::from_iter(gaps.filter(|gap| !gap.is_empty()));
        let mut entries = vec![Entry::with_objects(uplink, tp, row, left.len() as u32)];
        if gaps
            .first()
            .is_some_and(|it| it.start == start && it.contains(&offset))
        {
            entries.push(Entry::gone(uplink, tp, next));
        }
        // Otherwise the next consumer finds the same gaps.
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

/// Gives the memory of the cache back once nobody reads.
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

/// The records of an object at their own offsets, once its checksum has proved right.
fn batches_of(file: &FileName, body: &[u8]) -> Result<Vec<RecordBatch>, String> {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    let (mut batches, mut base) = (Vec::new(), file.from);
    object::read(file, body, &mut |line| {
        let follows = line.offset == base + builder.len() as i64;
        let has_room = builder.bytes_estimate() + line.record.bytes() <= BATCH_BYTES_MAX;
        if !(builder.is_empty() || follows && has_room) {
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
