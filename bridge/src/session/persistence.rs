//! Distinguishes a broker that has lost the uplink's session from one that never stores it.
//!
//! A broker that lost the session may have lost its retained messages too. A broker that never
//! stores it, such as RabbitMQ for a client without subscriptions, must not be sent them again on
//! every connection. CONNACK looks the same in both cases, so the uplink reconnects once and checks
//! whether the new session is present.

use crate::settings::Dialect;

/// Whether the broker stores sessions, as far as is known. The discriminants are stored in the
/// checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SessionSupport {
    #[default]
    Unknown = 0,
    Sessions = 1,
    /// A session was missing, and the next connection shows why.
    InDoubt = 2,
    Nothing = 3,
}

/// The meaning of a CONNACK for the state at the broker.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    Unchanged,
    New,
    Lost,
}

#[derive(Default)]
pub(super) struct Persistence {
    pub(super) session_support: SessionSupport,
    /// The broker has accepted a persistent session.
    pub(super) had_session: bool,
    /// The uplink has just ended a connection to check whether its session survives.
    pub(super) is_checking: bool,
    pub(super) unanswered: Unanswered,
}

/// The unanswered CONNECTs, which may have created a session without the uplink's knowledge. There
/// is one bit per dialect, because a broker that closes on an unsupported dialect creates no
/// session.
#[derive(Default)]
pub(super) struct Unanswered {
    last: u8,
    earlier: u8,
}

impl Unanswered {
    pub(super) fn new(has_any: bool) -> Unanswered {
        let earlier = if has_any { u8::MAX } else { 0 };
        Unanswered { last: 0, earlier }
    }

    pub(super) fn handle_connect(&mut self, dialect: Dialect) {
        self.earlier |= std::mem::replace(&mut self.last, 1 << dialect as u8);
    }

    pub(super) fn handle_connack(&mut self) {
        self.last = 0;
    }

    pub(super) fn has(&self, dialect: Dialect) -> bool {
        self.earlier & (1 << dialect as u8) != 0
    }

    pub(super) fn has_any(&self) -> bool {
        (self.last | self.earlier) != 0
    }
}

impl Persistence {
    pub(super) fn handle_connack(&mut self, is_present: bool, is_clean: bool) -> Finding {
        let was_checking = std::mem::take(&mut self.is_checking);
        let is_expected = std::mem::replace(&mut self.had_session, !is_clean) && !is_clean;
        let (session_support, finding) = match (is_present, self.session_support) {
            (true, SessionSupport::InDoubt) => (SessionSupport::Sessions, Finding::Lost),
            (true, SessionSupport::Nothing) => (SessionSupport::Sessions, Finding::New),
            (true, _) => (SessionSupport::Sessions, Finding::Unchanged),
            (false, _) if !is_expected => (SessionSupport::Unknown, Finding::New),
            (false, SessionSupport::Sessions) => (SessionSupport::Unknown, Finding::Lost),
            (false, SessionSupport::InDoubt) if was_checking => {
                (SessionSupport::Nothing, Finding::Unchanged)
            }
            (false, SessionSupport::Nothing) => (SessionSupport::Nothing, Finding::Unchanged),
            (false, _) => (SessionSupport::InDoubt, Finding::Unchanged),
        };
        self.session_support = session_support;
        finding
    }
}
