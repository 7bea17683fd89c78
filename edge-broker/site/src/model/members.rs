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
    /// The gateway's display name, which is unique among the members.
    pub name: String,
    /// SHA-256 of the public key by which the others know it.
    pub key: [u8; 32],
    /// The `HOST:PORT` addresses at which the other members can reach the gateway.
    pub addresses: Vec<String>,
}

/// The site's membership, as part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    /// The site's id, which only members know. It is 0 if the gateway was never in a site.
    pub site_id: u128,
    /// The site's display name.
    pub site_name: String,
    /// The members, by store id.
    pub list: BTreeMap<u64, Member>,
    /// The index of the frame that last changed the membership.
    pub changed_index: u64,
    /// The referee's record for a site of two gateways, as the leader last logged it.
    pub line: Line,
    /// Whether no referee stores `line`, so that the gateway named in it holds it instead.
    pub held: bool,
    /// The known progress of each gateway, by store id. Stored from log level 5 on.
    #[serde(skip)]
    pub reached: BTreeMap<u64, Reached>,
}

/// The progress that a gateway is known to have made. An older image of its disk falls short of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reached {
    /// How many times the gateway's store has been opened.
    pub boot_count: u64,
    /// A random number that was generated when the store was last opened.
    pub boot_number: u64,
    /// The index up to which the gateway's log was complete.
    pub index: u64,
}

impl Reached {
    /// Whether a store with this progress has never reached `known`, which means that it is an
    /// older image.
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
