//! Reads the selected records in the order of the log, forwards or backwards, step by step.
//!
//! ```text
//! slices    │ too early │ no such topic │ ▒▒   ▒     ▒▒ │ without an index: ▒▒▒▒▒▒▒▒▒▒▒▒ │
//!                                         the runs that may have a selected record
//! ```
//! Between two steps, a reader holds only its position and the runs of one slice.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::Arc;
use std::time::Duration;

use edge_log::{ReadError, Run, SliceSpan, StoredLog};
use edge_site::{CommittedFrame, LogPosition};

use crate::index::Wanted;
use crate::selection::{Tally, everywhere};
use crate::{Cause, Direction, Found, Gap, Selection, Visit, go_on_if};

/// A step ends with the run in which it has read this much.
const READ_BYTES: usize = 1 << 20;
/// A step ends with the run in which it has found this much.
const FOUND_BYTES: usize = 64 << 10;
/// A step ends within a run only if it has found this much.
const FOUND_BYTES_MAX: usize = 1 << 20;
/// What a record counts besides its payload and its MQTT topic.
const RECORD_BYTES: usize = 100;
/// What the look into the index of a slice counts towards a step.
const PLAN_BYTES: usize = 64 << 10;

/// How often a reader waits for a disk that fails, before it leaves out what it cannot read.
const RETRIES_MAX: u32 = 20;
const RETRY: Duration = Duration::from_millis(500);

/// One pass over the log.
pub struct Reader {
    selection: Selection,
    direction: Direction,
    /// The positions that are still to be read.
    unread: Range<LogPosition>,
    /// The frames that were to be read at first, once the first step has found them.
    frames: Option<RangeInclusive<u64>>,
    stored_periods: Vec<Range<i64>>,
    /// The slices after the present one, and the rest of its runs, both in the order of reading.
    slices: VecDeque<SliceSpan>,
    runs: VecDeque<Wanted>,
    tally: Tally,
    reached_ms: Option<i64>,
    retries: u32,
}

impl Selection {
    /// Reads from one end of the log, or goes on at the [`Reader::position`] of an earlier reader.
    pub fn read(self, direction: Direction, position: Option<LogPosition>) -> Reader {
        let mut unread = everywhere().start..LogPosition::start_of(self.snapshot.frame + 1);
        match (direction, position) {
            (Direction::Forwards, Some(position)) => unread.start = position.min(unread.end),
            (Direction::Backwards, Some(position)) => unread.end = position.min(unread.end),
            (_, None) => {}
        }
        Reader {
            stored_periods: self.stored_periods(),
            selection: self,
            direction,
            unread,
            frames: None,
            slices: VecDeque::new(),
            runs: VecDeque::new(),
            tally: Tally::default(),
            reached_ms: None,
            retries: 0,
        }
    }
}

impl Reader {
    /// Whether nothing is left to read.
    pub fn is_done(&self) -> bool {
        self.frames.is_some() && self.slices.is_empty() && self.runs.is_empty()
    }

    /// Where another reader can go on.
    pub fn position(&self) -> LogPosition {
        match self.direction {
            Direction::Forwards => self.unread.start,
            Direction::Backwards => self.unread.end,
        }
    }

    /// How much it has read, counted without compression.
    pub fn read_bytes(&self) -> usize {
        self.tally.read_bytes
    }

    /// When the last frame that it has read was written.
    pub fn reached_ms(&self) -> Option<i64> {
        self.reached_ms
    }

    /// The share of the frames that it has passed.
    pub fn percent(&self) -> u64 {
        let Some(frames) = self.frames.as_ref().filter(|_| !self.is_done()) else {
            return 100;
        };
        let all = (frames.end() + 1).saturating_sub(*frames.start()).max(1);
        let left = (self.unread.end.frame).saturating_sub(self.unread.start.frame);
        all.saturating_sub(left) * 100 / all
    }

