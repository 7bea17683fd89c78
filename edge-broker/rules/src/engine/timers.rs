//! The pending outputs of `silence_s` and `hold_s`, at most one for each key.
//!
//! Pending outputs are stored, but their deadlines are not, so a healthy sensor causes no writes.
//! Every timer starts afresh when the rule starts, because no device could reach the gateway while
//! it was off.

use std::collections::{BinaryHeap, HashMap};

use edge_site::Now;

use super::causes::Cause;
use super::deadband::{Comparison, Deadband, KeyHash};
use super::outlet::{Content, Outlet};
use super::steps::{Step, Steps};

const CONTENT_BYTES_MAX: usize = 1024;

/// An unchanged pending output is stored again after this long, so that retention does not delete
/// it.
const REFRESH_MS: u64 = 86_400_000;

/// The setting that delays a rule's outputs, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    None,
    Silence,
    Hold,
}

/// An output, with the snapshot of the deadband's fields that goes with it. This type is part of
/// the stored format. The MQTT topic of the input follows it as plain bytes. Version 0.6 wrote no
/// topic, and ignores one. Further topics that guard the output come last, each after a NUL.
type Pending<'a> = (Content<'a>, &'a [u8]);

struct Timer {
    /// The deadline, in monotonic milliseconds since the rule started.
    due_ms: u64,
    /// The wall clock when the output was stored.
    stored_ms: i64,
    pending: Box<[u8]>,
}

#[derive(Default)]
pub struct Timers {
    delay_ms: u64,
    keys_max: usize,
    all: HashMap<KeyHash, Timer>,
    /// No timer is due before this time.
    earliest_ms: u64,
}

impl Timers {
    pub fn new(delay_ms: u64, keys_max: usize) -> Timers {
        Timers {
            delay_ms,
            keys_max,
            ..Timers::default()
        }
    }

    pub fn any_running(&self) -> bool {
        !self.all.is_empty()
    }

    /// Restores a stored pending output. Outputs must be passed in log order.
    pub fn restore(&mut self, key: KeyHash, pending: Option<&[u8]>, stored_ms: i64) {
        let due_ms = self.delay_ms;
        match pending.map(Box::from) {
            Some(pending) => self.all.insert(
                key,
                Timer {
                    due_ms,
                    stored_ms,
                    pending,
                },
            ),
            None => self.all.remove(&key),
        };
    }

    /// Starts or restarts a timer. It fails if the output or the number of keys is too large.
    /// `inputs` are the MQTT topic of the input, and any others that guard the output.
    pub fn start(
        &mut self,
        now: Now,
        key: KeyHash,
        pending: Pending<'_>,
        inputs: &[&[u8]],
        step: &mut Step,
    ) -> Result<(), Cause> {
        let parts = pending.0.iter().chain(inputs.iter().skip(1));
        if self.all.len() >= self.keys_max && !self.all.contains_key(&key) {
            return Err(Cause::KeysMax);
        } else if parts.map(|it| it.len()).sum::<usize>() > CONTENT_BYTES_MAX {
            return Err(Cause::LargeOutput);
        }
        let mut pending = postcard::to_vec(&pending).map_err(|_| Cause::LargeOutput)?;
        let is_short = |it: &&&[u8]| it.len() <= CONTENT_BYTES_MAX;
        let mut topics = inputs
            .first()
            .filter(is_short)
            .map_or(Vec::new(), |it| it.to_vec());
        for further in inputs.iter().skip(1) {
            topics.push(0);
            topics.extend(*further);
        }
        // Any stored topic will do. Otherwise two topics of one key would cause constant writes.
        let is_stored = |it: &Timer| {
            it.pending.starts_with(&pending)
                && (it.pending.len() > pending.len() || topics.is_empty())
                && it.stored_ms.abs_diff(now.wall_ms) < REFRESH_MS
        };
        if !self.all.get(&key).is_some_and(is_stored) {
            pending.extend(topics);
            self.restore(key, Some(&pending), now.wall_ms);
            step.remember_timer(key, Some(pending));
        }
        self.restart(now, key);
        Ok(())
    }

