//! The error types of this crate.
//!
//! [`ConfigError`] is a mistake in the configuration file, and [`ConnectError`] is a failure to
//! reach central. When central rejects a topic or a record, that is reported as the topic's state
//! rather than as an error (see [`crate::TopicStatus`]).

pub use uplink::{ConnectError, Stage};

/// A value in `[central]` that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct ConfigError {
    /// The key, as in `central.tls.ca_file`.
    pub key: String,
    /// The mistake, and the values that are allowed.
    pub reason: String,
}

impl ConfigError {
    pub(crate) fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            reason: reason.into(),
        }
    }
}
