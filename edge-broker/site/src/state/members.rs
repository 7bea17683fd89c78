//! The gateways of a site: who they are, and which of them vote.
//!
//! ```text
//! store id   name   votes   key          addresses
//! 4711       gw1    yes     SHA-256 …    10.0.0.1:4883
//! 4712       gw2    not yet SHA-256 …    10.0.0.2:4883       copies the log
//! ```
//! A gateway that was never in a site has no row: it votes alone.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Applied, State};
use crate::referee::Line;

/// A gateway of the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// For people; unique among the members.
    pub name: String,
    /// SHA-256 of the public key by which the others know it.
    pub key: [u8; 32],
    /// `HOST:PORT` of its door for the others.
    pub addresses: Vec<String>,
}

/// Part of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// A number that only members know; 0 = a gateway that was never in a site.
    pub site_id: u128,
    /// The site's name, for people.
    pub site_name: String,
    /// By store id.
    pub list: BTreeMap<u64, Member>,
    /// Index of the frame that changed them last.
    pub changed_index: u64,
    /// The line of a site of two, as its leader wrote it down last.
    pub line: Line,
    /// No referee keeps the line: the gateway that it names holds it.
    pub held: bool,
    /// By store id, how far each gateway surely was; kept from level 5 on.
    #[serde(skip)]
    pub reached: BTreeMap<u64, Reached>,
}

/// How far a gateway surely was. An older image of its disk misses some of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reached {
    /// So often its store was opened.
    pub boot_count: u64,
    /// Drawn at the last time.
    pub boot_number: u64,
    /// Its log had everything up to here.
    pub index: u64,
}

impl Reached {
    /// Whether a store that stands here was never there.
    pub fn misses(self, known: Reached) -> bool {
        let same_boot = self.boot_count == known.boot_count;
        self.boot_count < known.boot_count
            || same_boot && self.boot_number != known.boot_number
            || self.index < known.index
    }
}

/// A gateway's part in consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It copies the log.
    Learner,
    /// It decides with the others, too.
    Voter,
}

impl State {
    /// A gateway comes, or changes its part in the site.
    pub(super) fn set_member(&mut self, id: u64, role: Role, member: Member, out: &mut Applied) {
        if self.members.list.is_empty() {
            // The only gateway so far founds a site: all that it has is its own.
            self.clients.rename_gateway(0, id);
            self.sessions.rename_gateway(0, id);
        }
        self.voters.retain(|voter| *voter != id);
        if role == Role::Voter {
            self.voters.push(id);
            self.voters.sort_unstable();
        }
        self.members.list.insert(id, member);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// A gateway leaves the site.
    pub(super) fn remove_member(&mut self, id: u64, out: &mut Applied) {
        self.voters.retain(|voter| *voter != id);
        self.members.list.remove(&id);
        self.members.reached.remove(&id);
        self.clients.release_gateway(id);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// The leader wrote down how the line stands. If a person named it, others may have given
    /// offsets that are not known here: its own begin far behind them.
    pub(super) fn set_line(&mut self, line: Line, held: bool, out: &mut Applied) {
        if line.reign() > self.members.line.reign() {
            self.jump_offsets(out);
        }
        (self.members.line, self.members.held) = (line, held);
        self.members.changed_index = self.applied_index;
        out.members_changed = true;
    }

    /// A gateway that votes alone lost something, and goes on under another id.
    pub(super) fn rename_only_voter(&mut self, id: u64) {
        if let [voter] = &mut self.voters[..] {
            self.members.reached.remove(voter);
            let member = self.members.list.remove(voter);
            if member.is_some() {
                self.clients.rename_gateway(*voter, id);
                self.sessions.rename_gateway(*voter, id);
            }
            self.members.list.extend(member.map(|member| (id, member)));
            *voter = id;
        }
    }

    /// Members that copy the log and do not vote.
    pub fn learners(&self) -> impl Iterator<Item = u64> + '_ {
        let ids = self.members.list.keys().copied();
        ids.filter(|id| !self.voters.contains(id))
    }
}
