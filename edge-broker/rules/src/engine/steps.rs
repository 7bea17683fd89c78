//! A step is a rule's unit of commit: its outputs and state changes, together with the input that
//! it has consumed.

use std::collections::{BTreeMap, VecDeque};
use std::mem::{replace, take};
use std::ops::AddAssign;

use edge_site::{Record, record_bytes};
use routes::RuleMessage;
use serde::{Deserialize, Serialize};

use super::KeyHash;
use super::causes::{ByCause, Cause};
use super::lists::Progress;
use crate::expr::Faults;

/// The size limit of a step. It must fit into a frame, which holds 1 MB or a single larger record.
pub const STEP_BYTES_MAX: usize = 900 << 10;

/// No further record is read while this many steps are queued.
const WAITING_STEPS_MAX: usize = 4;

/// The frame overhead allowed for one stored state, including its key, or for one cursor mark.
pub const ENTRY_BYTES: usize = 160;

/// The counters of a rule. Byte counts cover keys, values and headers, before compression.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Messages that the rule has read.
    pub read: u64,
    /// The number of bytes read.
    pub read_bytes: u64,
    /// Messages that the rule has written, including those that passed unchanged.
    pub written: u64,
    /// The number of bytes written.
    pub written_bytes: u64,
    /// Messages that passed unchanged because the rule could not read them.
    pub unreadable: u64,
    /// The same, by their cause.
    #[serde(default)]
    pub unreadable_by: ByCause,
    /// Messages that passed unchanged because the rule already tracked `keys_max` other keys.
    pub without_room: u64,
    /// Messages that lacked a field which the rule needed.
    #[serde(default)]
    pub missing: u64,
    /// Messages with a value that the rule could not use, such as text instead of a number.
    #[serde(default)]
    pub mistyped: u64,
    /// Messages that gave no output, because the rule could not read them or make their output.
    #[serde(default)]
    pub skipped: u64,
    /// The same, by their cause.
    #[serde(default)]
    pub skipped_by: ByCause,
    /// Those that it has skipped because it could not parse their payload.
    #[serde(default)]
    pub skipped_unparsed: u64,
    /// Those that it has skipped because they lack the values for `deadband`, `key` or `each`.
    #[serde(default)]
    pub skipped_incomplete: u64,
    /// Those that it has skipped for `keys_max`, or the size of a list, a value or an output.
    #[serde(default)]
    pub skipped_over_limit: u64,
    /// Messages that the rule did not publish, because they were older than `expiry_s`.
    #[serde(default)]
    pub expired: u64,
    /// Messages that did not pass `where`.
    #[serde(default)]
    pub excluded: u64,
    /// Messages that the rule did not publish, because they came from a spool after newer ones.
    #[serde(default)]
    pub superseded: u64,
    /// Messages whose `timestamp` was NULL or no time, so that their arrival was used.
    #[serde(default)]
    pub time_unreadable: u64,
    /// Messages whose `timestamp` was before the year 2000.
    #[serde(default)]
    pub time_too_early: u64,
    /// Messages whose `timestamp` was more than an hour after their arrival.
    #[serde(default)]
    pub time_ahead: u64,
    /// Sparkplug metrics whose name or type no birth has given.
    #[serde(default)]
    pub metrics_unknown: u64,
    /// Sparkplug metrics that were no scalars, such as data sets and templates.
    #[serde(default)]
    pub metrics_skipped: u64,
    /// Historical Sparkplug metrics, which a rule that publishes a state has left out.
    #[serde(default)]
    pub metrics_historical: u64,
    /// Messages on the topics in `where` that the rule did not read, because a rule published them.
    #[serde(skip)]
    pub(crate) published_by_rules: u64,
    /// The fields that were missing or mistyped.
    #[serde(skip)]
    pub(crate) faults: Faults,
    /// Windows that were closed by a message that was more than one period late.
    #[serde(skip)]
    pub(crate) closed_by_late: u64,
}

impl Counts {
    /// Counts one more message as skipped.
    pub(super) fn skip(&mut self, cause: Cause) {
        use Cause::*;
        self.skipped += 1;
        self.skipped_by.count(cause);
        match cause {
            Empty | NotJson | NotSparkplug | TooLarge | TooDeep | NotUtf8 | NotFinite => {
                self.skipped_unparsed += 1;
            }
            NoList | NoKey | NoValue => self.skipped_incomplete += 1,
            LongList | KeysMax | LargeValue | LargeOutput => self.skipped_over_limit += 1,
            NoTopic | NoPayload | ForbiddenTopic => {}
        }
    }
}

impl AddAssign<&Counts> for Counts {
    fn add_assign(&mut self, more: &Counts) {
        if more.skipped + more.unreadable > 0 {
            self.skipped_by += &more.skipped_by;
            self.unreadable_by += &more.unreadable_by;
        }
        self.read += more.read;
        self.read_bytes += more.read_bytes;
        self.written += more.written;
        self.written_bytes += more.written_bytes;
        self.unreadable += more.unreadable;
        self.without_room += more.without_room;
        self.missing += more.missing;
        self.mistyped += more.mistyped;
        self.skipped += more.skipped;
        self.skipped_unparsed += more.skipped_unparsed;
        self.skipped_incomplete += more.skipped_incomplete;
        self.skipped_over_limit += more.skipped_over_limit;
        self.expired += more.expired;
        self.excluded += more.excluded;
        self.superseded += more.superseded;
        self.time_unreadable += more.time_unreadable;
        self.time_too_early += more.time_too_early;
        self.time_ahead += more.time_ahead;
        self.metrics_unknown += more.metrics_unknown;
        self.metrics_skipped += more.metrics_skipped;
        self.metrics_historical += more.metrics_historical;
        self.published_by_rules += more.published_by_rules;
        self.faults |= more.faults;
        self.closed_by_late += more.closed_by_late;
    }
}

