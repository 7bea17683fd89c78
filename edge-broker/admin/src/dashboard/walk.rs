//! Reads the log backwards, over many partitions and within a budget.
//!
//! ```text
//!  partition 0   floor ─────────────── ◀─window─ next      the partition whose unread records may
//!  partition 1   floor ─────── ◀──window── next            be the newest is read next
//! ```
//! The log can only be read forwards, so each partition is read in windows, each of which ends
//! where the previous one began. A walk returns the offsets at which it stopped, so that another
//! can continue from there.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use edge_site::{OnDamage, RecordBatch, Site, Topic, Unpacked};
use routes::{Routes, View};
use serde::Serialize;

use crate::App;

/// The target size of a window.
const WINDOW_BYTES: usize = 256 << 10;
/// A window that exceeds this size is abandoned and retried with fewer offsets.
const WINDOW_BYTES_MAX: usize = 1 << 20;
/// The maximum factor by which a window's number of offsets grows from one window to the next.
const GROWTH: i64 = 8;

const TIME_MAX: Duration = Duration::from_secs(4);

/// While messages are arriving, the walk pauses for this multiple of the time that it has worked.
const PAUSE_FACTOR: u32 = 3;
/// The walk considers a pause each time it has worked for this long.
const WORK_MAX: Duration = Duration::from_millis(5);

/// An offset for each partition of each topic.
pub type Positions = BTreeMap<String, Vec<i64>>;

/// The offsets `floor..next` of one partition that remain to be read.
pub struct Span {
    pub topic: Arc<Topic>,
    pub partition: u32,
    pub floor: i64,
    pub next: i64,
    /// Whether the span begins at the first record that is too new for the search. In such a span
    /// only records with out-of-order timestamps can match, so it gets at most half of the budget.
    pub is_late: bool,
}

impl Span {
    /// The span's key in [`Positions`]. The suffix is unambiguous, because topic names contain no
    /// slash.
    fn name(&self) -> String {
        let suffix = if self.is_late { "/late" } else { "" };
        format!("{}{suffix}", self.topic.name)
    }
}

/// How far back a walk has read.
#[derive(Default, Serialize)]
pub struct Progress {
    pub read_bytes: usize,
    /// Whether nothing is left to read.
    pub complete: bool,
    /// Unless the walk is complete, the time back to which everything was read, if that is known.
    pub reached_ms: Option<i64>,
    /// The offsets from which another walk can continue backwards.
    pub before: Positions,
    /// Whether some records could not be read.
    pub damaged: bool,
}

/// Adapts the number of offsets in the next window.
///
/// After data loss, offsets can have gaps of billions. The stride grows while it crosses such a
/// gap. Once it overshoots, it is halved repeatedly to find the end of the gap.
#[derive(Clone, Copy)]
struct Stride {
    offsets: i64,
    has_overshot: bool,
}

impl Stride {
    const FIRST: Stride = Stride {
        offsets: 1,
        has_overshot: false,
    };

    /// Adjusts the stride after a window of size `bytes` was read completely.
    fn handle_window(&mut self, bytes: usize) {
        let longest = self.offsets.saturating_mul(GROWTH);
        self.offsets = match self.offsets.saturating_mul(WINDOW_BYTES as i64) {
            _ if bytes == 0 && self.has_overshot => (self.offsets / 2).max(1),
            _ if bytes == 0 => longest,
            scaled => (scaled / bytes as i64).clamp(1, longest),
        };
        self.has_overshot &= bytes == 0 && self.offsets > 1;
    }

    fn handle_overshoot(&mut self) {
        (self.offsets, self.has_overshot) = ((self.offsets / 2).max(1), true);
    }
}

struct Found<T> {
    timestamp_ms: i64,
    offset: i64,
    item: T,
}

/// The state of one partition.
struct Lane<T> {
    span: Span,
    stride: Stride,
    /// The size of the last record that was read, or 0.
    record_bytes: usize,
    /// The time of the oldest record that was read.
    reached_ms: Option<i64>,
    /// Matches that have not been returned yet, oldest first.
    found: VecDeque<Found<T>>,
}

impl<T> Lane<T> {
    /// The newest timestamp that this lane may still yield, or `None` if it is exhausted.
    fn newest_ms(&self) -> Option<i64> {
        let unread =
            (self.span.next > self.span.floor).then(|| self.reached_ms.unwrap_or(i64::MAX));
        self.found.back().map(|it| it.timestamp_ms).or(unread)
    }
}

/// One window while it is read.
struct Window<T> {
    start: i64,
    bytes: usize,
    oldest_ms: Option<i64>,
    found: VecDeque<Found<T>>,
    found_max: usize,
}

