//! The demo's final check, which compares what the devices sent with what was stored.
//!
//! The devices' `Book` records which messages were acknowledged and which were sent more than once.
//! The contents of the log and of central are given as ordered lists of payload digests
//! (`PayloadDigest`).

use std::fmt;

use load_generator::{Book, Id, Verdict, compare};

use super::payloads::{PayloadDigest, Payloads, name};

/// The messages found at each of two destinations.
pub struct Found {
    /// The log that took the messages from the devices.
    pub origin: Stored,
    /// The uplink's server, or the log of the other gateway.
    pub copy: Stored,
}

/// The messages at one destination.
#[derive(Default)]
pub struct Stored {
    pub destination: Destination,
    /// The messages of each partition, in stored order.
    pub partitions: Vec<Vec<PayloadDigest>>,
}

/// The number of acknowledged messages found at one destination.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    pub destination: Destination,
    pub messages: u64,
}

/// A place where a message should be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Destination {
    /// The log of the gateway.
    #[default]
    Log,
    /// The central cluster.
    Central,
    /// The MQTT broker that the bridge sends to.
    Upstream,
    /// The log of this gateway of a site.
    LogOf(&'static str),
}

impl Destination {
    /// The destination's short name.
    pub fn short(self) -> &'static str {
        match self {
            Destination::Log => "log",
            Destination::Central => "central",
            Destination::Upstream => "upstream",
            Destination::LogOf(name) => name,
        }
    }

    /// The number of duplicates allowed at this destination for a message that was sent `sent`
    /// times.
    fn copies_max(self, sent: u32) -> u32 {
        match self {
            Destination::Log | Destination::LogOf(_) => sent - 1,
            Destination::Central | Destination::Upstream => u32::MAX,
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Log => out.write_str("the log"),
            Destination::Central => out.write_str("central"),
            Destination::Upstream => out.write_str("the upstream broker"),
            Destination::LogOf(name) => write!(out, "the log of {name}"),
        }
    }
}

/// An acknowledged message that is not where it should be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missing {
    /// The id in the message's payload.
    pub id: u64,
    /// The message's device and number.
    pub message: Id,
    /// The destination that lacks the message.
    pub destination: Destination,
}

impl fmt::Display for Missing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, (device, n), destination) = (self.id, self.message, self.destination);
        let name = name(device);
        write!(
            out,
            "{id:016x} ({name}, message {n}) is not in {destination}"
        )
    }
}

/// The result of the check.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The number of acknowledged messages.
    pub acked: u64,
    /// What the log that took the messages has of them.
    pub origin: Count,
    /// What the uplink's server or the other gateway has of them.
    pub copy: Count,
    /// The number of acknowledged messages missing from at least one destination.
    pub lost: u64,
    /// Every missing message, in the order of the devices.
    pub missing: Vec<Missing>,
    /// Messages stored after a later message from the same device, at either destination.
    pub order_broken: u64,
    /// Duplicates at the origin that a device's retransmission explains.
    pub repeated: u64,
    /// Duplicates that no device can have caused.
    pub unexplained: u64,
    /// Duplicates at the uplink's server in excess of those in the log.
    pub repeated_later: u64,
    /// Records whose bytes are not those that were sent, or that nobody sent.
    pub foreign: u64,
}

impl Findings {
    /// Whether nothing was lost, invented or reordered, and no Kafka uplink delivered a duplicate.
    pub fn pass(&self) -> bool {
        // When a device switches gateways, its new messages can overtake its last ones at the old
        // gateway.
        let devices_move = matches!(self.origin.destination, Destination::LogOf(_));
        self.lost == 0
            && self.acked > 0
            && (self.order_broken == 0 || devices_move)
            && self.unexplained == 0
            && self.foreign == 0
            && (self.repeated_later == 0 || self.copy.destination == Destination::Upstream)
    }

    /// The number of duplicates caused by the uplink, if the demo has one.
    pub fn repeated_by_uplink(&self) -> Option<u64> {
        let has_uplink = matches!(
            self.copy.destination,
            Destination::Central | Destination::Upstream
        );
        has_uplink.then_some(self.repeated_later)
    }

    /// The counts at both destinations.
    pub fn counts(&self) -> [Count; 2] {
        [self.origin, self.copy]
    }

    /// The total number of duplicates.
    pub fn duplicates(&self) -> u64 {
        self.repeated + self.unexplained + self.repeated_later
    }
}

/// Compares the devices' book with what was found.
pub fn check(book: &Book, payloads: &Payloads, found: &Found) -> Findings {
    let sent = payloads.sent(book);
    let judge = |stored: &Stored| {
        // A device has one key, so all its messages are in one partition.
        let records = stored.partitions.iter().flatten();
        let records = records.map(|payload_digest| Some((*sent.get(payload_digest)?, ())));
        let times = |(device, n): Id| book.devices[device as usize][n as usize].times;
        let copies = |id| stored.destination.copies_max(times(id));
        compare(records, book.acked_ids(), copies)
    };
    let origin = judge(&found.origin);
    let copy = judge(&found.copy);
    let mut missing = missing_at(payloads, &origin, found.origin.destination);
    missing.extend(missing_at(payloads, &copy, found.copy.destination));
    missing.sort_by_key(|missing| missing.message);
    let acked = book.acked_ids().count() as u64;
    let count = |stored: &Stored, verdict: &Verdict| Count {
        destination: stored.destination,
        messages: acked - verdict.lost.len() as u64,
    };
    let sum = |count: fn(&Verdict) -> usize| (count(&origin) + count(&copy)) as u64;
    let twice_in_origin = origin.repeats + origin.doubled.len();
    let later = copy.repeats.saturating_sub(twice_in_origin) as u64;
    // The gateways of a site share one log, so a duplicate that only one of them has is
    // unexplained.
    let (repeated_later, unexplained) = match found.copy.destination {
        Destination::Central | Destination::Upstream => (later, 0),
        Destination::Log | Destination::LogOf(_) => (0, later),
    };
    Findings {
        acked,
        origin: count(&found.origin, &origin),
        copy: count(&found.copy, &copy),
        lost: missing.chunk_by(|a, b| a.id == b.id).count() as u64,
        missing,
        order_broken: sum(|verdict| verdict.disordered.len()),
        repeated: origin.repeats as u64,
        unexplained: unexplained + sum(|verdict| verdict.doubled.len()),
        repeated_later,
        foreign: sum(|verdict| verdict.foreign),
    }
}

/// The messages that `destination` lacks.
fn missing_at(payloads: &Payloads, verdict: &Verdict, destination: Destination) -> Vec<Missing> {
    let missing_at = |message: &Id| Missing {
        id: payloads.id(*message),
        message: *message,
        destination,
    };
    verdict.lost.iter().map(missing_at).collect()
}

#[cfg(test)]
mod tests;
