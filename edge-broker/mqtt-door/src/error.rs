//! Startup errors of the MQTT door, caused by either the configuration or the machine. For errors
//! of clients, see `codec::Violation`.

use std::fmt;

use door::BindError;
use routes::RouteError;

/// Why the MQTT door failed to start.
#[derive(Debug)]
pub enum StartError {
    /// A value in the configuration that cannot work.
    Config {
        /// The key, as written in the file.
        key: String,
        /// The values that are allowed.
        allowed: String,
        /// The configured value.
        value: String,
    },
    /// Two routes give one topic different settings.
    RouteConflict {
        /// The topic.
        topic: String,
        /// The setting they disagree about.
        setting: &'static str,
        /// The filter and value of the earlier route.
        first: Box<(String, String)>,
        /// The filter and value of the later route.
        second: Box<(String, String)>,
    },
    /// An address that is in use or does not exist here.
    Bind(BindError),
}

impl From<BindError> for StartError {
    fn from(error: BindError) -> StartError {
        StartError::Bind(error)
    }
}

impl From<RouteError> for StartError {
    fn from(error: RouteError) -> StartError {
        match error {
            RouteError::Invalid(key, allowed, value) => StartError::config(key, allowed, value),
            RouteError::Conflict(topic, setting, routes) => {
                let [first, second] = routes.map(Box::new);
                StartError::RouteConflict {
                    topic,
                    setting,
                    first,
                    second,
                }
            }
        }
    }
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

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::Config {
                key,
                allowed,
                value,
            } => {
                write!(f, "{key} {allowed}: {value}")
            }
            StartError::RouteConflict {
                topic,
                setting,
                first,
                second,
            } => {
                let routes = Box::new([(**first).clone(), (**second).clone()]);
                RouteError::Conflict(topic.clone(), setting, routes).fmt(f)
            }
            StartError::Bind(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for StartError {}
