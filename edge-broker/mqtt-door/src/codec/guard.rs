//! Strict validation of packets before they are passed to `rumqttd::protocol`.
//!
//! That codec accepts much of what the standard forbids, and panics on two packet types. So this
//! module checks every byte against MQTT 3.1.1 and 5, and only fully valid packets are passed on.

use super::packet::{Version, Violation};
use super::property;
use super::topic::{check_filter_for, shared};
use super::walk::Walk;

/// The maximum number of filters in one packet. A decoded filter takes twenty times the memory of
/// its smallest encoding.
const FILTER_COUNT_MAX: usize = 10_000;

/// Checks a whole packet that is neither CONNECT, PUBLISH nor an acknowledgement; `body` is what
/// follows the fixed header.
pub(super) fn check(version: Version, first: u8, body: &[u8]) -> Result<(), Violation> {
    let mut walk = Walk::new(body);
    match first >> 4 {
        kind @ (8 | 10) => filters(version, &mut walk, kind == 8)?,
        12 => {}
        14 => disconnect(version, &mut walk)?,
        _ => return Err(Violation::protocol("packet of a type that is not expected")),
    }
    expect_end(&walk)
}

/// Fails if the packet has trailing bytes.
pub(super) fn expect_end(walk: &Walk) -> Result<(), Violation> {
    let too_long = Violation::malformed("packet is longer than its content");
    walk.is_empty().ok_or(too_long)
}

pub(super) fn packet_id(walk: &mut Walk) -> Result<u16, Violation> {
    match walk.u16()? {
        0 => Err(Violation::protocol("packet id is 0")),
        pkid => Ok(pkid),
    }
}

/// Checks a SUBSCRIBE, or an UNSUBSCRIBE, whose filters have no options.
fn filters(version: Version, walk: &mut Walk, is_subscribe: bool) -> Result<(), Violation> {
    let (allowed, empty) = match is_subscribe {
        true => (property::SUBSCRIBE, "SUBSCRIBE without a filter"),
        false => (property::UNSUBSCRIBE, "UNSUBSCRIBE without a filter"),
    };
    packet_id(walk)?;
    if version == Version::V5 {
        property::walk(walk, allowed)?;
    }
    if walk.is_empty() {
        return Err(Violation::protocol(empty));
    }
    for _ in 0..FILTER_COUNT_MAX {
        let filter = walk.text()?;
        check_filter_for(version, filter)?;
        if is_subscribe {
            subscribe_options(version, walk.u8()?, shared(filter).is_some())?;
        }
        if walk.is_empty() {
            return Ok(());
        }
    }
    Err(Violation::quota("more than 10000 filters in one packet"))
}

fn subscribe_options(version: Version, options: u8, shared: bool) -> Result<(), Violation> {
    if options & 0b11 == 3 {
        return Err(Violation::malformed("QoS is 3"));
    }
    let reserved = match version {
        Version::V3 | Version::V4 => 0b1111_1100,
        Version::V5 => 0b1100_0000,
    };
    if options & reserved != 0 {
        return Err(Violation::malformed(
            "reserved bits of a subscription are set",
        ));
    }
    if options & 0b0011_0000 == 0b0011_0000 {
        return Err(Violation::protocol("retain handling is 3"));
    }
    if shared && options & 0b100 != 0 {
        return Err(Violation::protocol("No Local on a shared subscription"));
    }
    Ok(())
}

fn disconnect(version: Version, walk: &mut Walk) -> Result<(), Violation> {
    if version != Version::V5 || walk.is_empty() {
        return Ok(());
    }
    let is_allowed = matches!(
        walk.u8()?,
        0x00 | 0x04 | 0x80..=0x83 | 0x90 | 0x93..=0x99
    );
    if !is_allowed {
        return Err(Violation::malformed(
            "DISCONNECT has a reason code that no client may send",
        ));
    }
    if walk.is_empty() {
        return Ok(());
    }
    property::walk(walk, property::DISCONNECT).map(drop)
}
