//! Windows that each key has for itself, because its readings bring their own time, or because a
//! counter goes on from one window to the next.
//!
//! ```text
//! times of one key   10:01  10:04  10:07  10:02  10:03  10:11
//! its track          ├─ 10:00 ──┤  ├─ 10:05 ──────────┤ ├─ 10:10
//! its stragglers                          ├─ 10:00 ──┤            a late row
//! ```
//! A track is stored in the step of each row that changes it, so no input is read twice.

mod device_clock;

use std::collections::{BTreeMap, HashMap};
use std::hash::Hasher;

use edge_site::state::INCARNATION_JUMP;
use edge_site::{Now, headers};
use history::{Counter, Evidence};
use routes::{check_own_time, own_time_header};
use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher13};

use self::device_clock::DeviceClock;
use super::group::{Addition, Extent, Group};
use super::{Correct, GRACE_MS, Reading, Settings, Windows};
use crate::engine::steps::{Step, Steps};
use crate::engine::{KeyHash, key_of};

/// How long a key must be quiet before a window of own times closes. Its sender may still be
/// emptying a buffer.
const QUIET_MS: u64 = 60_000;

/// Precedes the evidence of a track's counters, at the end of its stored form. No window begins so,
/// and version 0.9 therefore ignores it.
const EVIDENCE_MARK: [u8; 5] = [0xff; 5];

pub struct ByKey {
    settings: Settings,
    has_own_times: bool,
    /// A hasher that has already been fed the identity of the windows.
    hasher: SipHasher13,
    tracks: HashMap<KeyHash, Track>,
    /// The tracks that have an open window.
    open: HashMap<KeyHash, Window>,
    /// The number of open windows for each partition and start.
    starts: BTreeMap<(u32, i64), usize>,
    group_bytes: usize,
    /// The next offset of each partition.
    next: BTreeMap<u32, i64>,
}

/// What a key keeps from one window to the next. This type is part of the stored format.
#[derive(Default, Serialize, Deserialize)]
struct Track {
    /// The track of a key's stragglers ends with its window.
    is_for_stragglers: bool,
    /// The latest time of any reading.
    newest_ms: Option<i64>,
    counters: Vec<Counter>,
    #[serde(skip)]
    clock: DeviceClock,
}

struct Window {
    extent: Extent,
    key: Vec<u8>,
    group: Group,
    /// The monotonic time at which it got its latest row.
    last_input_ms: u64,
}

impl Windows for ByKey {
    fn settings(&mut self) -> &mut Settings {
        &mut self.settings
    }

    fn is_by_key(&self) -> bool {
        true
    }

    fn starts(&self) -> Vec<(u32, i64)> {
        self.starts.keys().copied().collect()
    }

    fn restore(&mut self, hash: KeyHash, state: Option<&[u8]>) {
        self.take_window(hash);
        self.tracks.remove(&hash);
        let stored = state.and_then(|it| postcard::take_from_bytes::<Track>(it).ok());
        let Some((mut track, mut rest)) = stored else {
            return;
        };
        if let Some((extent, key, mut group)) = Group::decode(&mut rest) {
            group.stored_to = None;
            track.clock = DeviceClock::after(extent.last_ms);
            let window = Window {
                extent,
                key: key.to_vec(),
                group,
                last_input_ms: 0,
            };
            self.put_window(hash, window);
        }
        let rest = rest.strip_prefix(&EVIDENCE_MARK).unwrap_or_default();
        let all: Vec<Evidence> = postcard::from_bytes(rest).unwrap_or_default();
        for (counter, evidence) in track.counters.iter_mut().zip(all) {
            counter.evidence = evidence;
        }
        self.tracks.insert(hash, track);
    }

    /// A window that was opened before the clock was set moves to the corrected time as a whole.
    fn resume(&mut self, marks: &[i64], corrected_ms: Correct<'_>) {
        self.next = (0..).zip(marks.iter().copied()).collect();
        for hash in Vec::from_iter(self.open.keys().copied()) {
            let Some(mut window) = self.take_window(hash) else {
                continue;
            };
            let extent = &mut window.extent;
            let last_ms = corrected_ms(extent.partition, extent.last, extent.last_ms);
            if last_ms != extent.last_ms && extent.start_ms <= extent.last_ms {
                extent.start_ms = self.settings.periods.around(last_ms).start;
                self.tracks.entry(hash).or_default().newest_ms = Some(last_ms);
            }
            extent.last_ms = last_ms;
            self.put_window(hash, window);
        }
    }

