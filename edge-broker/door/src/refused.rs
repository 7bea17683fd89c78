//! The error of a TLS or WebSocket handshake.

use std::fmt;

/// The reason why a connection does not come to its protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The mistake and its remedy: always the same words, so that they can be said once.
    pub what: &'static str,
    /// More about this one; "" = there is no more.
    pub detail: String,
}

impl Refused {
    /// Nothing more is known than this.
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
