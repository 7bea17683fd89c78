//! The ticket with which `edge-broker dashboard` logs a browser in.

use serde::{Deserialize, Serialize};

/// A login with all rights, which can be used once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The secret.
    pub ticket: String,
    /// The time within which it has to be used.
    pub valid_s: u64,
    /// The first real address of `admin.http`.
    pub address: String,
    /// Whether that port has a certificate.
    pub tls: bool,
    /// `admin.actions`.
    pub actions: bool,
}

impl Ticket {
    /// The link for a browser that reaches the gateway at `origin`. A browser sends nothing behind
    /// the `#`, so the secret is in no proxy's log.
    pub fn link(&self, origin: &str) -> String {
        format!("{origin}/#ticket={}", self.ticket)
    }
}
