//! The last message of each MQTT topic.
//!
//! ```text
//! sealed slices ─▶ their indexes ─▶ a table that all readers share ─┐
//! the newest slice ─▶ its index ────────────────────────────────────┴─▶ a page of positions
//! ```
//! A table has positions and no payloads. The shared one takes in each slice once, so a reader's
//! work does not grow with the log. If there are too many topics for it, each page is collected
//! from all slices.

pub(crate) mod table;

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use edge_log::{SliceSpan, StoredLog};
use edge_site::{Held, LogPosition};
use smol::lock::MutexGuardArc;

pub use self::table::LastValue;
use self::table::{Place, Table};
use crate::early::value::EarlyValue;
use crate::index::Candidate;
use crate::indexes::UNUSED_MAX;
use crate::reader::frames_of;
use crate::selection::{Tally, everywhere};
use crate::{Cause, Direction, Filter, Found, Gap, History, Selection, Snapshot, Stopping};

/// The most topics that a table has.
const TOPICS_MAX: usize = 20_000;
/// The most topics that a reader takes from the shared table at once.
const PAGE_TOPICS_MAX: usize = 4096;

/// The payloads that are read at once have about this size.
const CHUNK_BYTES: usize = 256 << 10;

/// What the readers share about the sealed slices.
#[derive(Default)]
pub(crate) struct Cache(Option<Known>);

struct Known {
    /// This is `None` if the topics are too many.
    table: Option<Table>,
    slices: HashSet<u64>,
    routes: u32,
    used: Instant,
    held: Held,
}

impl Cache {
    pub fn forget_if_unused(&mut self) {
        self.0.take_if(|known| known.used.elapsed() > UNUSED_MAX);
    }

    /// Returns what is known, after dropping it if a value is gone or the routes have changed.
    fn validate(&mut self, all: &Selection, slices: &[SliceSpan]) -> &mut Known {
        let routes = all.snapshot.routes.digest();
        let present: HashSet<u64> = slices.iter().map(|slice| slice.number).collect();
        let is_there = |it: &Place| present.contains(&it.slice) && all.has(it.position());
        self.0.take_if(|known| {
            let is_valid = match &known.table {
                Some(table) => table.all(is_there),
                None => known.slices.is_subset(&present),
            };
            known.routes != routes || !is_valid
        });
        let known = self.0.get_or_insert_with(|| Known {
            table: Some(Table::new(None, None, TOPICS_MAX)),
            slices: HashSet::new(),
            routes,
            used: Instant::now(),
            held: Held::of(all.snapshot.site().memory().kept()),
        });
        known.slices.retain(|number| present.contains(number));
        known.used = Instant::now();
        known
    }
}

impl Known {
    /// Takes a slice in, unless a part of it cannot be read.
    fn add(&mut self, all: &Selection, slice: &SliceSpan) {
        let Some(table) = &mut self.table else {
            return;
        };
        if fold(table, all, slice).is_empty() {
            self.slices.insert(slice.number);
        }
        self.held.set(0);
        if table.is_cut() || table.bytes() > all.snapshot.site().memory().kept_room() / 2 {
            self.table = None;
        } else {
            self.held.set(table.bytes());
        }
    }
}

/// Brings the shared table up to date, by one slice in each step.
///
/// The steps run on other threads. An update owns the lock, which is therefore held to the end of a
/// step even if the reader has gone meanwhile.
struct Update {
    cache: MutexGuardArc<Cache>,
    all: Arc<Selection>,
    /// All slices of the snapshot.
    slices: Vec<SliceSpan>,
    /// The slices that cannot change any more, and that the table lacks.
    due: VecDeque<SliceSpan>,
}

impl Update {
    fn begin(mut cache: MutexGuardArc<Cache>, all: Arc<Selection>, log: &dyn StoredLog) -> Update {
        let slices = all.snapshot.slices(log, 0);
        let stable = all.snapshot.stable_frame(log);
        let known = cache.validate(&all, &slices);
        let is_due = |it: &&SliceSpan| {
            let is_final = it.sealed_at.is_some() && *it.frames.end() <= stable;
            is_final && known.table.is_some() && !known.slices.contains(&it.number)
        };
        let due = slices.iter().filter(is_due).cloned().collect();
        Update {
            cache,
            all,
            slices,
            due,
        }
    }

    fn add_next_slice(mut self) -> Update {
        if let Some(slice) = self.due.pop_front()
            && let Some(known) = &mut self.cache.0
        {
            known.add(&self.all, &slice);
        }
        self
    }

    /// Returns a page from the shared table, and the slices that it lacks.
    fn finish(mut self, filter: Filter, after: Bytes) -> (Table, Vec<SliceSpan>) {
        if let Some(known) = &self.cache.0
            && let Some(shared) = &known.table
        {
            self.slices.retain(|it| !known.slices.contains(&it.number));
            let page = Table::new(Some(filter), Some(after), PAGE_TOPICS_MAX);
            return (page.filled_from(shared), self.slices);
        }
        (
            Table::new(Some(filter), Some(after), TOPICS_MAX),
            self.slices,
        )
    }
}

