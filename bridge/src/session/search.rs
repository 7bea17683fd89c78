//! Searches past the messages that the broker rejects for one that it accepts.
//!
//! Reading continues while the topic's cursor stays where it is, and individual messages are sent
//! as *probes*. Messages that resemble a failed one are skipped, so a search causes little traffic.
//! The last probe is the newest message. Afterwards the topic is read again from its cursor.

use std::collections::BTreeSet;

use mqtt_door::codec::packet::QoS;

use super::types::{Cause, Outgoing, hash};

/// The number of probes in a first search after denials. It doubles with every second search, up to
/// four times this value.
const DENIED_PROBES: u32 = 1000;
/// The number of probes in a first search if each failure costs connections or a pause.
const COSTLY_PROBES: u32 = 4;
const DOUBLINGS_MAX: u32 = 2;

pub(super) struct Search {
    pub(super) cause: Cause,
    /// The partition and the offset of the message that has failed, unless it was denied.
    pub(super) suspect: Option<(u32, i64)>,
    /// The kinds of the messages that have failed.
    failed: BTreeSet<u64>,
    pub(super) failed_probes: u32,
    probes_left: u32,
    /// How many more probes may resemble a failed message. Some are allowed, since its content may
    /// have been at fault.
    similar_left: u32,
    /// The search has reached the end of the topic once.
    was_idle: bool,
    /// The last skipped message that could serve as a probe, with its partition.
    pub(super) newest: Option<(u32, Outgoing)>,
}

/// The decision of a search about a message.
#[derive(PartialEq, Eq)]
pub(super) enum Step {
    PassOver,
    Probe,
    /// The broker may have recovered since the last failure, so the suspect is retried first.
    Retry,
}

impl Search {
    /// Creates a search that follows `failed_searches` unsuccessful ones.
    pub(super) fn new(cause: Cause, failed_searches: u32) -> Search {
        let (probes, similar) = match cause {
            Cause::Denied => (DENIED_PROBES, 0),
            Cause::Unknown | Cause::Busy => (COSTLY_PROBES, COSTLY_PROBES / 2),
        };
        let doublings = (failed_searches / 2).min(DOUBLINGS_MAX);
        Search {
            cause,
            suspect: None,
            failed: BTreeSet::new(),
            failed_probes: 0,
            probes_left: probes << doublings,
            similar_left: similar << doublings,
            was_idle: false,
            newest: None,
        }
    }

    fn kind(&self, message: &Outgoing) -> u64 {
        match self.cause {
            Cause::Denied => hash(&message.publish.topic) ^ u64::from(message.publish.retain),
            Cause::Unknown => message.kind(),
            Cause::Busy => hash(&message.publish.topic),
        }
    }

    pub(super) fn handle_failure(&mut self, message: &Outgoing) {
        self.failed.insert(self.kind(message));
        self.failed_probes += u32::from(message.suspicion.is_probe);
    }

    /// Leaves only the newest message to be tried.
    pub(super) fn skip_to_newest(&mut self) {
        self.probes_left = 0;
    }

    pub(super) fn is_over(&self) -> bool {
        self.was_idle
            && (self.probes_left == 0 || self.cause == Cause::Busy && self.similar_left == 0)
    }

    pub(super) fn handle_idle(&mut self) {
        self.was_idle = true;
        if self.failed_probes > 0 {
            self.similar_left = 0;
        }
    }

    /// Whether the broker accepting this message would be evidence against the failed ones.
    fn is_witness(&self, partition: u32, message: &Outgoing) -> bool {
        let is_after_suspect =
            |(suspect_partition, offset)| suspect_partition != partition || offset < message.offset;
        // A queue may be full for one topic only, so other topics prove nothing about a busy code.
        (self.cause != Cause::Busy || self.failed.contains(&self.kind(message)))
            && (self.cause == Cause::Denied || message.publish.qos != QoS::AtMostOnce)
            && self.suspect.is_none_or(is_after_suspect)
    }

    pub(super) fn pass_over(&mut self, partition: u32, mut message: Outgoing) {
        let is_new = !message.suspicion.has_failed_as_probe;
        if is_new && !self.was_idle && self.is_witness(partition, &message) {
            message.suspicion.is_probe = true;
            self.newest = Some((partition, message));
        }
    }

    pub(super) fn step(&mut self, partition: u32, message: &Outgoing) -> Step {
        if message.suspicion.is_probe {
            return Step::Probe;
        }
        let is_similar = self.failed.contains(&self.kind(message));
        let is_affordable = self.probes_left > 0 && (!is_similar || self.similar_left > 0);
        if !is_affordable || !self.is_witness(partition, message) {
            return Step::PassOver;
        }
        if self.was_idle && self.cause != Cause::Denied {
            return Step::Retry;
        }
        self.probes_left -= 1;
        self.similar_left -= u32::from(is_similar);
        Step::Probe
    }
}