    /// Visits the next records, until `visit` breaks or the step has done its share. It blocks, so
    /// call it through [`History::work`](crate::History::work). Returns what had to be left out.
    pub fn step(&mut self, visit: Visit<'_>) -> Vec<Gap> {
        let Ok(log) = self.selection.snapshot.log() else {
            self.frames = Some(0..=0);
            self.slices.clear();
            self.runs.clear();
            return vec![Gap::somewhere(Cause::Stopping)];
        };
        if self.frames.is_none() {
            self.begin(&*log);
        }
        self.note_deleted(&*log);
        let (mut found_bytes, mut planned_bytes, before) = (0, 0, self.tally.read_bytes);
        while !self.is_done()
            && found_bytes < FOUND_BYTES
            && planned_bytes + self.tally.read_bytes - before < READ_BYTES
        {
            let mut counting = |found: &Found<'_>| {
                found_bytes += RECORD_BYTES + found.payload().len() + found.mqtt_topic().len();
                visit(found)?;
                go_on_if(found_bytes < FOUND_BYTES_MAX)
            };
            let flow = match self.runs.front().cloned() {
                Some(run) => self.read_run(&*log, &run, &mut counting),
                None => {
                    planned_bytes += PLAN_BYTES;
                    self.plan_slice(&*log)
                }
            };
            if flow.is_break() {
                break;
            }
        }
        std::mem::take(&mut self.tally.gaps)
    }

    /// Skips the frames before the first selected offset, and before the period.
    fn begin(&mut self, log: &dyn StoredLog) {
        let parts = self.selection.parts.iter();
        let starts = Vec::from_iter(parts.map(|(tp, part)| (*tp, part.offsets.start)));
        let since_ms = (self.stored_periods[0].start).saturating_sub(self.selection.lead_ms());
        let snapshot = &self.selection.snapshot;
        // The frames that only memory has are in no slice.
        let after_slices = || {
            let slices = log.slices(0..=snapshot.frame);
            slices.last().map_or(0, |last| last.frames.end() + 1)
        };
        let first = log.first_frame(&starts, since_ms).unwrap_or(Some(0));
        let first = LogPosition::start_of(first.unwrap_or_else(after_slices));
        self.unread.start = self.unread.start.max(first);
        let frames = self.unread_frames();
        let mut slices = snapshot.slices(log, *frames.start());
        slices.retain(|slice| slice.frames.start() <= frames.end() && !self.unread.is_empty());
        self.slices = self.in_order(slices);
        self.frames = Some(frames);
    }

    fn unread_frames(&self) -> RangeInclusive<u64> {
        let Range { start, end } = self.unread;
        start.frame..=end.frame.min(self.selection.snapshot.frame)
    }

    fn in_order<T>(&self, mut all: Vec<T>) -> VecDeque<T> {
        if self.direction == Direction::Backwards {
            all.reverse();
        }
        all.into()
    }

    /// Notes the records that retention has deleted ahead of a reader that goes forwards.
    fn note_deleted(&mut self, log: &dyn StoredLog) {
        if self.direction == Direction::Backwards {
            return;
        }
        for tp in log.taken_from(self.unread.start.frame) {
            let marks = self.selection.snapshot.site().marks(tp);
            if let Some((part, marks)) = self.selection.parts.get_mut(&tp).zip(marks) {
                let gone = part.offsets.start..marks.start.min(part.offsets.end);
                if !gone.is_empty() {
                    part.offsets.start = gone.end;
                    self.tally.gaps.push(part.gap(tp, gone, Cause::Deleted));
                }
            }
        }
    }

    /// Finds the runs of the next slice that may have selected records.
    fn plan_slice(&mut self, log: &dyn StoredLog) -> ControlFlow<()> {
        let Some(slice) = self.slices.front() else {
            return ControlFlow::Break(());
        };
        let (unread, selection) = (self.unread_frames(), &self.selection);
        let first = *unread.start().max(slice.frames.start());
        let frames = first..=*unread.end().min(slice.frames.end());
        let indexes = &selection.snapshot.history.0.indexes;
        match indexes.runs(log, slice, frames, (selection, &self.stored_periods)) {
            Ok(runs) => self.runs = self.in_order(runs),
            Err(error) => {
                self.retry_later(&error)?;
                self.tally.gaps.push(Gap::somewhere(Cause::Damaged));
            }
        }
        self.slices.pop_front();
        ControlFlow::Continue(())
    }

    /// Waits and breaks if the disk may well work again.
    fn retry_later(&mut self, error: &ReadError) -> ControlFlow<()> {
        if !matches!(error, ReadError::Disk(_)) || self.retries == RETRIES_MAX {
            return ControlFlow::Continue(());
        }
        self.retries += 1;
        std::thread::sleep(RETRY);
        ControlFlow::Break(())
    }

    fn read_run(
        &mut self,
        log: &dyn StoredLog,
        (run, wanted): &Wanted,
        visit: Visit<'_>,
    ) -> ControlFlow<()> {
        let frames = match frames_of(log, run, &|index| wanted.contains(&index)) {
            Ok(frames) => frames,
            Err(error) => {
                self.retry_later(&error)?;
                self.salvage(log, run)
            }
        };
        for frame in &self.in_order(frames) {
            self.reached_ms = Some(frame.site_time_ms);
            let how = (&self.unread, self.direction);
            let flow = (self.selection).visit_frame(frame, how, &mut self.tally, visit);
            if let ControlFlow::Break(at) = flow {
                let offset = at.offset + 1;
                self.pass(at..LogPosition { offset, ..at }, frame);
                return ControlFlow::Break(());
            }
            let whole = LogPosition::start_of(frame.index)..LogPosition::start_of(frame.index + 1);
            self.pass(whole, frame);
        }
        self.runs.pop_front();
        ControlFlow::Continue(())
    }

    /// Moves the reader behind some positions of a frame.
    fn pass(&mut self, passed: Range<LogPosition>, frame: &CommittedFrame) {
        if self.direction == Direction::Backwards {
            self.unread.end = self.unread.end.min(passed.start);
            return;
        }
        self.unread.start = self.unread.start.max(passed.end);
        // A gap then begins at the first record that was not visited.
        for (tp, batch) in &frame.batches {
            if let Some(part) = self.selection.parts.get_mut(tp) {
                let stored = batch.base_offset()..batch.next_offset();
                let before = everywhere().start..passed.end;
                let visited = part.wanted_of(stored, (frame.index, *tp), &before);
                part.offsets.start = part.offsets.start.max(visited.end);
            }
        }
    }

    /// Returns what can be read of a damaged run, and notes the rest.
    fn salvage(&mut self, log: &dyn StoredLog, run: &Run) -> Vec<CommittedFrame> {
        let Ok(batches) = log.salvage_run(run) else {
            self.tally.gaps.push(Gap::somewhere(Cause::Damaged));
            return Vec::new();
        };
        let mut frames: Vec<CommittedFrame> = Vec::new();
        for one in batches {
            let (index, tp) = (one.frame, one.partition);
            match (one.batch, frames.last_mut()) {
                (Ok(batch), Some(last)) if last.index == index => last.batches.push((tp, batch)),
                (Ok(batch), _) => frames.push(CommittedFrame {
                    index,
                    term: 0,
                    gateway: 0,
                    site_time_ms: batch.header().max_timestamp_ms,
                    last_append: 0,
                    late: None,
                    batches: vec![(tp, batch)],
                }),
                (Err(stored), _) => self.note_damaged(stored, (index, tp)),
            }
        }
        frames
    }

    fn note_damaged(&mut self, stored: Range<i64>, place: (u64, edge_site::TopicPartition)) {
        let Some(part) = self.selection.parts.get(&place.1) else {
            return;
        };
        let lost = part.wanted_of(stored, place, &self.unread);
        if lost.is_empty() {
            return;
        }
        let gap = part.gap(place.1, lost.clone(), Cause::Damaged);
        let mut earlier = self
            .tally
            .gaps
            .iter_mut()
            .filter_map(|it| it.place.as_mut());
        let adjoins = |(topic, partition, offsets): &&mut (Arc<str>, u32, Range<i64>)| {
            (topic, *partition, offsets.end) == (&part.topic.name, place.1.partition, lost.start)
        };
        match earlier.find(adjoins) {
            Some((_, _, offsets)) => offsets.end = lost.end,
            None => self.tally.gaps.push(gap),
        }
    }
}

/// Reads some frames of a run, each with its batches in the order of their positions.
pub(crate) fn frames_of(
    log: &dyn StoredLog,
    run: &Run,
    is_wanted: &dyn Fn(u64) -> bool,
) -> Result<Vec<CommittedFrame>, ReadError> {
    let entries = log
        .read_run(run)?
        .into_iter()
        .filter(|entry| is_wanted(entry.index));
    let mut frames = Vec::from_iter(entries.filter_map(CommittedFrame::of_entry));
    for frame in &mut frames {
        frame.batches.sort_by_key(|(tp, _)| *tp);
    }
    Ok(frames)
}
