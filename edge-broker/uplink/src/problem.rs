//! A problem of an uplink, on its way to an alarm, a step of `central check`, or a command's error.

use alarm_codes::AlarmCode;

/// Something that keeps an uplink from doing its work. Code decides by the cause and the subject,
/// and the sentences are only shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind of the problem, which is also the alarm that it raises in a running gateway.
    pub cause: AlarmCode,
    /// The topic that it concerns. It is empty for a problem of the whole uplink.
    pub subject: String,
    /// The fault, with its values.
    pub message: String,
    /// The ways to remove it.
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

    /// Returns this problem with one topic as its subject.
    #[must_use]
    pub fn about(mut self, subject: &str) -> Self {
        subject.clone_into(&mut self.subject);
        self
    }

    /// All remedies on one line.
    pub fn remedy(&self) -> String {
        self.remedies.join("; ")
    }
}
