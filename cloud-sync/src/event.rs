//! The events that tasks and commands send to the driver's loop.

use edge_site::{CursorChanges, TopicPartition};
use smol::channel::Sender;

use crate::error::ConnectError;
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
    /// The lease of the connection is over. All requests that it wrote were answered.
    Expired(LinkId),
    /// The other side's TCP has all requests up to that number.
    Left(LinkId, u64),
    Answered {
        link: LinkId,
        number: u64,
        answers: Vec<PartAnswer>,
        throttle_ms: Ms,
    },
    Found {
        link: LinkId,
        number: u64,
        findings: Vec<Finding>,
        throttle_ms: Ms,
    },
    /// The write of plans with this number is committed, or cannot be made.
    Planned(u64, Result<(), Cause>),
    /// A write of plans was refused, because this term is over.
    Deposed,
    DeadLettered {
        tp: TopicPartition,
        number: u64,
        written: Result<(), String>,
    },
    Retry {
        topic: String,
        reply: Sender<bool>,
    },
    /// The configuration was reloaded, so the cause of a refusal may be gone.
    Resume,
    /// The operator gives up the rejected records of this topic, or those before an offset in one
    /// of its partitions.
    Skip(String, Option<(u32, i64)>),
    /// Topics or marks have changed.
    Committed(CursorChanges),
    /// Another gateway leads the site, or none.
    Lead,
    Stop {
        reply: Sender<()>,
    },
}
