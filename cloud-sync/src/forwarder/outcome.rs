//! The meaning of central's error codes for the partition they came for.
//!
//! One table, so that nobody else compares codes. Names are Kafka's.

use kafka_wire::protocol::ErrorCode;
use uplink::Label;

use super::types::PartAnswer;

/// Numbers of the codes that mean something here.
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

/// Stands for a partition that an answer leaves out: perhaps appended.
pub(crate) const NO_ANSWER: i16 = REQUEST_TIMED_OUT;

/// The consequence of an answer for one batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The batch is there (or was already).
    Appended,
    /// This broker does not lead now, but may have when it appended: ask who leads and send
    /// the very same again.
    Moved,
    /// Not appended; send again later.
    Retry,
    /// Perhaps appended; send the very same again later.
    Unknown,
    /// Central failed at it in a way it did not foresee, as it does where it cannot unpack a batch.
    Failed,
    /// The producer's state is gone there: start a new sequence under the next epoch.
    Resequence,
    /// The producer id itself is of no use any more: ask for a new one.
    NewProducer,
    /// The cluster does not let us be an idempotent producer.
    NoIdempotence,
    /// Not appended, perhaps for its codec; the text says why the topic parks if it is not that.
    CodecRefused(String),
    /// The batch is too large.
    TooLarge,
    /// Some records are refused for themselves. An empty value means that it does not say which.
    Rejected(Vec<(u32, String)>),
    /// The topic is refused.
    Park(String),
}

/// Reads one answer.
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
        // Azure Event Hubs says so when its throttling outlasts the request.
        POLICY_VIOLATION => Outcome::Unknown,
        code if parks(code) => Outcome::Park(why(code)),
        // Nobody knows what became of it.
        _ => Outcome::Unknown,
    }
}

/// Whether brokers or replicas are missing for it, which often concerns the whole cluster.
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

/// Why a partition is not taken for now, with the remedy. `missing`: the brokers to look after, if
/// they are known.
pub(crate) fn for_now(code: i16, topic: &str, partition: u32, missing: Option<&str>) -> String {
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
    /// Whether the batch may be there all the same: a leader that is deposed while it waits for
    /// its replicas says "not leader", and the next leader has the batch.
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

/// Whether `CreateTopics` can never work as it is. Too few brokers may be so for now.
pub(crate) fn is_creation_refused(code: i16) -> bool {
    parks(code)
        || matches!(
            code,
            CLUSTER_AUTHORIZATION_FAILED | INVALID_PARTITIONS | INVALID_CONFIG
        )
}

/// Why `CreateTopics` did not work, with the remedy.
pub(crate) fn not_created(code: i16, message: Option<&str>, topic: &str) -> String {
    let said = message.map(|text| format!(" ({text})")).unwrap_or_default();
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
        "central does not create {topic}: {}{said}{remedy}",
        name(code)
    )
}

/// A refusal of a topic in words.
pub(crate) fn refusal(code: i16, message: Option<&str>, topic: &str, label: &Label) -> String {
    let said = message.map(|text| format!(" ({text})")).unwrap_or_default();
    match code {
        TOPIC_AUTHORIZATION_FAILED => {
            format!("central refuses Write or Describe on {topic}{said}: grant them to our user")
        }
        INVALID_TOPIC_EXCEPTION => {
            format!(
                "central refuses the name {topic}{said}: change {}",
                label.key("topic")
            )
        }
        _ => format!("central refuses {topic}: {}{said}", name(code)),
    }
}

/// A code with Kafka's name for it.
pub(crate) fn name(code: i16) -> String {
    ErrorCode(code).to_string()
}
