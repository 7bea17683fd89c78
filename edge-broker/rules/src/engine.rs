//! The rule engine: turns a topic's records into outputs, and groups those into steps that each fit
//! into one frame.
//!
//! A rule that only thins out its input passes a record unchanged if it cannot read the payload, or
//! if the key would exceed `keys_max`. A rule that publishes, has `select`, or needs the payload
//! for `where` skips and counts such a record instead.

mod causes;
mod deadband;
mod decoding;
mod lists;
mod message;
mod newest;
mod outlet;
mod parsing;
mod shape;
mod steps;
mod timers;
mod triggers;
mod window;

use std::sync::Arc;

use edge_site::Now;
use kafka_wire::Bytes;
use routes::{Publisher, View};

pub use self::causes::ByCause;
use self::causes::Cause;
use self::deadband::Deadband;
pub use self::deadband::{Band, KeyHash};
use self::lists::Lists;
use self::message::{Message, is_foreign, unread};
use self::newest::Newest;
pub use self::outlet::{Clock, Publishing, header, own_time_ms};
use self::outlet::{Dating, Outlet};
use self::parsing::Parsed;
pub use self::parsing::parse_last_value;
pub use self::shape::Shape;
use self::steps::Steps;
pub use self::steps::{Counts, Step};
pub use self::timers::Delay;
use self::timers::Timers;
pub use self::triggers::Triggers;
pub use self::window::Periods;
use self::window::{Settings, Windows};
use crate::cursor_name;
use crate::expr::{LastValues, Needs, Row, Select};
use crate::sparkplug::Births;

/// A compiled rule.
#[derive(Debug)]
pub struct Rule {
    pub name: String,
    pub shape: Shape,
    pub select: Option<Select>,
    pub reduction: Reduction,
    pub keys_max: usize,
    pub needs: Needs,
    pub publishing: Option<Publishing>,
}

/// How a rule reduces the number of messages.
#[derive(Debug)]
pub enum Reduction {
    None,
    Deadband {
        bands: Vec<Band>,
        /// The text that is hashed into the keys of the deadband's stored states.
        identity: String,
        heartbeat_ms: u64,
    },
    Window {
        periods: Periods,
        /// The text that is hashed into the keys under which counters are stored.
        identity: String,
    },
}

/// Where and when the engine gets a record.
#[derive(Clone, Copy, Default)]
pub struct Input<'i> {
    pub now: Now,
    pub partition: u32,
    /// The values for `latest`, as they were before the record.
    pub last_values: Option<&'i dyn LastValues>,
}

/// How much of a record the engine has processed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fed {
    Whole,
    /// The engine is full, and needs the same record again once its steps have been polled.
    InPart,
}

/// A rule with its state.
pub struct Engine {
    shape: Shape,
    select: Option<Select>,
    name: Bytes,
    cursor: String,
    deadband: Option<Deadband>,
    windows: Option<Box<dyn Windows>>,
    lists: Lists,
    births: Births,
    steps: Steps,
    outlet: Option<Outlet>,
    timers: Timers,
    newest: Newest,
    /// Whether this is a trial run on stored records, whose timestamps then drive the clocks.
    is_trial: bool,
}

impl Engine {
    /// Creates an engine for a live rule. Call [`set_clock`](Engine::set_clock) before passing it
    /// input.
    pub fn with_publisher(rule: Rule, publisher: &Arc<dyn Publisher>) -> Engine {
        let outlet = |settings| Outlet::new(&rule.name, settings, publisher.clone());
        let outlet = rule.publishing.map(outlet);
        Engine {
            outlet,
            ..Engine::new(rule)
        }
    }

    /// Creates an engine for a trial run, which treats each stored record as if it had just
    /// arrived.
    pub fn for_trial(mut rule: Rule, publisher: &Arc<dyn Publisher>) -> Engine {
        rule.publishing.iter_mut().for_each(|it| it.expiry_ms = 0);
        Engine {
            is_trial: true,
            ..Engine::with_publisher(rule, publisher)
        }
    }

    fn new(mut rule: Rule) -> Engine {
        let cursor = cursor_name(&rule.name);
        let name = Bytes::from(rule.name);
        let (mut deadband, mut windows) = (None, None);
        match rule.reduction {
            Reduction::None => {}
            Reduction::Deadband {
                bands,
                identity,
                heartbeat_ms,
            } => {
                deadband = Some(Deadband::new(bands, &identity, heartbeat_ms, rule.keys_max));
            }
            Reduction::Window { periods, identity } => {
                let settings = Settings {
                    select: rule.select.take().unwrap_or_default(),
                    periods,
                    keys_max: rule.keys_max,
                    rule: name.clone(),
                    awaited_ms: i64::MAX,
                    outlet: None,
                };
                windows = Some(settings.into_windows(&identity, rule.shape.timestamp.is_some()));
            }
        }
        Engine {
            shape: rule.shape,
            select: rule.select,
            name,
            cursor,
            deadband,
            windows,
            lists: Lists::default(),
            births: Births::default(),
            steps: Steps::default(),
            outlet: None,
            timers: Timers::new(rule.publishing.map_or(0, |it| it.delay_ms), rule.keys_max),
            newest: Newest::new(rule.keys_max),
            is_trial: false,
        }
    }

