//! Handles time-driven events: the expiry of records, and sweeps of the store.

use edge_log::Sweep;

use crate::core::SiteCore;
use crate::core::retention::Expired;
use crate::model::{Control, Now};

impl<T> SiteCore<T> {
    /// Partitions whose expired records are to be looked up in the store. Answered by
    /// [`handle_expired`](Self::handle_expired).
    pub fn poll_expired(&mut self, now: Now) -> Option<Vec<Expired>> {
        self.leads()
            .then(|| self.disk.poll_expired(now, &self.replica))?
    }

    /// Handles the partitions from `poll_expired`, with the offsets that the store has found.
    pub fn handle_expired(&mut self, now: Now, found: &[Expired]) {
        let planned = self.disk.handle_expired(now, found, &self.replica);
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.is_ready()) {
            let notes = leader.propose_moves(&planned, &self.replica);
            self.appender.add_notes(now, notes);
        }
    }

    /// The next step for [`edge_log::Store::sweep`].
    pub fn poll_sweep(&mut self) -> Option<Sweep> {
        self.disk.poll_sweep()
    }

    /// Sweeps the store when that is due, and writes the frames that a quiet log needs.
    pub(super) fn tick_sweep(&mut self, now: Now) {
        if !self.may_sweep() {
            return;
        }
        let (leads, replica, disk) = (self.leads(), &self.replica, &mut self.disk);
        let idle_ms = replica.idle_ms(now);
        let index = self.consensus.min_member_index(replica);
        disk.continue_sweep(now, index, replica, &mut self.out);
        let closes = disk.begin_sweep(now, idle_ms, index, replica);
        if closes || leads && disk.is_idle_too_long(now, replica) {
            self.want_frame(now);
        }
    }

    /// Releases the memory used by a burst of writes with a total size of `bytes`.
    pub(crate) fn handle_burst_end(&mut self, now: Now, bytes: u64) {
        self.proposer.release_buffers();
        self.consensus.release_window(&self.replica, &self.disk);
        if self.may_sweep() && self.disk.close_after_burst(bytes, &self.replica) {
            self.want_frame(now);
        }
    }

    fn may_sweep(&self) -> bool {
        self.consensus.leader().is_some() && self.replica.halted.is_none() && !self.replica.stopping
    }

    fn want_frame(&mut self, now: Now) {
        if !self.appender.has_notes() {
            // Force a frame with a no-op entry that every version can read.
            let (starts, loss) = (Vec::new(), None);
            let nothing = Control::StartsMoved { starts, loss };
            self.appender.add_notes(now, [nothing]);
        }
    }
}
