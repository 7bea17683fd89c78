//! The error of a TLS or WebSocket handshake.

use std::fmt;

/// Why a connection's TLS or WebSocket handshake was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The mistake and its remedy. The text is constant, so that it can be logged only once.
    pub what: &'static str,
    /// Details of this refusal, or "" if there are none.
    pub detail: String,
}

impl Refused {
    /// Creates a refusal without details.
    pub fn new(what: &'static str) -> Refused {
        let detail = String::new();
        Refused { what, detail }
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.detail.as_str() {
            "" => f.write_str(self.what),
            detail => write!(f, "{}: {detail}", self.what),
        }
    }
}
