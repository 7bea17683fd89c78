//! The state of one attempt to deliver a shared subscription's message, which the group shares with
//! the member's session.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU16};

use crate::codec::packet::Reason;

pub(crate) struct Attempt {
    /// The frame of the message, if it comes from the log.
    pub(crate) frame: Option<u64>,
    pkid: AtomicU16,
    reason: AtomicU8,
}

impl Attempt {
    /// `pkid` is the packet id of an earlier attempt with the same session.
    pub(crate) fn new(frame: Option<u64>, pkid: Option<u16>) -> Attempt {
        Attempt {
            frame,
            pkid: AtomicU16::new(pkid.unwrap_or(0)),
            reason: AtomicU8::new(Reason::SUCCESS.0),
        }
    }

    /// The packet id under which the session was last sent the message.
    pub(crate) fn packet_id(&self) -> Option<u16> {
        Some(self.pkid.load(Relaxed)).filter(|pkid| *pkid != 0)
    }

    pub(crate) fn handle_sent(&self, pkid: u16) {
        self.pkid.store(pkid, Relaxed);
    }

    pub(crate) fn handle_rejected(&self, reason: Reason) {
        self.reason.store(reason.0, Relaxed);
    }

    /// The reason code with which the member has rejected the message.
    pub(crate) fn rejection(&self) -> Option<Reason> {
        Some(Reason(self.reason.load(Relaxed))).filter(|reason| reason.is_error())
    }
}
