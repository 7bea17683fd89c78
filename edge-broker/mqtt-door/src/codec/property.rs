//! Validates MQTT 5 properties: which ones a packet may have, their values, and whether they may
//! repeat.

use super::packet::{Reason, Violation};
use super::walk::Walk;

/// A set of property ids: those that a kind of packet allows, or those that one packet has.
#[derive(Clone, Copy)]
pub(super) struct Ids(u64);

impl Ids {
    const fn of(ids: &[u8]) -> Ids {
        let mut bits = 0;
        let mut at = 0;
        while at < ids.len() {
            bits |= 1 << ids[at];
            at += 1;
        }
        Ids(bits)
    }

    pub(super) fn has(self, id: u32) -> bool {
        id < 64 && self.0 & (1 << id) != 0
    }
}

/// The maximum number of user properties in one packet. A decoded property takes twenty times the
/// memory of its smallest encoding.
const USER_COUNT_MAX: usize = 1000;

const USER: u32 = 38;
const SUBSCRIPTION_ID: u32 = 11;

/// CONNECT.
pub(super) const CONNECT: Ids = Ids::of(&[17, 21, 22, 23, 25, 33, 34, 38, 39]);
/// A will.
pub(super) const WILL: Ids = Ids::of(&[1, 2, 3, 8, 9, 24, 38]);
/// PUBLISH from a client: no subscription identifier (§3.3.4-6).
pub(super) const PUBLISH: Ids = Ids::of(&[1, 2, 3, 8, 9, 35, 38]);
/// PUBACK, PUBREC, PUBREL, PUBCOMP.
pub(super) const ACK: Ids = Ids::of(&[31, 38]);
/// SUBSCRIBE.
pub(super) const SUBSCRIBE: Ids = Ids::of(&[11, 38]);
/// UNSUBSCRIBE.
pub(super) const UNSUBSCRIBE: Ids = Ids::of(&[38]);
/// DISCONNECT from a client: no server reference.
pub(super) const DISCONNECT: Ids = Ids::of(&[17, 31, 38]);

/// Validates and consumes a property block, including its length prefix.
pub(super) fn walk(packet: &mut Walk, allowed: Ids) -> Result<Ids, Violation> {
    let length = packet.varint()?;
    let mut properties = packet.part(length as usize)?;
    let mut seen = Ids(0);
    let mut user_properties = 0;
    while !properties.is_empty() {
        let id = properties.varint()?;
        if !allowed.has(id) {
            return Err(unexpected(id));
        }
        if seen.has(id) && id != USER {
            return Err(Violation::protocol("a property comes twice"));
        }
        seen.0 |= 1 << id;
        user_properties += usize::from(id == USER);
        if user_properties > USER_COUNT_MAX {
            return Err(Violation::quota("more than 1000 user properties"));
        }
        value(&mut properties, id)?;
    }
    if seen.has(22) && !seen.has(21) {
        return Err(Violation::protocol("authentication data without a method"));
    }
    Ok(seen)
}

/// Consumes the property block of a PUBLISH from a server. Returns its subscription identifiers,
/// and the encoding of its other properties.
pub(super) fn split_subscription_ids(packet: &mut Walk) -> Result<(Vec<u32>, Vec<u8>), Violation> {
    let length = packet.varint()?;
    let mut properties = packet.part(length as usize)?;
    let (mut ids, mut others) = (Vec::new(), Vec::new());
    while !properties.is_empty() {
        let mut start = properties;
        match properties.varint()? {
            SUBSCRIPTION_ID => ids.push(properties.varint()?),
            id => {
                value(&mut properties, id)?;
                others.extend_from_slice(start.take(start.left() - properties.left())?);
            }
        }
    }
    Ok((ids, others))
}

/// Returns the error for a property that is not allowed here. A known property is a protocol error,
/// and an unknown one makes the packet malformed (§2.2.2.2).
fn unexpected(id: u32) -> Violation {
    match id {
        SUBSCRIPTION_ID => Violation::protocol("a subscription identifier does not belong there"),
        1..=3 | 8 | 9 | 17..=19 | 21..=26 | 28 | 31 | 33..=42 => {
            Violation::protocol("a property does not belong into this packet")
        }
        _ => Violation::malformed("there is no property of that number"),
    }
}

fn value(walk: &mut Walk, id: u32) -> Result<(), Violation> {
    match id {
        1 | 23 | 25 => flag(walk),
        2 | 17 | 24 => walk.u32().map(drop),
        3 | 21 | 31 => walk.text().map(drop),
        8 => response_topic(walk),
        9 | 22 => walk.binary().map(drop),
        SUBSCRIPTION_ID => not_zero(walk.varint()?, "subscription identifier is 0"),
        33 => not_zero(walk.u16()?.into(), "receive maximum is 0"),
        34 => walk.u16().map(drop),
        35 => topic_alias(walk),
        USER => {
            walk.text()?;
            walk.text().map(drop)
        }
        39 => not_zero(walk.u32()?, "maximum packet size is 0"),
        _ => Err(unexpected(id)),
    }
}

fn flag(walk: &mut Walk) -> Result<(), Violation> {
    let what = "a property that is 0 or 1 has another value";
    (walk.u8()? <= 1).ok_or(Violation::protocol(what))
}

fn not_zero(value: u32, what: &'static str) -> Result<(), Violation> {
    (value != 0).ok_or(Violation::protocol(what))
}

fn response_topic(walk: &mut Walk) -> Result<(), Violation> {
    let topic = walk.text()?;
    let is_name = !topic.is_empty() && !topic.contains(['+', '#']);
    let what = "response topic is empty or has wildcards";
    is_name.ok_or(Violation::protocol(what))
}

fn topic_alias(walk: &mut Walk) -> Result<(), Violation> {
    let zero = Violation::new(Reason::TOPIC_ALIAS_INVALID, "topic alias is 0");
    (walk.u16()? != 0).ok_or(zero)
}
