//! The part of the engine that keeps the Sparkplug births, and decodes messages with them.
//!
//! A birth is stored ahead of its own outputs and of the cursor. That is safe, because reading a
//! birth twice gives the same table.

use routes::View;
use serde_json::Value as Json;
use siphasher::sip128::SipHasher13;

use super::{Counts, Engine, Step};
use crate::sparkplug::{Address, Changes, Kind, Payload};

impl Engine {
    /// Loads the last version of each stored birth, with the time at which it was stored.
    pub fn restore_births(&mut self, births: impl IntoIterator<Item = (Vec<u8>, i64)>) {
        self.births.restore(births);
    }

    pub fn forget_births(&mut self) {
        let changes = self.births.forget_all();
        self.store_births(changes);
    }

    /// Takes in a birth. The times are those of its arrival, and the present.
    pub fn handle_birth(&mut self, address: &Address<'_>, payload: &[u8], times_ms: (i64, i64)) {
        // After a crash, open windows read their input again. That must not meet this birth early.
        self.save_windows();
        let payload = Payload::decode(payload);
        let changes = self
            .births
            .handle_birth(address, payload.as_ref(), times_ms);
        self.store_births(changes);
    }

    /// Notes a birth, and returns whether the message has any readings.
    pub(super) fn note_sparkplug(&mut self, view: &View<'_>, now_ms: i64) -> bool {
        let Some(address) = view.topic().and_then(Address::parse) else {
            return false;
        };
        if address.kind == Kind::Birth && !self.precedes_birth(&address, view) {
            let payload = view.record.value.unwrap_or_default();
            self.handle_birth(&address, payload, (self.arrival_ms(view), now_ms));
        }
        address.kind != Kind::Command
    }

    /// Decodes a message, and counts the metrics that it leaves out.
    pub(super) fn decode(
        &mut self,
        view: &View<'_>,
        now_ms: i64,
        counts: &mut Counts,
    ) -> Option<Json> {
        let address = Address::parse(view.topic()?)?;
        let payload = Payload::decode(view.record.value.filter(|it| !it.is_empty())?)?;
        let changes = self.births.refresh(&address, now_ms);
        self.store_births(changes);
        let birth = self.births.get(&address);
        let birth = birth.filter(|_| !self.precedes_birth(&address, view));
        let keeps_state = |retain: bool| retain || self.deadband.is_some();
        let keeps_state = (self.outlet.as_ref()).is_some_and(|it| keeps_state(it.settings.retain));
        let (json, left_out) = payload.to_json(birth, !keeps_state);
        counts.metrics_unknown = left_out.unknown;
        counts.metrics_skipped = left_out.complex;
        counts.metrics_historical = left_out.historical;
        Some(json)
    }

    /// Whether the message comes from a spool or an import, and is older than the present birth.
    fn precedes_birth(&self, address: &Address<'_>, view: &View<'_>) -> bool {
        let is_late = self.newest.spool_clock_behind_ms.is_some() || view.is_backdated();
        is_late && self.births.has_newer(address, self.arrival_ms(view))
    }

    fn arrival_ms(&self, view: &View<'_>) -> i64 {
        let behind_ms = self.newest.spool_clock_behind_ms.unwrap_or(0);
        view.record.timestamp_ms.saturating_add(behind_ms)
    }

    fn store_births(&mut self, changes: Changes) {
        for (name, birth) in changes {
            let mut step = Step::default();
            step.remember_birth(SipHasher13::new().hash(name.as_bytes()).as_bytes(), birth);
            self.steps.push(step);
        }
    }
}
