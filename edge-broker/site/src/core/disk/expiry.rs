//! Decides when the leader checks for expired records, and when it records the passage of time in
//! the log.
//!
//! Expiry costs at most one small write in 20 seconds. While a record, a session or a group can
//! expire, an idle gateway also notes its running time: eight times in its first 90 minutes, and
//! then once an hour.

use super::Disk;
use crate::core::Replica;
use crate::core::retention::{Expired, Plan, expiry};
use crate::model::{Now, State};

/// Expiry advances start offsets at most once in this interval, because each move may cost a sync.
const PAUSE_MS: u64 = 20_000;

/// The minimum interval between checks, which matters when a retention is shorter than `PAUSE_MS`.
const CHECK_MS: u64 = 500;

/// The longest interval between frames while anything can expire. Running time is only stored with
/// frames, so a restart loses the time since the last one.
const IDLE_MS_MAX: u64 = 3_600_000;

/// The lookups of expired records. Times are milliseconds since boot.
#[derive(Default)]
pub(super) struct Lookups {
    pub(super) is_reading: bool,
    check_at_ms: u64,
    begun_ms: u64,
}

impl Disk {
    /// The partitions whose expired records are to be looked up now.
    pub fn poll_expired(&mut self, now: Now, replica: &Replica) -> Option<Vec<Expired>> {
        let (lookups, state) = (&mut self.lookups, &replica.state);
        if lookups.is_reading || replica.stopping || now.mono_ms < lookups.check_at_ms {
            return None;
        }
        lookups.check_at_ms = now.mono_ms + CHECK_MS;
        let configs = state.topics.values().map(|topic| &topic.config);
        let shortest_ms = configs.filter_map(|it| it.expires_after_ms()).min()?;
        if now.mono_ms < lookups.begun_ms + shortest_ms.min(PAUSE_MS) {
            return None;
        }
        lookups.begun_ms = now.mono_ms;
        let found = expiry::candidates(state, replica.moment(now), replica.config.site.forwarding);
        lookups.is_reading = !found.is_empty();
        lookups.is_reading.then_some(found)
    }

    /// Handles the result of a lookup, and returns the plan that advances the start offsets.
    pub fn handle_expired(&mut self, now: Now, found: &[Expired], replica: &Replica) -> Plan {
        let forwarding = replica.config.site.forwarding;
        let planned = expiry::plan(&replica.state, replica.moment(now), forwarding, found);
        self.lookups.is_reading = false;
        if !planned.moves.is_empty() {
            self.lookups.check_at_ms = self.lookups.begun_ms + PAUSE_MS;
        }
        planned
    }

    /// Whether the leader must write a frame so that ages survive a restart. Frames are more
    /// frequent shortly after start-up, because a gateway may never run for a whole hour. This way,
    /// at least half of each run is counted.
    pub fn is_idle_too_long(&self, now: Now, replica: &Replica) -> bool {
        let state = &replica.state;
        let has_dead = |slice| super::sweep::has_dead_records(slice, state);
        replica.idle_ms(now) >= replica.logged_run_ms().clamp(PAUSE_MS, IDLE_MS_MAX)
            && (expires_by_age(state) || self.usage.slices.iter().any(has_dead))
    }
}

/// Whether the state has records, sessions, groups or transactional ids that can expire.
fn expires_by_age(state: &State) -> bool {
    let mut sessions = state.clients.iter();
    expiry::expiring(state).next().is_some()
        || sessions.any(|(_, session)| session.away_since.is_some())
        || !state.coordinated.groups.is_empty()
        || !state.coordinated.transactions.is_empty()
}
