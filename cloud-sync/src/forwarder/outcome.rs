//! Classifies central's error codes by their consequence for the affected partition.
//!
//! The classification is collected here so that other modules need not compare codes. The constants
//! have Kafka's names.

use kafka_wire::protocol::ErrorCode;
use uplink::Label;

use super::types::PartAnswer;

/// Defines `i16` constants for the error codes that the forwarder handles.
macro_rules! codes {
    ($($name:ident)*) => {
        $(pub(crate) const $name: i16 = ErrorCode::$name.0;)*
    };
}

codes! {
    UNKNOWN_SERVER_ERROR NONE CORRUPT_MESSAGE UNKNOWN_TOPIC_OR_PARTITION LEADER_NOT_AVAILABLE
    NOT_LEADER_OR_FOLLOWER REQUEST_TIMED_OUT MESSAGE_TOO_LARGE INVALID_TOPIC_EXCEPTION
    RECORD_LIST_TOO_LARGE NOT_ENOUGH_REPLICAS NOT_ENOUGH_REPLICAS_AFTER_APPEND
    TOPIC_AUTHORIZATION_FAILED CLUSTER_AUTHORIZATION_FAILED INVALID_TIMESTAMP
    TOPIC_ALREADY_EXISTS INVALID_PARTITIONS INVALID_REPLICATION_FACTOR INVALID_CONFIG
    NOT_CONTROLLER INVALID_REQUEST UNSUPPORTED_FOR_MESSAGE_FORMAT POLICY_VIOLATION
    OUT_OF_ORDER_SEQUENCE_NUMBER DUPLICATE_SEQUENCE_NUMBER INVALID_PRODUCER_EPOCH
    INVALID_TXN_STATE INVALID_PRODUCER_ID_MAPPING KAFKA_STORAGE_ERROR UNKNOWN_PRODUCER_ID
    FENCED_LEADER_EPOCH UNSUPPORTED_COMPRESSION_TYPE INVALID_RECORD PRODUCER_FENCED
    UNSUPPORTED_VERSION INVALID_REQUIRED_ACKS
    OFFSET_OUT_OF_RANGE OFFSET_NOT_AVAILABLE REPLICA_NOT_AVAILABLE UNKNOWN_LEADER_EPOCH
}

/// The code assumed for a partition that is missing from a response. Its batch may have been
/// appended.
pub(crate) const NO_ANSWER: i16 = REQUEST_TIMED_OUT;

/// What a Produce response means for one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The batch was appended, now or earlier.
    Appended,
    /// The broker is not the leader now, but may have appended the batch while it was. Refresh the
    /// metadata and resend the batch unchanged.
    Moved,
    /// The batch was not appended. Resend it later.
    Retry,
    /// The batch may have been appended. Resend it unchanged later.
    Unknown,
    /// Central hit an unexpected error, for example because it cannot decompress the batch.
    Failed,
    /// Central has lost the producer's state. Start a new sequence under the next epoch.
    Resequence,
    /// The producer id is no longer valid. Request a new one.
    NewProducer,
    /// The cluster does not let us be an idempotent producer.
    NoIdempotence,
    /// The batch was refused, possibly for its codec. The text is the reason for parking if the
    /// codec turns out not to be the cause.
    CodecRefused(String),
    /// The batch is too large.
    TooLarge,
    /// Individual records were rejected, listed by index and reason. The list is empty if central
    /// does not say which.
    Rejected(Vec<(u32, String)>),
    /// The topic is refused.
    Park(String),
}

/// Classifies the response for one partition.
pub(crate) fn classify(answer: &PartAnswer, central_topic: &str, label: &Label) -> Outcome {
    let why = |code| refusal(code, answer.error_message.as_deref(), central_topic, label);
    match answer.error_code {
        NONE | DUPLICATE_SEQUENCE_NUMBER => Outcome::Appended,
        UNKNOWN_TOPIC_OR_PARTITION
        | LEADER_NOT_AVAILABLE
        | NOT_LEADER_OR_FOLLOWER
        | KAFKA_STORAGE_ERROR
        | FENCED_LEADER_EPOCH => Outcome::Moved,
        NOT_ENOUGH_REPLICAS => Outcome::Retry,
        UNKNOWN_SERVER_ERROR => Outcome::Failed,
        REQUEST_TIMED_OUT | NOT_ENOUGH_REPLICAS_AFTER_APPEND => Outcome::Unknown,
        OUT_OF_ORDER_SEQUENCE_NUMBER | UNKNOWN_PRODUCER_ID => Outcome::Resequence,
        INVALID_PRODUCER_EPOCH | INVALID_PRODUCER_ID_MAPPING | PRODUCER_FENCED => {
            Outcome::NewProducer
        }
        CLUSTER_AUTHORIZATION_FAILED => Outcome::NoIdempotence,
        MESSAGE_TOO_LARGE | RECORD_LIST_TOO_LARGE => Outcome::TooLarge,
        INVALID_RECORD | INVALID_TIMESTAMP | CORRUPT_MESSAGE | INVALID_TXN_STATE => {
            Outcome::Rejected(rejected(answer))
        }
        code @ (UNSUPPORTED_COMPRESSION_TYPE | UNSUPPORTED_FOR_MESSAGE_FORMAT) => {
            Outcome::CodecRefused(why(code))
        }
        // Azure Event Hubs returns this when its throttling outlasts the request.
        POLICY_VIOLATION => Outcome::Unknown,
        code if parks(code) => Outcome::Park(why(code)),
        // For any other code, the batch may or may not have been appended.
        _ => Outcome::Unknown,
    }
}