/// Adds the messages of a slice to a table, and returns what could not be read.
fn fold(table: &mut Table, all: &Selection, slice: &SliceSpan) -> Vec<Gap> {
    let (snapshot, mut tally) = (&all.snapshot, Tally::default());
    let Ok(log) = snapshot.log() else {
        return vec![Gap::somewhere(Cause::Stopping)];
    };
    let mut add = |topic: &[u8], tp, run: &_, candidate: &Candidate| {
        let place = Place::new(tp, (slice.number, *run), *candidate);
        if all.has(place.position()) {
            table.add(topic, place);
        }
    };
    let mut next = *slice.frames.start();
    let indexes = &snapshot.history.0.indexes;
    indexes.inspect(&*log, slice, snapshot, &mut |index| {
        let is_too_new = snapshot.is_rewound && index.through > snapshot.frame;
        if !is_too_new && index.each_last(&mut add) {
            next = index.through + 1;
        }
    });
    let frames = next..=snapshot.frame.min(*slice.frames.end());
    let Ok(runs) = log.runs(frames, &|tp| all.parts.contains_key(&tp)) else {
        return vec![Gap::somewhere(Cause::Damaged)];
    };
    for run in runs {
        let Ok(frames) = frames_of(&*log, &run, &|_| true) else {
            tally.gaps.push(Gap::somewhere(Cause::Damaged));
            continue;
        };
        for frame in &frames {
            let how = (&everywhere(), Direction::Forwards);
            let _ = all.visit_frame(frame, how, &mut tally, &mut |found| {
                if let Some((topic, candidate)) = Candidate::of(found, snapshot.site()) {
                    add(topic, found.position.partition, &run, &candidate);
                }
                ControlFlow::Continue(())
            });
        }
    }
    tally.gaps
}

/// The last values of the topics that match a filter, in the order of their names.
pub struct LastValues {
    /// The messages, and their copies.
    all: Arc<Selection>,
    /// This is `None` if only the log counts, and not the time of the question.
    early: Option<BTreeMap<Bytes, Arc<EarlyValue>>>,
    filter: Filter,
    page: VecDeque<(Bytes, LastValue)>,
    /// The topic after which the next page begins, or `None` after the last page.
    after: Option<Bytes>,
    gaps: Vec<Gap>,
    held: Held,
}

impl History {
    /// The present last values of the topics that match a filter and sort behind `after`. Each is
    /// what a subscriber here has had last, unless that has expired.
    pub async fn last_values(&self, filter: Filter, after: Bytes) -> Result<LastValues, Stopping> {
        let present = self.present(&filter).await?;
        Ok((present.snapshot.last_values(filter, after)).at_present(present.values))
    }
}

impl Snapshot {
    /// The last values that the log has, also expired ones. A value can be newer than the snapshot,
    /// unless that is from [`Snapshot::before`].
    pub fn last_values(&self, filter: Filter, after: Bytes) -> LastValues {
        LastValues {
            all: Arc::new(self.messages_and_copies()),
            early: None,
            filter,
            page: VecDeque::new(),
            after: Some(after),
            gaps: Vec::new(),
            held: Held::of(self.site().memory().doors()),
        }
    }
}

impl LastValues {
    pub(crate) fn at_present(mut self, early: BTreeMap<Bytes, Arc<EarlyValue>>) -> LastValues {
        self.early = Some(early);
        self
    }

    /// Whether no topic is left.
    pub fn is_done(&self) -> bool {
        self.page.is_empty() && self.after.is_none()
    }

    /// Takes what had to be left out so far.
    pub fn take_gaps(&mut self) -> Vec<Gap> {
        std::mem::take(&mut self.gaps)
    }

    /// The next topics with the places of their values. The list can be empty before the end.
    pub async fn next_places(&mut self) -> Result<Vec<(Bytes, LastValue)>, Stopping> {
        if self.page.is_empty()
            && let Some(after) = self.after.take()
        {
            let mut table = self.collect(after).await?;
            for (topic, value) in self.early.iter().flatten() {
                table.add_early(topic, value);
            }
            self.held.set(table.bytes());
            (self.page, self.after) = table.finish(self.all.snapshot.site().store_id());
        }
        let mut bytes = 0;
        let fits = |(topic, value): &&(Bytes, LastValue)| {
            let had_room = bytes < CHUNK_BYTES;
            bytes += topic.len() + value.bytes();
            had_room
        };
        let count = self.page.iter().take_while(fits).count();
        Ok(self.page.drain(..count).collect())
    }

