//! Runs one message through a rule. The output of each of its rows stays together in one step.

mod publishing;

use std::cell::Cell;
use std::mem::take;

use edge_site::{Now, Record};
use kafka_wire::Bytes;
use routes::{Implausible, KeptHeaders, View, input_topic_header, own_time_header, spooled_header};
use serde_json::Value as Json;

use super::causes::Cause;
use super::deadband::{Deadband, Verdict};
use super::lists::{Lists, Progress};
use super::newest::Newest;
use super::outlet::Outlet;
use super::parsing::Parsed;
use super::shape::{Shape, TimeFault};
use super::steps::{STEP_BYTES_MAX, Step, Steps};
use super::timers::{Delay, Timers};
use super::window::{Reading, Windows};
use super::{Fed, Input};
use crate::expr::{Lookups, Row, Select, Value};

/// The maximum length of an `each` list.
const ELEMENTS_MAX: usize = 10_000;

/// A message, and the parts of the engine that work on it.
pub struct Message<'e> {
    pub view: &'e View<'e>,
    pub now: Now,
    pub partition: u32,
    pub step: &'e mut Step,
    pub rule: &'e Bytes,
    pub shape: &'e Shape,
    pub select: Option<&'e Select>,
    pub outlet: Option<&'e Outlet>,
    pub deadband: Option<&'e mut Deadband>,
    pub windows: Option<&'e mut (dyn Windows + 'static)>,
    pub timers: &'e mut Timers,
    pub newest: &'e mut Newest,
    pub lists: &'e mut Lists,
    pub steps: &'e mut Steps,
    /// Why the present row has no time of its own.
    pub time_fault: Option<TimeFault>,
}

/// The row of a message whose payload is not parsed yet.
pub fn unread<'r>(view: &'r View<'r>, shape: &Shape) -> Row<'r> {
    Row {
        topic: view.topic(),
        key: view.record.key,
        client: view.sender(),
        timestamp_ms: view.record.timestamp_ms,
        own_time_ms: view.own_time_ms(view.record.timestamp_ms),
        awaits_own_time: shape.timestamp.is_some(),
        ..Row::default()
    }
}

/// Whether `where` excludes a message whatever its payload is. Such a message is not parsed, so the
/// fields of other devices in the same topic do not count as missing or mistyped.
pub fn is_foreign(unread: &Row<'_>, shape: &Shape, outlet: Option<&Outlet>) -> bool {
    let excludes = |is_silent| {
        shape.excludes_unread(&Row {
            is_silent,
            ..*unread
        })
    };
    let has_silence = outlet.is_some_and(|it| it.settings.delay == Delay::Silence);
    excludes(false) && (!has_silence || excludes(true))
}

