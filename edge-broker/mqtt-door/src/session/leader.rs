//! Whether the site has a leader, as far as this gateway can tell.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::SessionStore;

/// A gateway that has been silent for this long is not waited for.
const SILENT_MAX: Duration = Duration::from_secs(1);
/// An election is over within this time. A gateway that has had no leader for longer does not let
/// its clients wait for one.
const ELECTION_MS: u64 = 3000;
/// The other gateways are checked this often while a client waits.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl SessionStore {
    /// Whether another gateway has been heard from recently.
    pub(crate) fn is_gateway_alive(&self, gateway: u64) -> bool {
        self.site.silent_for(gateway) < SILENT_MAX
    }

    /// Whether there is a live leader. If so, this also updates `leader_seen_ms`.
    pub(crate) fn has_leader(&self) -> bool {
        let has_leader = self.site.has_leader();
        if has_leader {
            let leader_seen_ms = &self.claims.leader_seen_ms;
            leader_seen_ms.store(self.monitor.now_ms(), Ordering::Relaxed);
        }
        has_leader
    }

    /// Whether there is a leader, or there was one so recently that an election may be under way.
    pub(crate) fn expects_leader(&self) -> bool {
        let until_ms = self.claims.leader_seen_ms.load(Ordering::Relaxed) + ELECTION_MS;
        self.has_leader() || self.monitor.now_ms() < until_ms
    }

    /// Waits for the end of an election, unless the last leader has been gone for long.
    pub(crate) async fn await_leader(&self) {
        while !self.has_leader() && self.expects_leader() {
            smol::Timer::after(POLL_INTERVAL).await;
        }
    }

    /// Runs `work`, or returns `None` if the leader is lost first.
    pub(crate) async fn unless_leader_lost<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let leader_gone = async {
            while self.has_leader() {
                smol::Timer::after(POLL_INTERVAL).await;
            }
            None
        };
        smol::future::or(async { Some(work.await) }, leader_gone).await
    }
}
