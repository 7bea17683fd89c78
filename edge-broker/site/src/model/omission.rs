//! The parts of a proposal that the leader leaves out of its frame, and the reasons for that.

use serde::{Deserialize, Serialize};

use crate::model::error::Refused;

/// A part of a proposal that was left out of its frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// The position of the request in the proposal.
    pub request: u32,
    /// The position of the record or batch in the request, or `None` for the whole request.
    pub item: Option<u32>,
    /// The reason.
    pub why: Why,
}

/// Why a leader leaves something out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Why {
    /// The log already has the data, at this offset. It is −1 for a device's record, whose offset
    /// is not needed.
    Repeated(i64),
    /// The topic was deleted meanwhile.
    TopicGone,
    /// An earlier batch of the same producer is missing.
    OutOfOrder {
        /// The sequence number of the missing batch.
        expected: i32,
    },
    /// The sender has been replaced by a newer producer, or by a newer connection of the same MQTT
    /// client.
    Fenced,
    /// The batch's transaction has ended or has not added the partition. Used from log level 6 on.
    NoTransaction,
}

impl Why {
    /// The reason for a request that is refused as a whole.
    pub(crate) fn of(refused: &Refused) -> Why {
        match *refused {
            Refused::OutOfOrder { expected } => Why::OutOfOrder { expected },
            Refused::Fenced => Why::Fenced,
            Refused::NoTransaction => Why::NoTransaction,
            _ => Why::TopicGone,
        }
    }

    /// The refusal that the sender gets, or `None` for a duplicate.
    pub(crate) fn refusal(self) -> Option<Refused> {
        match self {
            Why::Repeated(_) => None,
            Why::TopicGone => Some(Refused::UnknownTopic),
            Why::OutOfOrder { expected } => Some(Refused::OutOfOrder { expected }),
            Why::Fenced => Some(Refused::Fenced),
            Why::NoTransaction => Some(Refused::NoTransaction),
        }
    }
}
