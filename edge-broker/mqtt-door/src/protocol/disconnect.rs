//! DISCONNECT: which side closes the connection, why, and what the client is told.

use super::{Protocol, Step};
use crate::codec::packet::{Limit, Reason, Reply, Violation};

/// The reason for closing a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Close {
    pub(crate) cause: Cause,
    /// The reason code, the text for the log, and the setting that decided it.
    pub(crate) why: Violation,
}

/// Which side ended the connection, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The client sent DISCONNECT, and its will is not sent.
    Client,
    /// The client sent DISCONNECT and wants its will sent.
    ClientWithWill,
    /// The client broke a rule of the protocol.
    Violation,
    /// The client sent something that is permanently refused. Each repeat is delayed for longer.
    Refused,
    /// The gateway closed the connection, for example after a timeout, a takeover or a shutdown.
    Gateway,
}

impl Close {
    pub(crate) fn gateway(reason: Reason, what: &'static str) -> Close {
        Close {
            cause: Cause::Gateway,
            why: Violation::new(reason, what),
        }
    }

    pub(crate) fn refused(reason: Reason, what: &'static str) -> Close {
        Close {
            cause: Cause::Refused,
            why: Violation::new(reason, what),
        }
    }

    /// Adds the setting that caused the close.
    pub(crate) fn by(self, limit: Limit) -> Close {
        let why = self.why.by(limit);
        Close { why, ..self }
    }
}

impl From<Violation> for Close {
    fn from(why: Violation) -> Close {
        let cause = match why.reason {
            Reason::PACKET_TOO_LARGE => Cause::Refused,
            _ => Cause::Violation,
        };
        Close { cause, why }
    }
}

impl Protocol {
    pub(super) fn handle_disconnect(
        &mut self,
        reason: Reason,
        session_expiry_s: Option<u32>,
    ) -> Step {
        if self.session.expiry_s == 0 && session_expiry_s.is_some_and(|seconds| seconds > 0) {
            let what = "DISCONNECT wants to keep a session that CONNECT wanted to end";
            return Step::Close(Violation::protocol(what).into());
        }
        if let Some(seconds) = session_expiry_s {
            let expiry_s = seconds.min(self.limits.session_expiry_s_max);
            self.session.has_new_expiry = expiry_s != self.session.expiry_s;
            self.session.expiry_s = expiry_s;
        }
        let cause = if reason == Reason::SUCCESS {
            self.session.take_will();
            Cause::Client
        } else {
            Cause::ClientWithWill
        };
        let why = Violation::new(reason, "the client disconnected");
        Step::Close(Close { cause, why })
    }

    /// Makes the session end with this connection, whatever the client wants.
    pub(crate) fn forget(&mut self) {
        (self.session.expiry_s, self.session.is_deleted) = (0, true);
    }

    /// Sends the reason for the close to the client, if its MQTT version allows that.
    pub(crate) fn handle_close(&mut self, close: &Close) {
        if !matches!(close.cause, Cause::Client | Cause::ClientWithWill) {
            self.reply(&Reply::Disconnect(close.why.reason));
        }
    }
}
