//! Decides what the records of a topic become, and cuts the outcome into steps of one frame each.
//!
//! A record whose payload cannot be read, or whose key finds no room, passes unchanged: a rule may
//! save less than it should, but it never drops what it does not understand.

mod deadband;
mod steps;
mod window;

use edge_site::{Now, Record};
use kafka_wire::Bytes;
use routes::View;
use serde_json::Value as Json;

pub use self::deadband::KeyHash;
use self::deadband::{Deadband, Verdict};
use self::steps::Steps;
pub use self::steps::{Counts, Step};
use self::window::Windows;
use crate::cursor_name;
use crate::expr::{Expr, Path, Row, Select};

/// A larger payload passes unread, because its JSON could take thirty times the memory.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// A rule whose expressions have been read.
#[derive(Debug)]
pub struct Rule {
    pub name: String,
    pub filter: Option<Expr>,
    pub select: Option<Select>,
    pub reduction: Reduction,
    pub keys_max: usize,
}

#[derive(Debug)]
pub enum Reduction {
    None,
    Deadband {
        /// Each field with the change that is still too small.
        bands: Vec<(Path, f64)>,
        heartbeat_ms: u64,
    },
    Window {
        length_ms: i64,
    },
}

/// A rule with its state.
pub struct Engine {
    filter: Option<Expr>,
    select: Option<Select>,
    name: Bytes,
    cursor: String,
    deadband: Option<Deadband>,
    windows: Option<Windows>,
    steps: Steps,
}

/// The outcome for one record.
enum Fate<'a> {
    Dropped,
    /// With this payload instead of its own, if there is one.
    Written(Option<Vec<u8>>),
    Unreadable,
    WithoutRoom,
    Aggregated(&'a Row<'a>),
}

impl Engine {
    pub fn new(mut rule: Rule) -> Engine {
        let cursor = cursor_name(&rule.name);
        let name = Bytes::from(rule.name);
        let (mut deadband, mut windows) = (None, None);
        match rule.reduction {
            Reduction::None => {}
            Reduction::Deadband {
                bands,
                heartbeat_ms,
            } => {
                deadband = Some(Deadband::new(bands, heartbeat_ms, rule.keys_max));
            }
            Reduction::Window { length_ms } => {
                let select = rule.select.take().unwrap_or_default();
                windows = Some(Windows::new(select, length_ms, rule.keys_max, name.clone()));
            }
        }
        Engine {
            filter: rule.filter,
            select: rule.select,
            name,
            cursor,
            deadband,
            windows,
            steps: Steps::default(),
        }
    }

    /// Whether it has state that is stored with its steps.
    pub fn has_state(&self) -> bool {
        self.deadband.is_some() || self.windows.is_some()
    }

    /// The windows of a rule that has any.
    pub fn windows(&mut self) -> Option<&mut Windows> {
        self.windows.as_mut()
    }

    /// Takes one stored key, in the order of the log.
    pub fn handle_stored(&mut self, key: KeyHash, state: Option<&[u8]>) {
        if let Some(deadband) = &mut self.deadband {
            deadband.restore(key, state);
        }
        if let Some(windows) = &mut self.windows {
            windows.restore(key, state);
        }
    }

    /// Forgets the last values of a deadband, because they belong to another input or output.
    pub fn forget_last_values(&mut self) {
        if let Some(deadband) = &mut self.deadband {
            deadband.forget_all(&mut self.steps);
        }
    }

    /// Takes the next record of a partition.
    pub fn handle_record(&mut self, now: Now, partition: u32, view: &View<'_>) {
        let record = &view.record;
        if view.was_read_by(&self.cursor) {
            return self.handle_read_to(partition, record.offset + 1);
        }
        let text = record.value.filter(|it| it.len() <= PAYLOAD_BYTES_MAX);
        let text = text.map(|it| it.strip_prefix("\u{feff}".as_bytes()).unwrap_or(it));
        let payload: Option<Json> = text.and_then(|it| serde_json::from_slice(it).ok());
        let row = Row {
            payload: payload.as_ref(),
            topic: view.topic(),
            key: record.key,
            client: view.sender(),
            timestamp_ms: record.timestamp_ms,
            ..Row::default()
        };
        let mut step = Step::reading(partition, record);
        let mut fate = self.judge(&row, &mut step);
        if let Some(windows) = &mut self.windows {
            windows.enter(now, partition, record, &mut self.steps);
            if matches!(fate, Fate::Aggregated(row) if !windows.aggregate(partition, view, row)) {
                fate = Fate::WithoutRoom;
            }
        }
        self.carry_out(fate, partition, view, &mut step);
        self.add(partition, step);
    }

