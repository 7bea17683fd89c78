//! The error of a connection as `cloud-sync` and `bridge` have released it.
//!
//! All its fields are public, so it cannot get the cause that [`crate::ConnectError`] has.

use std::{fmt, io, sync::OnceLock};

use crate::{Label, Stage};

/// Why the server cannot be used just now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectError {
    /// The stage that failed.
    pub stage: Stage,
    /// `host:port`.
    pub address: String,
    /// The cause in words.
    pub reason: String,
    /// The cluster named the address, by `advertised.listeners`; it need not be in the
    /// configuration.
    pub advertised: bool,
}

impl From<crate::ConnectError> for ConnectError {
    fn from(error: crate::ConnectError) -> Self {
        Self {
            stage: error.stage,
            address: error.address,
            reason: error.reason,
            advertised: error.advertised,
        }
    }
}

impl ConnectError {
    fn internal(&self) -> crate::ConnectError {
        crate::ConnectError {
            advertised: self.advertised,
            ..crate::ConnectError::new(self.stage, &self.address, &self.reason)
        }
    }

    /// An error at a configured address.
    pub fn new(stage: Stage, address: &str, reason: impl fmt::Display) -> Self {
        crate::ConnectError::new(stage, address, reason).into()
    }

    /// The end of a request: its connection broke, or nothing came in time.
    pub fn of_io(address: &str, error: &io::Error) -> Self {
        crate::ConnectError::of_io(address, error).into()
    }

    /// Marks this error as concerning an address that the cluster advertised.
    pub fn advertised(self) -> Self {
        self.internal().advertised().into()
    }

    /// The remedy for the uplink `central`.
    pub fn hint(&self) -> &'static str {
        // The text has to outlive the error, so each one is made once and kept.
        const COUNT: usize = 2 * (Stage::Program as usize + 1);
        static HINTS: [OnceLock<String>; COUNT] = [const { OnceLock::new() }; COUNT];
        let slot = &HINTS[2 * self.stage as usize + usize::from(self.advertised)];
        slot.get_or_init(|| self.internal().hint())
    }

    /// The remedy, with the keys of this uplink and for its kind of server.
    pub fn hint_for(&self, label: &Label) -> String {
        self.internal().hint_for(label)
    }

    /// Whether the attempt failed before there was a connection.
    pub fn is_early(&self) -> bool {
        self.internal().is_early()
    }

    /// The alarm this error belongs to.
    pub fn alarm_code(&self) -> &'static str {
        self.internal().alarm_code()
    }

    /// The address, the stage and the cause, in the words of this uplink's protocol.
    pub fn describe(&self, label: &Label) -> String {
        self.internal().describe(label)
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.internal().fmt(f)
    }
}

impl std::error::Error for ConnectError {}
