//! Enforces the quota of a client's user, as Kafka does.
//!
//! A Produce or Fetch is answered at once, with `throttle_time_ms` set to the time that its user
//! needs to get back within the quota. The connection's next such request waits that long. On a new
//! connection, the first request waits for any debt that the user already has.
//!
//! A Fetch returns at most one second's quota, or one batch. A Produce that would wait longer than
//! its own timeout gets REQUEST_TIMED_OUT and is not stored.

use std::time::{Duration, Instant};

use door::accounts::QuotaLease;
use door::quota::{Cost, Flow, Limit, Turn};

use super::Client;

/// A client that waits checks this often whether its quota has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A connection's handle to its user's quota.
pub struct ClientQuota {
    lease: QuotaLease,
    /// When the next request of each [`Flow`] may be served. Once computed, this stays fixed until
    /// that request is served.
    turns: [Option<Turn>; 2],
}

impl ClientQuota {
    pub fn new(lease: QuotaLease) -> ClientQuota {
        let turns = [None; 2];
        ClientQuota { lease, turns }
    }
}

impl Client {
    /// The user's limit on fetched bytes per second, if there is one.
    pub fn fetch_bytes_per_s(&self) -> Option<u64> {
        let limits = self.quota.as_ref()?.lease.limits();
        limits.get(Limit::FetchBytesPerS)
    }

    /// Charges records to the user's quota.
    pub fn charge(&self, flow: Flow, cost: Cost) {
        if let Some(quota) = &self.quota {
            quota.lease.charge(flow, cost);
        }
    }

    /// The time until the client's next request may be served.
    pub fn wait(&mut self, flow: Flow) -> Duration {
        let (Some(quota), Some(listed)) = (&mut self.quota, &self.listed) else {
            return Duration::ZERO;
        };
        let turn = *quota.turns[flow as usize].get_or_insert_with(|| quota.lease.turn(flow));
        Duration::from_millis(quota.lease.wait_ms(turn, listed.waits()))
    }

    /// Waits up to `limit` for the throttle to end, and returns whether it has.
    pub async fn await_turn(&mut self, flow: Flow, limit: Duration) -> bool {
        let started = Instant::now();
        loop {
            let wait = self.wait(flow);
            let left = limit.saturating_sub(started.elapsed());
            if wait.is_zero() || left.is_zero() {
                return wait.is_zero();
            }
            smol::Timer::after(wait.min(left).min(POLL_INTERVAL)).await;
        }
    }

    /// Ends the turn of a request that was served and charged, and returns its `throttle_time_ms`.
    pub fn end_turn(&mut self, flow: Flow) -> i32 {
        if let Some(quota) = &mut self.quota {
            quota.turns[flow as usize] = None;
        }
        self.throttle_time_ms(flow)
    }

    /// The `throttle_time_ms` for a response, which is the time until the next request may be
    /// served.
    pub fn throttle_time_ms(&mut self, flow: Flow) -> i32 {
        let wait = self.wait(flow);
        if !wait.is_zero() && self.door.should_log(&self.id, "quota") {
            log::info!("{self} is throttled by its quota: see edge-broker user list");
        }
        i32::try_from(wait.as_millis()).unwrap_or(i32::MAX)
    }
}
