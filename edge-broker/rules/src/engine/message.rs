//! Runs one message through a rule. All its outputs go into one step.

mod publishing;

use std::cell::Cell;
use std::mem::take;

use edge_site::{Now, Record, record_bytes};
use kafka_wire::Bytes;
use routes::{View, spooled_header};
use serde_json::Value as Json;

use super::deadband::{Deadband, Verdict};
use super::newest::Newest;
use super::outlet::Outlet;
use super::shape::Shape;
use super::steps::{STEP_BYTES_MAX, Step, Steps};
use super::timers::Timers;
use super::window::Windows;
use crate::expr::{Row, Select, Value};

/// The maximum length of an `each` list.
const ELEMENTS_MAX: usize = 1000;

/// Why a rule cannot work on a row.
#[derive(Clone, Copy)]
enum Obstacle {
    Unparsed,
    Incomplete,
    OverLimit,
}

/// A message, and the parts of the engine that work on it.
pub struct Message<'e> {
    pub view: &'e View<'e>,
    pub now: Now,
    pub partition: u32,
    pub step: &'e mut Step,
    pub rule: &'e Bytes,
    pub shape: &'e Shape,
    pub select: Option<&'e Select>,
    pub deadband: Option<&'e mut Deadband>,
    pub windows: Option<&'e mut Windows>,
    pub timers: &'e mut Timers,
    pub newest: &'e mut Newest,
    pub steps: &'e mut Steps,
}

