//! The figures of the demo while it runs: of the devices, of the gateway, of central.
//!
//! Pure. `single` fills them in a few times a second, `picture` draws them.

use std::collections::VecDeque;

use admin::report::Report;

use super::metrics::Metrics;
use super::rate::Rate;
use super::uplink::State;

/// Samples of the backlog that are kept.
const HISTORY: usize = 24;

/// Everything that is known now.
#[derive(Debug, Default)]
pub struct Watch {
    /// The gateway.
    pub gateway: Metrics,
    /// The way to central.
    pub uplink: State,
    /// Microseconds from sending to PUBACK: median and 99th percentile.
    pub ack_us: (u64, u64),
    /// Messages since the start.
    pub rates: Rate<Counters>,
    /// Records that waited for central, answer by answer, oldest first.
    pub history: VecDeque<u64>,
    /// Acknowledged before the gateway was asked, and not in the log that it told of.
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
    /// A gateway that runs, as it begins.
    pub fn of(pid: u32) -> Watch {
        Watch {
            gateway: Metrics::of(pid),
            ..Watch::default()
        }
    }

    /// Takes an answer of the gateway; `acked` messages were acknowledged before it was asked.
    pub fn handle_report(&mut self, report: Report, acked: u64) {
        self.gateway.handle_report(report);
        self.lost = acked.saturating_sub(self.gateway.on_disk());
        self.history.push_back(self.gateway.backlog());
        if self.history.len() > HISTORY {
            self.history.pop_front();
        }
    }
}
