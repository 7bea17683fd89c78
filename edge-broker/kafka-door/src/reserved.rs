//! The names of Apache Kafka's internal topics, which no client may create or write to.
//!
//! The gateway does not use these topics, because offsets and transactions are in its replicated
//! state. Tools would mistake their content for Kafka's own records, and central would refuse it.

use kafka_wire::protocol::ErrorCode;

use crate::error::ApiError;

const NAMES: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__cluster_metadata",
];

/// Refuses such a name, with the code that Kafka has for a write to one of these topics.
pub(super) fn check_not_reserved(name: &str) -> Result<(), ApiError> {
    if !NAMES.contains(&name) {
        return Ok(());
    }
    let message = format_args!("{name} is the name of an internal topic of Kafka; choose another");
    Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message))
}
