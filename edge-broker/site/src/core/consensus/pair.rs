//! Decides which gateway of a two-gateway site continues when they cannot reach each other.
//!
//! The decision is a record called the *line*, which the referee stores. It has a generation
//! number, and names the gateway that may continue alone, if any. That gateway is said to hold the
//! line.
//!
//! ```text
//! A and B vote     each commit is on both disks        the line: nobody is alone
//! B is silent      A asks the referee for the line     the line: A
//!                  A demotes B, and continues
//! B is back        it copies the log, then it votes    A gives the line back: nobody is alone
//! ```
//! `Control::Line` records in the log which line both gateways know. Its `held` flag means that the
//! line was set without a referee. A gateway may request the line only if its log has the referee's
//! current one, so a gateway that lacks commits never does. The table shows who should hold the
//! line:
//!
//! | voters | with a referee | without one |
//! |---|---|---|
//! | two, both there | nobody, and the log says so | the leader holds it |
//! | two, one is gone | the other one | the holder keeps it, unless an operator promotes |
//! | two, a third comes | the leader, until the third votes | nobody holds it |
//! | three or more | nobody is asked | nobody is asked |
//!
//! The highest generation that the site has seen is stored in the log rather than on each disk. So
//! it is also known to a gateway that never contacted the referee, or that has a new SD card. The
//! shell decides which referee is used.

use raft::StateRole;

use super::heartbeat::AWAY_MS;
use super::membership::change;
use super::referee::NoReferee;
use super::{Consensus, LocalState};
use crate::core::Replica;
use crate::model::referee::{Intent, Line, RefereeRequest};
use crate::model::{Control, Now, Role};

/// How long a follower waits for the other gateway before it requests the line. A leader has
/// priority, because it waits only [`AWAY_MS`].
const FOLLOWER_TIMEOUT_MS: u64 = 1800;

/// How long a request to remove a gateway is valid. The gateway loses its vote, and regains it
/// unless the request is repeated.
const LEAVES_MS: u64 = 3000;

/// What this gateway knows about the line and the referee.
#[derive(Default)]
pub(super) struct Pair {
    /// The line from the referee's last response, or `None` if it may have changed since.
    pub(super) line: Option<Line>,
    /// The highest generation that this process has seen.
    pub(super) generation_max: u64,
    /// Whether the line names this gateway, and no delayed request of an earlier process can change
    /// that.
    pub(super) mine: bool,
    /// The request in flight (the inner `None` is a plain read), and when it was sent.
    pub(super) in_flight: Option<(Option<RefereeRequest>, u64)>,
    pub(super) sent_at_ms: Option<u64>,
    pub(super) fails_since_ms: Option<u64>,
    /// The error of the last failed request.
    pub(super) last_error: String,
    pub(super) no_referee: NoReferee,
    /// Whether an operator has promoted this gateway, declaring that the others are off.
    pub(super) is_promoted: bool,
    /// The gateway that is being removed from a site of two, and when that request expires.
    pub(super) leaves: Option<(u64, u64)>,
}

/// The next action needed to bring the line up to date.
pub enum Step {
    Wait,
    /// Read the line periodically, to check that the referee is reachable.
    Poll,
    /// Ask the referee to change the line.
    Ask(Intent),
    /// Continue alone, demoting the other gateway to a learner.
    ContinueAlone,
    /// Record this line in the log.
    Write(Line),
}

impl Consensus {
    /// Sets whether a manual promotion of this gateway is pending. It is cleared once the log has
    /// it.
    pub fn set_promoted(&mut self, is_promoted: bool) {
        self.pair.is_promoted = is_promoted;
    }

    /// Handles a change of the line in the log from `before`. A referee response with an older
    /// generation is discarded.
    pub(super) fn follow_line(&mut self, before: Line, replica: &Replica) {
        let line = replica.state.members.line;
        if line.generation < before.generation {
            // A new referee has restarted the generations.
            self.pair.generation_max = line.generation;
        }
        let cached = self.pair.line;
        self.pair.line = cached.filter(|cached| cached.generation >= line.generation);
    }

