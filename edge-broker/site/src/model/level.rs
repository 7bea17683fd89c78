//! Format levels: which control entries a version of the program can read.

use serde::{Deserialize, Serialize};

/// A version of the log's format. A program can read the entries of its own level and all lower
/// ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u8);

impl Level {
    /// The entries of version 0.1.
    pub const FIRST: Level = Level(1);
    /// Adds `Level` entries, the table of writers, and device sessions.
    pub const SECOND: Level = Level(2);
    /// Adds the sessions of MQTT clients.
    pub const THIRD: Level = Level(3);
    /// Adds sites of several gateways. A program with a lower level cannot be a member.
    pub const FOURTH: Level = Level(4);
    /// Adds each gateway's progress, so that even members that never had contact with a gateway can
    /// detect an old image of its disk.
    pub const FIFTH: Level = Level(5);
    /// Adds Kafka groups, transactions and all topic settings.
    pub const SIXTH: Level = Level(6);
    /// Adds more causes to the ledger, and records which dropped messages had been acknowledged.
    pub const SEVENTH: Level = Level(7);
    /// Adds cursors for several uplinks, and their plans.
    pub const EIGHTH: Level = Level(8);
    /// Adds cursors for rules and commands, which advance in the same frame as their records.
    pub const NINTH: Level = Level(9);
    /// Adds journals and packed slices, cursors for archives and HTTP uplinks, and jobs that send
    /// records again. It keeps ages correct over years, and lets a rule with a new input follow its
    /// `start`.
    pub const TENTH: Level = Level(10);
    /// Marks late frames, and stores what MQTT sessions have had beyond their positions.
    pub(crate) const DELIVERIES: Level = Level(11);
    /// Stores which frames a subscription is owed from the separation in which it was made, and
    /// copies of last values. A full log keeps the messages that wait for sessions.
    pub(crate) const TWELFTH: Level = Level(12);
    /// The level of this program.
    pub const NEWEST: Level = Level::TWELFTH;
    /// The lowest level at which this program leads a site, and which it demands of its peers. It
    /// still replays the frames of lower ones.
    pub const WRITTEN_MIN: Level = Level::TENTH;
}

impl Default for Level {
    fn default() -> Self {
        Level::FIRST
    }
}
