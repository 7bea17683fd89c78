//! Runs one message through a rule that publishes to MQTT.
//!
//! The output may switch a machine, so nothing passes unchanged here. A function that returns
//! a `Cause` has skipped its row, and has left the deadband as it was.

use edge_site::headers::VIA;
use routes::{Partial, View, is_named};
use siphasher::sip128::SipHasher13;

use super::{Message, keyed};
use crate::engine::causes::Cause;
use crate::engine::deadband::{Comparison, KeyHash, Verdict};
use crate::engine::key_of;
use crate::engine::outlet::{Dating, Outlet};
use crate::engine::timers::Delay;
use crate::expr::{Expr, Row};

impl Message<'_> {
    /// Works on a row. Even one that could not be `read` shows that its key is not silent.
    pub(super) fn publish_row(
        &mut self,
        outlet: &Outlet,
        input: &Row<'_>,
        read: Result<(), Cause>,
    ) {
        let silence = Row {
            is_silent: true,
            ..input.without_faults()
        };
        let shape = self.shape;
        let restarts_timer =
            outlet.settings.delay == Delay::Silence && !shape.excludes_unread(&silence);
        let is_selected = match read {
            Ok(()) => !shape.excludes(input),
            Err(_) => !shape.excludes_unread(input),
        };
        if !restarts_timer && !is_selected {
            return;
        }
        self.count_selected();
        let key = shape.key(input);
        if key.is_none() && shape.key.is_some() {
            return self.skip(read.err().unwrap_or(Cause::NoKey));
        }
        if restarts_timer && let Err(cause) = self.restart_silence(&keyed(&silence, key.as_deref()))
        {
            self.skip(cause);
        }
        let act = |()| self.act(outlet, &keyed(input, key.as_deref()));
        if is_selected && let Err(cause) = read.and_then(act) {
            self.skip(cause);
        }
    }

    /// Restarts the key's `silence_s` timer and updates its pending output. The timer restarts even
    /// if no output can be computed.
    fn restart_silence(&mut self, row: &Row<'_>) -> Result<(), Cause> {
        let row = Row {
            payload: None,
            item: None,
            ..*row
        };
        let key = self.key_hash(&row);
        self.timers.restart(self.now, key);
        if let Some(deadband) = &mut self.deadband {
            deadband.read(key, &row);
        }
        self.postpone(key, &row, Dating::default())
    }

    /// Aggregates, suppresses, postpones or publishes a selected row.
    fn act(&mut self, outlet: &Outlet, row: &Row<'_>) -> Result<(), Cause> {
        if self.windows.is_some() {
            self.shape.mqtt_topic(row).ok_or(Cause::NoTopic)?;
            return match self.reduce(row) {
                Verdict::Unchanged => Ok(()),
                _ => Err(self.exceeded_limit(row)),
            };
        }
        let key = self.key_hash(row);
        if let Some(deadband) = &mut self.deadband {
            deadband.read(key, row).ok_or(Cause::NoValue)?;
        }
        if self.is_superseded(outlet, key, row) {
            self.step.counts.superseded = 1;
            return Ok(());
        }
        let holds = outlet.settings.delay == Delay::Hold;
        let comparison = self.compare(key, row, holds);
        if self.is_condition_false(row)
            && let Some(deadband) = &mut self.deadband
        {
            // The event is over, so the next one is published even if it has the same values. This
            // reading does not supersede an event from a spool, which would otherwise be lost.
            if comparison == Comparison::Different {
                deadband.forget(row, self.step);
            }
            return Ok(());
        }
        if self.keeps_state(outlet) {
            self.newest.note(key, row.timestamp_ms);
        }
        let windows_ms = self.view.rule().map_or(0, |_| outlet.clock.windows_ms);
        let created_ms = row.timestamp_ms.saturating_add(windows_ms);
        let start_ms = outlet.plausible_ms(row.timestamp_ms);
        let dating = Dating {
            age_ms: 0,
            own_time_ms: row.own_time_ms.or(start_ms.filter(|_| windows_ms > 0)),
            partial: self.partial(),
        };
        match (
            outlet.age_ms(self.partition, self.view.record.offset, created_ms),
            comparison,
        ) {
            (None, _) => self.step.counts.expired = 1,
            (_, Comparison::Same) => {
                if let Some(deadband) = &mut self.deadband {
                    deadband.refresh(key, row.timestamp_ms, self.step);
                }
            }
            (_, Comparison::Different) if holds => self.postpone(key, row, dating)?,
            (Some(age_ms), _) => {
                let [topic, payload, via] = &self.content(row)?;
                let dating = Dating { age_ms, ..dating };
                let inputs = guards(self.view, topic, row);
                let message = outlet.message([topic, payload, via], inputs, dating, self.step)?;
                if let Some(deadband) = &mut self.deadband {
                    let fits = deadband.write(key, row.timestamp_ms, self.step, self.steps);
                    fits.ok_or(Cause::KeysMax)?;
                }
                self.step.publish(message);
            }
        }
        Ok(())
    }

    /// Whether the output stands for a state, of which only the newest matters.
    fn keeps_state(&self, outlet: &Outlet) -> bool {
        self.deadband.is_some() || outlet.settings.retain
    }

    /// The mark of the input, if that is the partial row of another rule.
    fn partial(&self) -> Option<Partial> {
        self.view.rule()?;
        self.view.partial()
    }

    fn is_superseded(&self, outlet: &Outlet, key: KeyHash, row: &Row<'_>) -> bool {
        if self.deadband.is_some() && self.partial() == Some(Partial::Late) {
            return true;
        }
        let written_ms = || self.deadband.as_ref()?.written_ms(key);
        let now_ms = outlet.clock.wall_ms;
        self.newest.spool_clock_behind_ms.is_some()
            && self.keeps_state(outlet)
            && (self.newest).supersedes(key, row.timestamp_ms, written_ms(), now_ms)
    }

    /// Compares the row that the deadband has read with the last output, and with a held one.
    fn compare(&mut self, key: KeyHash, row: &Row<'_>, holds: bool) -> Comparison {
        let Some(deadband) = &self.deadband else {
            return Comparison::Different;
        };
        let comparison = deadband.compare(key, row.timestamp_ms);
        // This also applies to expired input, which starts no timer but does show that a held value
        // has not lasted.
        if holds && let Some(held) = self.timers.snapshot(key) {
            if comparison == Comparison::Different && deadband.is_near_snapshot(held) {
                return Comparison::Same;
            }
            self.timers.cancel(key, self.step);
        }
        comparison
    }

    /// Whether the payload or the topic is a `CASE` with one `WHEN` and no `ELSE`, whose condition
    /// is false. With several `WHEN`s, NULL is the gap of a hysteresis, and changes nothing.
    fn is_condition_false(&self, row: &Row<'_>) -> bool {
        let payload = self.select.filter(|it| it.is_bare);
        let outputs = payload.map(|it| &it.fields[0].1).into_iter();
        let outputs = outputs.chain(&self.shape.mqtt_topic);
        let mut conditions = outputs.filter_map(Expr::sole_condition);
        conditions.any(|it| it.truth(&row.without_faults()) == Some(false))
    }

    /// Stores the output of a row as the pending output of its key, and starts the timer.
    fn postpone(&mut self, key: KeyHash, row: &Row<'_>, dating: Dating) -> Result<(), Cause> {
        let [topic, payload, via] = &self.content(row)?;
        let snapshot = self
            .deadband
            .as_ref()
            .map_or(Vec::new(), |it| it.snapshot(dating));
        let pending = ([&topic[..], payload, via], &snapshot[..]);
        let input_topic = row.topic.unwrap_or_default();
        let mut inputs = guards(self.view, topic, row);
        inputs.retain(|it| *it != input_topic);
        inputs.insert(0, input_topic);
        self.timers
            .start(self.now, key, pending, &inputs, self.step)
    }

    fn content(&self, row: &Row<'_>) -> Result<[Vec<u8>; 3], Cause> {
        let topic = self
            .shape
            .mqtt_topic(row)
            .ok_or(Cause::NoTopic)?
            .into_owned();
        let payload = match self.select {
            Some(select) => select.payload(row).ok_or(Cause::NoPayload)?,
            None => self.payload_of(row).unwrap_or_default().into(),
        };
        let via = self.view.record.header(VIA).unwrap_or_default();
        Ok([topic.into(), payload, via.to_vec()])
    }

    fn key_hash(&self, row: &Row<'_>) -> KeyHash {
        match &self.deadband {
            Some(deadband) => deadband.hash(row),
            None => SipHasher13::new().hash(key_of(row)).as_bytes(),
        }
    }
}

/// The MQTT topics that guard the output of a row: those of its input if `output` names one of
/// them, and those that `latest` has read and `output` names.
fn guards<'t, 'r: 't>(view: &'t View<'_>, output: &[u8], row: &Row<'r>) -> Vec<&'t [u8]> {
    let mut guards = Vec::from_iter(view.covered_by());
    if !guards.iter().any(|it| is_named(it, output)) {
        guards.clear();
    }
    for read in row.looked_up().map(str::as_bytes) {
        if is_named(read, output) {
            guards.push(read);
        }
    }
    guards
}
