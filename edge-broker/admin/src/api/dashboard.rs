//! The ticket with which `edge-broker dashboard` logs a browser in.

use serde::{Deserialize, Serialize};

/// A login with all rights, which can be used once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The secret.
    pub ticket: String,
    /// How long the ticket is valid.
    pub valid_s: u64,
    /// The first address that `admin.http` is actually bound to.
    pub address: String,
    /// Whether that address uses TLS.
    pub tls: bool,
    /// The value of the setting `admin.actions`.
    pub actions: bool,
}

impl Ticket {
    /// The login link for a browser that reaches the gateway at `origin`. Browsers do not send the
    /// URL fragment, so the secret cannot end up in a proxy's log.
    pub fn link(&self, origin: &str) -> String {
        format!("{origin}/#ticket={}", self.ticket)
    }
}