    /// Decides the next action for the site's line.
    pub fn next_step(&self, now: Now, local: LocalState, replica: &Replica) -> Step {
        let (own_id, referee) = (self.id, replica.config.site.referee);
        let (voters, _) = self.newest_members(replica);
        let others: Vec<u64> = voters.iter().copied().filter(|id| *id != own_id).collect();
        if self.pair.is_promoted {
            return Step::ContinueAlone;
        }
        if others.len() == voters.len() || local.is_stuck {
            return Step::Wait;
        }
        if referee && self.must_report_promotion(replica) {
            return Step::Ask(Intent::Promoted);
        }
        match others[..] {
            [other] => self.pair_step(now, other, local, replica),
            [] if referee => self.sole_voter_step(now, local, replica),
            [] => self.no_referee_step(false, local, replica),
            _ if referee && self.is_named(replica) && self.unapplied.is_empty() => {
                Step::Ask(Intent::Both)
            }
            _ if referee => Step::Poll,
            _ => Step::Wait,
        }
    }

    /// The step for a sole voter. Before another gateway becomes a voter, the line must name this
    /// one.
    fn sole_voter_step(&self, now: Now, local: LocalState, replica: &Replica) -> Step {
        if self.ready_learner(now, replica).is_none() || self.may_add_voter(replica) {
            return Step::Poll;
        }
        match self.pair.line {
            // A new referee has restarted the generations, and cannot have named any other gateway.
            Some(reported) if self.line(replica).is_none() && self.pair.mine => {
                match local.may_change {
                    true => Step::Write(reported),
                    false => Step::Wait,
                }
            }
            _ => Step::Ask(Intent::Alone),
        }
    }

    fn pair_step(&self, now: Now, other: u64, local: LocalState, replica: &Replica) -> Step {
        let referee = replica.config.site.referee;
        if self.leaves(now, other) || self.is_gone(other, local) {
            return self.peer_gone_step(now, other, local, replica);
        }
        let third_waits = local.leads && self.ready_learner(now, replica).is_some();
        if !referee {
            return self.no_referee_step(third_waits, local, replica);
        }
        let Some(reported) = self.pair.line else {
            return Step::Poll;
        };
        let members = &replica.state.members;
        let is_written = !members.held && members.line.both() == reported.both();
        match (self.line(replica), third_waits) {
            (Some(_), true) if is_written && reported.alone.is_none() => Step::Ask(Intent::Alone),
            (Some(_), true) if !is_written && self.pair.mine => Step::Wait,
            // This also adopts the line of a new referee, because both gateways are present to
            // record it.
            (line, _) if !is_written && (line.is_some() || reported.alone.is_none()) => {
                match local.may_change {
                    true => Step::Write(reported),
                    false => Step::Poll,
                }
            }
            _ if self.is_named(replica) && self.has_all_changes(other, replica) => {
                Step::Ask(Intent::Both)
            }
            _ => Step::Poll,
        }
    }

    /// The step when the other gateway of a pair is unreachable or is leaving.
    fn peer_gone_step(&self, now: Now, other: u64, local: LocalState, replica: &Replica) -> Step {
        match self.holds_line(replica) {
            true => Step::ContinueAlone,
            false if self.may_ask(local, replica) => Step::Ask(Intent::Alone),
            false if replica.config.site.referee => Step::Poll,
            // The leaving gateway has just transferred the leadership, and still holds the line.
            false if self.leaves(now, other) => self.no_referee_step(false, local, replica),
            false => Step::Wait,
        }
    }

    /// The step without a referee. The leader then holds the line, except while a third gateway is
    /// waiting to become a voter.
    fn no_referee_step(&self, third_waits: bool, local: LocalState, replica: &Replica) -> Step {
        let members = &replica.state.members;
        let alone = (!third_waits).then_some(self.id);
        let is_written = members.held && members.line.alone == alone;
        if !local.may_change || is_written || self.is_stopping(self.id) {
            return Step::Wait;
        }
        let generation = members.line.generation + 1;
        Step::Write(Line { generation, alone })
    }

