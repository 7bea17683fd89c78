//! When a gateway accepted the messages of a frame, which can be long before they enter the log.
//!
//! ```text
//! gateway A, cut off   OPEN, at 12:00, into the spool ─────────────────────┐
//! the log                         CLOSE, at 12:01                    OPEN, at 12:09
//! ```
//! Each proposal says when it arrived. If that was noticeably before its frame, the leader writes
//! it into the frame, so that every reader of the log can tell which message is the newest. All
//! times are site times without any step back.

use serde::{Deserialize, Serialize};

/// No request is dated later than this after its arrival.
pub(crate) const DATED_WITHIN_MS: u64 = 100;

/// A frame is late if its newest request arrived more than this before it.
pub(crate) const LATE_MS: u64 = 50;

/// What a gateway knew when the requests of a proposal arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Arrival {
    /// The last frame that the gateway had applied before all of them.
    pub seen: u64,
    /// The gateway's estimate of the site time, at the newest of them.
    pub site_ms: i64,
    /// Whether the gateway has reached a leader since its start. If not, `site_ms` is too early by
    /// the time for which it was down.
    pub is_exact: bool,
    /// The time since the boot that the proposal names.
    pub boot_ms: u64,
    /// How long the proposal had waited when it was submitted, unless a reboot came between.
    pub waited_ms: Option<u64>,
}

/// The mark of a frame whose messages were accepted before it was proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Late {
    /// The number of the frame's proposal at its gateway.
    pub proposal: u64,
    /// The last frame that this gateway had by then. Only later ones can have newer messages.
    pub seen: u64,
    /// When the gateway accepted the messages.
    pub accepted_ms: i64,
    /// If they were separated from the log, how far that gateway's clock was behind the leader's.
    pub clock_behind_ms: Option<i64>,
}

impl Late {
    /// Whether the messages were held up by a spool, a broken link or a stall. Otherwise they have
    /// only waited for a commit.
    pub fn is_after_separation(&self) -> bool {
        self.clock_behind_ms.is_some()
    }
}
