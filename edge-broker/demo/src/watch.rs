//! The live statistics of the devices, the gateway and central in the single-gateway demo.
//!
//! `single` updates them a few times a second, and `picture` renders them.

use std::collections::VecDeque;

use admin::report::Report;

use super::metrics::Metrics;
use super::rate::Rate;
use super::uplink::State;

/// The number of backlog samples in the history.
const HISTORY: usize = 24;

/// The current statistics.
#[derive(Debug, Default)]
pub struct Watch {
    /// The gateway.
    pub gateway: Metrics,
    /// The state of the link to central.
    pub uplink: State,
    /// Microseconds from sending to PUBACK: median and 99th percentile.
    pub ack_us: (u64, u64),
    /// Messages since the start.
    pub rates: Rate<Counters>,
    /// The backlog in each of the recent status reports, oldest first.
    pub history: VecDeque<u64>,
    /// The number of messages that were acknowledged before the last status request, but that its
    /// report does not show in the log.
    pub lost: u64,
}

/// Messages since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    /// Sent by devices.
    pub published: u64,
    /// Acknowledged to devices.
    pub acked: u64,
    /// In central.
    pub central: u64,
}

impl Watch {
    /// Creates the statistics for a gateway that has just started as process `pid`.
    pub fn of(pid: u32) -> Watch {
        Watch {
            gateway: Metrics::of(pid),
            ..Watch::default()
        }
    }

    /// Records a status report. `acked` is the number of messages acknowledged before it was
    /// requested.
    pub fn handle_report(&mut self, report: Report, acked: u64) {
        self.gateway.handle_report(report);
        self.lost = acked.saturating_sub(self.gateway.on_disk());
        self.history.push_back(self.gateway.backlog());
        if self.history.len() > HISTORY {
            self.history.pop_front();
        }
    }
}
