//! The figures for `status`, which all uplinks share, and the failures that only a cluster has.

use alarm_codes::AlarmCode;
use uplink::Label;
pub use uplink::{
    CentralStatus, ClockRefusal, Failure, Guarantee, LinkStatus, TopicState, TopicStatus,
};

use crate::error::{ConnectError, Stage};

/// The alarm of a cluster that answers and does not take everything.
const DEGRADED: &str = AlarmCode::CentralDegraded.as_str();

/// A failure of one source that has not ended yet.
#[derive(Debug, Clone)]
pub(crate) struct Failing {
    pub error: ConnectError,
    pub tries: u64,
    /// When the failure was seen last, in monotonic milliseconds.
    pub at: u64,
}

/// One failure for all brokers that fail; `others_answer`: the way to central is not at fault.
pub(crate) fn of_brokers(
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

/// Brokers answer, and cannot take a topic's records now.
pub(crate) fn of_topic(name: &str, message: String) -> Failure {
    Failure {
        stage: Stage::Refused,
        message,
        hint: format!("it is tried again by itself, or now by: edge-broker central retry {name}"),
        code: DEGRADED,
        tries: 0,
    }
}
