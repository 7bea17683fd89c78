//! The stored form of the state: a version byte, then the parts one behind the other.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::State;
use crate::control::Level;

/// Version byte in front of a checkpoint's state.
pub(super) const VERSION: u8 = 1;

/// The gateways that have the sessions of MQTT clients, and their marks.
type OfClients = (Vec<u64>, BTreeMap<u64, u64>);
/// The same for devices.
type OfDevices = (BTreeMap<u64, u64>, BTreeMap<String, u64>);

/// The next part of the stored form.
fn take<T: DeserializeOwned>(rest: &mut &[u8]) -> Option<T> {
    let (part, behind) = postcard::take_from_bytes(rest).ok()?;
    *rest = behind;
    Some(part)
}

/// A part that came to the stored form later: behind the others, missing where an older program
/// wrote.
fn take_later<T: Default + DeserializeOwned>(rest: &mut &[u8]) -> Option<T> {
    if rest.is_empty() {
        return Some(T::default());
    }
    take(rest)
}

impl State {
    /// The checkpoint's bytes.
    pub fn encode(&self) -> Bytes {
        let out = postcard::to_extend(self, vec![VERSION]).unwrap_or_default();
        let out = postcard::to_extend(&self.clocks, out).unwrap_or_default();
        let out = postcard::to_extend(&self.link, out).unwrap_or_default();
        let out = postcard::to_extend(&self.ages, out).unwrap_or_default();
        let out = postcard::to_extend(&self.holes, out).unwrap_or_default();
        let out = self.encode_levels(out);
        assert!(!out.is_empty(), "the state can be encoded");
        Bytes::from(out)
    }

    /// Appends the parts of a level only with it: an older program may have to read the others.
    fn encode_levels(&self, mut out: Vec<u8>) -> Vec<u8> {
        if self.level >= Level::SECOND {
            out = postcard::to_extend(&(self.level, &self.writers), out).unwrap_or_default();
            out = postcard::to_extend(&self.sessions, out).unwrap_or_default();
        }
        if self.level >= Level::THIRD {
            out = postcard::to_extend(&self.clients, out).unwrap_or_default();
        }
        if self.level >= Level::FOURTH {
            out = postcard::to_extend(&self.members, out).unwrap_or_default();
            out = postcard::to_extend(&self.ages.others, out).unwrap_or_default();
            let gateways = (self.clients.gateways(), self.sessions.gateways());
            out = postcard::to_extend(&gateways, out).unwrap_or_default();
        }
        if self.level >= Level::FIFTH {
            out = postcard::to_extend(&self.members.reached, out).unwrap_or_default();
        }
        if self.level >= Level::SIXTH {
            let given: Vec<_> = self.topics.values().map(|one| &one.config.given).collect();
            let parts = (given, &self.coordinated, &self.transactions);
            out = postcard::to_extend(&parts, out).unwrap_or_default();
        }
        if self.level >= Level::SEVENTH {
            out = postcard::to_extend(&self.ledger.recent, out).unwrap_or_default();
            out = postcard::to_extend(&self.coordinated.owners, out).unwrap_or_default();
            out = postcard::to_extend(self.clients.owners(), out).unwrap_or_default();
            out = postcard::to_extend(&self.clients.epochs, out).unwrap_or_default();
        }
        out
    }

    /// Reads a checkpoint's bytes: whole and of a version known here, or not at all. A part that
    /// came later would be missing from the next checkpoint.
    pub fn decode(bytes: &[u8]) -> Result<State, UnknownCheckpoint> {
        let version = bytes.first().copied().unwrap_or(0);
        let unknown = UnknownCheckpoint { version };
        match bytes {
            [VERSION, rest @ ..] => State::decode_parts(rest).ok_or(unknown),
            _ => Err(unknown),
        }
    }

    fn decode_parts(mut rest: &[u8]) -> Option<State> {
        let mut state: State = take(&mut rest)?;
        state.clocks = take_later(&mut rest)?;
        state.link = take_later(&mut rest)?;
        state.ages = take_later(&mut rest)?;
        state.holes = take_later(&mut rest)?;
        (state.level, state.writers) = take_later(&mut rest)?;
        state.sessions = take_later(&mut rest)?;
        state.clients = take_later(&mut rest)?;
        state.members = take_later(&mut rest)?;
        state.ages.others = take_later(&mut rest)?;
        let ((gateways, marks), of_devices): (OfClients, OfDevices) = take_later(&mut rest)?;
        state.members.reached = take_later(&mut rest)?;
        let given: Vec<BTreeMap<String, String>>;
        (given, state.coordinated, state.transactions) = take_later(&mut rest)?;
        state.ledger.recent = take_later(&mut rest)?;
        state.coordinated.owners = take_later(&mut rest)?;
        state.clients.set_owners(take_later(&mut rest)?);
        state.clients.epochs = take_later(&mut rest)?;
        for (topic, given) in state.topics.values_mut().zip(given) {
            topic.config.given = given;
        }
        state.clients.set_gateways(gateways, marks);
        state.sessions.set_gateways(of_devices.0, of_devices.1);
        state.note_compacted_topics();
        let is_known = (Level::FIRST..=Level::NEWEST).contains(&state.level);
        (rest.is_empty() && is_known).then_some(state)
    }

    fn note_compacted_topics(&mut self) {
        for (&id, topic) in &self.topics {
            // An older program took no note of it.
            if topic.config.cleanup_policy.compacts() {
                self.holes.note_compacted(id);
            }
        }
    }
}

/// A checkpoint that is whole and that this program does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownCheckpoint {
    /// Its version byte.
    pub version: u8,
}

impl fmt::Display for UnknownCheckpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version;
        write!(
            f,
            "the checkpoint is of a newer version of the program, format: {version}"
        )
    }
}

impl std::error::Error for UnknownCheckpoint {}
