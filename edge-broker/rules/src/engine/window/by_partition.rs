//! Windows that are runs of offsets in one partition, whose timestamps lie in one period.
//!
//! Most windows store nothing: their rows and the move of the cursor are one step, and after a
//! crash the open one is read again. A window is *saved* if the log must be able to free its input,
//! or if its rows need several steps:
//!
//! ```text
//! save    the state of each changed group … ─▶ the move of the cursor
//! close   each row with the removal of its group's state …
//! ```
//! A crash may interrupt either sequence after any step. Each state records the last offset that it
//! covers, so a record that is read again is not counted twice.
//!
//! A window is saved whenever the log has grown by half of `storage.slice_bytes`, or by a 32nd of
//! `storage.bytes_max` if that is less, and after a quarter of the input's retention. If the clock
//! is set for the first time, a saved window moves to the corrected time as a whole. Other clock
//! changes do not move it.

use std::collections::BTreeMap;

use edge_site::state::INCARNATION_JUMP;
use edge_site::{Now, RecordView, headers};
use siphasher::sip128::SipHasher13;

use super::group::{Addition, Extent, Group};
use super::latest_rows::LatestRows;
use super::{Correct, GRACE_MS, Reading, Settings, Windows};
use crate::engine::steps::{STEP_BYTES_MAX, Step, Steps};
use crate::engine::{KeyHash, key_of};

/// The limit on pass-through records that all open windows together hold back. Beyond it, a window
/// is saved.
const HELD_BYTES_MAX: usize = 4 << 20;

/// The open windows of a rule, at most one per partition.
pub struct ByPartition {
    settings: Settings,
    open: BTreeMap<u32, Window>,
    /// The stored states, until [`resume`](Windows::resume) makes windows of them.
    loaded: BTreeMap<KeyHash, Option<Vec<u8>>>,
    /// The number of groups in all open windows. The two byte counts below are also totals.
    keys: usize,
    group_bytes: usize,
    held_bytes: usize,
    latest_rows: LatestRows,
}

#[derive(Default)]
struct Window {
    extent: Extent,
    /// The next offset to read. After an interrupted save it may at first lie within `extent`.
    next: i64,
    /// The monotonic time at which the window got its first record.
    opened_ms: u64,
    /// The monotonic time at which the window got its latest record.
    last_input_ms: u64,
    groups: BTreeMap<Vec<u8>, Group>,
    /// The input consumed since the last save, and the records that pass unchanged.
    held: Step,
    is_saved: bool,
}

impl Windows for ByPartition {
    fn settings(&mut self) -> &mut Settings {
        &mut self.settings
    }

    fn is_by_key(&self) -> bool {
        false
    }

    fn starts(&self) -> Vec<(u32, i64)> {
        Vec::from_iter(self.open.iter().map(|(at, it)| (*at, it.extent.start_ms)))
    }

    fn unsaved_bytes(&self) -> u64 {
        self.open.values().map(|it| it.held.counts.read_bytes).sum()
    }

    fn restore(&mut self, key: KeyHash, state: Option<&[u8]>) {
        match state {
            Some(state) => self.loaded.insert(key, Some(state.to_vec())),
            None => self.loaded.remove(&key),
        };
    }

    fn resume(&mut self, marks: &[i64], corrected_ms: Correct<'_>) {
        for state in std::mem::take(&mut self.loaded).into_values().flatten() {
            let Some((extent, key, group)) = Group::decode(&mut &state[..]) else {
                continue;
            };
            let window = self.open.entry(extent.partition).or_default();
            if extent.last >= window.extent.last {
                window.extent = extent;
            }
            self.keys += 1;
            self.group_bytes += key.len() + group.bytes();
            window.groups.insert(key.to_vec(), group);
        }
        for (&partition, window) in &mut self.open {
            window.is_saved = true;
            window.next = marks.get(partition as usize).copied().unwrap_or(0);
            let extent = &mut window.extent;
            let last_ms = corrected_ms(partition, extent.last, extent.last_ms);
            if std::mem::replace(&mut extent.last_ms, last_ms) != last_ms {
                extent.start_ms = self.settings.periods.around(last_ms).start;
            }
        }
    }

    /// Assigns a record to a window, opening a new one if needed. A record from the previous period
    /// joins the open window, so that senders with slightly different clocks do not keep closing
    /// each other's windows.
    fn enter(&mut self, now: Now, partition: u32, record: &RecordView<'_>, steps: &mut Steps) {
        let period = self.settings.periods.around(record.timestamp_ms);
        if let Some(open) = self.open.get_mut(&partition) {
            if record.offset <= open.extent.last {
                return;
            }
            open.next = record.offset;
            open.held.counts.closed_by_late += u64::from(period.end < open.extent.start_ms);
            let joins = (period.start..=period.end).contains(&open.extent.start_ms);
            if !joins || self.group_bytes > self.settings.group_bytes_max() {
                self.latest_rows.wall_ms = now.wall_ms;
                self.close(partition, steps);
            }
        }
        let window = self.open.entry(partition).or_insert_with(|| Window {
            extent: Extent {
                partition,
                start_ms: period.start,
                first: record.offset,
                ..Extent::default()
            },
            opened_ms: now.mono_ms,
            ..Window::default()
        });
        window.last_input_ms = now.mono_ms;
        window.extent.last = record.offset;
        window.extent.last_ms = record.timestamp_ms;
        window.extent.is_partial |= record.header(headers::PARTIAL).is_some();
    }

