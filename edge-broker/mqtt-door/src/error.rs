//! Startup errors of the MQTT door, caused by either the configuration or the machine. For errors
//! of clients, see `codec::Violation`.

use std::fmt;

use door::BindError;
use routes::RouteError;

/// Why the MQTT door failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A value in the configuration that cannot work.
    #[error("{key} {allowed}: {value}")]
    Config {
        /// The key, as written in the file.
        key: String,
        /// The values that are allowed.
        allowed: String,
        /// The configured value.
        value: String,
    },
    /// A route that cannot work, or that contradicts another.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// An address that is in use or does not exist here.
    #[error(transparent)]
    Bind(#[from] BindError),
}

impl StartError {
    /// Creates an error for an invalid configuration value.
    #[allow(clippy::needless_pass_by_value)] // so that callers can say what they have
    pub(crate) fn config(
        key: impl Into<String>,
        allowed: impl Into<String>,
        value: impl fmt::Display,
    ) -> Self {
        StartError::Config {
            key: key.into(),
            allowed: allowed.into(),
            value: value.to_string(),
        }
    }
}
