//! Translates the site's refusals into Kafka's error codes and messages.

use edge_site::{ReadError, Refused, TopicError};
use kafka_wire::InvalidBatch;
use kafka_wire::protocol::{ErrorCode, KafkaString};

/// Error messages are truncated to this many characters, because they may quote client input.
const MESSAGE_CHARS_MAX: usize = 800;

/// An error of one part of a request.
#[derive(Clone, Debug, Default)]
pub(super) struct ApiError {
    pub code: ErrorCode,
    pub message: Option<KafkaString>,
    /// The indexes of the offending records within their batch.
    pub records: Vec<i32>,
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl std::fmt::Display) -> ApiError {
        let message: String = message
            .to_string()
            .chars()
            .take(MESSAGE_CHARS_MAX)
            .collect();
        ApiError {
            code,
            message: Some(message.into()),
            records: Vec::new(),
        }
    }

    /// The error code and message for a result, which are 0 and `None` on success.
    pub fn of<T>(outcome: Result<T, ApiError>) -> (i16, Option<KafkaString>) {
        let error = outcome.err().unwrap_or_default();
        (error.code.0, error.message)
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> ApiError {
        ApiError {
            code,
            ..ApiError::default()
        }
    }
}

impl From<InvalidBatch> for ApiError {
    fn from(invalid: InvalidBatch) -> ApiError {
        ApiError {
            records: Vec::from_iter(invalid.record),
            ..ApiError::new(invalid.code, invalid.message)
        }
    }
}

impl From<Refused> for ApiError {
    fn from(refused: Refused) -> ApiError {
        let code = match refused {
            Refused::Full { .. } | Refused::Poisoned { .. } | Refused::ReadOnly => {
                ErrorCode::KAFKA_STORAGE_ERROR
            }
            Refused::UnknownTopic => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Refused::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            Refused::NoLeader | Refused::Unknown | Refused::Stopping => {
                ErrorCode::REQUEST_TIMED_OUT
            }
            Refused::OutOfOrder { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            Refused::Fenced => ErrorCode::INVALID_PRODUCER_EPOCH,
            Refused::NoTransaction => ErrorCode::INVALID_TXN_STATE,
        };
        ApiError::new(code, refused)
    }
}

impl From<TopicError> for ApiError {
    fn from(error: TopicError) -> ApiError {
        let code = match error {
            TopicError::Refused(refused) => return refused.into(),
            TopicError::Unknown(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            TopicError::Exists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
            TopicError::Collides { .. } | TopicError::InvalidName(_) => {
                ErrorCode::INVALID_TOPIC_EXCEPTION
            }
            TopicError::InvalidSetting { .. } => ErrorCode::INVALID_CONFIG,
            TopicError::InvalidPartitions { .. } => ErrorCode::INVALID_PARTITIONS,
            TopicError::TooMany { .. } => ErrorCode::POLICY_VIOLATION,
            TopicError::IdTaken(_) | TopicError::Member { .. } => ErrorCode::REQUEST_TIMED_OUT,
        };
        ApiError::new(code, error)
    }
}

/// The code for records that cannot be read.
pub(super) fn unreadable(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        ReadError::UnknownTopic => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        // All clients retry after this code, whereas older ones give up on KAFKA_STORAGE_ERROR.
        ReadError::Storage(_) | ReadError::Stopping => ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
}
