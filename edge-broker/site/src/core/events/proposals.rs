//! Turns queued appends into proposals, and proposals into frames. A follower sends its proposals
//! to the leader instead.

use crate::core::append::Backlog;
use crate::core::leader::Proposed;
use crate::core::{Leader, SiteCore};
use crate::model::Now;

/// A frame of this size takes longer to build than one more iteration of the shell's event loop.
const LARGE_FRAME_BYTES: usize = 8 << 10;

impl<T> SiteCore<T> {
    /// Does all the work that an input has made possible: applies entries, builds frames, sends
    /// messages and starts writes.
    pub(in crate::core) fn advance(&mut self, now: Now) {
        loop {
            self.pump(now);
            let before = self.proposer.in_flight().0;
            self.form_frames(now);
            if self.proposer.in_flight().0 == before {
                break;
            }
        }
        self.refuse_unwritable_plans(now);
        let (leads, replica, out) = (self.leads(), &self.replica, &mut self.out);
        let (appender, consensus, disk) = (&mut self.appender, &mut self.consensus, &mut self.disk);
        if !leads {
            self.rpc.submit(now, replica, consensus, appender, out);
        }
        appender.spool(now, replica, disk, consensus, out);
        disk.start_persist(now, replica, out);
        consensus.begin_import(replica, disk, out);
        consensus.queue_fetches(out);
        disk.save_checkpoint(false, replica, out);
        out.flush_touched();
    }

    /// When the next frame or proposal is due, or `None` if nothing is waiting or nothing can be
    /// proposed now.
    pub(in crate::core) fn next_frame_at_ms(&mut self, now: Now) -> Option<u64> {
        let leader = self.leader.as_ref();
        let mut backlog = leader.map_or_else(Backlog::default, Leader::backlog);
        let has_capacity = match backlog.leads {
            true => self.proposer.has_capacity(&self.replica, &self.consensus),
            // A sole voter becomes leader within milliseconds, so early appends just wait for that.
            false => !self.is_alone() && self.appender.uncommitted().may_send(),
        };
        if self.replica.halted.is_some() || !has_capacity {
            return None;
        }
        backlog.is_busy = match backlog.leads {
            // The leader is also busy until the last frame is replicated, because each frame costs
            // the followers a sync.
            true => self.disk.is_writing() || self.indexes().0 > self.replica.state.applied_index,
            false => !self.appender.uncommitted().is_empty(),
        };
        self.appender
            .commit_at_ms(now, &backlog, &self.replica, &mut self.disk)
    }

    /// Builds frames for as long as one is due. A follower builds proposals for the leader instead.
    ///
    /// A large frame is deferred to the next tick if a commit's acknowledgements have yet to be
    /// sent, so that the doors and their clients can work while it is compressed. The frame after a
    /// full one is deferred too, so that the full one goes to the disk first.
    fn form_frames(&mut self, now: Now) {
        if self.out.has_own_commit() && self.appender.queue_bytes() >= LARGE_FRAME_BYTES {
            return;
        }
        while !self.out.has_full_frame()
            && self
                .next_frame_at_ms(now)
                .is_some_and(|at| at <= now.mono_ms)
        {
            if !self.leads() {
                self.appender.cut_proposals(now, &self.replica, &self.disk);
            } else if !self.propose_waiting(now) {
                return;
            }
        }
    }

    /// Builds a frame for each waiting proposal, so that they share one sync. Returns false if
    /// nothing was proposed.
    fn propose_waiting(&mut self, now: Now) -> bool {
        let Some(leader) = &mut self.leader else {
            return false;
        };
        let (replica, appender, out) = (&self.replica, &mut self.appender, &mut self.out);
        let (consensus, proposer) = (&mut self.consensus, &mut self.proposer);
        let Some(mut proposed) = leader.propose_backlog(now, replica, consensus, proposer, out)
        else {
            return false;
        };
        let has_entries = leader.has_controls() || leader.has_plans() || appender.has_notes();
        let has_more = has_entries || appender.has_queued();
        if has_more && !appender.uncommitted().has_next() {
            let bytes_max = appender.compress_bytes_max(now, replica, &mut self.disk);
            if appender.cut_proposals_within(now, bytes_max, replica, &self.disk) {
                out.note_full_frame();
            }
        }
        // At least one local proposal always goes, so that another gateway's spool cannot starve
        // this gateway.
        while self.propose_own(now) {
            proposed = true;
            if !self.proposer.has_capacity(&self.replica, &self.consensus) {
                break;
            }
        }
        proposed
    }

    /// Proposes this gateway's next proposal, which is new or was lost by an earlier leader.
    /// Returns whether it made progress.
    fn propose_own(&mut self, now: Now) -> bool {
        let Some(leader) = &mut self.leader else {
            return false;
        };
        let (replica, appender, out) = (&self.replica, &mut self.appender, &mut self.out);
        let (consensus, proposer) = (&mut self.consensus, &mut self.proposer);
        if appender.is_next_unbound() {
            // The next proposal is waiting for a topic, so propose the control entries that create
            // it on their own.
            let empty = replica.empty_proposal(0, now.mono_ms);
            let outcome = leader.propose(now, &empty, replica, consensus, proposer, out);
            return outcome == Proposed::Frame;
        }
        let Some((_, next)) = appender.next_proposal(now, replica, out) else {
            return false;
        };
        let uncommitted = appender.uncommitted_mut();
        match leader.propose(now, &next, replica, consensus, proposer, out) {
            Proposed::Frame => {}
            Proposed::Nothing(left_out) => {
                uncommitted.note_no_frame(next.number, proposer.last_in_flight(), left_out);
            }
            Proposed::Refused => return false,
        }
        uncommitted.note_sent(next.number);
        appender.complete_without_frame(now, replica, consensus, out);
        true
    }
}
