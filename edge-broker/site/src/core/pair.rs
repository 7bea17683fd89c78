//! The line of a site of two: which gateway goes on when they do not hear each other.
//!
//! ```text
//! A and B vote     each commit is on both disks        the line: nobody is alone
//! B is silent      A asks the referee for the line     the line: A
//!                  A takes B's vote, and goes on
//! B is back        it copies the log, then it votes    A gives the line back: nobody is alone
//! ```
//! The log says which line both know: `Control::Line`. Only a gateway that finds the referee's line
//! there may ask for it, so one that lacks commits never does. What the line should be:
//!
//! | voters | with a referee | without one |
//! |---|---|---|
//! | two, both there | nobody, and the log says so | the leader holds it |
//! | two, one is gone | the other one | the same, or a person's word |
//! | two, a third comes | the leader, until the third votes | nobody holds it |
//! | three or more | nobody is asked | nobody is asked |
//!
//! The generation that the site has seen is part of the log, not of each disk: so a gateway that
//! never asked, and a new card, know it as well. The shell decides which referee is asked.

use raft::StateRole;

use super::members::change;
use super::referee::NoReferee;
use super::{PendingControl, SiteCore};
use crate::model::referee::{Line, Question, Wish};
use crate::model::{Control, Now, Role};

/// A leader that does not hear the other gateway for so long asks for the line.
const LEADER_PATIENCE_MS: u64 = 1000;

/// The same for one that does not lead: the leader comes first.
const FOLLOWER_PATIENCE_MS: u64 = 1800;

/// A disk that takes no write for so long is as good as gone.
const STUCK_MS: u64 = 20_000;

/// The same for a filesystem that is full. The gateway has given up its ballast by then.
const STUCK_FULL_MS: u64 = 3000;

/// A gateway that is to leave loses its vote; if nobody asks again, it gets it back.
const LEAVES_MS: u64 = 3000;

/// The line, as far as a gateway knows it.
#[derive(Default)]
pub(super) struct Pair {
    /// As the referee said last; none = perhaps it is another one by now.
    pub(super) line: Option<Line>,
    /// The highest generation that this process heard of.
    pub(super) seen: u64,
    /// The line names this gateway, and no question of an earlier process can change that.
    pub(super) mine: bool,
    /// The question that is out, if it is one, and since when.
    pub(super) asked: Option<(Option<Question>, u64)>,
    pub(super) asked_at_ms: Option<u64>,
    pub(super) fails_since_ms: Option<u64>,
    pub(super) trouble: String,
    pub(super) no_referee: NoReferee,
    /// A person said that the others are off.
    pub(super) by_hand: bool,
    /// The gateway that is to leave a site of two, and until when that counts.
    pub(super) leaves: Option<(u64, u64)>,
}

enum Step {
    Wait,
    /// Look now and then whether the referee is there.
    Look,
    Ask(Wish),
    /// The other gateway loses its vote.
    GoOn,
    /// The log gets to know the line.
    Write(Line),
}

impl<T> SiteCore<T> {
    /// Lets this gateway go on alone, because a person says that all others are off. If they are
    /// not, and go on as well, they stop once they hear of it. What only they have is not here.
    pub fn promote_by_hand(&mut self, now: Now) {
        self.pair.by_hand = self.has_peers();
        self.keep_line(now);
    }

    /// The log has a new line, instead of this one. An answer of before may be an old one.
    pub(super) fn follow_line(&mut self, before: Line) {
        let line = self.state.members.line;
        if line.generation < before.generation {
            // Another referee begins anew.
            self.pair.seen = line.generation;
        }
        let known = self.pair.line;
        self.pair.line = known.filter(|known| known.generation >= line.generation);
    }

    /// Does what the line of the site needs now.
    pub(super) fn keep_line(&mut self, now: Now) {
        if self.halted.is_none() && self.has_peers() {
            match self.next_step(now) {
                Step::Wait => {}
                Step::Look => self.look_at_line(now),
                Step::Ask(wish) => self.ask_referee(now, wish),
                Step::GoOn => self.go_on_alone(now),
                Step::Write(line) => self.write_line(line),
            }
            self.report_missing_referee();
        }
        self.member_alarms(now);
    }

    fn next_step(&self, now: Now) -> Step {
        let (own, referee) = (self.store_id, self.config.site.referee);
        let (voters, _) = self.newest_members();
        let others: Vec<u64> = voters.iter().copied().filter(|id| *id != own).collect();
        if self.pair.by_hand {
            return Step::GoOn;
        }
        if others.len() == voters.len() || self.disk_is_stuck(now) {
            return Step::Wait;
        }
        if referee && self.must_tell_promotion() {
            return Step::Ask(Wish::Promoted);
        }
        match others[..] {
            [other] => self.step_of_pair(now, other),
            [] if referee => self.step_of_one(now),
            [] => self.write_if_new(false),
            _ if referee && self.is_named() && self.ahead.is_empty() => Step::Ask(Wish::Both),
            _ if referee => Step::Look,
            _ => Step::Wait,
        }
    }