    fn aggregate(&mut self, reading: &Reading<'_>, step: &mut Step, steps: &mut Steps) -> bool {
        let (key, time_ms) = (key_of(reading.row), reading.row.time_ms());
        let Some(mut addition) = Addition::of(&self.settings.select, key, reading.row) else {
            return false;
        };
        if self.group_bytes > self.settings.group_bytes_max() {
            self.close_all(steps);
        }
        let mut hash = self.hash(reading.partition, key);
        if !self.tracks.contains_key(&hash) && !self.make_room(steps) {
            return false;
        }
        let period = self.settings.periods.around(time_ms);
        let track = self.tracks.entry(hash).or_default();
        let has_gone_back =
            (track.clock).handle_reading(track.newest_ms, reading, &self.settings.periods);
        let is_reopened = has_gone_back && !self.follow_stragglers(hash, period.start, step);
        let track = self.tracks.entry(hash).or_default();
        let newest_ms = track.newest_ms;
        let is_in_order = newest_ms <= Some(time_ms);
        track.newest_ms = newest_ms.max(Some(time_ms));
        addition.count(
            &self.settings.select,
            is_in_order.then_some(&mut track.counters),
        );
        let is_straggler = newest_ms >= Some(period.end);
        if is_straggler {
            hash = hash.map(|byte| !byte);
        }
        if (self.open.get(&hash)).is_some_and(|it| it.extent.start_ms != period.start) {
            self.close(hash, step);
        }
        self.tracks.entry(hash).or_default().is_for_stragglers = is_straggler;
        let mut window = self.take_window(hash).unwrap_or_else(|| {
            let has_had_row = is_reopened || newest_ms >= Some(period.start);
            Window::new(&self.settings, reading, (period.start, has_had_row))
        });
        window.add(&self.settings, reading, addition);
        step.remember(hash, self.encode(hash, Some(&window)));
        self.put_window(hash, window);
        true
    }

    fn hold(&mut self, partition: u32, step: Step, _: &mut Steps) -> Option<Step> {
        (self.next).extend(step.marks.last().map(|(_, next)| (partition, *next)));
        Some(step)
    }

    fn close_overdue(&mut self, now: Now, is_at_end: &dyn Fn(u32) -> bool, steps: &mut Steps) {
        let is_past = |&&(partition, start_ms): &&(u32, i64)| {
            let end_ms = self.settings.periods.around(start_ms).end;
            now.wall_ms >= end_ms.saturating_add_unsigned(GRACE_MS)
                && self.settings.awaited_ms >= end_ms
                && is_at_end(partition)
        };
        let past = Vec::from_iter(self.starts.keys().filter(is_past).copied());
        if !past.is_empty() {
            let quiet_ms = self.quiet_ms();
            let is_overdue = |window: &Window| {
                let is_quiet = now.mono_ms >= window.last_input_ms + quiet_ms;
                is_quiet && past.binary_search(&window.start()).is_ok()
            };
            self.close_where(is_overdue, steps);
        }
    }

    fn close_all(&mut self, steps: &mut Steps) {
        (self.open.values_mut()).for_each(|window| window.extent.is_partial = true);
        self.close_where(|_| true, steps);
    }
}

impl ByKey {
    pub fn new(settings: Settings, identity: &str, has_own_times: bool) -> ByKey {
        let mut hasher = SipHasher13::new();
        hasher.write(identity.as_bytes());
        ByKey {
            settings,
            has_own_times,
            hasher,
            tracks: HashMap::new(),
            open: HashMap::new(),
            starts: BTreeMap::new(),
            group_bytes: 0,
            next: BTreeMap::new(),
        }
    }

    fn quiet_ms(&self) -> u64 {
        if self.has_own_times {
            QUIET_MS
        } else {
            GRACE_MS
        }
    }

    fn hash(&self, partition: u32, key: &[u8]) -> KeyHash {
        let mut hasher = self.hasher;
        hasher.write(&partition.to_le_bytes());
        hasher.write(key);
        hasher.finish128().as_bytes()
    }

    /// Returns whether another key fits. If not, it first forgets the keys without an open window.
    fn make_room(&mut self, steps: &mut Steps) -> bool {
        if self.tracks.len() >= self.settings.keys_max && self.tracks.len() > self.open.len() {
            for (hash, _) in (self.tracks).extract_if(|hash, _| !self.open.contains_key(hash)) {
                let mut step = Step::default();
                step.remember(hash, None);
                steps.push(step);
            }
        }
        self.tracks.len() < self.settings.keys_max
    }