/// The changes that a rule commits together in one frame.
#[derive(Debug, Default)]
pub struct Step {
    /// The offset up to which each partition is consumed. A partition's last entry wins.
    pub marks: Vec<(u32, i64)>,
    /// The output records, each with the partition of its input.
    pub records: Vec<(u32, Record)>,
    /// The output of a rule that publishes.
    pub messages: Vec<RuleMessage>,
    /// The changed pending outputs, by key. `None` removes one that has fired or was cancelled.
    pub timers: BTreeMap<KeyHash, Option<Vec<u8>>>,
    /// The changed states, by key. `None` removes the state of a forgotten key.
    pub states: BTreeMap<KeyHash, Option<Vec<u8>>>,
    /// The changed Sparkplug births, by node or device.
    pub births: BTreeMap<KeyHash, Option<Vec<u8>>>,
    /// For each partition in which the step ends within a list, how far it has come.
    pub lists: BTreeMap<u32, Progress>,
    /// The partition and first offset of each saved window. `None` means that a saved window has
    /// closed.
    pub windows: Vec<(u32, Option<i64>)>,
    pub counts: Counts,
    /// An upper bound on the step's size in a frame.
    pub(super) bytes: usize,
}

impl Step {
    pub(super) fn skipping(partition: u32, next: i64) -> Step {
        Step {
            marks: vec![(partition, next)],
            ..Step::default()
        }
    }

    /// Moves all that is to be stored into a step of its own, and leaves the message's counts.
    pub(super) fn take_output(&mut self) -> Step {
        let counts = Counts {
            written: take(&mut self.counts.written),
            written_bytes: take(&mut self.counts.written_bytes),
            ..Counts::default()
        };
        let rest = Step {
            counts: self.counts,
            ..Step::default()
        };
        Step {
            counts,
            ..replace(self, rest)
        }
    }

    pub(super) fn write(&mut self, partition: u32, record: Record) {
        let bytes = record.parts().bytes();
        self.counts.written += 1;
        self.counts.written_bytes += bytes as u64;
        self.bytes += record_bytes(bytes);
        self.records.push((partition, record));
    }

    /// Adds a message to publish, which takes `bytes` in the frame.
    pub(super) fn publish(&mut self, (message, bytes): (RuleMessage, usize)) {
        self.counts.written += 1;
        self.counts.written_bytes += (message.topic.len() + message.payload.len()) as u64;
        self.bytes += bytes;
        self.messages.push(message);
    }

    pub(super) fn remember_timer(&mut self, key: KeyHash, pending: Option<Vec<u8>>) {
        self.bytes += ENTRY_BYTES + pending.as_ref().map_or(0, Vec::len);
        self.timers.insert(key, pending);
    }

    pub(super) fn remember(&mut self, key: KeyHash, state: Option<Vec<u8>>) {
        self.bytes += ENTRY_BYTES + state.as_ref().map_or(0, Vec::len);
        self.states.insert(key, state);
    }

    pub(super) fn remember_birth(&mut self, key: KeyHash, birth: Option<Vec<u8>>) {
        self.bytes += ENTRY_BYTES + birth.as_ref().map_or(0, Vec::len);
        self.births.insert(key, birth);
    }

    /// Whether the step has a record or a message for any reader.
    pub fn has_output(&self) -> bool {
        !self.records.is_empty() || !self.messages.is_empty()
    }

    fn mark(&mut self, partition: u32, next: i64) {
        if (self.lists.get(&partition)).is_some_and(|it| it.offset < next) {
            self.lists.remove(&partition);
        }
        match self.marks.last_mut() {
            Some(last) if last.0 == partition => last.1 = next,
            _ => {
                self.marks.push((partition, next));
                self.bytes += ENTRY_BYTES;
            }
        }
    }

    pub(super) fn append(&mut self, later: Step) {
        for (partition, progress) in later.lists {
            if self.lists.insert(partition, progress).is_none() {
                self.bytes += ENTRY_BYTES;
            }
        }
        for (partition, next) in later.marks {
            self.mark(partition, next);
        }
        self.records.extend(later.records);
        self.messages.extend(later.messages);
        self.timers.extend(later.timers);
        self.states.extend(later.states);
        self.births.extend(later.births);
        self.windows.extend(later.windows);
        self.counts += &later.counts;
        self.bytes += later.bytes;
    }
}

/// The steps that wait for the log, oldest first.
#[derive(Default)]
pub struct Steps(VecDeque<Step>);

impl Steps {
    /// Queues a step, which is never split across frames.
    pub fn push(&mut self, step: Step) {
        match self.0.back_mut() {
            Some(last) if last.bytes + step.bytes <= STEP_BYTES_MAX => last.append(step),
            _ => self.0.push_back(step),
        }
    }

    /// Queues the progress over a message that gave nothing to store.
    pub fn skip(&mut self, (partition, next): (u32, i64), counts: &Counts) {
        let last = match self.0.back_mut() {
            Some(last) if last.bytes <= STEP_BYTES_MAX => last,
            _ => self.0.push_back_mut(Step::default()),
        };
        last.mark(partition, next);
        last.counts += counts;
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has_output(&self) -> bool {
        self.0.iter().any(Step::has_output)
    }

    pub fn is_full(&self) -> bool {
        self.0.len() >= WAITING_STEPS_MAX
    }

    pub fn pop(&mut self, is_flush: bool) -> Option<Step> {
        let has_full = self.0.len() > 1;
        self.0.pop_front_if(|_| is_flush || has_full)
    }
}
