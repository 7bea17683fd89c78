//! The description of an uplink's problem, shared by alarms, `uplink check` and command errors.

use alarm_codes::AlarmCode;

/// Something that keeps an uplink from working. Code should branch only on `cause` and `subject`,
/// because the other fields are for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind of the problem, which is also the alarm that it raises in a running gateway.
    pub cause: AlarmCode,
    /// The topic that it concerns. It is empty for a problem of the whole uplink.
    pub subject: String,
    /// A description of the problem, including the relevant values.
    pub message: String,
    /// Suggested fixes.
    pub remedies: Vec<String>,
}

impl Problem {
    /// A problem of the whole uplink with one remedy.
    pub fn new(cause: AlarmCode, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            cause,
            subject: String::new(),
            message: message.into(),
            remedies: vec![remedy.into()],
        }
    }

    /// All remedies on one line.
    pub fn remedy(&self) -> String {
        self.remedies.join("; ")
    }
}
