//! Sends a single Kafka request, checks the error code of its response, and retries while the
//! broker is busy.
//!
//! The forwarder's own requests do not use this module, because its core handles every error code
//! itself.

use std::time::Duration;

use kafka_wire::protocol::{ApiKey, ErrorCode, Request};
use uplink::{Backoff, ConnectError};

use crate::connection::Connection;

/// The shortest and the longest pause before a busy broker is asked again.
const PAUSE_MS_MIN: u64 = 7;
const PAUSE_MS_MAX: u64 = 700;
/// After this many pauses, about 3 s in total, the busy code is returned as an error.
const PAUSES_MAX: u32 = 11;

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallError {
    /// There was no connection, or it ended before the answer. The broker may have carried out the
    /// request.
    Connect(ConnectError),
    /// The broker answered this request with this code.
    Refused(ApiKey, ErrorCode),
    /// Central lacks the topic, and does not create it. The text explains the code.
    NotCreated(String, ErrorCode),
}

impl From<ConnectError> for CallError {
    fn from(error: ConnectError) -> Self {
        Self::Connect(error)
    }
}

impl CallError {
    /// The code of the refusal, or the one that Kafka has for such a failure.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Connect(_) => ErrorCode::NETWORK_EXCEPTION,
            Self::Refused(_, code) => *code,
            Self::NotCreated(..) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        }
    }

    /// Whether a login, a right or a certificate was explicitly refused.
    pub fn is_denied(&self) -> bool {
        match self {
            Self::Connect(error) => error.is_denied,
            Self::Refused(_, code) | Self::NotCreated(_, code) => matches!(
                *code,
                ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            ),
        }
    }

    /// Whether the request should be retried at another broker, or at the same one a little later.
    /// On a cluster that has never had transactions, a coordinator is announced before that broker
    /// knows its role.
    pub fn is_moved(&self) -> bool {
        matches!(
            self.code(),
            ErrorCode::NOT_COORDINATOR
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::INCONSISTENT_TOPIC_ID
        )
    }
}

/// Sends a request, and retries it while the broker is busy. `code` extracts the error code from
/// the response.
pub(crate) async fn call<M: Request>(
    connection: &mut Connection,
    version_max: i16,
    message: &M,
    code: impl Fn(&M::Response) -> i16,
) -> Result<M::Response, CallError> {
    let refused = |code| CallError::Refused(M::KEY, code);
    let version = connection.versions.pick::<M>(version_max);
    let version = version.ok_or(refused(ErrorCode::UNSUPPORTED_VERSION))?;
    let mut pauses = 0;
    loop {
        let response = connection.call(version, message).await?;
        let code = ErrorCode(code(&response));
        if !code.is_error() {
            return Ok(response);
        }
        if !is_busy(code) || pauses == PAUSES_MAX {
            return Err(refused(code));
        }
        pauses += 1;
        pause(PAUSE_MS_MIN, PAUSE_MS_MAX, pauses).await;
    }
}

/// Returns a backoff timer for the given number of consecutive failures.
pub(crate) fn pause(ms_min: u64, ms_max: u64, failures: u32) -> smol::Timer {
    let ms = Backoff::new(ms_min, ms_max, fastrand::u64(..)).wait(failures);
    smol::Timer::after(Duration::from_millis(ms))
}

/// Whether a retry at the same broker may soon succeed. The broker may be completing a transaction,
/// taking over from another broker, or not yet aware of a new topic.
fn is_busy(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CONCURRENT_TRANSACTIONS
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}
