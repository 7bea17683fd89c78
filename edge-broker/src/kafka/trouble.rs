//! The site's refusals in Kafka's codes, with their words for the clients that show them.

use edge_site::{ReadError, Refused, TopicError};
use kafka_wire::InvalidBatch;
use kafka_wire::protocol::{ErrorCode, KafkaString};

/// A message is cut after so many letters: it may quote what a client sent.
const LETTERS_MAX: usize = 800;

/// An error of one part of a request.
#[derive(Clone, Debug, Default)]
pub(super) struct Trouble {
    pub code: ErrorCode,
    pub message: Option<KafkaString>,
    /// Number of the record in its batch, where one is to blame.
    pub record: Option<i32>,
}

impl Trouble {
    pub fn new(code: ErrorCode, message: impl std::fmt::Display) -> Trouble {
        let message: String = message.to_string().chars().take(LETTERS_MAX).collect();
        Trouble {
            code,
            message: Some(message.into()),
            record: None,
        }
    }

    /// Code and message of an outcome; 0 and none if it is good.
    pub fn of<T>(outcome: Result<T, Trouble>) -> (i16, Option<KafkaString>) {
        let trouble = outcome.err().unwrap_or_default();
        (trouble.code.0, trouble.message)
    }
}

impl From<ErrorCode> for Trouble {
    fn from(code: ErrorCode) -> Trouble {
        Trouble {
            code,
            ..Trouble::default()
        }
    }
}

impl From<InvalidBatch> for Trouble {
    fn from(invalid: InvalidBatch) -> Trouble {
        Trouble {
            record: invalid.record,
            ..Trouble::new(invalid.code, invalid.message)
        }
    }
}

impl From<Refused> for Trouble {
    fn from(refused: Refused) -> Trouble {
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
        Trouble::new(code, refused)
    }
}

impl From<TopicError> for Trouble {
    fn from(error: TopicError) -> Trouble {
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
        Trouble::new(code, error)
    }
}

/// The code for records that cannot be read.
pub(super) fn unreadable(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OffsetOutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        ReadError::UnknownTopic => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        // Every client asks again after this one; older ones give up at KAFKA_STORAGE_ERROR.
        ReadError::Storage(_) | ReadError::Stopping => ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
}
