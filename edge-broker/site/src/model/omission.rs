//! The parts of a proposal that the leader leaves out of its frame, and the reasons for that.

use serde::{Deserialize, Serialize};

use crate::model::error::Refused;

/// A part of a proposal that its frame does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// Number of the request in the proposal.
    pub request: u32,
    /// Number of the record or batch in the request. `None` means all of it.
    pub item: Option<u32>,
    /// The reason.
    pub why: Why,
}

/// Why a leader leaves something out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Why {
    /// The log already has the data, at this offset. The offset is −1 for a device, because nobody
    /// asks for it.
    Repeated(i64),
    /// The topic was deleted meanwhile.
    TopicGone,
    /// A batch of its producer is missing before it.
    OutOfOrder {
        /// Number of that batch.
        expected: i32,
    },
    /// A newer producer has taken the place of this one, or a newer connection of its MQTT client.
    Fenced,
    /// The batch's transaction is over, or has not named the partition. Only from level 6 on.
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

    /// The refusal that the sender gets; none for a repeat.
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
