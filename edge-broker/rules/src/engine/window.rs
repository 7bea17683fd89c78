//! Time windows. Each window is a run of offsets in one partition whose timestamps lie in one
//! period.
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

mod group;

use std::collections::BTreeMap;

use edge_site::state::INCARNATION_JUMP;
use edge_site::{Now, RecordView, headers};
use kafka_wire::Bytes;
use routes::View;
use siphasher::sip128::SipHasher13;

use self::group::{Addition, Extent, Group};
use super::outlet::Outlet;
use super::steps::{STEP_BYTES_MAX, Step, Steps};
use super::{KeyHash, key_of};
use crate::expr::{Column, Expr, Row, Select};

/// How long a window waits after its end for messages that are still on their way to the log.
const GRACE_MS: u64 = 1000;

/// The limit on pass-through records that all open windows together hold back. Beyond it, a window
/// is saved.
const HELD_BYTES_MAX: usize = 4 << 20;

/// The memory allowed per key for keys, topics and the values of `first` and `last`. A window
/// closes early once the total exceeds `keys_max` times this, or [`HELD_BYTES_MAX`] if that is
/// more.
const BYTES_PER_KEY_MAX: usize = 1024;

/// The open windows of a rule, at most one per partition.
pub struct Windows {
    select: Select,
    length_ms: i64,
    keys_max: usize,
    rule: Bytes,
    open: BTreeMap<u32, Window>,
    /// The stored states, until [`resume`](Windows::resume) makes windows of them.
    loaded: BTreeMap<KeyHash, Option<Vec<u8>>>,
    /// The number of groups in all open windows. The two byte counts below are also totals.
    keys: usize,
    group_bytes: usize,
    held_bytes: usize,
    /// The earliest timestamp with which other rules may still write input for this one.
    pub awaited_ms: i64,
    /// The outlet for the rows, if the rule publishes.
    pub outlet: Option<Outlet>,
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

impl Windows {
    pub fn new(select: Select, length_ms: i64, keys_max: usize, rule: Bytes) -> Windows {
        Windows {
            select,
            length_ms,
            keys_max,
            rule,
            open: BTreeMap::new(),
            loaded: BTreeMap::new(),
            keys: 0,
            group_bytes: 0,
            held_bytes: 0,
            awaited_ms: i64::MAX,
            outlet: None,
        }
    }

    pub fn any_is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The partition of each open window, and the beginning of its period.
    pub fn starts(&self) -> impl Iterator<Item = (u32, i64)> {
        self.open.iter().map(|(at, it)| (*at, it.extent.start_ms))
    }

    /// The size of the input that the log has to keep until the windows are saved or closed.
    pub fn unsaved_bytes(&self) -> u64 {
        self.open.values().map(|it| it.held.counts.read_bytes).sum()
    }

    /// Whether the payload of an output row contains a timestamp.
    pub fn shows_dates(&self) -> bool {
        let Select {
            fields, aggregates, ..
        } = &self.select;
        fields.iter().any(|it| has_date(&it.1)) || aggregates.iter().any(|it| has_date(&it.1))
    }

    /// Loads a stored state. States must be passed in log order.
    pub fn restore(&mut self, key: KeyHash, state: Option<&[u8]>) {
        match state {
            Some(state) => self.loaded.insert(key, Some(state.to_vec())),
            None => self.loaded.remove(&key),
        };
    }

    /// Reopens the stored windows. `marks` holds the cursor's offset in each partition.
    /// `corrected_ms` takes the partition, offset and timestamp of a record, and returns its
    /// corrected timestamp.
    pub fn resume(&mut self, marks: &[i64], corrected_ms: &dyn Fn(u32, i64, i64) -> i64) {
        for state in std::mem::take(&mut self.loaded).into_values().flatten() {
            let Some((extent, key, group)) = Group::decode(&state) else {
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
                extent.start_ms = start_of(last_ms, self.length_ms);
            }
        }
    }