/// Whether the code indicates missing brokers or replicas, which often affects the whole cluster.
pub(crate) fn concerns_brokers(code: i16) -> bool {
    matches!(
        code,
        UNKNOWN_TOPIC_OR_PARTITION
            | LEADER_NOT_AVAILABLE
            | NOT_LEADER_OR_FOLLOWER
            | REQUEST_TIMED_OUT
            | NOT_ENOUGH_REPLICAS
            | NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | KAFKA_STORAGE_ERROR
    )
}

/// Describes why a partition is temporarily refused, with the remedy. `missing` names the brokers
/// to check, if they are known.
pub(crate) fn transient_reason(
    code: i16,
    topic: &str,
    partition: u32,
    missing: Option<&str>,
) -> String {
    let what = match code {
        LEADER_NOT_AVAILABLE => {
            let who = missing.unwrap_or("the brokers that have it");
            format!("has no leader: start {who}")
        }
        NOT_ENOUGH_REPLICAS | NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            let who = missing.unwrap_or("the missing brokers");
            format!("has fewer replicas in sync than its min.insync.replicas: start {who}")
        }
        REQUEST_TIMED_OUT => {
            let who = missing.unwrap_or("the brokers");
            format!("gets no word from its replicas in time: look at {who}")
        }
        POLICY_VIOLATION => "is refused by a policy or a quota (POLICY_VIOLATION)".to_owned(),
        _ => format!("is refused for now: {}", name(code)),
    };
    format!("partition {partition} of {topic} {what}")
}

impl Outcome {
    /// Whether the batch may have been appended despite the error. For example, a leader that is
    /// deposed while waiting for its replicas returns "not leader", yet the next leader has the
    /// batch.
    pub fn is_perhaps_appended(&self) -> bool {
        matches!(self, Self::Moved | Self::Unknown | Self::Failed)
    }
}

fn parks(code: i16) -> bool {
    matches!(
        code,
        INVALID_TOPIC_EXCEPTION
            | TOPIC_AUTHORIZATION_FAILED
            | INVALID_REQUEST
            | UNSUPPORTED_FOR_MESSAGE_FORMAT
            | POLICY_VIOLATION
            | UNSUPPORTED_COMPRESSION_TYPE
            | INVALID_REQUIRED_ACKS
            | UNSUPPORTED_VERSION
    )
}

fn rejected(answer: &PartAnswer) -> Vec<(u32, String)> {
    let why = |message: &Option<String>| {
        let text = message.as_ref().or(answer.error_message.as_ref());
        text.cloned().unwrap_or_else(|| name(answer.error_code))
    };
    let errors = answer.record_errors.iter();
    errors
        .filter_map(|(i, message)| Some((u32::try_from(*i).ok()?, why(message))))
        .collect()
}

/// Whether the cluster will never give us a producer id.
pub(crate) fn forbids_idempotence(code: i16) -> bool {
    matches!(
        code,
        CLUSTER_AUTHORIZATION_FAILED | UNSUPPORTED_VERSION | INVALID_REQUEST
    )
}

/// Whether a `CreateTopics` error is permanent. A shortage of brokers may be temporary, so it does
/// not count.
pub(crate) fn is_creation_refused(code: i16) -> bool {
    parks(code)
        || matches!(
            code,
            CLUSTER_AUTHORIZATION_FAILED | INVALID_PARTITIONS | INVALID_CONFIG
        )
}

/// Why `CreateTopics` did not work, with the remedy.
pub(crate) fn not_created(code: i16, message: Option<&str>, topic: &str) -> String {
    let detail = message.map(|text| format!(" ({text})")).unwrap_or_default();
    let remedy = match code {
        TOPIC_AUTHORIZATION_FAILED | CLUSTER_AUTHORIZATION_FAILED => {
            ": grant Create, or create it there"
        }
        INVALID_REPLICATION_FACTOR => {
            ": brokers are missing, or default.replication.factor there is too large"
        }
        _ => "",
    };
    format!(
        "central does not create {topic}: {}{detail}{remedy}",
        name(code)
    )
}

/// Describes why central refuses a topic.
pub(crate) fn refusal(code: i16, message: Option<&str>, topic: &str, label: &Label) -> String {
    let detail = message.map(|text| format!(" ({text})")).unwrap_or_default();
    match code {
        TOPIC_AUTHORIZATION_FAILED => {
            format!("central refuses Write or Describe on {topic}{detail}: grant them to our user")
        }
        INVALID_TOPIC_EXCEPTION => {
            format!(
                "central refuses the name {topic}{detail}: change {}",
                label.key("topic")
            )
        }
        _ => format!("central refuses {topic}: {}{detail}", name(code)),
    }
}

/// Formats an error code with its Kafka name.
pub(crate) fn name(code: i16) -> String {
    ErrorCode(code).to_string()
}
