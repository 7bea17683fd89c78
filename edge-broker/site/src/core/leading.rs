//! Leadership: when this gateway takes appends, and when it no longer does.

use raft::StateRole;

use super::fences::Fences;
use super::handed::Handed;
use super::{Lack, Output, SiteCore};
use crate::model::{ApplyError, Control, Level, Now, Refused, UnknownControl};

impl<T> SiteCore<T> {
    /// Rule 1: appends are taken only once an entry of the leader's own term is applied.
    pub(super) fn lead_if_ready(&mut self) {
        let Some(raw) = &self.raw else { return };
        let leader = raw.raft.state == StateRole::Leader;
        if self.leads || !leader || self.state.applied_term != raw.raft.term {
            return;
        }
        let is_known = self.is_known();
        // Another gateway of the site may not read what is new.
        let is_behind = !self.has_peers() && self.state.level < self.config.site.level;
        if self.is_alone() && (!is_known || is_behind) {
            // The jump and the level come before any append; applying them leads back here.
            if !std::mem::replace(&mut self.announced, true) {
                let news = self.news();
                self.announce(&news);
            }
            return;
        }
        self.leads = true;
        self.resumes = !self.is_alone();
        self.ends.clear();
        self.intake.turn_to(Some((self.store_id, self.term())));
    }

    /// Entries that a gateway alone writes before it takes appends.
    fn news(&mut self) -> Vec<Control> {
        let level = match self.has_peers() {
            true => self.state.level,
            false => self.config.site.level,
        };
        let mut news = vec![Control::Level { level }];
        if !self.is_known() {
            news.push(Control::Incarnation {
                store_id: self.store_id,
                lost: std::mem::take(&mut self.lost),
            });
        }
        news
    }

    /// Whether the site knows this store. One that lost something has a new id.
    fn is_known(&self) -> bool {
        self.state.incarnation == self.store_id || self.state.voters.contains(&self.store_id)
    }

    /// All gateways of the site read entries up to this level: the leader says so in the log.
    pub fn handle_level(&mut self, now: Now, level: Level) {
        let level = level.min(self.config.site.level);
        if self.leads && level > self.state.level {
            self.announce(&[Control::Level { level }]);
            self.advance(now);
        }
    }

    /// Stops if the site writes entries that this program does not read.
    pub(super) fn check_level(&mut self, now: Now) {
        let Level(level) = self.state.level;
        if self.state.level > self.config.site.level && self.halted.is_none() {
            self.halt(ApplyError::Control(UnknownControl { level }), now);
        }
    }

    /// Proposes a frame of these entries alone. False if raft did not take it.
    pub(super) fn announce(&mut self, entries: &[Control]) -> bool {
        let now = Now {
            mono_ms: self.site_clock.mono_ms,
            wall_ms: self.site_clock.site_ms,
        };
        let parcel = self.empty_parcel(0, now.mono_ms);
        let data = self.encode(now, &parcel, entries.iter(), &[]);
        self.propose_to_raft(data).is_some()
    }

    /// Apply stops here: nothing is skipped, nothing more is taken, what is there can be read.
    pub(super) fn halt(&mut self, error: ApplyError, now: Now) {
        self.raise(now, "storage.readonly", error.to_string(), error.fix());
        if error.costs_place() {
            self.out.push_back(Output::Lacks(Lack::Place));
        }
        self.halted = Some(error);
        self.leads = false;
        self.stop_coordinating();
        self.refuse_pending(now, &Refused::ReadOnly);
        for own in self.intake.drain() {
            self.give_up(own, &Refused::Unknown);
        }
        for frame in std::mem::take(&mut self.inflight).into_values() {
            for (asker, _) in frame.topics {
                self.answer(asker, Err(Refused::ReadOnly.into()));
            }
        }
        self.inflight_bytes = 0;
    }

    pub(super) fn change_role(&mut self, role: StateRole) {
        if role == StateRole::Leader {
            return;
        }
        self.leads = false;
        self.stop_coordinating();
        self.ends.clear();
        self.proposed.clear();
        self.fences = Fences::default();
        self.handed = Handed::default();
        self.intake.turn_to(None);
        let controls = std::mem::take(&mut self.controls);
        let waiters = controls.into_iter().flat_map(|control| control.waiters);
        waiters.for_each(|asker| self.ask_again(asker));
        self.creating.clear();
        self.deleting.clear();
        self.altered.clear();
        self.disk.moves_proposed = false;
    }
}
