//! Format levels: which control entries a version of the program can read.

use serde::{Deserialize, Serialize};

/// How much of the log a program can read: every entry of its level and of those below.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u8);

impl Level {
    /// The entries of version 0.1.
    pub const FIRST: Level = Level(1);
    /// Levels themselves, the table of writers, and sessions of devices.
    pub const SECOND: Level = Level(2);
    /// Sessions of MQTT clients.
    pub const THIRD: Level = Level(3);
    /// Sites of several gateways. A program that reads less is never a member.
    pub const FOURTH: Level = Level(4);
    /// How far each gateway was: an old image is known also to those that never heard the gateway.
    pub const FIFTH: Level = Level(5);
    /// Kafka clients: groups, transactions, and all settings of topics.
    pub const SIXTH: Level = Level(6);
    /// More causes in the ledger, and which drops were of acknowledged messages.
    pub const SEVENTH: Level = Level(7);
    /// Cursors: several uplinks, and their plans.
    pub const EIGHTH: Level = Level(8);
    /// Cursors of rules and of commands, which move in the frame of their records.
    pub const NINTH: Level = Level(9);
    /// Ages that hold for years: repeated commits are logged, late deliveries are remembered, and
    /// site time can be set back.
    pub(crate) const AGES: Level = Level(10);
    /// Abandoned records, and jobs that send records again.
    #[doc(hidden)]
    pub const RESEND: Level = Level(10);
    /// A rule that gets another input begins there as its `start` says.
    pub(crate) const RULE_STARTS: Level = Level(10);
    /// Stores have journals and packs, and a barrier against older programs.
    pub(crate) const JOURNAL: Level = Level(10);
    /// Cursors of archives and of HTTP uplinks.
    pub(crate) const SINKS: Level = Level(10);
    /// The level of this program.
    pub const NEWEST: Level = Level::AGES;
}

impl Default for Level {
    fn default() -> Self {
        Level::FIRST
    }
}
