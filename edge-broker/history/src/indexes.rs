//! Provides the index of a slice: from its file, or from memory while the slice still grows.
//!
//! Readers never write a file. They scan a sealed slice whose index is missing, damaged or
//! outdated, and [`Upkeep`] makes that index when the gateway is idle.

use std::collections::{BTreeMap, HashSet};
use std::ops::{Range, RangeInclusive};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::{background, lock};
use edge_log::{ReadError, SliceSpan, StoredLog};
use edge_site::{Held, Memory};

use crate::index::{Index, Wanted, file, overlaps};
use crate::reader::frames_of;
use crate::{History, Selection, Snapshot, timed};

/// What is in memory for readers is freed when none has needed it for this long.
pub(crate) const UNUSED_MAX: Duration = Duration::from_secs(300);

/// Fewer frames than this are read faster than the newest slice is indexed.
const INDEXED_FRAMES_MIN: u64 = 256;

/// Most questions are about the last hours, so the indexes of this many slices stay in memory.
const DECODED_MAX: usize = 3;

/// Nothing is indexed while slices fill up faster than this.
const QUIET_MIN: Duration = Duration::from_secs(5);
/// The wait after an index could not be made.
const RETRY: Duration = Duration::from_secs(600);

/// The index of the newest slice.
struct Growing {
    slice: u64,
    routes: u32,
    index: Index,
    used: Instant,
}

/// The index of a sealed slice, as it was read from its file.
struct Decoded {
    slice: SliceSpan,
    routes: u32,
    index: Arc<Index>,
    used: Instant,
    _held: Held,
}

pub(crate) struct Indexes {
    /// The newest of those that readers have needed, by their first frame.
    decoded: Mutex<BTreeMap<u64, Decoded>>,
    growing: Mutex<(Option<Growing>, Held)>,
    /// The slices in whose files a reader has found a fault.
    faulty: Mutex<HashSet<u64>>,
}

impl Indexes {
    pub fn new(memory: &Memory) -> Indexes {
        Indexes {
            growing: Mutex::new((None, Held::of(memory.kept()))),
            decoded: Mutex::default(),
            faulty: Mutex::default(),
        }
    }

    /// The runs within `frames` of a slice that may have selected records.
    pub fn runs(
        &self,
        log: &dyn StoredLog,
        slice: &SliceSpan,
        frames: RangeInclusive<u64>,
        (selection, periods): (&Selection, &[Range<i64>]),
    ) -> Result<Vec<Wanted>, ReadError> {
        let snapshot = &selection.snapshot;
        if read_head(log, slice, snapshot).is_some_and(|head| !overlaps(&head.times, periods)) {
            return Ok(Vec::new());
        }
        let (first, last) = frames.into_inner();
        let is_worth = selection.is_narrow() && first + INDEXED_FRAMES_MIN < last;
        let (mut runs, mut next) = (Vec::new(), first);
        if is_worth || slice.sealed_at.is_some() {
            self.inspect(log, slice, snapshot, &mut |index| {
                runs = index.runs(selection, periods);
                next = next.max(index.through + 1);
            });
        }
        runs.retain(|(run, _)| run.first <= last && run.last >= first);
        if next <= last {
            let rest = log.runs(next..=last, &|tp| selection.parts.contains_key(&tp))?;
            runs.extend(rest.into_iter().map(|run| (run, run.first..=run.last)));
        }
        Ok(runs)
    }

    /// Calls `inspect` with the index of a slice, if there is one. It may cover only a part.
    pub fn inspect(
        &self,
        log: &dyn StoredLog,
        slice: &SliceSpan,
        snapshot: &Snapshot,
        inspect: &mut dyn FnMut(&Index),
    ) {
        if slice.sealed_at.is_none() {
            return self.inspect_growing(log, slice, snapshot, inspect);
        }
        match self.of_sealed(log, slice, snapshot) {
            Some(index) => inspect(&index),
            None => _ = lock(&self.faulty).insert(slice.number),
        }
    }

    fn of_sealed(
        &self,
        log: &dyn StoredLog,
        slice: &SliceSpan,
        snapshot: &Snapshot,
    ) -> Option<Arc<Index>> {
        let (routes, first) = (snapshot.routes.digest(), *slice.frames.start());
        if let Some(known) = lock(&self.decoded).get_mut(&first)
            && (&known.slice, known.routes) == (slice, routes)
        {
            known.used = Instant::now();
            return Some(known.index.clone());
        }
        let (index, memory) = (
            Arc::new(read_index(log, slice, snapshot)?),
            snapshot.site().memory(),
        );
        if index.bytes() <= memory.kept_room() / 8 {
            let mut held = Held::of(memory.kept());
            held.set(index.bytes());
            let mut decoded = lock(&self.decoded);
            let one = Decoded {
                slice: slice.clone(),
                routes,
                index: index.clone(),
                used: Instant::now(),
                _held: held,
            };
            decoded.insert(first, one);
            if decoded.len() > DECODED_MAX {
                decoded.pop_first();
            }
        }
        Some(index)
    }

    fn inspect_growing(
        &self,
        log: &dyn StoredLog,
        slice: &SliceSpan,
        snapshot: &Snapshot,
        inspect: &mut dyn FnMut(&Index),
    ) {
        let (growing, held) = &mut *lock(&self.growing);
        let (routes, first) = (snapshot.routes.digest(), *slice.frames.start());
        // A slice that waits to be sealed is scanned, and does not displace a newer one.
        let is_displaced = growing.as_ref().is_some_and(|it| it.slice > slice.number);
        if is_displaced || slice.number == u64::MAX {
            return;
        }
        growing.take_if(|it| (it.slice, it.routes) != (slice.number, routes));
        let one = growing.get_or_insert_with(|| Growing {
            slice: slice.number,
            routes,
            index: Index::new(first),
            used: Instant::now(),
        });
        one.used = Instant::now();
        // Whatever cannot be read stays outside the index, where the reader meets it.
        let _ = extend(&mut one.index, log, slice, snapshot);
        inspect(&one.index);
        held.set(0);
        let bytes = one.index.bytes();
        if bytes <= snapshot.site().memory().kept_room() / 2 {
            held.set(bytes);
        } else {
            *growing = None;
        }
    }