    /// Assigns a record to a window, opening a new one if needed. A record from the previous period
    /// joins the open window, so that senders with slightly different clocks do not keep closing
    /// each other's windows.
    pub fn enter(&mut self, now: Now, partition: u32, record: &RecordView<'_>, steps: &mut Steps) {
        let start_ms = start_of(record.timestamp_ms, self.length_ms);
        if let Some(open) = self.open.get_mut(&partition) {
            if record.offset <= open.extent.last {
                return;
            }
            open.next = record.offset;
            let late_ms = open.extent.start_ms.saturating_sub(start_ms);
            open.held.counts.closed_by_late += u64::from(late_ms > self.length_ms);
            let bytes_max = HELD_BYTES_MAX.max(self.keys_max * BYTES_PER_KEY_MAX);
            if !(0..=self.length_ms).contains(&late_ms) || self.group_bytes > bytes_max {
                self.close(partition, steps);
            }
        }
        let window = self.open.entry(partition).or_insert_with(|| Window {
            extent: Extent {
                partition,
                start_ms,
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

    /// Adds a row to the window that its record has entered. Returns `false` if it exceeds
    /// `keys_max` or a size limit.
    pub fn aggregate(&mut self, partition: u32, view: &View<'_>, row: &Row<'_>) -> bool {
        let key = key_of(row);
        let addition = Addition::of(&self.select, key, row);
        let Some((window, addition)) = self.open.get_mut(&partition).zip(addition) else {
            return false;
        };
        if !window.groups.contains_key(key) && self.keys < self.keys_max {
            let group = Group::new(&self.select, view, row);
            self.keys += 1;
            self.group_bytes += key.len() + group.bytes();
            window.groups.insert(key.to_vec(), group);
        }
        let Some(group) = window.groups.get_mut(key) else {
            return false;
        };
        self.group_bytes -= group.bytes();
        let is_added = group.add(&self.select, view, addition);
        self.group_bytes += group.bytes();
        is_added
    }

    /// Holds a step back until the partition's window is saved or closed. Returns the step if it
    /// should be queued right away.
    pub fn hold(&mut self, partition: u32, step: Step, steps: &mut Steps) -> Option<Step> {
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

    /// Saves all open windows, so that the cursor can advance past their input.
    pub fn save_all(&mut self, steps: &mut Steps) {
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
    pub fn close_overdue(&mut self, now: Now, is_at_end: impl Fn(u32) -> bool, steps: &mut Steps) {
        let length_ms = self.length_ms as u64 + GRACE_MS;
        let is_overdue = |window: &Window| {
            let start_ms = window.extent.start_ms;
            let is_past = now.wall_ms >= start_ms.saturating_add_unsigned(length_ms);
            let is_over = is_past && now.mono_ms >= window.last_input_ms + GRACE_MS
                || now.mono_ms >= window.opened_ms + length_ms;
            is_over && self.awaited_ms >= start_ms.saturating_add(self.length_ms)
        };
        let overdue = self
            .open
            .iter()
            .filter(|(at, it)| is_overdue(it) && is_at_end(**at));
        for partition in overdue.map(|(at, _)| *at).collect::<Vec<_>>() {
            self.close(partition, steps);
        }
    }

    /// Closes the open windows before their time.
    pub fn close_all(&mut self, steps: &mut Steps) {
        while let Some((&partition, window)) = self.open.iter_mut().next() {
            window.extent.is_partial = true;
            self.close(partition, steps);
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

    fn write_row(&self, extent: Extent, key: &[u8], group: &Group, step: &mut Step) {
        let row = group.row(&self.select, &self.rule, (extent, self.length_ms), key);
        let Some(outlet) = &self.outlet else {
            return step.write(extent.partition, row);
        };
        let end_ms = extent.start_ms.saturating_add(self.length_ms);
        let age_ms = outlet.age_ms(extent.partition, extent.last, end_ms);
        outlet.publish_row(&row, age_ms, step);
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

fn start_of(timestamp_ms: i64, length_ms: i64) -> i64 {
    timestamp_ms.saturating_sub(timestamp_ms.rem_euclid(length_ms))
}

fn state_key(partition: u32, key: &[u8]) -> KeyHash {
    SipHasher13::new_with_keys(partition.into(), 0)
        .hash(key)
        .as_bytes()
}

fn has_date(expr: &Expr) -> bool {
    match expr {
        Expr::Column(Column::Timestamp | Column::WindowStart | Column::WindowEnd) => true,
        Expr::Call(_, arguments) => arguments.iter().any(has_date),
        _ => false,
    }
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
