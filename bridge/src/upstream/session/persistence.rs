//! Tells a broker that has lost the uplink's session from one that never keeps it.
//!
//! The first may have lost its retained messages, too. The second, such as RabbitMQ for a client
//! without subscriptions, must not get them again with each connection. CONNACK is the same for
//! both, so the uplink connects once more, and sees whether the new session is there.

use crate::upstream::settings::Dialect;

/// The broker's way with sessions, as far as it is known. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Keeps {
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
    pub(super) keeps: Keeps,
    /// The broker has accepted a session that it was asked to keep.
    pub(super) had_session: bool,
    /// The uplink has just ended a connection in order to see whether its session stays.
    pub(super) is_checking: bool,
    pub(super) unanswered: Unanswered,
}

/// The CONNECTs that may have made a session without the uplink's knowledge, as one bit for each
/// dialect. A broker that closes for a dialect which it does not speak has made none.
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
        let (keeps, finding) = match (is_present, self.keeps) {
            (true, Keeps::InDoubt) => (Keeps::Sessions, Finding::Lost),
            (true, Keeps::Nothing) => (Keeps::Sessions, Finding::New),
            (true, _) => (Keeps::Sessions, Finding::Unchanged),
            (false, _) if !is_expected => (Keeps::Unknown, Finding::New),
            (false, Keeps::Sessions) => (Keeps::Unknown, Finding::Lost),
            (false, Keeps::InDoubt) if was_checking => (Keeps::Nothing, Finding::Unchanged),
            (false, Keeps::Nothing) => (Keeps::Nothing, Finding::Unchanged),
            (false, _) => (Keeps::InDoubt, Finding::Unchanged),
        };
        self.keeps = keeps;
        finding
    }
}