    /// Before another gateway votes, the line must name this one.
    fn step_of_one(&self, now: Now) -> Step {
        if self.ready_learner(now).is_none() || self.may_take_in() {
            return Step::Look;
        }
        match self.pair.line {
            // Another referee begins anew, and nobody else can have been named by it.
            Some(known) if self.line().is_none() && self.pair.mine => {
                match self.leads && !self.members_change() {
                    true => Step::Write(known),
                    false => Step::Wait,
                }
            }
            _ => Step::Ask(Wish::Alone),
        }
    }

    fn step_of_pair(&self, now: Now, other: u64) -> Step {
        let referee = self.config.site.referee;
        if self.leaves(now, other) || self.is_gone(now, other) {
            return self.step_without(now, other);
        }
        let third_waits = self.leads && self.ready_learner(now).is_some();
        if !referee {
            return self.write_if_new(third_waits);
        }
        let Some(known) = self.pair.line else {
            return Step::Look;
        };
        let is_written = !self.state.members.held && self.state.members.line.both() == known.both();
        match (self.line(), third_waits) {
            (Some(_), true) if is_written && known.alone.is_none() => Step::Ask(Wish::Alone),
            (Some(_), true) if !is_written && self.pair.mine => Step::Wait,
            // Another referee begins anew: both gateways are there to take note of it.
            (line, _) if !is_written && (line.is_some() || known.alone.is_none()) => {
                match self.leads && !self.members_change() {
                    true => Step::Write(known),
                    false => Step::Look,
                }
            }
            _ if self.is_named() && self.has_all_changes(other) => Step::Ask(Wish::Both),
            _ => Step::Look,
        }
    }

    /// The other gateway of a pair is gone, or is to leave.
    fn step_without(&self, now: Now, other: u64) -> Step {
        match self.holds_line() {
            true => Step::GoOn,
            false if self.may_ask() => Step::Ask(Wish::Alone),
            false if self.config.site.referee => Step::Look,
            // The one that leaves has just given the lead away, and still holds the line.
            false if self.leaves(now, other) => self.write_if_new(false),
            false => Step::Wait,
        }
    }

    /// Without a referee the leader holds the line, but for the time in which a third one comes.
    fn write_if_new(&self, third_waits: bool) -> Step {
        let members = &self.state.members;
        let alone = (!third_waits).then_some(self.store_id);
        let is_written = members.held && members.line.alone == alone;
        if !self.leads || self.members_change() || is_written || self.is_stopping(self.store_id) {
            return Step::Wait;
        }
        let generation = members.line.generation + 1;
        Step::Write(Line { generation, alone })
    }

    fn write_line(&mut self, line: Line) {
        let held = !self.config.site.referee;
        self.pair.seen = line.generation;
        let control = Control::Line { line, held };
        self.controls.push_back(PendingControl::silent(control));
    }

    /// The referee's line. One that is older than what the site has seen is not believed.
    pub(super) fn line(&self) -> Option<Line> {
        let seen = self.state.members.line.generation.max(self.pair.seen);
        self.pair.line.filter(|line| line.generation >= seen)
    }

    fn is_named(&self) -> bool {
        self.line()
            .is_some_and(|line| line.alone == Some(self.store_id))
    }

    /// Whether this gateway may go on without the other one.
    pub(super) fn holds_line(&self) -> bool {
        let members = &self.state.members;
        let changes = |(_, control): &(u64, Control)| matches!(control, Control::Line { .. });
        match self.config.site.referee {
            true => self.pair.mine && !members.held,
            false => {
                let holds = members.held && members.line.alone == Some(self.store_id);
                holds && !self.ahead.iter().any(changes)
            }
        }
    }

    /// Whether a gateway of a pair goes on if the other one fails now, as far as is known here.
    pub fn may_go_on(&self, id: u64) -> bool {
        let members = &self.state.members;
        if !self.config.site.referee {
            return members.held && members.line.alone == Some(id);
        }
        let is_written = |line: &Line| !members.held && members.line.both() == line.both();
        let line = self.line().filter(|_| !self.lacks_referee(id));
        let line = line.filter(is_written);
        line.is_some_and(|line| line.alone.is_none_or(|alone| alone == id))
    }

    /// Whether this gateway surely has all commits, should the referee name it.
    fn may_ask(&self) -> bool {
        let in_log = self
            .ahead
            .iter()
            .rev()
            .find_map(|(_, control)| match control {
                Control::Line { line, held } => Some((*line, *held)),
                _ => None,
            });
        let members = &self.state.members;
        let (written, held) = in_log.unwrap_or((members.line, members.held));
        let has_all = self.leads && self.ahead.is_empty();
        let may = |line: Line| match line.alone {
            None => written.both() == line || has_all,
            // The other one is asked after now and then: it may give the line back.
            Some(_) => true,
        };
        let believed = self.pair.line.is_none() || self.line().is_some();
        self.config.site.referee && !held && believed && self.pair.line.is_none_or(may)
    }

