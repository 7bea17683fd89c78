//! The ticket with which `edge-broker dashboard` logs a browser in, and the points that the demo
//! adds to the charts.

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

/// What happened before the gateway's process began, for the dashboard's charts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Earlier {
    /// Oldest first.
    pub points: Vec<EarlierPoint>,
    /// The wall-clock time and the name of each event that the charts mark.
    pub events: Vec<(i64, String)>,
}

/// One point of all charts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct EarlierPoint {
    /// The wall-clock time.
    pub time_ms: i64,
    /// `None` if the gateway did not run.
    pub figures: Option<Figures>,
}

/// The values of a point.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Records that were stored.
    pub in_per_s: f64,
    /// Records through all uplinks together.
    pub out_per_s: f64,
    /// The backlog of all uplinks.
    pub waiting: u64,
    /// The 99th percentile of the time to acknowledge.
    pub ack_ms: Option<f64>,
    /// The size of the log.
    pub disk_bytes: u64,
}
