//! The other gateways of the site, for the shell that links to them.
//!
//! ```text
//! core ─▶ speak_by ─▶ links of the program ─▶ hear ─▶ core of another gateway
//! ```
//! Messages may get lost and may come twice. The core copes with both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Site;
use crate::core::{AWAY_MS, PeerMessage, SiteOp};
use crate::model::referee::{Line, Question};
use crate::model::{Lead, Member, Members, SessionMove, TopicError};
use crate::shell::inbox::Event;
use crate::shell::notify::Listener;

impl Site {
    /// Hands messages for other gateways to `speak` from now on; until then they are lost.
    pub fn speak_by(&self, speak: impl Fn(u64, PeerMessage) + Send + Sync + 'static) {
        *self.shared().speak.write() = Some(Arc::new(speak));
    }

    /// A message of another gateway came.
    pub fn hear(&self, from: u64, message: PeerMessage) {
        self.shared().inbox.post(Event::Heard(from, message));
    }

    /// Hands requests for the referee to `ask` from now on. Each is answered by `hear_referee`.
    /// Only a site with [`SiteConfig::referee`](crate::SiteConfig::referee) asks.
    pub fn ask_referee_by(&self, ask: impl Fn(Option<Question>) + Send + Sync + 'static) {
        *self.shared().ask_referee.write() = Some(Arc::new(ask));
    }

    /// The answer of the referee: the line, or why nobody knows it.
    pub fn hear_referee(&self, answer: Result<Line, String>) {
        self.shared().inbox.post(Event::Referee(answer));
    }

    /// Lets this gateway go on alone, because a person says that all others are off.
    ///
    /// Messages that only they have are not here, and new ones get offsets far behind theirs. If
    /// one of them is not off, it stops with an alarm once it hears of this.
    pub fn promote_by_hand(&self) {
        self.shared().inbox.post(Event::Promote);
    }

    /// Tells the other gateways that this one is going to [`stop`](Site::stop), so that they hand
    /// nothing over to it. It works as before until then.
    pub fn announce_stop(&self) {
        self.shared().inbox.post(Event::StopAnnounced);
    }

    /// The gateways of the site, as they are in the log.
    pub fn members(&self) -> Arc<Members> {
        self.shared().members.read().clone()
    }

    /// Tells when the members changed.
    pub fn watch_members(&self) -> MembersWatch {
        MembersWatch {
            changed: self.shared().members_changed.listen(),
        }
    }

    /// This gateway's name among the others: the id of its store.
    pub fn store_id(&self) -> u64 {
        self.shared().open.store_id
    }

    /// The gateway that leads the site now.
    pub fn lead(&self) -> Lead {
        *self.shared().lead.lock()
    }

    /// Whether this gateway leads, or knows a leader that it has heard within the last second.
    pub fn has_leader(&self) -> bool {
        let lead = self.lead();
        let lives =
            |leader: u64| lead.is_here || self.silent_for(leader) < Duration::from_millis(AWAY_MS);
        lead.gateway.is_some_and(lives)
    }

    /// Tells when the leader changed.
    pub fn watch_lead(&self) -> LeadWatch {
        LeadWatch {
            site: self.clone(),
            changed: self.shared().lead_changed.listen(),
        }
    }

    /// Returns how long another gateway has been silent, counted at first from when this one began
    /// to listen.
    pub fn silent_for(&self, gateway: u64) -> Duration {
        let shared = self.shared();
        let heard = shared.heard.lock().get(&gateway).copied();
        heard.unwrap_or(shared.listens_since).elapsed()
    }

    /// Tells which sessions of MQTT clients move between this gateway and others.
    pub fn watch_sessions(&self) -> SessionsWatch {
        SessionsWatch {
            site: self.clone(),
            moved: self.shared().moves_changed.listen(),
        }
    }

    /// Founds a site on this gateway's log: others may join from then on. Committed when it
    /// returns; nothing changes if there is one already.
    pub async fn found(&self, site_id: u128, name: &str, member: Member) -> Result<(), TopicError> {
        let name = name.to_owned();
        let op = SiteOp::Found {
            site_id,
            name,
            member,
        };
        self.operate(op).await.map(drop)
    }

    /// Takes a gateway into the site. It copies the log, and votes once it has all of it.
    pub async fn let_join(&self, id: u64, member: Member) -> Result<(), TopicError> {
        self.operate(SiteOp::Join { id, member }).await.map(drop)
    }

    /// Takes a gateway out of the site.
    pub async fn let_leave(&self, name: &str) -> Result<(), TopicError> {
        let name = name.to_owned();
        self.operate(SiteOp::Leave { name }).await.map(drop)
    }
}

/// Hears when another gateway leads, or none.
pub struct LeadWatch {
    site: Site,
    changed: Listener,
}

impl LeadWatch {
    /// Waits for the next change since the last call. Safe to drop.
    pub async fn changed(&mut self) -> Lead {
        self.changed.heard().await;
        self.site.lead()
    }
}

/// Hears when sessions move. One listener gets them all.
pub struct SessionsWatch {
    site: Site,
    moved: Listener,
}

impl SessionsWatch {
    /// Waits for sessions that moved: the last word about each client. Dropped midway, nothing is
    /// lost.
    pub async fn next(&mut self) -> BTreeMap<String, SessionMove> {
        loop {
            let moves = std::mem::take(&mut *self.site.shared().moves.lock());
            if !moves.is_empty() {
                return moves;
            }
            self.moved.heard().await;
        }
    }
}

/// Hears when members change.
pub struct MembersWatch {
    changed: Listener,
}

impl MembersWatch {
    /// Waits for the next change since the last call. Safe to drop.
    pub async fn changed(&mut self) {
        self.changed.heard().await;
    }
}
