//! The stored form of the state: a version byte, then the parts one after the other.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::ser::{Serialize, SerializeTuple, Serializer};

use super::State;
use crate::model::age::Moment;
use crate::model::control::Level;

/// Version byte in front of a checkpoint's state.
pub(super) const VERSION: u8 = 1;

/// The gateways that have the sessions of MQTT clients, and their marks.
type ClientGateways = (Vec<u64>, BTreeMap<u64, u64>);
/// The stored gateways and marks of devices.
type DeviceGateways = (BTreeMap<u64, u64>, BTreeMap<String, u64>);

/// A part that is no longer used. Versions up to 0.3 store the last moments of earlier leaders in
/// it.
type Unused = Vec<(Moment, u64)>;

/// Decodes the next part of the stored form.
fn take<T: DeserializeOwned>(rest: &mut &[u8]) -> Option<T> {
    let (part, remainder) = postcard::take_from_bytes(rest).ok()?;
    *rest = remainder;
    Some(part)
}

/// Decodes a part that was added to the stored form later. It follows the other parts, and is
/// missing if an older program wrote the state.
fn take_or_default<T: Default + DeserializeOwned>(rest: &mut &[u8]) -> Option<T> {
    if rest.is_empty() {
        return Some(T::default());
    }
    take(rest)
}

/// Serialises a state as its parts, one after the other.
struct Parts<'s>(&'s State);

impl Serialize for Parts<'_> {
    /// Writes only the parts that the site's level includes, because an older program may have to
    /// read the result.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Postcard writes no length for a tuple.
        let (state, mut out) = (self.0, serializer.serialize_tuple(0)?);
        let State { clients, ages, .. } = state;
        out.serialize_element(&(VERSION, state, &state.clocks, &state.link, ages))?;
        out.serialize_element(&state.holes)?;
        if state.level >= Level::SECOND {
            out.serialize_element(&(state.level, &state.writers, &state.sessions))?;
        }
        if state.level >= Level::THIRD {
            out.serialize_element(clients)?;
        }
        if state.level >= Level::FOURTH {
            let gateways = (clients.gateways(), state.sessions.gateways());
            out.serialize_element(&(&state.members, Unused::new(), gateways))?;
        }
        if state.level >= Level::FIFTH {
            out.serialize_element(&state.members.reached)?;
        }
        if state.level >= Level::SIXTH {
            let topic_settings: Vec<_> =
                state.topics.values().map(|one| &one.config.given).collect();
            out.serialize_element(&(topic_settings, &state.coordinated, &state.transactions))?;
        }
        if state.level >= Level::SEVENTH {
            out.serialize_element(&(&state.ledger.recent, &state.coordinated.owners))?;
            out.serialize_element(&(clients.owners(), &clients.epochs))?;
        }
        if state.level >= Level::EIGHTH {
            out.serialize_element(&(state.cursors(), &state.sessions.jumps))?;
        }
        if state.level >= Level::TENTH {
            out.serialize_element(&(&state.cursors().late, ages.set_back))?;
            out.serialize_element(state.resend())?;
        }
        if state.level >= Level::DELIVERIES {
            out.serialize_element(&(clients.deliveries(), clients.last_early_delivery()))?;
            out.serialize_element(&state.holes.kept_from)?;
        }
        if state.level >= Level::TWELFTH {
            out.serialize_element(&clients.last_frames())?;
        }
        out.end()
    }
}

impl State {
    /// Encodes the state for a checkpoint.
    pub fn encode(&self) -> Bytes {
        // Compute the size first, because a growing buffer needs up to three times as much memory.
        let mut out = Vec::with_capacity(postcard::serialized_size(&Parts(self)).unwrap_or(0));
        postcard::to_extend(&Parts(self), &mut out).expect("the state can be encoded");
        Bytes::from(out)
    }

    /// Decodes a checkpoint. Fails if the version or any part is unknown, because an ignored part
    /// would be missing from the next checkpoint.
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
        state.clocks = take_or_default(&mut rest)?;
        state.link = take_or_default(&mut rest)?;
        state.ages = take_or_default(&mut rest)?;
        state.holes = take_or_default(&mut rest)?;
        (state.level, state.writers) = take_or_default(&mut rest)?;
        state.sessions = take_or_default(&mut rest)?;
        state.clients = take_or_default(&mut rest)?;
        state.members = take_or_default(&mut rest)?;
        take_or_default::<Unused>(&mut rest)?;
        let ((gateways, marks), devices): (ClientGateways, DeviceGateways) =
            take_or_default(&mut rest)?;
        state.members.reached = take_or_default(&mut rest)?;
        let topic_settings: Vec<BTreeMap<String, String>>;
        (topic_settings, state.coordinated, state.transactions) = take_or_default(&mut rest)?;
        state.ledger.recent = take_or_default(&mut rest)?;
        state.coordinated.owners = take_or_default(&mut rest)?;
        state.clients.set_owners(take_or_default(&mut rest)?);
        state.clients.epochs = take_or_default(&mut rest)?;
        state.ledger.cursors = take_or_default(&mut rest)?;
        state.sessions.jumps = take_or_default(&mut rest)?;
        (state.ledger.cursors.late, state.ages.set_back) = take_or_default(&mut rest)?;
        state.ledger.cursors.resend = take_or_default(&mut rest)?;
        let (deliveries, last_early_delivery) = take_or_default(&mut rest)?;
        state
            .clients
            .set_deliveries(deliveries, last_early_delivery);
        state.holes.kept_from = take_or_default(&mut rest)?;
        state.clients.set_last_frames(take_or_default(&mut rest)?);
        for (topic, topic_settings) in state.topics.values_mut().zip(topic_settings) {
            topic.config.given = topic_settings;
        }
        state.clients.set_gateways(gateways, marks);
        state.sessions.set_gateways(devices.0, devices.1);
        state.note_compacted_topics();
        let is_known = (Level::FIRST..=Level::NEWEST).contains(&state.level);
        (rest.is_empty() && is_known).then_some(state)
    }

    fn note_compacted_topics(&mut self) {
        for (&id, topic) in &self.topics {
            // Older programs did not record which topics are compacted.
            if topic.config.cleanup_policy.compacts() {
                self.holes.note_compacted(id);
            }
        }
    }
}

/// The error for a checkpoint that is intact but has a format that this program does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the checkpoint is of a newer version of the program, format: {version}")]
pub struct UnknownCheckpoint {
    /// The checkpoint's version byte.
    pub version: u8,
}
