//! Raises the alarms of a multi-gateway site, which report that messages are on only one disk, and
//! why.

use alarm_codes::AlarmCode;

use super::heartbeat::AWAY_MS;
use super::{Consensus, LocalState};
use crate::core::{Outbox, Replica};
use crate::model::Now;

/// The text of the spooling alarm. Keep its list in sync with `docs/replication.md`.
const SPOOLING: &str = "this gateway cannot reach the site's log, so it serves its own clients \
    from its spool, and new messages are on this disk only. These wait for the site: rules, \
    QoS 2, Kafka producers and groups, routes with ack = \"site\" or \"central\", changes of users \
    and topics, and shared subscriptions that another gateway serves";

impl Consensus {
    /// Raises or clears the alarms about a single copy, spooling and the referee.
    pub fn member_alarms<T>(
        &mut self,
        now: Now,
        local: LocalState,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        if !self.has_peers() && replica.state.members.list.len() < 2 {
            let codes = [
                AlarmCode::SiteSingleCopy,
                AlarmCode::SiteSpooling,
                AlarmCode::SiteReferee,
            ];
            return codes.into_iter().for_each(|code| out.clear(code));
        }
        match self.single_copy(replica) {
            Some(text) => {
                let fix = self.single_copy_fix(local, replica);
                out.raise(now, AlarmCode::SiteSingleCopy, text, &fix);
            }
            None => out.clear(AlarmCode::SiteSingleCopy),
        }
        let spools = local.spools || self.leaderless_ms() >= AWAY_MS;
        let fix = "bring the other gateways or their links back; then the spool enters the log";
        let spool = spools.then(|| (SPOOLING.to_owned(), fix));
        out.set_alarm(now, AlarmCode::SiteSpooling, spool);
        let trouble = self.referee_alarm(now, local, replica);
        out.set_alarm(now, AlarmCode::SiteReferee, trouble);
    }

    /// Returns the alarm text if the site has several gateways but only one voter.
    fn single_copy(&self, replica: &Replica) -> Option<String> {
        // A second gateway is known to have everything only once the entry that makes it a voter is
        // committed.
        let (voters, _) = self.newest_members(replica);
        match (&voters[..], &replica.state.voters[..]) {
            (&[only], _) | (_, &[only]) => {
                let name = replica.name_of(only);
                Some(format!(
                    "only {name} is known to have all acknowledged messages"
                ))
            }
            _ => None,
        }
    }

    /// The remedy for the single-copy alarm. Only the leader suggests removing a gateway.
    fn single_copy_fix(&self, local: LocalState, replica: &Replica) -> String {
        let mut ids = replica.state.members.list.keys().copied();
        let away = ids.find(|id| *id != self.id && self.silent_ms(*id) >= AWAY_MS);
        match away.map(|id| replica.name_of(id)) {
            Some(name) if local.leads => format!(
                "bring {name} back, and it catches up by itself; if it is gone for good: \
                 edge-broker site remove {name}"
            ),
            Some(name) => format!("bring {name} or its link back"),
            None => "wait until the others have caught up; if they do not, see their alarms".into(),
        }
    }
}
