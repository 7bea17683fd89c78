//! The result of a search of the log for the messages that wait for sessions.
//!
//! The state has only the position of each session. Which messages after it match its filters
//! depends on the routes, so the MQTT door searches for them when the filesystem is short of space.
//! A session never comes to need an older message, so a result stays safe however old it is.

use std::ops::Range;

use edge_log::KeptBatches;

/// The messages that wait for sessions, shared subscriptions and devices in a part of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// The frames that were searched. Nothing waits in earlier ones.
    pub frames: Range<u64>,
    /// The batches with such messages, and how far that is known for each partition.
    pub batches: KeptBatches,
    /// The printable name of the session for which the most bytes wait, and these bytes.
    pub largest: Option<(String, u64)>,
}