    fn forget_if_unused(&self) {
        lock(&self.decoded).retain(|_, it| it.used.elapsed() <= UNUSED_MAX);
        if let Ok(mut guard) = self.growing.try_lock()
            && (guard.0.take_if(|it| it.used.elapsed() > UNUSED_MAX)).is_some()
        {
            guard.1.set(0);
        }
    }
}

fn read_head(log: &dyn StoredLog, slice: &SliceSpan, snapshot: &Snapshot) -> Option<file::Head> {
    slice.sealed_at?;
    let bytes = log.read_derived(slice.number, file::HEAD_BYTES_MAX)?;
    Some(file::head(&bytes, slice, snapshot.routes.digest())?.0)
}

fn read_index(log: &dyn StoredLog, slice: &SliceSpan, snapshot: &Snapshot) -> Option<Index> {
    let bytes = log.read_derived(slice.number, usize::MAX)?;
    file::decode(&bytes, slice, snapshot.routes.digest())
}

/// Adds the frames of a slice to its index, as far as no open transaction can change them.
fn extend(
    index: &mut Index,
    log: &dyn StoredLog,
    slice: &SliceSpan,
    snapshot: &Snapshot,
) -> Result<(), ReadError> {
    let last = snapshot.stable_frame(log).min(*slice.frames.end());
    if index.through >= last {
        return Ok(());
    }
    let all = snapshot.records(|_| true);
    for run in log.runs(index.through + 1..=last, &|tp| all.parts.contains_key(&tp))? {
        index.add(run, &frames_of(log, &run, &|_| true)?, &all);
    }
    index.through = last;
    Ok(())
}

/// Makes the files of sealed slices, the newest first.
#[derive(Default)]
pub(crate) struct Upkeep {
    /// The slices whose files fit these routes, or have failed since `retry_at` was set.
    settled: HashSet<u64>,
    routes: u32,
    retry_at: Option<Instant>,
    /// The newest slice, and since when it is that.
    newest: Option<(u64, Instant)>,
}

impl Upkeep {
    pub async fn tick(&mut self, history: &History) {
        history.0.indexes.forget_if_unused();
        while let Some(slice) = self.next_slice(history) {
            let Ok(snapshot) = history.snapshot().await else {
                return;
            };
            let is_faulty = lock(&history.0.indexes.faulty).remove(&slice.number);
            let number = slice.number;
            let work = move || timed(snapshot.site(), || write(&snapshot, &slice, is_faulty));
            let (outcome, pause) = background::unblock(work).await;
            match outcome {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    log::debug!("slices/{number} is read without an index for now: {error}");
                    self.retry_at.get_or_insert(Instant::now() + RETRY);
                }
            }
            self.settled.insert(number);
            smol::Timer::after(pause).await;
        }
    }

    /// The next slice to look at, if the gateway is idle and its disk has room.
    fn next_slice(&mut self, history: &History) -> Option<SliceSpan> {
        let site = history.site();
        let slices = site.stored_log()?.slices(0..=u64::MAX);
        let newest = slices.last()?.number;
        self.newest.take_if(|(known, _)| *known != newest);
        let (_, since) = *self.newest.get_or_insert((newest, Instant::now()));
        let routes = (history.0.routes)().digest();
        if self.retry_at.take_if(|at| *at <= Instant::now()).is_some() || routes != self.routes {
            self.settled.clear();
            self.routes = routes;
        }
        if self.settled.len() > 2 * slices.len() {
            let numbers = slices.iter().map(|slice| slice.number);
            self.settled = numbers.filter(|it| self.settled.contains(it)).collect();
        }
        if since.elapsed() < QUIET_MIN || !site.has_space() {
            return None;
        }
        let mut faulty = lock(&history.0.indexes.faulty);
        faulty.retain(|number| slices.iter().any(|slice| slice.number == *number));
        let is_due = |slice: &SliceSpan| {
            let is_faulty = self.retry_at.is_none() && faulty.contains(&slice.number);
            slice.sealed_at.is_some() && (is_faulty || !self.settled.contains(&slice.number))
        };
        slices.into_iter().rfind(is_due)
    }
}

/// Writes the file of a slice unless it has a good one. Returns false if it is too early for that.
pub(crate) fn write(
    snapshot: &Snapshot,
    slice: &SliceSpan,
    is_faulty: bool,
) -> Result<bool, String> {
    let log = snapshot.log().map_err(|error| error.to_string())?;
    let routes = snapshot.routes.digest();
    let is_whole = || read_index(&*log, slice, snapshot).is_some();
    if read_head(&*log, slice, snapshot).is_some() && (!is_faulty || is_whole()) {
        return Ok(true);
    }
    if snapshot.stable_frame(&*log) < *slice.frames.end() {
        return Ok(false);
    }
    let mut index = Index::new(*slice.frames.start());
    extend(&mut index, &*log, slice, snapshot).map_err(|error| error.to_string())?;
    let bytes = file::encode(&index, slice, routes).ok_or("it cannot be encoded")?;
    let written = log.write_derived(slice.number, &bytes);
    written.map(|()| true).map_err(|error| error.to_string())
}
