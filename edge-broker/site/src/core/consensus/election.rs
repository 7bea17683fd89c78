//! Adapts Raft's elections to slow disks and busy machines.
//!
//! Four rules are added to Raft. Without them, a site whose SD cards take two seconds per sync
//! never keeps a leader for long:
//!
//! 1. Responses that promise nothing about the disk do not wait for it, so a slow gateway is still
//!    seen to be alive.
//! 2. The election timeout doubles after repeated failed campaigns.
//! 3. A gateway whose disk stalls, fails or is full transfers its leadership, and does not
//!    campaign.
//! 4. Time during which this process was not running does not count, because it could not have
//!    received any message.

use raft::{RawNode, StateRole};

use super::Consensus;
use crate::core::window::Window;
use crate::core::{Disk, Replica};
use crate::model::Now;

/// An election starts after a random time without a leader, between this many ticks and twice as
/// many.
pub(super) const ELECTION_TICKS: usize = 10;

/// The length of a Raft tick. The election timeout is 10 to 20 ticks.
const TICK_MS: u64 = 100;

/// If more ticks than this were missed, they count as a single tick.
const MISSED_TICKS_MAX: u64 = 3;

/// How long a new leader keeps its leadership even if its writes stall.
const TENURE_MS: u64 = 30_000;

/// The maximum number of times that the election timeout doubles, which makes it 32 times as long.
const DOUBLINGS_MAX: u32 = 5;

/// The state of Raft's clock and of this gateway's campaigns.
#[derive(Default)]
pub(super) struct Elections {
    pub(super) ticked_at_ms: u64,
    /// The time since start-up, excluding pauses in which the process was not running.
    pub(super) uptime_ms: u64,
    /// A fixed election timeout in ticks, set by tests.
    pub(super) pinned: Option<usize>,
    /// The number of consecutive failed campaigns.
    failed_campaigns: u32,
    /// The term of the last failed campaign.
    failed_campaign_term: u64,
    leads_since_ms: u64,
}

impl Elections {
    /// When the next tick is due.
    pub(super) fn tick_at_ms(&self) -> u64 {
        self.ticked_at_ms + TICK_MS
    }

    /// Whether this tick is passed to Raft. Ticks are skipped to lengthen the timeout after failed
    /// campaigns.
    fn should_tick(&self) -> bool {
        // The first two failures do not count, because they may just be split votes.
        let doublings = self.failed_campaigns.saturating_sub(2).min(DOUBLINGS_MAX);
        (self.ticked_at_ms / TICK_MS).is_multiple_of(1 << doublings)
    }

    /// Updates the count of failed campaigns from Raft's current role.
    fn note(&mut self, raw: &RawNode<Window>) {
        let raft = &raw.raft;
        match raft.state {
            StateRole::Leader => self.failed_campaigns = 0,
            StateRole::Follower if raft.leader_id != 0 => self.failed_campaigns = 0,
            StateRole::Follower => {}
            _ if self.failed_campaign_term != raft.term => {
                self.failed_campaigns += 1;
                self.failed_campaign_term = raft.term;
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

    /// Advances Raft's clock by the ticks that are due.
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
            self.elections.uptime_ms += TICK_MS;
            self.tick_once(now, replica, disk);
        }
    }

    fn tick_once(&mut self, now: Now, replica: &Replica, disk: &Disk) {
        self.pin_timeout();
        let (stalls, fails) = (disk.stalls(now), disk.fails(now));
        let is_leaving = replica.stopping && !self.is_alone(replica);
        let Some(raw) = &mut self.raw else { return };
        if raw.raft.state == StateRole::Leader {
            raw.tick();
            let tenure_is_over = now.mono_ms >= self.elections.leads_since_ms + TENURE_MS;
            if fails || stalls && tenure_is_over {
                // Hand over only to a faster disk: one that has synced an entry that this disk has
                // not.
                self.hand_over(disk.durable_index() + 1);
            }
            return;
        }
        self.elections.leads_since_ms = now.mono_ms;
        let is_unfit = stalls || fails || is_leaving || self.catch_up.is_frozen();
        let may_campaign = !is_unfit || !is_about_to_campaign(raw);
        if may_campaign && self.elections.should_tick() {
            raw.tick();
        }
        self.elections.note(raw);
        self.pin_timeout();
    }

    /// Transfers the leadership to another voter that has synced the log up to `index`.
    pub fn hand_over(&mut self, index: u64) {
        self.hand_over_to(index, |_| true);
    }

    /// Like `hand_over`, but only to a voter that `is_fit` accepts.
    pub(super) fn hand_over_to(&mut self, index: u64, is_fit: impl Fn(u64) -> bool) {
        let own_id = self.id;
        let Some(raw) = &mut self.raw else { return };
        if raw.raft.lead_transferee.is_some() {
            return;
        }
        let progress = raw.raft.prs();
        let voters = progress.conf().voters();
        let others = progress
            .iter()
            .filter(|(id, _)| **id != own_id && voters.contains(**id) && is_fit(**id))
            .filter(|(_, other)| other.matched >= index);
        if let Some((&best, _)) = others.max_by_key(|(_, other)| other.matched) {
            raw.transfer_leader(best);
        }
    }

    /// Applies the pinned election timeout again, because Raft redraws it when its state changes.
    pub(super) fn pin_timeout(&mut self) {
        if let (Some(raw), Some(ticks)) = (&mut self.raw, self.elections.pinned) {
            raw.raft.set_randomized_election_timeout(ticks);
        }
    }
}

/// Sets the longest election timeout, and returns whether the next tick would start a campaign. By
/// then the old leader's lease has expired, so this gateway can vote for another.
fn is_about_to_campaign(raw: &mut RawNode<Window>) -> bool {
    let last = 2 * ELECTION_TICKS - 1;
    raw.raft.set_randomized_election_timeout(last);
    raw.raft.election_elapsed + 1 >= last
}
