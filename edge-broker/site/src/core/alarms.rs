//! Alarms of a site of several gateways: messages that are on one disk only, and why.

use super::{AWAY_MS, SiteCore};
use crate::model::{Now, node_id};

/// `docs/replication.md` has the same list.
const SPOOLING: &str = "this gateway cannot reach the site's log, so it serves its own clients \
    from its spool, and new messages are on this disk only. These wait for the site: QoS 2, Kafka \
    producers and groups, routes with ack = \"site\" or \"central\", changes of users and topics, \
    and shared subscriptions that another gateway serves";

impl<T> SiteCore<T> {
    /// Raises and ends them.
    pub(super) fn member_alarms(&mut self, now: Now) {
        if !self.has_peers() && self.state.members.list.len() < 2 {
            let codes = ["site.single_copy", "site.spooling", "site.referee"];
            return codes.iter().for_each(|code| self.clear(code));
        }
        match self.single_copy() {
            Some(text) => self.raise(now, "site.single_copy", text, &self.single_copy_fix()),
            None => self.clear("site.single_copy"),
        }
        let spools = self.spools() || self.cut_off_ms() >= AWAY_MS;
        let fix = "bring the other gateways or their links back; then the spool enters the log";
        let spooling = spools.then(|| (SPOOLING.to_owned(), fix));
        self.say_or_clear(now, "site.spooling", spooling);
        let trouble = self.referee_trouble(now);
        self.say_or_clear(now, "site.referee", trouble);
    }

    pub(super) fn say_or_clear(
        &mut self,
        now: Now,
        code: &'static str,
        what: Option<(String, &str)>,
    ) {
        match what {
            Some((text, fix)) => self.raise(now, code, text, fix),
            None => self.clear(code),
        }
    }

    /// One gateway alone decides what is committed, though the site has more.
    fn single_copy(&self) -> Option<String> {
        // A second one has everything only once the entry that gives it its vote is committed.
        match (&self.newest_members().0[..], &self.state.voters[..]) {
            (&[only], _) | (_, &[only]) => {
                let name = self.name_of(only);
                Some(format!("only {name} surely has all acknowledged messages"))
            }
            _ => None,
        }
    }

    /// The remedy for a single copy. Only a gateway that leads can advise a removal.
    fn single_copy_fix(&self) -> String {
        let mut ids = self.state.members.list.keys().copied();
        let away = ids.find(|id| *id != self.store_id && self.silent_ms(*id) >= AWAY_MS);
        match away.map(|id| self.name_of(id)) {
            Some(name) if self.leads => format!(
                "bring {name} back, and it catches up by itself; if it is gone for good: \
                 edge-broker site remove {name}"
            ),
            Some(name) => format!("bring {name} or its link back"),
            None => "wait until the others have caught up; if they do not, see their alarms".into(),
        }
    }

    /// The name of a gateway, for people.
    pub(super) fn name_of(&self, id: u64) -> String {
        let member = self.state.members.list.get(&id);
        let name = member.map(|member| member.name.clone());
        name.filter(|name| !name.is_empty())
            .unwrap_or_else(|| format!("gateway {}", node_id(id)))
    }
}