    /// Whether one more gateway may vote now.
    pub(super) fn may_take_in(&self) -> bool {
        let (voters, _) = self.newest_members();
        let members = &self.state.members;
        let of_others = |line: Line| line.alone.is_some_and(|alone| alone != self.store_id);
        match (voters.len(), self.config.site.referee) {
            (1, true) => {
                let line = self.line();
                line.is_some_and(|line| line.generation > 0 && !of_others(line))
            }
            (1, false) => self.holds_line(),
            // One of the two may miss the change: then the referee's line must be new to it.
            (2, true) => {
                let line = self.line().filter(|_| self.pair.mine);
                line.is_some_and(|line| line.both() != members.line.both())
            }
            (2, false) => members.held && members.line.alone.is_none(),
            _ => true,
        }
    }

    /// The other one has the change that took it in, and knows the line.
    fn has_all_changes(&self, other: u64) -> bool {
        let index = self.state.members.changed_index;
        let heard = self.heard(other);
        self.ahead.is_empty() && heard.is_some_and(|heard| heard.hello.applied_index >= index)
    }

    pub(super) fn is_gone(&self, now: Now, other: u64) -> bool {
        let patience_ms = match self.leads {
            true => LEADER_PATIENCE_MS,
            false => FOLLOWER_PATIENCE_MS,
        };
        let stuck = self.heard(other).is_some_and(|heard| heard.hello.is_stuck);
        self.silent_ms(other) > patience_ms || stuck && !self.disk_is_stuck(now)
    }

    /// Whether the disk of this gateway has taken nothing for long.
    pub(super) fn disk_is_stuck(&self, now: Now) -> bool {
        let since = self.persisting.flying_since_ms;
        let limit_ms = match self.disk.filesystem_full {
            true => STUCK_FULL_MS,
            false => STUCK_MS,
        };
        self.persisting.flying.is_some() && now.mono_ms >= since + limit_ms
    }

    /// A gateway that is to leave a site of two loses its vote first.
    pub(super) fn let_go(&mut self, id: u64) {
        self.pair.leaves = Some((id, self.elections.ticked_at_ms + LEAVES_MS));
    }

    /// Whether a gateway is to leave a site of two, because it is removed or because it stops.
    pub(super) fn leaves(&self, now: Now, id: u64) -> bool {
        let leaves = self.pair.leaves;
        let is_removed = leaves.is_some_and(|(other, until)| other == id && now.mono_ms < until);
        is_removed || self.wants_to_leave(id)
    }

    /// The others lose their votes, in raft at once, in the log with the next frame. So this
    /// gateway leads, and what is on its disk is committed.
    fn go_on_alone(&mut self, now: Now) {
        let own = self.store_id;
        let (voters, _) = self.newest_members();
        let others: Vec<u64> = voters.into_iter().filter(|id| *id != own).collect();
        let Some(raw) = &mut self.raw else { return };
        if raw.raft.state != StateRole::Leader {
            // Raft asserts that a new leader has its whole log on the disk.
            if raw.raft.raft_log.persisted < raw.raft.raft_log.last_index() {
                return;
            }
            let dropped = others.iter().map(|id| change(*id, Some(Role::Learner)));
            for change in std::iter::once(change(own, Some(Role::Voter))).chain(dropped) {
                // An error says that it is so already.
                let _ = raw.raft.apply_conf_change(&change);
            }
            let _ = raw.campaign();
            self.pin();
        }
        let raw = self.raw.as_ref();
        if raw.is_some_and(|raw| raw.raft.state == StateRole::Leader) {
            let entries = self.entries_of_one_alone(&others);
            if self.announce(&entries) {
                self.pair.by_hand = false;
            }
        }
        self.advance(now);
    }

    fn entries_of_one_alone(&self, others: &[u64]) -> Vec<Control> {
        let list = &self.state.members.list;
        let member = |id: u64, role| Control::Member {
            id,
            member: Some((role, list.get(&id).cloned().unwrap_or_default())),
        };
        let own = std::iter::once(member(self.store_id, Role::Voter));
        let others = others.iter().map(|id| member(*id, Role::Learner));
        let seen = self.state.members.line.generation.max(self.pair.seen);
        let known = Line {
            generation: seen,
            alone: Some(self.store_id),
        };
        let line = match self.pair.by_hand {
            true => known.promoted(self.store_id),
            false => known,
        };
        let held = !self.config.site.referee;
        own.chain(others)
            .chain([Control::Line { line, held }])
            .collect()
    }

    /// A person named this gateway, and the referee has not heard of it.
    fn must_tell_promotion(&self) -> bool {
        let line = self.state.members.line;
        let known = self.pair.line.map(Line::reign);
        let is_news = known.is_none_or(|reign| reign < line.reign());
        line.reign() > 0 && line.alone == Some(self.store_id) && is_news
    }

    /// The highest generation that this gateway knows.
    pub(super) fn generation(&self) -> u64 {
        self.pair.seen.max(self.state.members.line.generation)
    }
}