/// A walk that hands each record to `pick`, and collects what that returns.
pub struct Walk<'s, F> {
    site: &'s Site,
    routes: Arc<Routes>,
    pick: F,
    bytes_max: usize,
    progress: Progress,
    begun: Instant,
    /// When the last pause ended, and the committed index at that time.
    last_pause: (Instant, u64),
}

impl<'s, T, F: FnMut(&Span, &View<'_>) -> Option<T>> Walk<'s, F> {
    pub fn new(app: &'s App, bytes_max: usize, pick: F) -> Self {
        let site = &app.site;
        Walk {
            site,
            routes: app.broker.routes_at(u64::MAX),
            pick,
            bytes_max,
            progress: Progress::default(),
            begun: Instant::now(),
            last_pause: (Instant::now(), site.committed_index()),
        }
    }

    /// The newest `count` items, newest first.
    ///
    /// Once the budget is spent, the matches found so far are returned, even though an unread
    /// partition may have newer ones. This way each walk makes progress, and no item is returned
    /// twice.
    pub async fn run(mut self, spans: Vec<Span>, count: usize) -> (Vec<T>, Progress) {
        let mut lanes = Vec::from_iter(spans.into_iter().map(|span| Lane {
            span,
            stride: Stride::FIRST,
            record_bytes: 0,
            reached_ms: None,
            found: VecDeque::new(),
        }));
        let heap_entry = |(position, lane): (usize, &Lane<T>)| Some((lane.newest_ms()?, position));
        let mut heap = BinaryHeap::from_iter(lanes.iter().enumerate().filter_map(heap_entry));
        let mut items = Vec::new();
        while let Some((_, position)) = heap.pop().filter(|_| items.len() < count) {
            let lane = &mut lanes[position];
            match lane.found.pop_back() {
                Some(found) => items.push(found.item),
                None if self.is_over_budget(&lane.span) => continue,
                None => self.read_window(lane, count - items.len()).await,
            }
            heap.extend(heap_entry((position, lane)));
        }
        (items, self.conclude(&lanes))
    }

    fn conclude(mut self, lanes: &[Lane<T>]) -> Progress {
        let newest_ms = lanes.iter().filter_map(Lane::newest_ms).max();
        self.progress.complete = newest_ms.is_none();
        let is_unread = |lane: &Lane<T>| lane.span.is_late && lane.span.next > lane.span.floor;
        self.progress.reached_ms =
            newest_ms.filter(|ms| *ms < i64::MAX && !lanes.iter().any(is_unread));
        for lane in lanes {
            let next = lane.found.back().map_or(lane.span.next, |it| it.offset + 1);
            set_offset(&mut self.progress.before, &lane.span, next);
        }
        self.progress
    }

    fn is_over_budget(&self, span: &Span) -> bool {
        let divisor = if span.is_late { 2 } else { 1 };
        let is_overdue = self.progress.read_bytes > 0 && self.begun.elapsed() > TIME_MAX / divisor;
        is_overdue
            || self.progress.read_bytes + WINDOW_BYTES_MAX > self.bytes_max / divisor as usize
    }

    async fn read_window(&mut self, lane: &mut Lane<T>, wanted: usize) {
        let from = lane.span.next.saturating_sub(lane.stride.offsets);
        let mut window = Window {
            start: from.max(lane.span.floor),
            bytes: 0,
            oldest_ms: None,
            found: VecDeque::new(),
            // Hold only one match from the first window, because with many partitions most are
            // never read again.
            found_max: lane.reached_ms.map_or(1, |_| wanted),
        };
        let mut at = window.start;
        while at < lane.span.next {
            if window.bytes > WINDOW_BYTES_MAX || self.is_over_budget(&lane.span) {
                return lane.stride.handle_overshoot();
            }
            at = self.read_some(lane, at, &mut window).await;
            self.pause_if_busy().await;
        }
        let oldest_match = window.found.front();
        let oldest_match = oldest_match.filter(|_| window.found.len() == window.found_max);
        lane.span.next = oldest_match.map_or(window.start, |it| it.offset);
        let reached_ms = oldest_match.map(|it| it.timestamp_ms).or(window.oldest_ms);
        lane.reached_ms = reached_ms.or(lane.reached_ms);
        lane.stride.handle_window(window.bytes);
        lane.found = window.found;
    }

    /// Performs one read from `at`, and returns the offset at which to continue.
    async fn read_some(&mut self, lane: &mut Lane<T>, at: i64, window: &mut Window<T>) -> i64 {
        let (site, end) = (self.site, lane.span.next);
        let partition = lane.span.topic.partition(lane.span.partition);
        let reader = site.partition_reader(partition, OnDamage::Skip);
        let left = usize::try_from(end - at).unwrap_or(usize::MAX);
        let bytes_max = left.saturating_mul(std::mem::take(&mut lane.record_bytes));
        let Ok(piece) = reader.read(at..end, bytes_max.clamp(1, WINDOW_BYTES)).await else {
            // The topic was deleted, or the gateway is shutting down.
            lane.span.floor = end;
            return end;
        };
        self.progress.read_bytes += piece.read_bytes;
        if piece.is_damaged() {
            self.progress.damaged = true;
        } else if piece.gap.is_some() {
            lane.span.floor = piece.offsets.end;
        }
        for batch in &piece.batches {
            self.take(lane, batch, window);
        }
        piece.offsets.end.max(at + 1)
    }

    fn take(&mut self, lane: &mut Lane<T>, batch: &RecordBatch, window: &mut Window<T>) {
        let (span, stored_bytes) = (&lane.span, batch.bytes().len());
        window.start = window.start.min(batch.base_offset()).max(span.floor);
        let (unpacked, mut value_bytes) = (Unpacked::new(batch, span.floor), 0);
        let viewer = self.routes.viewer_of(&span.topic.name, batch);
        for (offset, record) in unpacked.records().take_while(|(at, _)| *at < span.next) {
            self.progress.damaged |= record.is_err();
            let Ok(record) = record else { break };
            let timestamp_ms = record.timestamp_ms;
            value_bytes += record.value.map_or(0, <[u8]>::len);
            window.oldest_ms.get_or_insert(timestamp_ms);
            window
                .found
                .extend((self.pick)(span, &viewer.view(record)).map(|item| Found {
                    timestamp_ms,
                    offset,
                    item,
                }));
            if window.found.len() > window.found_max {
                window.found.pop_front();
            }
        }
        // Charge a compressed batch at its decompressed size, which reflects the work done.
        self.progress.read_bytes += value_bytes.saturating_sub(stored_bytes);
        window.bytes += stored_bytes.max(value_bytes);
        lane.record_bytes = stored_bytes / batch.record_count().max(1) as usize;
    }

    /// Pauses if messages are arriving, to leave CPU and disk time for storing them.
    async fn pause_if_busy(&mut self) {
        let worked = self.last_pause.0.elapsed();
        if worked < WORK_MAX {
            return;
        }
        if self.site.committed_index() != self.last_pause.1 {
            self.last_pause.1 = self.site.committed_index();
            smol::Timer::after((worked * PAUSE_FACTOR).min(TIME_MAX)).await;
        }
        self.last_pause.0 = Instant::now();
    }
}

