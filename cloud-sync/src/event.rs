//! The events that tasks send to the driver's loop.

use edge_site::{CursorChanges, TopicPartition};
use uplink::ConnectError;

use crate::forwarder::types::{Cause, ControlAnswer, Finding, LinkId, Ms, PartAnswer, ReadOutcome};

/// An event for the loop.
pub(crate) enum Event {
    Read {
        tp: TopicPartition,
        number: u64,
        outcome: ReadOutcome,
    },
    Control(ControlAnswer),
    Connected(LinkId),
    Disconnected(LinkId, Option<ConnectError>),
    /// The connection for queries or for status records has ended after this idle time.
    IdleClosed(Ms),
    /// A status record was tried. It has the error if central did not answer, and the time taken.
    Reported(Option<ConnectError>, Ms),
    /// The connection's lease has expired. All requests written to it were answered.
    Expired(LinkId),
    /// The peer's TCP stack has acknowledged all requests up to this number.
    Transmitted(LinkId, u64),
    /// The response to a Produce request.
    Answered {
        link: LinkId,
        number: u64,
        answers: Vec<PartAnswer>,
        throttle_ms: Ms,
    },
    /// The results of an inquiry into what central has stored.
    Found {
        link: LinkId,
        number: u64,
        findings: Vec<Finding>,
        throttle_ms: Ms,
    },
    /// The plan write with this number was committed or has failed.
    Planned(u64, Result<(), Cause>),
    /// A write of plans was refused, because this term is over.
    Deposed,
    DeadLettered {
        tp: TopicPartition,
        number: u64,
        written: Result<(), String>,
    },
    /// Topics or partition offsets have changed.
    Committed(CursorChanges),
    /// The core was changed from outside, the site's leader has changed, or the uplink is to stop.
    Wake,
}