    /// Whether the rule has state that is stored with its steps.
    pub fn has_state(&self) -> bool {
        let has_timers = (self.outlet.as_ref()).is_some_and(|it| it.settings.delay != Delay::None);
        let is_reducing = self.deadband.is_some() || self.windows.is_some();
        is_reducing || has_timers || self.shape.each.is_some() || self.shape.decodes_sparkplug
    }

    /// The timers of a rule that has `silence_s` or `hold_s`.
    pub fn timers(&mut self) -> Option<&mut Timers> {
        (self.outlet.as_ref()?.settings.delay != Delay::None).then_some(&mut self.timers)
    }

    /// Sets the clock by which input expires and output is dated.
    pub fn set_clock(&mut self, clock: Clock) {
        if let Some(outlet) = &mut self.outlet {
            outlet.clock = clock;
        }
        if let Some(windows) = &mut self.windows {
            windows.settings().outlet.clone_from(&self.outlet);
        }
    }

    /// Fires the timers that are due at `mono_ms`. All input up to that time must have been read.
    pub fn handle_timers(&mut self, mono_ms: u64) {
        let Some(outlet) = &mut self.outlet else {
            return;
        };
        for (due_ms, key) in self.timers.poll_due(mono_ms) {
            if self.is_trial {
                outlet.clock.wall_ms = due_ms as i64;
            }
            self.timers
                .fire(key, outlet, self.deadband.as_mut(), &mut self.steps);
        }
    }

    /// Advances the clocks of a trial run to `wall_ms`, and returns them.
    pub fn advance_trial(&mut self, wall_ms: i64) -> Now {
        let mono_ms = wall_ms.max(0) as u64;
        self.handle_timers(mono_ms);
        self.set_clock(Clock {
            wall_ms,
            ..Clock::default()
        });
        Now { mono_ms, wall_ms }
    }

    /// The windows of a rule that has any.
    pub fn windows(&mut self) -> Option<&mut (dyn Windows + 'static)> {
        self.windows.as_deref_mut()
    }

    /// Restores the progress in a list. They must be passed in log order.
    pub fn restore_list(&mut self, progress: &[u8]) {
        self.lists.restore(progress);
    }

    /// Restores the stored state of one key. States must be passed in log order.
    pub fn handle_stored(&mut self, key: KeyHash, state: Option<&[u8]>) {
        if let Some(deadband) = &mut self.deadband {
            deadband.restore(key, state);
        }
        if let Some(windows) = &mut self.windows {
            windows.restore(key, state);
        }
    }

    /// Forgets the last values, because they belong to another input or output.
    pub fn forget_last_values(&mut self) {
        if let Some(deadband) = &mut self.deadband {
            deadband.forget_all(&mut self.steps);
        }
    }

    /// Removes the retained message of an MQTT topic, if the rule publishes. `inputs` are the
    /// topics that guard that message.
    pub fn clear_retained(&mut self, topic: &[u8], inputs: &[Vec<u8>]) {
        let Some(mut outlet) = self.outlet.clone() else {
            return;
        };
        outlet.settings.retain = true;
        let mut step = Step::default();
        let inputs = inputs.iter().map(Vec::as_slice).collect();
        if let Ok(message) = outlet.message([topic, b"", b""], inputs, Dating::default(), &step) {
            step.publish(message);
            self.steps.push(step);
        }
    }

    /// Cancels all timers, and returns their number.
    pub fn cancel_timers(&mut self) -> usize {
        self.timers.cancel_where(|_| true, &mut self.steps)
    }

    /// Cancels the timers of the MQTT topics that `where` excludes, and returns their number.
    pub fn cancel_excluded_timers(&mut self) -> usize {
        let (Some(filter), Some(outlet)) = (&self.shape.filter, &self.outlet) else {
            return 0;
        };
        let is_excluded = |topic: Option<&[u8]>| {
            let row = Row {
                topic,
                is_silent: outlet.settings.delay == Delay::Silence,
                ..Row::default()
            };
            topic.is_some() && filter.truth_by_topic(&row) == Some(false)
        };
        self.timers.cancel_where(is_excluded, &mut self.steps)
    }

    /// Says where the next records come from. For records from a spool, this is how far the clock
    /// of that spool's gateway was behind the leader's.
    pub fn set_spool_clock(&mut self, behind_ms: Option<i64>) {
        self.newest.spool_clock_behind_ms = behind_ms;
    }