    /// Restarts the timer of a key, if it has one.
    pub fn restart(&mut self, now: Now, key: KeyHash) {
        if let Some(timer) = self.all.get_mut(&key) {
            timer.due_ms = now.mono_ms + self.delay_ms;
            self.earliest_ms = self.earliest_ms.min(timer.due_ms);
        }
    }

    /// The deadband's fields in the pending output of a key.
    pub fn snapshot(&self, key: KeyHash) -> Option<&[u8]> {
        Some(self.all.get(&key)?.decode()?.1)
    }

    pub fn cancel(&mut self, key: KeyHash, step: &mut Step) {
        if self.all.remove(&key).is_some() {
            step.remember_timer(key, None);
        }
    }

    /// Cancels the timers that `is_cancelled` chooses by the MQTT topic of their input, which may
    /// be unknown. Returns their number.
    pub fn cancel_where(
        &mut self,
        is_cancelled: impl Fn(Option<&[u8]>) -> bool,
        steps: &mut Steps,
    ) -> usize {
        let count_before = self.all.len();
        for (key, _) in self.all.extract_if(|_, it| is_cancelled(it.input_topic())) {
            let mut step = Step::default();
            step.remember_timer(key, None);
            steps.push(step);
        }
        count_before - self.all.len()
    }

    /// The deadlines and keys of the timers that are due, oldest first. The caller fires them all.
    pub fn poll_due(&mut self, mono_ms: u64) -> Vec<(u64, KeyHash)> {
        let mut due = BinaryHeap::new();
        if mono_ms >= self.earliest_ms {
            self.earliest_ms = u64::MAX;
            for (key, timer) in &self.all {
                match timer.due_ms <= mono_ms {
                    true => due.push((timer.due_ms, *key)),
                    false => self.earliest_ms = self.earliest_ms.min(timer.due_ms),
                }
            }
        }
        due.into_sorted_vec()
    }

    /// Publishes a pending output, unless the deadband has that value already.
    pub fn fire(
        &mut self,
        key: KeyHash,
        outlet: &Outlet,
        mut deadband: Option<&mut Deadband>,
        steps: &mut Steps,
    ) {
        let (mut step, now_ms) = (Step::default(), outlet.clock.wall_ms);
        let timer = self.all.get(&key);
        let inputs = timer.into_iter().flat_map(Timer::inputs);
        let inputs = inputs.filter(|it| !it.is_empty()).collect();
        let published = timer
            .and_then(Timer::decode)
            .ok_or(Cause::NoPayload)
            .and_then(|(content, snapshot)| {
                let dating = deadband.as_mut().map(|it| it.read_snapshot(snapshot));
                let message = outlet.message(content, inputs, dating.unwrap_or_default(), &step)?;
                if let Some(deadband) = deadband {
                    if deadband.compare(key, now_ms) != Comparison::Different {
                        return Ok(());
                    }
                    let fits = deadband.write(key, now_ms, &mut step, steps);
                    fits.ok_or(Cause::KeysMax)?;
                }
                step.publish(message);
                Ok(())
            });
        if let Err(cause) = published {
            step.counts.skip(cause);
        }
        self.cancel(key, &mut step);
        steps.push(step);
    }
}

impl Timer {
    fn decode(&self) -> Option<Pending<'_>> {
        postcard::from_bytes(&self.pending).ok()
    }

    /// The MQTT topic of the input, which is empty if it is unknown, and the further ones.
    fn inputs(&self) -> impl Iterator<Item = &[u8]> {
        let decoded = postcard::take_from_bytes::<Pending<'_>>(&self.pending);
        let topics = decoded.map_or(&[][..], |(_, rest)| rest);
        topics.split(|byte| *byte == 0)
    }

    fn input_topic(&self) -> Option<&[u8]> {
        self.inputs().next().filter(|topic| !topic.is_empty())
    }
}