impl Message<'_> {
    pub fn run(mut self, outlet: Option<&Outlet>) {
        let is_needed = outlet.is_none_or(|it| it.settings.reads_payload);
        let value = self.view.record.value.filter(|_| is_needed);
        let payload = self.shape.payload(value);
        let faults = Cell::default();
        let message = Row {
            payload: payload.as_ref(),
            faults: Some(&faults),
            topic: self.view.topic(),
            key: self.view.record.key,
            client: self.view.sender(),
            timestamp_ms: self.view.record.timestamp_ms,
            ..Row::default()
        };
        if let Some(deadband) = &mut self.deadband {
            deadband.begin(&message);
        }
        // This is taken back as soon as one of the message's rows passes.
        self.step.counts.excluded = self.shape.filter.is_some().into();
        if let Some(outlet) = outlet {
            self.publish(outlet, &message);
        } else if payload.is_some() && self.shape.each.is_none() {
            self.take(&message);
        } else if !self.shape.excludes_unread(&message) {
            match self.shape.list(&message) {
                Some(list) => self.process_list(&message, list),
                None if payload.is_none() => self.pass_or_skip(&message, Obstacle::Unparsed),
                None => self.pass_or_skip(&message, Obstacle::Incomplete),
            }
        }
        let counts = &mut self.step.counts;
        counts.faults = faults.get();
        counts.missing = (counts.faults.missing != 0).into();
        counts.mistyped = (counts.faults.mistyped != 0).into();
    }

    fn process_list(&mut self, message: &Row<'_>, list: &[Json]) {
        let rows = list.iter().map(|item| Row {
            item: Some(item),
            ..*message
        });
        if list.len() <= ELEMENTS_MAX && self.fits(rows.clone()) {
            return rows.for_each(|row| self.take(&row));
        }
        if !self.may_pass(message) {
            return self.skip(Obstacle::OverLimit);
        }
        // The message passes unchanged, so readers get newer values than the deadband knows.
        // Forgetting a key is safe at any time, so it need not be in the message's own step.
        if let Some(deadband) = &mut self.deadband {
            for row in rows {
                let mut step = Step::default();
                deadband.forget(&keyed(&row, self.shape.key(&row).as_deref()), &mut step);
                self.steps.push(step);
            }
        }
        self.pass_unread(message);
    }

    /// Whether the outputs fit into one step even if every row is written. This is checked first,
    /// because a row cannot be taken out of a window again.
    fn fits<'r>(&self, rows: impl Iterator<Item = Row<'r>>) -> bool {
        // Use a dummy MQTT topic, to count the extra headers of an output that has its own topic.
        let empty = self.record(self.view.record.key, Some("/"), None);
        let state_bytes = self.deadband.as_ref().map_or(0, |it| it.state_bytes());
        let fixed_bytes = record_bytes(empty.parts().bytes()) + state_bytes;
        let mut bytes = state_bytes;
        let rows = rows.map(|row| row.without_faults());
        rows.filter(|row| !self.shape.excludes(row)).all(|row| {
            let key = self.shape.key(&row);
            let row = keyed(&row, key.as_deref());
            let topic = self.shape.mqtt_topic(&row);
            let selected = self.select.map_or(0, |it| it.json(&row).len());
            bytes += fixed_bytes + selected.max(self.payload_of(&row).map_or(0, |it| it.len()));
            bytes += key.as_deref().map_or(0, str::len) + topic.map_or(0, |it| it.len());
            bytes <= STEP_BYTES_MAX
        })
    }

    /// Processes one row: the message itself, or one element of its list.
    fn take(&mut self, input: &Row<'_>) {
        if self.shape.excludes(input) {
            return;
        }
        self.step.counts.excluded = 0;
        let key = self.shape.key(input);
        if key.is_none() && self.shape.key.is_some() {
            return self.pass_or_skip(input, Obstacle::Incomplete);
        }
        let row = keyed(input, key.as_deref());
        match self.reduce(&row) {
            Verdict::Unchanged => {}
            Verdict::Changed => match self.select {
                Some(select) => self.write(&row, Some(select.json(&row).into())),
                None => self.write(&row, self.payload_of(&row)),
            },
            Verdict::WithoutFields => self.pass_or_skip(input, Obstacle::Incomplete),
            Verdict::OverLimit if !self.may_pass(input) => self.skip(Obstacle::OverLimit),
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
        match windows.aggregate(
            self.partition,
            self.view,
            &Row {
                output_topic,
                ..*row
            },
        ) {
            true => Verdict::Unchanged,
            false => Verdict::OverLimit,
        }
    }

    /// Whether the unchanged payload of a row reveals nothing that `select` or `where` is to keep
    /// on the site. The `select` of a window is with the windows.
    fn may_pass(&self, row: &Row<'_>) -> bool {
        let is_empty = self.view.record.value.is_none_or(<[u8]>::is_empty);
        let selects = self.select.is_some() || self.windows.is_some();
        is_empty || !selects && self.shape.is_decided(row)
    }

    fn pass_or_skip(&mut self, row: &Row<'_>, obstacle: Obstacle) {
        if self.may_pass(row) {
            self.pass_unread(row);
        } else {
            self.skip(obstacle);
        }
    }

    /// Counts the message once, however many of its rows are skipped. The deadband keeps its last
    /// values, because they are still the newest that readers have.
    fn skip(&mut self, obstacle: Obstacle) {
        let counts = &mut self.step.counts;
        counts.excluded = 0;
        if std::mem::replace(&mut counts.skipped, 1) == 0 {
            match obstacle {
                Obstacle::Unparsed => counts.skipped_unparsed = 1,
                Obstacle::Incomplete => counts.skipped_incomplete = 1,
                Obstacle::OverLimit => counts.skipped_over_limit = 1,
            }
        }
    }

    /// Writes a row with its payload unchanged. It gets the rule's key and MQTT topic where those
    /// can be computed, so that an empty message clears the retained output.
    fn pass_unread(&mut self, input: &Row<'_>) {
        self.step.counts.excluded = 0;
        self.step.counts.unreadable = 1;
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
        let record = self.record(row.key, topic.as_deref(), self.payload_of(&row));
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
        match row.item {
            Some(item) => Some(Value::Json(item).json().into()),
            None => self.view.record.value.map(Bytes::copy_from_slice),
        }
    }

    fn write(&mut self, row: &Row<'_>, payload: Option<Bytes>) {
        let record = self.record(row.key, self.shape.mqtt_topic(row).as_deref(), payload);
        self.step.write(self.partition, record);
    }

    fn record(&self, key: Option<&[u8]>, topic: Option<&str>, value: Option<Bytes>) -> Record {
        let mut headers = (self.view).output_headers(self.rule, topic.map(str::as_bytes));
        headers.extend(self.newest.spool_clock_behind_ms.map(spooled_header));
        Record {
            timestamp_ms: self.view.record.timestamp_ms,
            key: key.map(Bytes::copy_from_slice),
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
