//! Repairs a disk that has lost records, using the other gateways.
//!
//! The damaged gateway makes a fresh copy of the log. If several are damaged, they take turns, with
//! the leader last. Only records that are also missing from the copy are counted in the ledger.

use super::Consensus;
use super::heartbeat::AWAY_MS;
use crate::core::{Disk, Lack, Outbox, Output, Replica};
use crate::model::holes::Span;
use crate::model::{Control, Now};

/// How long a leader waits for a gateway that has its lost records. They then count as lost,
/// because they block the forwarding of newer records to central. The timer resets at each restart.
const TIMEOUT_MS: u64 = 3_600_000;

/// How long a gateway must have been dispensable before it leaves to make a copy. By then it has
/// noticed any gateway that left before it.
const SPARED_MS: u64 = 2 * AWAY_MS;

/// Records that this disk lost, and that other gateways may have.
pub(super) struct Damage {
    since_ms: u64,
    /// The lost records that are not in the ledger.
    uncounted: Vec<Span>,
    /// When the site last needed this gateway, counting only time in which this process was
    /// running.
    needed_ms: u64,
    /// Whether a copy has been requested from the shell.
    has_asked: bool,
}

impl Consensus {
    /// Registers lost records for repair by a copy. Returns false if no other gateway can have
    /// them.
    pub fn expect_repair(
        &mut self,
        now: Now,
        lost: &[Span],
        replica: &Replica,
        disk: &Disk,
    ) -> bool {
        let (voters, learners) = self.newest_members(replica);
        if voters.iter().chain(&learners).all(|id| *id == self.id) || disk.is_fresh_copy() {
            return false;
        }
        let damage = self.damage.get_or_insert(Damage {
            since_ms: now.mono_ms,
            uncounted: Vec::new(),
            needed_ms: self.elections.uptime_ms,
            has_asked: false,
        });
        damage.uncounted.retain(|span| !lost.contains(span));
        damage.uncounted.extend(lost);
        true
    }

    /// Whether the state has caught up with the leader, and so includes every deliberate deletion
    /// from before this start.
    pub fn is_up_to_date(&self, leads: bool, replica: &Replica) -> bool {
        let leader = self.leader();
        let leader = leader.filter(|(_, term)| *term == replica.state.applied_term);
        let heard = leader.and_then(|(id, _)| self.heard(id));
        leads || heard.is_some_and(|it| it.hello.applied_index <= replica.state.applied_index)
    }

    /// Requests a copy to repair the disk, once the site can continue without this gateway. Returns
    /// a control entry for the log if the records are given up as lost.
    pub fn ask_for_copy<T>(
        &mut self,
        now: Now,
        leads: bool,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) -> Option<Control> {
        let is_running = replica.halted.is_none();
        let mut damage = self.damage.take_if(|_| is_running)?;
        if !self.can_be_spared(replica) {
            damage.needed_ms = self.elections.uptime_ms;
        }
        let wants_copy = self.elections.uptime_ms >= damage.needed_ms + SPARED_MS
            && self.is_up_to_date(leads, replica);
        if std::mem::replace(&mut damage.has_asked, wants_copy) != wants_copy {
            let own_index = replica.state.applied_index.min(disk.durable_index());
            let lack = wants_copy.then_some(Lack::Records { own_index });
            out.push(Output::Lacks(lack.unwrap_or_default()));
        }
        let lost = leads.then(|| self.hand_over_or_give_up(now, &mut damage, replica));
        self.damage = (!leads || self.has_peers()).then_some(damage);
        lost.flatten()
    }

    /// Transfers the leadership to a gateway with an intact disk. If none appears in time, returns
    /// the entry that declares the records lost.
    fn hand_over_or_give_up(
        &mut self,
        now: Now,
        damage: &mut Damage,
        replica: &Replica,
    ) -> Option<Control> {
        let intact = self.live_voters(replica).filter(|(_, is_whole)| *is_whole);
        let intact: Vec<u64> = intact.map(|(id, _)| id).collect();
        self.hand_over_to(replica.state.applied_index, |id| intact.contains(&id));
        let gives_up = !self.has_peers() || now.mono_ms >= damage.since_ms + TIMEOUT_MS;
        let is_lost = gives_up && intact.is_empty() && !damage.uncounted.is_empty();
        let lost = is_lost.then(|| std::mem::take(&mut damage.uncounted))?;
        Some(Control::Lost { lost })
    }

    /// Whether the site can continue without this follower. Damaged gateways with a lower id leave
    /// first.
    fn can_be_spared(&self, replica: &Replica) -> bool {
        let (own_id, (voters, learners)) = (self.id, self.newest_members(replica));
        let Some((leader, _)) = self.remote_leader() else {
            return false;
        };
        let stays = |&(id, is_whole): &(u64, bool)| is_whole || id == leader || id > own_id;
        match voters.len() {
            _ if !voters.contains(&own_id) => true,
            // Wait for the learner, which identifies the other gateways by their current store ids.
            _ if !learners.is_empty() => false,
            2 => self.may_go_on(leader, replica),
            count => 2 * self.live_voters(replica).filter(stays).count() > count,
        }
    }

    /// Returns the other voters that are running, each with whether its disk is intact.
    fn live_voters(&self, replica: &Replica) -> impl Iterator<Item = (u64, bool)> {
        self.newest_members(replica).0.into_iter().filter_map(|id| {
            let hello = &self.heard(id)?.hello;
            (self.silent_ms(id) < AWAY_MS && !hello.is_stuck).then_some((id, hello.is_whole))
        })
    }
}
