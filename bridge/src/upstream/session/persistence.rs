//! Tells a broker that has lost the uplink's session from one that never keeps it.
//!
//! The first may have lost its retained messages, too. The second, such as RabbitMQ for a client
//! without subscriptions, must not get them again with each connection. CONNACK is the same for
//! both, so the uplink connects once more, and sees whether the new session is there.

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
