//! The report that every kind of uplink gives for `status`, the metrics and the alarms.

use alarm_codes::AlarmCode;

use crate::CentralStatus;

/// The state of one uplink at one moment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    /// The link, the topics and the counters.
    pub status: CentralStatus,
    /// Whether records that are sent now arrive exactly once. If not, `status.guarantee` holds.
    pub exactly_once: bool,
    /// The number of records that were resent although the server may already have had them.
    pub perhaps_twice: u64,
    /// Alarms beyond those that follow from `status`.
    pub alarms: Vec<Alarm>,
    /// The topics that wait because the server refuses their next messages.
    pub blocked: Vec<String>,
    /// Informational notes that `status` shows with the uplink.
    pub notes: Vec<String>,
}

impl Report {
    /// A report of at-least-once delivery without further alarms.
    pub fn new(status: CentralStatus) -> Self {
        Self {
            status,
            ..Self::default()
        }
    }

    /// The name of the guarantee that holds now, such as `exactly-once`.
    pub fn guarantee(&self) -> &'static str {
        if self.exactly_once {
            "exactly-once"
        } else {
            self.status.guarantee.as_str()
        }
    }
}

/// An alarm that stays active for as long as the uplink's reports include it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The code, such as `central.quota`.
    pub code: &'static str,
    /// A description of the cause, including the relevant values.
    pub message: String,
    /// The remedy.
    pub hint: String,
}

impl Alarm {
    /// An alarm with its cause and its remedy.
    pub fn new(code: AlarmCode, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code: code.as_str(),
            message: message.into(),
            hint: hint.into(),
        }
    }
}
