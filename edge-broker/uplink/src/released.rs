//! The connection error type in the released APIs of `cloud-sync` and `bridge`.
//!
//! All its fields are public, so adding the `cause` field of [`crate::ConnectError`] would be a
//! breaking change.

use std::{fmt, io, sync::OnceLock};

use crate::{Label, Stage};

/// The reason why the server is currently unusable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectError {
    /// The stage that failed.
    pub stage: Stage,
    /// `host:port`.
    pub address: String,
    /// A human-readable description of the error.
    pub reason: String,
    /// Whether the address came from the cluster's `advertised.listeners`, so that it may not
    /// appear in the configuration.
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

    /// Converts the I/O error of a request, such as a broken connection or a timeout.
    pub fn of_io(address: &str, error: &io::Error) -> Self {
        crate::ConnectError::of_io(address, error).into()
    }

    /// Marks this error as concerning an address that the cluster advertised.
    pub fn advertised(self) -> Self {
        self.internal().advertised().into()
    }

    /// The remedy for the uplink `central`.
    pub fn hint(&self) -> &'static str {
        // The result must be `'static`, so each possible hint is built once and cached.
        const COUNT: usize = 2 * (Stage::Program as usize + 1);
        static HINTS: [OnceLock<String>; COUNT] = [const { OnceLock::new() }; COUNT];
        let slot = &HINTS[2 * self.stage as usize + usize::from(self.advertised)];
        slot.get_or_init(|| self.internal().hint())
    }

    /// Returns the remedy, adapted to the uplink's key names and protocol.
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

    /// Formats the address, stage and reason, using the terms of the uplink's protocol.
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