    /// Processes the next record of a partition.
    pub fn handle_record(&mut self, mut input: Input<'_>, view: &View<'_>) -> Fed {
        let (record, partition) = (&view.record, input.partition);
        let mut step = Step::default();
        let is_mute = self.outlet.is_some() && view.is_history();
        let mut fed = Fed::Whole;
        if view.is_published_by_rule() {
            step.counts.published_by_rules = self.misses(view).into();
        } else if !is_mute && !view.was_read_by(&self.cursor) {
            if self.is_trial {
                input.now = self.advance_trial(record.timestamp_ms);
            }
            step.counts.read = 1;
            step.counts.read_bytes = record.parts().bytes() as u64;
            fed = self.process(&input, view, &mut step);
        }
        if fed == Fed::Whole && step.bytes == 0 && self.windows.is_none() {
            // Most messages change nothing, and need no step of their own.
            (self.steps).skip((partition, record.offset + 1), &step.counts);
        } else if fed == Fed::Whole {
            step.marks.push((partition, record.offset + 1));
            self.add(partition, step);
        }
        fed
    }

    /// Whether `where` asks for a message that another rule has published.
    fn misses(&self, view: &View<'_>) -> bool {
        let sender = view.sender().unwrap_or_default();
        let is_own = self.outlet.as_ref().is_some_and(|it| it.is_sender(sender));
        !is_own
            && !is_foreign(
                &unread(view, &self.shape),
                &self.shape,
                self.outlet.as_ref(),
            )
    }

    fn process(&mut self, input: &Input<'_>, view: &View<'_>, step: &mut Step) -> Fed {
        let (unread, now) = (unread(view, &self.shape), input.now);
        let has_readings = !self.shape.decodes_sparkplug || self.note_sparkplug(view, now.wall_ms);
        if !has_readings || is_foreign(&unread, &self.shape, self.outlet.as_ref()) {
            step.counts.excluded = 1;
            return Fed::Whole;
        }
        if let Some(windows) = &mut self.windows {
            windows.enter(now, input.partition, &view.record, &mut self.steps);
        }
        let is_needed = (self.outlet.as_ref()).is_none_or(|it| it.settings.reads_payload);
        let payload = if self.shape.decodes_sparkplug {
            let decoded = self.decode(view, now.wall_ms, &mut step.counts);
            decoded.map(Parsed::from).ok_or(Cause::NotSparkplug)
        } else {
            let bytes = view.record.value.filter(|_| is_needed);
            self.shape.payload(bytes.unwrap_or_default(), &unread)
        };
        let message = Message {
            view,
            now,
            partition: input.partition,
            step,
            rule: &self.name,
            shape: &self.shape,
            select: self.select.as_ref(),
            outlet: self.outlet.as_ref(),
            deadband: self.deadband.as_mut(),
            windows: self.windows.as_deref_mut(),
            timers: &mut self.timers,
            newest: &mut self.newest,
            lists: &mut self.lists,
            steps: &mut self.steps,
            time_fault: None,
        };
        message.run(&unread, payload.as_ref().map_err(|it| *it), input)
    }

    /// Counts messages that were not passed, because they had none of the rule's MQTT topics.
    pub fn handle_excluded(&mut self, partition: u32, count: u64, bytes: u64) {
        let mut step = Step::default();
        step.counts.read = count;
        step.counts.excluded = count;
        step.counts.read_bytes = bytes;
        self.add(partition, step);
    }

    /// Records that a partition has no further record below this offset.
    pub fn handle_read_to(&mut self, partition: u32, next: i64) {
        self.add(partition, Step::skipping(partition, next));
    }

    /// Closes overdue windows, but only in partitions that have been read to their end.
    pub fn handle_time(&mut self, now: Now, is_at_end: impl Fn(u32) -> bool) {
        if let Some(windows) = &mut self.windows {
            windows.close_overdue(now, &is_at_end, &mut self.steps);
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

    /// Whether the mere passing of time can produce a step.
    pub fn needs_ticks(&self) -> bool {
        self.has_open_window() || self.timers.any_running()
    }

    pub fn has_open_window(&self) -> bool {
        (self.windows.as_ref()).is_some_and(|it| !it.starts().is_empty())
    }

    /// Whether the engine should get no further record until its steps have been polled.
    pub fn is_full(&self) -> bool {
        self.steps.is_full()
    }

    /// Whether any step waits to be polled.
    pub fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Whether any of those steps has a record to write or a message to publish.
    pub fn has_output(&self) -> bool {
        self.steps.has_output()
    }

    /// Whether those steps only bring the stored windows up to date, which is not urgent.
    pub fn only_updates_windows(&self) -> bool {
        self.windows.as_ref().is_some_and(|it| it.is_by_key()) && !self.has_output()
    }

    /// Returns the oldest pending step. Unless `is_flush` is set, it is returned only if it is
    /// full.
    pub fn poll_step(&mut self, is_flush: bool) -> Option<Step> {
        self.steps.pop(is_flush)
    }

    /// Queues a step. An open window holds it back instead, because the cursor must not pass input
    /// that the window has not saved.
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