    fn take_window(&mut self, hash: KeyHash) -> Option<Window> {
        let window = self.open.remove(&hash)?;
        self.group_bytes -= window.bytes();
        match self.starts.get_mut(&window.start()) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.starts.remove(&window.start()),
        }
        Some(window)
    }

    fn put_window(&mut self, hash: KeyHash, window: Window) {
        self.group_bytes += window.bytes();
        *self.starts.entry(window.start()).or_default() += 1;
        self.open.insert(hash, window);
    }

    /// The stored form of a track, which is followed by its open window and by its evidence.
    fn encode(&self, hash: KeyHash, window: Option<&Window>) -> Option<Vec<u8>> {
        let track = self.tracks.get(&hash)?;
        let mut state = postcard::to_vec(track).ok()?;
        state.extend(
            window
                .iter()
                .flat_map(|it| it.group.encode(it.extent, &it.key)),
        );
        if !track.counters.is_empty() {
            let all = Vec::from_iter(track.counters.iter().map(|it| &it.evidence));
            state.extend(EVIDENCE_MARK);
            state.extend(postcard::to_vec(&all).ok()?);
        }
        Some(state)
    }

    fn close_where(&mut self, is_due: impl Fn(&Window) -> bool, steps: &mut Steps) {
        let mut due = Vec::from_iter(self.open.iter().filter(|(_, window)| is_due(window)));
        due.sort_unstable_by_key(|(_, window)| (window.extent.start_ms, &window.key));
        for hash in Vec::from_iter(due.into_iter().map(|(hash, _)| *hash)) {
            let mut step = Step::default();
            self.close(hash, &mut step);
            steps.push(step);
        }
    }

    fn close(&mut self, hash: KeyHash, step: &mut Step) {
        let Some(Window {
            mut extent,
            key,
            group,
            ..
        }) = self.take_window(hash)
        else {
            return;
        };
        // Offsets jump where the log has gone back to an earlier state, as in a restore.
        let next = self.next.get(&extent.partition).copied().unwrap_or(0);
        extent.is_partial |= next - extent.first >= INCARNATION_JUMP;
        let is_straggler = (self.tracks.get(&hash)).is_some_and(|it| it.is_for_stragglers);
        let mut row = self.settings.row((extent, is_straggler), &key, &group);
        if self.has_own_times && check_own_time(extent.start_ms, extent.last_ms).is_ok() {
            row.timestamp_ms = extent.last_ms;
            row.headers.push(own_time_header(extent.start_ms));
        }
        let quiet_at_ms = extent.last_ms.saturating_add_unsigned(self.quiet_ms());
        let due_ms = self.settings.end_ms(&extent).max(quiet_at_ms);
        self.settings.write(row, (extent, due_ms), step);
        if is_straggler {
            self.tracks.remove(&hash);
        }
        step.remember(hash, self.encode(hash, None));
    }

    /// Lets a key go on from its stragglers, because its device's clock has gone back to the period
    /// at `start_ms`. Returns whether it has had any.
    fn follow_stragglers(&mut self, hash: KeyHash, start_ms: i64, step: &mut Step) -> bool {
        let of_stragglers = hash.map(|byte| !byte);
        let window = self.take_window(of_stragglers);
        if self.tracks.remove(&of_stragglers).is_some() {
            step.remember(of_stragglers, None);
        }
        self.tracks.entry(hash).or_default().newest_ms = None;
        if let Some(open) = self.open.get_mut(&hash)
            && (window.is_some() || open.extent.start_ms != start_ms)
        {
            open.extent.is_partial = true;
            self.close(hash, step);
        }
        window.map(|it| self.put_window(hash, it)).is_some()
    }
}

impl Window {
    fn new(
        settings: &Settings,
        reading: &Reading<'_>,
        (start_ms, is_partial): (i64, bool),
    ) -> Window {
        Window {
            extent: Extent {
                partition: reading.partition,
                start_ms,
                first: reading.view.record.offset,
                is_partial,
                ..Extent::default()
            },
            key: key_of(reading.row).to_vec(),
            group: Group::new(&settings.select, reading),
            last_input_ms: 0,
        }
    }

    fn add(&mut self, settings: &Settings, reading: &Reading<'_>, addition: Addition) {
        let record = &reading.view.record;
        self.group.add(&settings.select, reading, addition);
        self.extent.last = record.offset;
        self.extent.last_ms = record.timestamp_ms;
        self.extent.is_partial |= record.header(headers::PARTIAL).is_some();
        self.last_input_ms = reading.now.mono_ms;
    }

    fn start(&self) -> (u32, i64) {
        (self.extent.partition, self.extent.start_ms)
    }

    fn bytes(&self) -> usize {
        self.key.len() + self.group.bytes()
    }
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