    fn aggregate(&mut self, reading: &Reading<'_>, _: &mut Step, _: &mut Steps) -> bool {
        let (select, key) = (&self.settings.select, key_of(reading.row));
        let (partition, addition) = (reading.partition, Addition::of(select, key, reading.row));
        let Some((window, addition)) = self.open.get_mut(&partition).zip(addition) else {
            return false;
        };
        if !window.groups.contains_key(key) && self.keys < self.settings.keys_max {
            let group = Group::new(select, reading);
            self.keys += 1;
            self.group_bytes += key.len() + group.bytes();
            window.groups.insert(key.to_vec(), group);
        }
        let Some(group) = window.groups.get_mut(key) else {
            return false;
        };
        self.group_bytes -= group.bytes();
        let is_added = group.add(select, reading, addition);
        self.group_bytes += group.bytes();
        is_added
    }

    fn hold(&mut self, partition: u32, step: Step, steps: &mut Steps) -> Option<Step> {
        let Some(window) = self.open.get_mut(&partition) else {
            return Some(step);
        };
        window.next = step.marks.last().map_or(window.next, |(_, next)| *next);
        self.held_bytes -= window.held.bytes;
        let bytes = window.held.bytes + step.bytes;
        if bytes > STEP_BYTES_MAX || step.bytes > 0 && self.held_bytes + bytes > HELD_BYTES_MAX {
            window.save(steps);
            return Some(step);
        }
        window.held.append(step);
        self.held_bytes += window.held.bytes;
        None
    }

    fn save_all(&mut self, steps: &mut Steps) {
        let unsaved = self
            .open
            .values_mut()
            .filter(|it| !it.held.marks.is_empty());
        unsaved.for_each(|window| window.save(steps));
        self.held_bytes = 0;
    }

    /// A window is overdue when the wall clock has passed its end and it has become quiet, or when
    /// it has been open for its whole length, whatever the clocks of its senders say. In both cases
    /// it waits for the rules that write its input.
    fn close_overdue(&mut self, now: Now, is_at_end: &dyn Fn(u32) -> bool, steps: &mut Steps) {
        self.latest_rows.wall_ms = now.wall_ms;
        let is_overdue = |window: &Window| {
            let end_ms = self.settings.end_ms(&window.extent);
            let length_ms = end_ms.abs_diff(window.extent.start_ms);
            let is_past = now.wall_ms >= end_ms.saturating_add_unsigned(GRACE_MS);
            let is_over = is_past && now.mono_ms >= window.last_input_ms + GRACE_MS
                || now.mono_ms >= window.opened_ms + length_ms + GRACE_MS;
            is_over && self.settings.awaited_ms >= end_ms
        };
        let overdue = self
            .open
            .iter()
            .filter(|(at, it)| is_overdue(it) && is_at_end(**at));
        for partition in overdue.map(|(at, _)| *at).collect::<Vec<_>>() {
            self.close(partition, steps);
        }
    }

    fn close_all(&mut self, steps: &mut Steps) {
        while let Some((&partition, window)) = self.open.iter_mut().next() {
            window.extent.is_partial = true;
            self.close(partition, steps);
        }
    }
}

impl ByPartition {
    pub fn new(settings: Settings) -> ByPartition {
        ByPartition {
            latest_rows: LatestRows::new(settings.keys_max),
            settings,
            open: BTreeMap::new(),
            loaded: BTreeMap::new(),
            keys: 0,
            group_bytes: 0,
            held_bytes: 0,
        }
    }

    fn close(&mut self, partition: u32, steps: &mut Steps) {
        let Some(mut window) = self.open.remove(&partition) else {
            return;
        };
        self.keys -= window.groups.len();
        self.held_bytes -= window.held.bytes;
        // Offsets jump where the log has gone back to an earlier state, as in a restore.
        window.extent.is_partial |= window.next - window.extent.first >= INCARNATION_JUMP;
        let mut rows = Step::default();
        for (key, group) in &window.groups {
            self.group_bytes -= key.len() + group.bytes();
            self.write_row(window.extent, key, group, &mut rows);
        }
        if !window.is_saved && window.held.bytes + rows.bytes <= STEP_BYTES_MAX {
            window.held.append(rows);
            return steps.push(window.held);
        }
        drop(rows);
        window.save(steps);
        let mut step = Step::skipping(partition, window.next);
        for (key, group) in &window.groups {
            steps.push(std::mem::replace(
                &mut step,
                Step::skipping(partition, window.next),
            ));
            self.write_row(window.extent, key, group, &mut step);
            step.remember(state_key(partition, key), None);
        }
        step.windows.push((partition, None));
        steps.push(step);
    }

    fn write_row(&mut self, extent: Extent, key: &[u8], group: &Group, step: &mut Step) {
        let hash = state_key(extent.partition, key);
        let is_late = self.latest_rows.note(hash, extent.start_ms);
        let row = self.settings.row((extent, is_late), key, group);
        let end_ms = self.settings.end_ms(&extent);
        self.settings.write(row, (extent, end_ms), step);
    }
}

impl Window {
    fn save(&mut self, steps: &mut Steps) {
        let mut extent = self.extent;
        extent.last = extent.last.min(self.next - 1);
        for (key, group) in self.groups.iter_mut().filter(|(_, it)| it.is_changed) {
            let mut step = Step::default();
            step.remember(
                state_key(extent.partition, key),
                Some(group.encode(extent, key)),
            );
            steps.push(step);
            group.stored_to = Some(extent.last);
            group.is_changed = false;
        }
        if !self.groups.is_empty() {
            self.is_saved = true;
            self.held
                .windows
                .push((extent.partition, Some(extent.first)));
        }
        steps.push(std::mem::take(&mut self.held));
    }
}

fn state_key(partition: u32, key: &[u8]) -> KeyHash {
    SipHasher13::new_with_keys(partition.into(), 0)
        .hash(key)
        .as_bytes()
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
