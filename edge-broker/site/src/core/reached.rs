//! Old images: how far each gateway surely was, so that none takes part with an older disk.
//!
//! ```text
//! hello of B ─▶ A: opened 7 times, the log up to 900    A keeps it, and the leader writes it down
//! B's card is replaced by an image of last month
//! hello of A ─▶ B: you were at 7 and 900                B is at 5 and 400: it stops at once
//! ```
//! A gateway hears nothing of raft from another one before its first hello. So an old image votes
//! for nobody, and cannot lead, before it knows that it is one. What nobody else saw is not known:
//! an image of the same hour beside gateways that were all away.

use super::SiteCore;
use crate::model::{ApplyError, Control, Level, Now, Reached};

/// The log gets to know so often how far all gateways are.
const NOTE_MS: u64 = 3_600_000;

impl<T> SiteCore<T> {
    /// How far this gateway is; none if its disk cannot keep that.
    pub(super) fn reached(&self) -> Option<Reached> {
        let reached = Reached {
            boot_count: self.boot_count,
            boot_number: self.config.seed as u64,
            index: self.state.applied_index,
        };
        (!self.disk.read_only).then_some(reached)
    }

    /// How far another gateway surely was, by its own words or by the log.
    pub(super) fn known_of(&self, id: u64) -> Option<Reached> {
        let heard = self.hellos.reached.get(&id);
        let written = self.state.members.reached.get(&id);
        heard.into_iter().chain(written).copied().max()
    }

    /// Takes the word of another gateway, unless it is behind what is known.
    pub(super) fn note_reached(&mut self, id: u64, reached: Reached) {
        if self.known_of(id).is_none_or(|known| !reached.misses(known)) {
            self.hellos.reached.insert(id, reached);
        }
    }

    /// The leader writes down how far all are: after each start of a gateway, and now and then.
    pub(super) fn write_reached(&mut self, now: Now) {
        if self.state.level < Level::FIFTH {
            return;
        }
        let is_due = now.mono_ms >= self.hellos.written_ms + NOTE_MS;
        if is_due {
            self.hellos.written_ms = now.mono_ms;
        }
        let members = &self.state.members;
        let is_new = |(id, reached): &(u64, Reached)| {
            let is_later = |written: &Reached| {
                let has_started = written.boot_count != reached.boot_count;
                has_started || is_due && written.index < reached.index
            };
            members.list.contains_key(id) && members.reached.get(id).is_none_or(is_later)
        };
        let own = self.reached().map(|reached| (self.store_id, reached));
        let others = self.hellos.reached.iter();
        let all = others.map(|(id, reached)| (*id, *reached)).chain(own);
        let new: Vec<_> = all.filter(|one| self.leads && is_new(one)).collect();
        for (id, reached) in new {
            self.handle_note(now, Control::Reached { id, reached });
        }
    }

    /// Another gateway says how far this one was. If it is not there, somebody put an older image
    /// of its disk back.
    pub(super) fn compare_with(&mut self, now: Now, known: Reached) {
        let Some(raw) = &self.raw else { return };
        let last_index = raw.raft.raft_log.last_index();
        let here = self.reached().map(|reached| Reached {
            index: last_index,
            ..reached
        });
        if self.halted.is_none() && here.is_some_and(|here| here.misses(known)) {
            self.halt(ApplyError::WentBack { last_index }, now);
        }
    }
}