impl Message<'_> {
    /// Processes a message that is not [foreign](is_foreign).
    pub fn run(
        mut self,
        unread: &Row<'_>,
        parsed: Result<&Parsed, Cause>,
        input: &Input<'_>,
    ) -> Fed {
        let payload = parsed.ok().map(|it| &it.json);
        let faults = Cell::default();
        let message = Row {
            payload,
            faults: Some(&faults),
            ..*unread
        };
        if let Some(deadband) = &mut self.deadband {
            deadband.begin(&message);
        }
        // This is taken back as soon as one of the message's rows passes.
        self.step.counts.excluded = self.shape.filter.is_some().into();
        let is_parsed =
            payload.is_some() || self.outlet.is_some_and(|it| !it.settings.reads_payload);
        let is_whole = is_parsed && self.shape.each.is_none();
        let list = self.shape.list(&message);
        let mut paused = None;
        match list {
            _ if is_whole => self.process_row(&message, input),
            _ if self.outlet.is_none() && self.shape.excludes_unread(&message) => {}
            Some(list) if list.len() <= ELEMENTS_MAX => {
                let failed = parsed.map_or(&[][..], |it| &it.failed_items);
                paused = self.process_list(&message, (list, failed), input);
            }
            Some(list) => self.process_unreadable(&message, list, Cause::LongList),
            None => self.process_unreadable(&message, &[], parsed.err().unwrap_or(Cause::NoList)),
        }
        let counts = &mut self.step.counts;
        counts.faults |= faults.get();
        counts.missing = (counts.faults.missing != 0).into();
        counts.mistyped = (counts.faults.mistyped != 0).into();
        let Some(progress) = paused else {
            return Fed::Whole;
        };
        self.lists.pause(progress, *counts);
        Fed::InPart
    }

    /// Queues the output of each element by itself. Returns its progress if it has to pause.
    fn process_list(
        &mut self,
        message: &Row<'_>,
        (list, failed): (&[Json], &[usize]),
        input: &Input<'_>,
    ) -> Option<Progress> {
        let record = &self.view.record;
        let mut progress = Progress::at_start(self.partition, record, &self.shape.list_identity);
        if let Some((earlier, counts)) = self.lists.resume(&progress) {
            progress = earlier;
            self.step.counts = counts.unwrap_or(self.step.counts);
        }
        for item in list.iter().skip(progress.done).map(Some) {
            let row = Row { item, ..*message };
            if failed.binary_search(&progress.done).is_ok() {
                self.process_failed(message, &row);
            } else {
                self.process_row(&row, input);
            }
            progress.done += 1;
            if self.step.bytes > 0 {
                let mut step = self.step.take_output();
                step.lists.insert(self.partition, progress);
                self.steps.push(step);
                if self.steps.is_full() {
                    return Some(progress);
                }
            }
        }
        None
    }

    fn process_row(&mut self, row: &Row<'_>, input: &Input<'_>) {
        let lookups = input.last_values.map(Lookups::new);
        let mut row = Row {
            lookups: lookups.as_ref(),
            awaits_own_time: false,
            ..*row
        };
        let own_time_ms = self.shape.own_time_ms(&row);
        row.own_time_ms = own_time_ms.unwrap_or(None);
        self.time_fault = own_time_ms.err();
        match self.outlet {
            Some(outlet) => self.publish_row(outlet, &row, Ok(())),
            None => self.take(&row),
        }
    }

    /// Handles an element in which the rule reads a failed reading.
    fn process_failed(&mut self, message: &Row<'_>, row: &Row<'_>) {
        let row = &row.without_faults();
        self.time_fault = None;
        match self.outlet {
            None if self.may_pass(message) => return self.pass_unread(row, Cause::NotFinite),
            None => {}
            Some(_) if self.shape.excludes_unread(message) => return,
            Some(outlet) => self.publish_row(outlet, row, Err(Cause::NotFinite)),
        }
        self.skip(Cause::NotFinite);
    }

    /// Handles a message that cannot be parsed, lacks its list, or has too long a list.
    fn process_unreadable(&mut self, message: &Row<'_>, list: &[Json], cause: Cause) {
        if let Some(outlet) = self.outlet {
            return self.publish_row(outlet, message, Err(cause));
        }
        // If the message passes unchanged, readers get newer values than the deadband knows.
        // Forgetting a key is safe at any time, so it need not be in the message's own step.
        if self.may_pass(message)
            && let Some(deadband) = &mut self.deadband
        {
            for item in list.iter().map(Some) {
                let (row, mut step) = (Row { item, ..*message }, Step::default());
                deadband.forget(&keyed(&row, self.shape.key(&row).as_deref()), &mut step);
                self.steps.push(step);
            }
        }
        self.pass_or_skip(message, cause);
    }

    /// Notes that the present row has passed `where`.
    fn count_selected(&mut self) {
        let counts = &mut self.step.counts;
        counts.excluded = 0;
        match self.time_fault {
            None => {}
            Some(TimeFault::Unreadable) => counts.time_unreadable = 1,
            Some(TimeFault::Implausible(Implausible::TooEarly)) => counts.time_too_early = 1,
            Some(TimeFault::Implausible(Implausible::Ahead)) => counts.time_ahead = 1,
        }
    }

    /// Processes one row: the message itself, or one element of its list.
    fn take(&mut self, input: &Row<'_>) {
        if self.shape.excludes(input) {
            return;
        }
        self.count_selected();
        let key = self.shape.key(input);
        if key.is_none() && self.shape.key.is_some() {
            return self.pass_or_skip(input, Cause::NoKey);
        }
        let row = keyed(input, key.as_deref());
        match self.reduce(&row) {
            Verdict::Unchanged => {}
            Verdict::Changed => match self.select {
                Some(select) => self.write(&row, Some(select.json(&row).into())),
                None => self.write(&row, self.payload_of(&row)),
            },
            Verdict::WithoutFields => self.pass_or_skip(input, Cause::NoValue),
            Verdict::OverLimit if !self.may_pass(input) => {
                let cause = self.exceeded_limit(&row);
                self.skip(cause);
            }
            Verdict::OverLimit => {
                self.step.counts.without_room = 1;
                self.write(&row, self.payload_of(&row));
            }
        }
    }

    /// Passes a row to the deadband or the window. A row that a window absorbs gives no output now,
    /// so it counts as `Unchanged`.
    fn reduce(&mut self, row: &Row<'_>) -> Verdict {
        if let Some(deadband) = &mut self.deadband {
            return deadband.judge(row, self.step, self.steps);
        }
        let Some(windows) = &mut self.windows else {
            return Verdict::Changed;
        };
        let topic = self.shape.mqtt_topic(row);
        let output_topic = topic.as_deref().map(str::as_bytes);
        let reading = Reading {
            now: self.now,
            partition: self.partition,
            is_spooled: self.newest.spool_clock_behind_ms.is_some(),
            view: self.view,
            row: &Row {
                output_topic,
                ..*row
            },
        };
        if windows.aggregate(&reading, self.step, self.steps) {
            Verdict::Unchanged
        } else {
            Verdict::OverLimit
        }
    }

    /// The limit for which the deadband or the window has refused a row.
    fn exceeded_limit(&mut self, row: &Row<'_>) -> Cause {
        let settings = self.windows.as_mut().map(|it| it.settings());
        if settings.is_some_and(|it| it.is_too_large(row)) {
            Cause::LargeValue
        } else {
            Cause::KeysMax
        }
    }

    /// Whether the unchanged payload of a row reveals nothing that `select` or `where` is to keep
    /// on the site.
    fn may_pass(&self, row: &Row<'_>) -> bool {
        let is_empty = self.view.record.value.is_none_or(<[u8]>::is_empty);
        is_empty || !self.selects() && self.shape.is_decided(row)
    }

    /// Whether the rule has `select`. That of a window is with the windows.
    fn selects(&self) -> bool {
        self.select.is_some() || self.windows.is_some()
    }

    fn pass_or_skip(&mut self, row: &Row<'_>, cause: Cause) {
        if self.may_pass(row) {
            self.pass_unread(row, cause);
        } else {
            self.skip(cause);
        }
    }

    /// Counts the message once, however many of its rows are skipped, with the cause of the
    /// first. The deadband keeps its last values, because they are still the newest that readers
    /// have.
    fn skip(&mut self, cause: Cause) {
        let counts = &mut self.step.counts;
        counts.excluded = 0;
        if counts.skipped == 0 {
            counts.skip(cause);
        }
    }

    /// Writes a row with its payload unchanged. It gets the rule's key and MQTT topic where those
    /// can be computed, so that an empty message clears the retained output.
    fn pass_unread(&mut self, input: &Row<'_>, cause: Cause) {
        let counts = &mut self.step.counts;
        counts.excluded = 0;
        if counts.unreadable == 0 {
            counts.unreadable = 1;
            counts.unreadable_by.count(cause);
        }
        let key = self.shape.key(input);
        let row = keyed(input, key.as_deref());
        let has_key = key.is_some() || self.shape.key.is_none();
        match &mut self.deadband {
            Some(deadband) if has_key => deadband.forget(&row, self.step),
            Some(deadband) if row.item.is_none() => {
                deadband.forget_input(&row, self.step, self.steps);
            }
            _ => {}
        }
        let topic = self.shape.mqtt_topic(&Row {
            key: row.key.filter(|_| has_key),
            ..row
        });
        let record = self.record(&row, topic.as_deref(), self.payload_of(&row));
        if row.item.is_none() && record.parts().bytes() > STEP_BYTES_MAX {
            // A large record needs a frame of its own, and forgetting a key is safe at any time.
            let (states, bytes) = (take(&mut self.step.states), take(&mut self.step.bytes));
            self.steps.push(Step {
                states,
                bytes,
                ..Step::default()
            });
        }
        self.step.write(self.partition, record);
    }

    fn payload_of(&self, row: &Row<'_>) -> Option<Bytes> {
        let decoded = row.payload.filter(|_| self.shape.decodes_sparkplug);
        match row.item.or(decoded) {
            Some(json) => Some(Value::Json(json).json().into()),
            None => self.view.record.value.map(Bytes::copy_from_slice),
        }
    }

    fn write(&mut self, row: &Row<'_>, payload: Option<Bytes>) {
        let record = self.record(row, self.shape.mqtt_topic(row).as_deref(), payload);
        // A record of this size needs a frame of its own, which leaves no room for the progress.
        if row.item.is_some() && record.parts().bytes() > STEP_BYTES_MAX {
            return self.skip(Cause::LargeOutput);
        }
        self.step.write(self.partition, record);
    }

    fn record(&self, row: &Row<'_>, topic: Option<&str>, value: Option<Bytes>) -> Record {
        let kept = if self.selects() {
            KeptHeaders::Own
        } else {
            KeptHeaders::All
        };
        let mut headers = (self.view).output_headers(self.rule, topic.map(str::as_bytes), kept);
        headers.extend(row.looked_up().map(input_topic_header));
        headers.extend(row.own_time_ms.map(own_time_header));
        headers.extend(self.newest.spool_clock_behind_ms.map(spooled_header));
        Record {
            timestamp_ms: self.view.record.timestamp_ms,
            key: row.key.map(Bytes::copy_from_slice),
            value,
            headers,
        }
    }
}

/// The row with the key that the rule has computed, if there is one.
pub fn keyed<'r>(row: &Row<'r>, key: Option<&'r str>) -> Row<'r> {
    let key = key.map(str::as_bytes).or(row.key);
    Row { key, ..*row }
}
