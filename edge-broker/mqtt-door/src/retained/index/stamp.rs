//! Stamps, which record in site time when a retained message was published.
//!
//! A message from a spool can enter the log hours after a newer one of its topic. Its stamp shows
//! that, and the newer one stays the retained message.
//!
//! A gateway that restarts while it is cut off does not know how long it was down, so its stamps
//! are too early. The mark of a late frame corrects that.

use std::fmt;

/// How closely gateways agree on the site time. Messages with closer stamps keep their log order.
const TOLERANCE_MS: i64 = 100;

/// The time of a retained message. The default is that of a message without a stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The last site time that the publishing gateway saw, plus the monotonic time since. After a
    /// restart, this is only a lower bound.
    pub(crate) site_ms: i64,
    /// Identifies the publishing gateway. 0 marks a copy that the leader has rewritten.
    pub(crate) gateway: u16,
}

impl Stamp {
    /// Whether this message, which follows `other` in the log, was published before it. The
    /// messages of one gateway keep their order, even if a restart has changed its clock.
    pub(super) fn is_older_than(self, other: Stamp) -> bool {
        let tolerance_ms = match self.gateway {
            _ if self.site_ms == 0 => return false,
            0 => 0,
            gateway if gateway == other.gateway => return false,
            _ => TOLERANCE_MS,
        };
        self.site_ms + tolerance_ms < other.site_ms
    }

    /// Like `is_older_than`, for a message whose frame may say when it was accepted. That time is
    /// the one by which subscribers get the newest message, so it needs no tolerance.
    pub(super) fn is_late_for(self, other: Stamp, accepted_ms: Option<i64>) -> bool {
        match accepted_ms {
            Some(ms) => self.gateway != other.gateway && self.site_ms.max(ms) < other.site_ms,
            None => self.is_older_than(other),
        }
    }

    /// Whether this is the stamp of a copy that the leader has rewritten.
    pub(crate) fn is_copy(self) -> bool {
        self.gateway == 0 && self.site_ms != 0
    }

    /// Whether this is the stamp of the leader's copy of the message stamped `other`.
    pub(super) fn is_copy_of(self, other: Stamp) -> bool {
        self.is_copy() && self.site_ms == other.site_ms
    }

    /// Reads the text that `Display` writes.
    pub(crate) fn parse(text: &[u8]) -> Option<Stamp> {
        let (site_ms, gateway) = str::from_utf8(text).ok()?.split_once('/')?;
        Some(Stamp {
            site_ms: site_ms
                .parse()
                .ok()
                .filter(|ms| (0..i64::MAX / 2).contains(ms))?,
            gateway: gateway.parse().ok()?,
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.site_ms, self.gateway)
    }
}
