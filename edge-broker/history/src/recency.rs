//! Decides which of two messages of an MQTT topic is the newer one. This module does no I/O.
//!
//! The order of the log decides, because clients choose their own timestamps. Only a *late* message
//! is compared by time: one from a spool, a join or an import. Its time is capped at its arrival.

use edge_site::LogPosition;
use serde::{Deserialize, Serialize};

/// When a message was new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recency {
    /// The site time, without any step back.
    pub site_ms: i64,
    pub is_late: bool,
}

/// Whether a message takes the place of the `present` one. They can come in either order.
pub(crate) fn replaces(message: (LogPosition, Recency), present: (LogPosition, Recency)) -> bool {
    let follows = |later: Recency, first: Recency| !later.is_late || later.site_ms >= first.site_ms;
    if message.0 >= present.0 {
        follows(message.1, present.1)
    } else {
        !follows(present.1, message.1)
    }
}
