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

use crate::model::referee::Line;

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
    /// A number that only members know. 0 means a gateway that was never in a site.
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
    /// The gateway's log had everything up to here.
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
    /// The gateway copies the log.
    Learner,
    /// The gateway copies the log, and also votes.
    Voter,
}
