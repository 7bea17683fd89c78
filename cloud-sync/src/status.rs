//! Builds the failures that are specific to Kafka.

use alarm_codes::AlarmCode;
use uplink::{ConnectError, Failure, Label, Stage};

/// The alarm code for a cluster that is reachable but does not accept all records.
const DEGRADED: &str = AlarmCode::CentralDegraded.as_str();

/// An ongoing connection failure.
#[derive(Debug, Clone)]
pub(crate) struct Failing {
    pub error: ConnectError,
    pub tries: u64,
    /// When the failure was seen last, in monotonic milliseconds.
    pub at: u64,
}

/// Combines the failures of several brokers into one. If other brokers still respond
/// (`others_answer`), central is reported as degraded rather than unreachable.
pub(crate) fn broker_failure(
    failing: &[&Failing],
    others_answer: bool,
    label: &Label,
) -> Option<Failure> {
    let first = failing.first()?;
    let tries = failing.iter().map(|failing| failing.tries).max();
    let mut failure = Failure::new(&first.error, tries.unwrap_or_default(), label);
    for other in &failing[1..] {
        failure.message += &format!("; {}", other.error);
    }
    if others_answer && failure.code == AlarmCode::CentralUnreachable.as_str() {
        failure.code = DEGRADED;
    }
    Some(failure)
}

/// The failure for a topic whose records the brokers cannot currently accept, although they
/// respond.
pub(crate) fn topic_failure(name: &str, message: String) -> Failure {
    Failure {
        stage: Stage::Refused,
        message,
        hint: format!("it is tried again by itself, or now by: edge-broker uplink retry {name}"),
        code: DEGRADED,
        tries: 0,
    }
}
