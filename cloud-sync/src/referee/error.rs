//! Errors from using central as the referee, classified by who has to act on them.
//!
//! After any of these errors, the line may or may not have changed. The caller retries, and learns
//! the outcome from the next response.

use std::time::Duration;

use kafka_wire::protocol::ErrorCode;
use uplink::ConnectError;

use super::TOPIC;
use crate::{
    call::CallError,
    forwarder::outcome::{concerns_brokers, transient_reason},
};

const CREATE_TOPIC_HINT: &str = "create it there, with one partition and cleanup.policy=compact";

/// Why a request to the referee failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefereeError {
    /// Central cannot be reached.
    #[error("{0}")]
    Connect(ConnectError),
    /// No answer within the deadline.
    #[error("no answer from central within {0:?}")]
    Late(Duration),
    /// A temporary failure, which the text describes.
    #[error("{0}")]
    ForNow(String),
    /// Central will refuse the request until an operator fixes the cause there.
    #[error("{reason}")]
    Refused {
        /// The permission, topic or broker feature that is missing.
        reason: String,
        /// The remedy.
        remedy: String,
    },
}

impl RefereeError {
    pub(super) fn refused(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Refused {
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }

    /// The remedy.
    pub fn hint(&self) -> String {
        match self {
            Self::Connect(error) => error.hint(),
            Self::Late(_) => "check the uplink and the brokers; it is asked again by itself".into(),
            Self::ForNow(_) => "it is asked again by itself".into(),
            Self::Refused { remedy, .. } => remedy.clone(),
        }
    }
}

impl From<ConnectError> for RefereeError {
    fn from(error: ConnectError) -> Self {
        Self::Connect(error)
    }
}

impl From<CallError> for RefereeError {
    fn from(error: CallError) -> Self {
        let (api, code) = match error {
            CallError::Connect(error) => return error.into(),
            CallError::NotCreated(why, _) => return Self::refused(why, CREATE_TOPIC_HINT),
            CallError::Refused(api, code) => (api, code),
        };
        match code {
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => Self::refused(
                "central refuses our user transactions",
                "grant it Write and Describe on transactional ids that begin with edge.",
            ),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => Self::refused(
                format!("central refuses our user the topic {TOPIC}"),
                "grant it Describe, Read and Write on this topic",
            ),
            ErrorCode::UNSUPPORTED_VERSION => Self::refused(
                format!("central has no transactions: it does not know {api:?}"),
                "name another referee in site.referee",
            ),
            ErrorCode::COORDINATOR_NOT_AVAILABLE => Self::refused(
                "no broker of central keeps transactions",
                "look at its topic __transaction_state: there must be as many brokers as \
                 transaction.state.log.replication.factor says",
            ),
            ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH => {
                Self::ForNow("another gateway asked at the same time".into())
            }
            _ if concerns_brokers(code.0) => Self::ForNow(transient_reason(code.0, TOPIC, 0, None)),
            _ => Self::ForNow(format!("central refuses {api:?}: {code}")),
        }
    }
}

/// Checks that the topic is only compacted. Otherwise retention would delete the line of a site
/// that has not changed for a long time.
pub(super) fn check_policy(policy: Option<&str>) -> Result<(), RefereeError> {
    match policy {
        // Our user may not be allowed to read the setting.
        None | Some("compact") => Ok(()),
        Some(other) => Err(RefereeError::refused(
            format!("central would forget who goes on alone: {TOPIC} has cleanup.policy={other}"),
            "set cleanup.policy=compact for this topic there",
        )),
    }
}