    /// Returns the entry that records a line in the log.
    pub fn line_entry(&mut self, line: Line, replica: &Replica) -> Control {
        let held = !replica.config.site.referee;
        self.pair.generation_max = line.generation;
        Control::Line { line, held }
    }

    /// Returns the referee's line, unless its generation is older than one that the site has seen.
    pub(super) fn line(&self, replica: &Replica) -> Option<Line> {
        let generation_max = replica
            .state
            .members
            .line
            .generation
            .max(self.pair.generation_max);
        self.pair
            .line
            .filter(|line| line.generation >= generation_max)
    }

    fn is_named(&self, replica: &Replica) -> bool {
        self.line(replica)
            .is_some_and(|line| line.alone == Some(self.id))
    }

    /// Whether this gateway may continue without the other one.
    pub(super) fn holds_line(&self, replica: &Replica) -> bool {
        let members = &replica.state.members;
        let changes_line = |(_, control): &(u64, Control)| matches!(control, Control::Line { .. });
        match replica.config.site.referee {
            true => self.pair.mine && !members.held,
            false => {
                let holds = members.held && members.line.alone == Some(self.id);
                holds && !self.unapplied.iter().any(changes_line)
            }
        }
    }

    /// Whether gateway `id` of a pair could continue if the other one failed now, as far as this
    /// gateway knows.
    pub fn may_go_on(&self, id: u64, replica: &Replica) -> bool {
        let members = &replica.state.members;
        if !replica.config.site.referee {
            return members.held && members.line.alone == Some(id);
        }
        let is_written = |line: &Line| !members.held && members.line.both() == line.both();
        let line = self
            .line(replica)
            .filter(|_| !self.lacks_referee(id, replica));
        let line = line.filter(is_written);
        line.is_some_and(|line| line.alone.is_none_or(|alone| alone == id))
    }

    /// Whether this gateway may request the line. It must be certain to have all commits if the
    /// referee names it.
    fn may_ask(&self, local: LocalState, replica: &Replica) -> bool {
        let in_log = self
            .unapplied
            .iter()
            .rev()
            .find_map(|(_, control)| match control {
                Control::Line { line, held } => Some((*line, *held)),
                _ => None,
            });
        let members = &replica.state.members;
        let (written, held) = in_log.unwrap_or((members.line, members.held));
        let has_commits = local.leads && self.unapplied.is_empty();
        let permits = |line: Line| match line.alone {
            None => written.both() == line || has_commits,
            // If the line names the other gateway, keep polling, because it may release the line.
            Some(_) => true,
        };
        let is_current = self.pair.line.is_none() || self.line(replica).is_some();
        replica.config.site.referee && !held && is_current && self.pair.line.is_none_or(permits)
    }

    /// Whether another gateway may become a voter now.
    pub(super) fn may_add_voter(&self, replica: &Replica) -> bool {
        let (voters, _) = self.newest_members(replica);
        let members = &replica.state.members;
        let names_peer = |line: Line| line.alone.is_some_and(|alone| alone != self.id);
        match (voters.len(), replica.config.site.referee) {
            (1, true) => {
                let line = self.line(replica);
                line.is_some_and(|line| line.generation > 0 && !names_peer(line))
            }
            (1, false) => self.holds_line(replica),
            // One of the two may miss the change. The referee's line must then differ from the one
            // in its log, so that it cannot continue alone.
            (2, true) => {
                let line = self.line(replica).filter(|_| self.pair.mine);
                line.is_some_and(|line| line.both() != members.line.both())
            }
            (2, false) => members.held && members.line.alone.is_none(),
            _ => true,
        }
    }

