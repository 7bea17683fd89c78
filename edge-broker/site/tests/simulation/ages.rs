//! A session and a group that every simulation has, and the check that neither looks older than it
//! is. The checker does the same for records.
//!
//! Whoever leads lets an MQTT client leave its session, and commits an offset.

use edge_site::Now;
use edge_site::control::Control;
use edge_site::coordinator::{Call, GroupCall, Who};
use edge_site::core::SiteCore;
use edge_site::state::{ClientChange, Committed, Offsets};

/// The id of that client, and of the group.
pub const IDLE: &str = "idle";

/// A leader tries again after this time.
const AGAIN_MS: u64 = 1000;

/// Times are those of the world, in which a machine's uptime makes nothing older.
#[derive(Default)]
pub struct Idlers {
    /// The schedule needs a log in which nothing waits for time to pass.
    pub are_unwanted: bool,
    again_ms: u64,
    /// When the client first left, and when the group first committed.
    left_ms: Option<u64>,
    committed_ms: Option<u64>,
}

impl Idlers {
    /// Writes what the state of a leader lacks.
    pub fn add(&mut self, world: Now, now: Now, core: &mut SiteCore<u64>) {
        let is_able = core.leads();
        if self.are_unwanted || !is_able || world.mono_ms < self.again_ms {
            return;
        }
        self.again_ms = world.mono_ms + AGAIN_MS;
        if core.state().clients.get(IDLE).is_none() {
            self.left_ms.get_or_insert(world.mono_ms);
            let client = IDLE.to_owned();
            let changes = vec![ClientChange::Kept(3600), ClientChange::Left];
            core.handle_note(now, Control::Client { client, changes });
        }
        let topic = core.topics().iter().next().map(|topic| topic.partition(0));
        if let Some(tp) = topic.filter(|_| !core.state().coordinated.groups.contains_key(IDLE)) {
            self.committed_ms.get_or_insert(world.mono_ms);
            let commit =
                GroupCall::Commit(Who::NOBODY, Offsets::from([(tp, Committed::default())]));
            core.handle_call(now, 0, Call::Group(IDLE.into(), commit));
        }
    }

    /// Fails if a gateway takes the site, the session or the group for older than they can be.
    pub fn check(&mut self, world: Now, core: &SiteCore<u64>) {
        let state = core.state();
        let ran_ms = state.ages.ran_until_last_ms();
        assert!(ran_ms <= world.mono_ms, "the site is {ran_ms} ms old");
        let session = state.clients.get(IDLE);
        if let Some((index, left_ms)) = session.and_then(|it| it.away_since).zip(self.left_ms) {
            let away_ms = state.ages.ran_since_ms(index);
            assert!(away_ms <= world.mono_ms - left_ms, "away for {away_ms} ms");
        }
        let group = state.coordinated.groups.get(IDLE);
        if let Some((group, committed_ms)) = group.zip(self.committed_ms) {
            let idle_ms = ran_ms.saturating_sub(group.at_ms);
            assert!(
                idle_ms <= world.mono_ms - committed_ms,
                "idle for {idle_ms} ms"
            );
        }
    }
}