    /// A partition has no further record below this offset.
    pub fn handle_read_to(&mut self, partition: u32, next: i64) {
        self.add(partition, Step::skipping(partition, next));
    }

    /// Closes the windows whose time is over, of the partitions that are read to their end.
    pub fn handle_time(&mut self, now: Now, is_at_end: impl Fn(u32) -> bool) {
        if let Some(windows) = &mut self.windows {
            windows.close_overdue(now, is_at_end, &mut self.steps);
        }
    }

    /// Stores the open windows, so that the log need not keep their input.
    pub fn save_windows(&mut self) {
        if let Some(windows) = &mut self.windows {
            windows.save_all(&mut self.steps);
        }
    }

    /// Closes all windows, because no record follows.
    pub fn handle_end(&mut self) {
        if let Some(windows) = &mut self.windows {
            windows.close_all(&mut self.steps);
        }
    }

    /// Whether the time alone can make a step.
    pub fn has_open_window(&self) -> bool {
        self.windows.as_ref().is_some_and(Windows::any_is_open)
    }

    /// Whether it should get no further record until its steps have been polled.
    pub fn is_full(&self) -> bool {
        self.steps.is_full()
    }

    /// The oldest step. Unless `is_flush`, only one that is full.
    pub fn poll_step(&mut self, is_flush: bool) -> Option<Step> {
        self.steps.pop(is_flush)
    }

    fn judge<'r>(&mut self, row: &'r Row<'r>, step: &mut Step) -> Fate<'r> {
        let filter = self.filter.as_ref();
        if row.payload.is_none() {
            // A condition on the topic or the key holds for such a message, too.
            return match filter.is_some_and(|it| it.excludes_unread(row)) {
                true => Fate::Dropped,
                false => Fate::Unreadable,
            };
        }
        if filter.is_some_and(|it| it.value(row).truth() != Some(true)) {
            return Fate::Dropped;
        }
        if self.windows.is_some() {
            return Fate::Aggregated(row);
        }
        let verdict = self
            .deadband
            .as_mut()
            .map(|it| it.judge(row, &mut self.steps));
        match verdict {
            Some(Verdict::Unchanged) => return Fate::Dropped,
            Some(Verdict::WithoutRoom) => return Fate::WithoutRoom,
            Some(Verdict::WithoutFields) => return Fate::Unreadable,
            Some(Verdict::Changed(key, state)) => step.remember(key, Some(state)),
            None => {}
        }
        Fate::Written(self.select.as_ref().map(|select| select.json(row)))
    }

    fn carry_out(&self, fate: Fate<'_>, partition: u32, view: &View<'_>, step: &mut Step) {
        step.counts.unreadable = matches!(fate, Fate::Unreadable).into();
        step.counts.without_room = matches!(fate, Fate::WithoutRoom).into();
        let record = &view.record;
        let payload = match fate {
            Fate::Dropped | Fate::Aggregated(_) => return,
            Fate::Written(Some(payload)) => Some(payload.into()),
            _ => record.value.map(Bytes::copy_from_slice),
        };
        let output = Record {
            timestamp_ms: record.timestamp_ms,
            key: record.key.map(Bytes::copy_from_slice),
            value: payload,
            headers: view.output_headers(&self.name, None),
        };
        step.write(partition, output);
    }

    /// The cursor must not pass input that an open window has not saved, so that holds the step.
    fn add(&mut self, partition: u32, step: Step) {
        let passed = match &mut self.windows {
            Some(windows) => windows.hold(partition, step, &mut self.steps),
            None => Some(step),
        };
        passed.into_iter().for_each(|step| self.steps.push(step));
    }
}

/// The key by which a deadband or a window groups a message.
fn key_of<'r>(row: &Row<'r>) -> &'r [u8] {
    row.key.or(row.topic).unwrap_or_default()
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