    /// Whether the other gateway has applied the change that made it a voter, and so knows the
    /// line.
    fn has_all_changes(&self, other: u64, replica: &Replica) -> bool {
        let index = replica.state.members.changed_index;
        let heard = self.heard(other);
        self.unapplied.is_empty() && heard.is_some_and(|heard| heard.hello.applied_index >= index)
    }

    pub(super) fn is_gone(&self, other: u64, local: LocalState) -> bool {
        let timeout_ms = match local.leads {
            true => AWAY_MS,
            false => FOLLOWER_TIMEOUT_MS,
        };
        let stuck = self.heard(other).is_some_and(|heard| heard.hello.is_stuck);
        self.silent_ms(other) > timeout_ms || stuck && !local.is_stuck
    }

    /// Marks a gateway as leaving a site of two, so that it loses its vote before it is removed.
    pub fn mark_leaving(&mut self, id: u64) {
        self.pair.leaves = Some((id, self.elections.ticked_at_ms + LEAVES_MS));
    }

    /// Whether a gateway is to leave a site of two, because it is removed or because it stops.
    pub(super) fn leaves(&self, now: Now, id: u64) -> bool {
        let leaves = self.pair.leaves;
        let is_removed = leaves.is_some_and(|(other, until)| other == id && now.mono_ms < until);
        is_removed || self.wants_to_leave(id)
    }

    /// Makes this gateway the leader, so that everything on its disk is committed. The other voters
    /// are demoted in Raft immediately, and in the log with the next frame. Returns those voters,
    /// or `None` if it is too early.
    pub fn campaign_alone(&mut self, replica: &Replica) -> Option<Vec<u64>> {
        let own_id = self.id;
        let (voters, _) = self.newest_members(replica);
        let others: Vec<u64> = voters.into_iter().filter(|id| *id != own_id).collect();
        let raw = self.raw.as_mut()?;
        if raw.raft.state != StateRole::Leader {
            // Raft asserts that a new leader has its whole log on the disk.
            if raw.raft.raft_log.persisted < raw.raft.raft_log.last_index() {
                return None;
            }
            let dropped = others.iter().map(|id| change(*id, Some(Role::Learner)));
            for change in std::iter::once(change(own_id, Some(Role::Voter))).chain(dropped) {
                // An error means that the change is already in effect.
                let _ = raw.raft.apply_conf_change(&change);
            }
            let _ = raw.campaign();
            self.pin_timeout();
        }
        Some(others)
    }

    /// Returns the entries that demote the others to learners, and give this gateway the line.
    pub fn sole_voter_entries(&self, others: &[u64], replica: &Replica) -> Vec<Control> {
        let list = &replica.state.members.list;
        let member = |id: u64, role| Control::Member {
            id,
            member: Some((role, list.get(&id).cloned().unwrap_or_default())),
        };
        let own = std::iter::once(member(self.id, Role::Voter));
        let others = others.iter().map(|id| member(*id, Role::Learner));
        let generation_max = replica
            .state
            .members
            .line
            .generation
            .max(self.pair.generation_max);
        let own_line = Line {
            generation: generation_max,
            alone: Some(self.id),
        };
        let line = match self.pair.is_promoted {
            true => own_line.promoted(self.id),
            false => own_line,
        };
        let held = !replica.config.site.referee;
        own.chain(others)
            .chain([Control::Line { line, held }])
            .collect()
    }

    /// Whether an operator has promoted this gateway, and the referee does not know that yet. A
    /// line's *reign* counts such promotions.
    fn must_report_promotion(&self, replica: &Replica) -> bool {
        let line = replica.state.members.line;
        let referee_reign = self.pair.line.map(Line::reign);
        let is_unreported = referee_reign.is_none_or(|reign| reign < line.reign());
        line.reign() > 0 && line.alone == Some(self.id) && is_unreported
    }

    /// The highest generation that this gateway knows.
    pub(super) fn generation(&self, replica: &Replica) -> u64 {
        self.pair
            .generation_max
            .max(replica.state.members.line.generation)
    }
}