/// The offset that [`set_offset`] has stored for a span.
pub fn offset_in(positions: &Positions, span: &Span) -> i64 {
    let offsets = positions.get(&span.name());
    let offset = offsets.and_then(|offsets| offsets.get(span.partition as usize));
    offset.copied().unwrap_or(0)
}

/// Stores an offset for the span's partition. Other partitions default to 0.
pub fn set_offset(positions: &mut Positions, span: &Span, offset: i64) {
    let offsets = positions.entry(span.name()).or_default();
    offsets.resize(span.topic.partitions as usize, 0);
    offsets[span.partition as usize] = offset;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records have 300 bytes. Those before the gap end at `end`.
    fn bytes_read_to_cross(gap: i64) -> usize {
        let end = 10_000_000;
        let (mut next, mut stride, mut read) = (end + gap, Stride::FIRST, 0);
        for _ in 0..200 {
            let from = (next - stride.offsets).max(0);
            let bytes = (end - from).max(0) as usize * 300;
            read += bytes.min(WINDOW_BYTES_MAX);
            if bytes > WINDOW_BYTES_MAX {
                stride.handle_overshoot();
            } else if bytes > 0 {
                return read;
            } else {
                stride.handle_window(0);
                next = from;
            }
        }
        panic!("a gap of {gap} offsets is not crossed");
    }

    #[test]
    fn a_gap_in_the_offsets_is_crossed_within_the_budget_of_one_search() {
        for gap in [0, 1, 5000, 123_456_789, 1 << 32, (1 << 33) + 77] {
            assert!(bytes_read_to_cross(gap) < 30_000_000, "{gap}");
        }
    }

    #[test]
    fn windows_converge_on_the_target_size() {
        let mut stride = Stride::FIRST;
        (0..8).for_each(|_| stride.handle_window(stride.offsets as usize * 256));
        assert_eq!(stride.offsets, 1024);
    }
}
