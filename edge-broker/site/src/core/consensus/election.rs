//! Elections on slow disks and busy machines.
//!
//! Four rules that raft does not have. Without them a site whose cards take two seconds for each
//! sync never has a leader for long:
//!
//! 1. A gateway that is alive says so: answers that promise nothing about the disk do not wait.
//! 2. The timeout doubles: after campaigns that came to nothing, so does the time until the next
//!    one.
//! 3. A gateway whose disk stalls, fails or is full gives the lead away, and does not ask for it.
//! 4. Time that this process did not live does not count: nobody could have been heard.

use raft::{RawNode, StateRole};

use super::Consensus;
use crate::core::window::Window;
use crate::core::{Disk, Replica};
use crate::model::Now;

/// Elections start after this many ticks without a leader, at random up to twice as many.
pub(super) const ELECTION_TICKS: usize = 10;

/// One raft tick; elections take 10 to 20 of them.
const TICK_MS: u64 = 100;

/// More missed ticks than these are one.
const MISSED_TICKS_MAX: u64 = 3;

/// A new leader keeps the lead for so long, though its writes take long.
const TENURE_MS: u64 = 30_000;

/// The timeout doubles so often at most: 32 times as long.
const DOUBLINGS_MAX: u32 = 5;

/// The core's part in elections.
#[derive(Default)]
pub(super) struct Elections {
    pub(super) ticked_at_ms: u64,
    /// Time that counted, since the start.
    pub(super) lived_ms: u64,
    /// The election timeout, if a test draws it.
    pub(super) pinned: Option<usize>,
    /// Campaigns in a row that came to nothing, and the term of the last.
    in_vain: u32,
    in_vain_term: u64,
    leads_since_ms: u64,
}

impl Elections {
    /// When the next tick is due.
    pub(super) fn tick_at_ms(&self) -> u64 {
        self.ticked_at_ms + TICK_MS
    }

    /// Whether this tick counts for a gateway that asked for the lead in vain.
    fn counts(&self) -> bool {
        // The first two campaigns may have met each other.
        let doublings = self.in_vain.saturating_sub(2).min(DOUBLINGS_MAX);
        (self.ticked_at_ms / TICK_MS).is_multiple_of(1 << doublings)
    }

    fn note(&mut self, raw: &RawNode<Window>) {
        let raft = &raw.raft;
        match raft.state {
            StateRole::Leader => self.in_vain = 0,
            StateRole::Follower if raft.leader_id != 0 => self.in_vain = 0,
            StateRole::Follower => {}
            _ if self.in_vain_term != raft.term => {
                self.in_vain += 1;
                self.in_vain_term = raft.term;
            }
            _ => {}
        }
    }
}

impl Consensus {
    /// When the next tick is due. A gateway without peers needs none.
    pub fn tick_deadline_ms(&self) -> Option<u64> {
        self.has_peers().then(|| self.elections.tick_at_ms())
    }

    /// Pins the election timeout in ticks, which the raft crate would draw at random.
    pub fn pin_election_ticks(&mut self, ticks: Option<usize>) {
        self.elections.pinned = ticks;
    }

    /// Lets raft's time go on.
    pub fn tick_raft(&mut self, now: Now, replica: &Replica, disk: &Disk) {
        if replica.halted.is_some() || !self.has_peers() {
            self.elections.ticked_at_ms = now.mono_ms;
            return;
        }
        if now.mono_ms > self.elections.ticked_at_ms + MISSED_TICKS_MAX * TICK_MS {
            self.elections.ticked_at_ms = now.mono_ms - TICK_MS;
        }
        while now.mono_ms >= self.elections.tick_at_ms() {
            self.elections.ticked_at_ms += TICK_MS;
            self.elections.lived_ms += TICK_MS;
            self.tick_once(now, replica, disk);
        }
    }

    fn tick_once(&mut self, now: Now, replica: &Replica, disk: &Disk) {
        self.pin();
        let (stalls, fails) = (disk.stalls(now), disk.fails(now));
        let leaves = replica.stopping && !self.is_alone(replica);
        let Some(raw) = &mut self.raw else { return };
        if raw.raft.state == StateRole::Leader {
            raw.tick();
            let tenure = now.mono_ms >= self.elections.leads_since_ms + TENURE_MS;
            if fails || stalls && tenure {
                // A disk that is no better is of no use: it must have what this one has not.
                self.hand_over(disk.durable_index() + 1);
            }
            return;
        }
        self.elections.leads_since_ms = now.mono_ms;
        let waits = stalls || fails || leaves || self.catch_up.stands_still();
        let may_campaign = !waits || !is_about_to_campaign(raw);
        if may_campaign && self.elections.counts() {
            raw.tick();
        }
        self.elections.note(raw);
        self.pin();
    }

    /// Gives the lead to another voter that has the log up to this index on its disk.
    pub fn hand_over(&mut self, index: u64) {
        self.hand_over_to(index, |_| true);
    }

    /// Like `hand_over`, but only to a voter that `is_fit` accepts.
    pub(super) fn hand_over_to(&mut self, index: u64, is_fit: impl Fn(u64) -> bool) {
        let own = self.id;
        let Some(raw) = &mut self.raw else { return };
        if raw.raft.lead_transferee.is_some() {
            return;
        }
        let progress = raw.raft.prs();
        let voters = progress.conf().voters();
        let others = progress
            .iter()
            .filter(|(id, _)| **id != own && voters.contains(**id) && is_fit(**id))
            .filter(|(_, other)| other.matched >= index);
        if let Some((&best, _)) = others.max_by_key(|(_, other)| other.matched) {
            raw.transfer_leader(best);
        }
    }

    pub(super) fn pin(&mut self) {
        if let (Some(raw), Some(ticks)) = (&mut self.raw, self.elections.pinned) {
            raw.raft.set_randomized_election_timeout(ticks);
        }
    }
}

/// The next tick would make it a candidate. By then it has forgotten its leader, so that it can
/// vote for another.
fn is_about_to_campaign(raw: &mut RawNode<Window>) -> bool {
    let last = 2 * ELECTION_TICKS - 1;
    raw.raft.set_randomized_election_timeout(last);
    raw.raft.election_elapsed + 1 >= last
}
