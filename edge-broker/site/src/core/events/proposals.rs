//! Moves appends on: from the queue into proposals, and from there into frames or to the leader.

use crate::core::append::Backlog;
use crate::core::leader::Proposed;
use crate::core::{Leader, SiteCore};
use crate::model::Now;

/// A frame of this size takes longer to build than one more pass of the shell.
const LARGE_FRAME_BYTES: usize = 8 << 10;

impl<T> SiteCore<T> {
    /// Does everything that follows from what changed: frames, messages, writes, applies.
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
        consensus.want_fetches(out);
        disk.save_checkpoint(false, replica, out);
        out.flush_touched();
    }

    /// When the next frame or proposal is due; none if nothing waits or nothing can go now.
    pub(in crate::core) fn next_frame_at_ms(&mut self, now: Now) -> Option<u64> {
        let leader = self.leader.as_ref();
        let mut backlog = leader.map_or_else(Backlog::default, Leader::backlog);
        let has_room = match backlog.leads {
            true => self.proposer.has_room(&self.replica, &self.consensus),
            // A gateway alone leads within milliseconds: what comes before waits for that.
            false => !self.is_alone() && self.appender.uncommitted().may_send(),
        };
        if self.replica.halted.is_some() || !has_room {
            return None;
        }
        backlog.is_busy = match backlog.leads {
            // Also until other gateways have it: each frame costs them a sync.
            true => self.disk.is_writing() || self.indexes().0 > self.replica.state.applied_index,
            false => !self.appender.uncommitted().is_empty(),
        };
        self.appender
            .commit_at_ms(now, &backlog, &self.replica, &mut self.disk)
    }

    /// Forms frames as long as one is due, or proposals for the gateway that does.
    ///
    /// The answers to a commit leave before a large frame is built, so that the doors and their
    /// clients work while it is compressed. That frame stays due, and comes with the next tick.
    /// So does the one behind a full frame, which goes to the disk first.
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
                self.appender.cut_proposal(now, &self.replica, &self.disk);
            } else if !self.propose_waiting(now) {
                return;
            }
        }
    }

    /// A frame for each proposal that waits: they share one sync. False if there is none now.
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
            if appender.cut_proposal_within(now, bytes_max, replica, &self.disk) {
                out.note_full_frame();
            }
        }
        // The first one goes in any case: the spool of another gateway must not keep it out.
        while self.propose_own(now) {
            proposed = true;
            if !self.proposer.has_room(&self.replica, &self.consensus) {
                break;
            }
        }
        proposed
    }

    /// The next proposal of this gateway: a new one, or one that an earlier leader lost.
    fn propose_own(&mut self, now: Now) -> bool {
        let Some(leader) = &mut self.leader else {
            return false;
        };
        let (replica, appender, out) = (&self.replica, &mut self.appender, &mut self.out);
        let (consensus, proposer) = (&mut self.consensus, &mut self.proposer);
        if appender.is_next_unbound() {
            // Control entries go without the proposal that waits for the topic which they create.
            let empty = replica.empty_proposal(0, now.mono_ms);
            let outcome = leader.propose(now, &empty, replica, consensus, proposer, out);
            return outcome == Proposed::Frame;
        }
        let Some((_, next)) = appender.next_proposal(out) else {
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
