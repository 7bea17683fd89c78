//! What a search of the log finds of the messages that wait for sessions.
//!
//! The state has only the position of each session. Which messages after it match its filters
//! depends on the routes, so the MQTT door searches for them when the log is short of space. A
//! session never comes to need an older message, so a result stays safe however old it is.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use edge_log::{KeptRun, TopicPartition};

use super::State;

/// A reader for which messages can wait.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// An MQTT session or a shared subscription, by its id in [`State::clients`].
    Client(String),
    /// A device with `firmware-client`, by its id in [`State::sessions`].
    Device(String),
}

/// Adjacent records of one batch, with messages that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingRun {
    /// The index of its frame.
    pub frame: u64,
    /// Its partition.
    pub partition: TopicPartition,
    /// Its offsets and its size.
    pub run: KeptRun,
}

/// Runs in the order of the log, by the readers that lack a message in them.
pub type RunsByHolders = BTreeMap<BTreeSet<Holder>, Vec<WaitingRun>>;

/// The result of one step of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The frames that were searched.
    pub frames: Range<u64>,
    /// The offsets that these frames have.
    pub offsets: BTreeMap<TopicPartition, Range<i64>>,
    /// From the first to the last offset of the transactions among them.
    pub transactions: BTreeMap<TopicPartition, Range<i64>>,
    /// The records with messages that wait.
    pub runs: RunsByHolders,
}

impl Holder {
    /// The first frame that the reader may still need, or `None` if it has no persistent session.
    pub fn first_frame(&self, state: &State) -> Option<u64> {
        match self {
            Holder::Client(id) => Some(state.clients.first_frame(state.clients.get(id)?)),
            Holder::Device(id) => Some(state.sessions.position(id)?.frame),
        }
    }

    /// The reader in words, for an alarm.
    pub(crate) fn describe(&self) -> String {
        let (kind, name) = match self {
            Holder::Client(id) if let Some(filter) = id.strip_prefix('\0') => {
                ("subscription", filter)
            }
            Holder::Client(id) => ("client", id.as_str()),
            Holder::Device(id) => ("device", id.strip_prefix("device/").unwrap_or(id)),
        };
        let name = &name[..name.floor_char_boundary(64)];
        format!("the {kind} {}", name.escape_debug())
    }
}

/// The first frame that a persistent MQTT session, a shared subscription or a device may still
/// need. The log does not say which topics their filters match.
pub(crate) fn first_frame_of_sessions(state: &State) -> u64 {
    let clients = state.clients.iter();
    let clients = clients.map(|(_, session)| state.clients.first_frame(session));
    let devices = state.sessions.iter().map(|(_, _, position)| position.frame);
    clients.chain(devices).min().unwrap_or(u64::MAX)
}