    /// Reads the messages at some places, and returns what `convert` makes of each.
    pub async fn read<T: Send + 'static>(
        &mut self,
        places: Vec<LastValue>,
        mut convert: impl FnMut(&Found<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Vec<Option<T>>, Stopping> {
        let (all, log) = (Selection::clone(&self.all), self.all.snapshot.log()?);
        let site = self.early.is_some().then(|| all.snapshot.site().clone());
        let convert = move |found: &Found<'_>| {
            let has_expired = site.as_ref().is_some_and(|site| found.has_expired(site));
            (!has_expired).then(|| convert(found))?
        };
        let read = move || read(&all.for_subscribers(), &*log, &places, convert);
        let (converted, gaps) = self.all.snapshot.history.work(read).await;
        self.gaps.extend(gaps);
        Ok(converted)
    }

    /// Reads the next values, and returns what `convert` makes of them.
    pub async fn next<T: Send + 'static>(
        &mut self,
        convert: impl FnMut(&Found<'_>) -> Option<T> + Send + 'static,
    ) -> Result<Vec<T>, Stopping> {
        let places = self.next_places().await?.into_iter();
        let read = self.read(places.map(|(_, value)| value).collect(), convert);
        Ok(read.await?.into_iter().flatten().collect())
    }

    /// Collects a page. Each slice is a step of its own, so that a scan does not hold a turn.
    async fn collect(&mut self, after: Bytes) -> Result<Table, Stopping> {
        let history = self.all.snapshot.history.clone();
        let (mut table, slices) = self.begin_table(after).await?;
        for slice in slices {
            let all = self.all.clone();
            let gaps;
            let step = move || {
                let gaps = fold(&mut table, &all, &slice);
                (table, gaps)
            };
            (table, gaps) = history.work(step).await;
            self.gaps.extend(gaps.into_iter().take(1));
        }
        Ok(table)
    }

    /// Returns a table with what the readers share, and the slices that it lacks.
    async fn begin_table(&self, after: Bytes) -> Result<(Table, Vec<SliceSpan>), Stopping> {
        let snapshot = &self.all.snapshot;
        let history = &snapshot.history;
        let log = snapshot.log()?;
        let filter = self.filter.clone();
        let cache = history.0.last_values.lock_arc().await;
        if snapshot.is_rewound {
            let later = log.slices(snapshot.frame + 1..=u64::MAX);
            if later.iter().any(|slice| slice.sealed_at.is_some()) {
                let table = Table::new(Some(filter), Some(after), TOPICS_MAX);
                return Ok((table, snapshot.slices(&*log, 0)));
            }
        }
        let all = self.all.clone();
        let mut update = history.work(move || Update::begin(cache, all, &*log)).await;
        while !update.due.is_empty() {
            update = history.work(move || update.add_next_slice()).await;
        }
        Ok(update.finish(filter, after))
    }
}

/// Reads each run once, however many of the places it has.
fn read<T>(
    all: &Selection,
    log: &dyn StoredLog,
    places: &[LastValue],
    mut convert: impl FnMut(&Found<'_>) -> Option<T>,
) -> (Vec<Option<T>>, Vec<Gap>) {
    let mut converted = Vec::from_iter(places.iter().map(|value| match value {
        LastValue::Early(early) => early.visit(&mut convert),
        LastValue::Logged(_) => None,
    }));
    let logged = (places.iter().enumerate()).filter_map(|(at, it)| Some((at, it.place()?)));
    let mut in_log_order = Vec::from_iter(logged);
    in_log_order.sort_unstable_by_key(|(_, place)| place.position());
    let mut tally = Tally::default();
    for group in in_log_order.chunk_by(|one, other| one.1.run == other.1.run) {
        let frame_of = |(_, place): &(usize, &Place)| place.position().frame;
        let is_wanted = |index| group.binary_search_by_key(&index, frame_of).is_ok();
        let Ok(frames) = frames_of(log, &group[0].1.run, &is_wanted) else {
            tally.gaps.push(Gap::somewhere(Cause::Damaged));
            continue;
        };
        for of_frame in
            group.chunk_by(|one, other| one.1.position().frame == other.1.position().frame)
        {
            let (first, last) = (
                of_frame[0].1.position(),
                of_frame[of_frame.len() - 1].1.position(),
            );
            let Ok(at) = frames.binary_search_by_key(&first.frame, |frame| frame.index) else {
                continue;
            };
            let offset = last.offset + 1;
            let how = (
                &(first..LogPosition { offset, ..last }),
                Direction::Forwards,
            );
            let _ = all.visit_frame(&frames[at], how, &mut tally, &mut |found| {
                if let Ok(nth) =
                    of_frame.binary_search_by_key(&found.position, |it| it.1.position())
                {
                    converted[of_frame[nth].0] = convert(found);
                }
                ControlFlow::Continue(())
            });
        }
    }
    (converted, tally.gaps)
}
