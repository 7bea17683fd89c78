//! The `Site` methods that connect a gateway to the other members and to the referee.
//!
//! ```text
//! core ─▶ peer sender ─▶ links of the program ─▶ handle_peer_message ─▶ core of another gateway
//! ```
//! Messages may get lost and may come twice. The core copes with both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Site;
use crate::core::{AWAY_MS, PeerMessage, SiteOp};
use crate::model::referee::{Line, RefereeRequest};
use crate::model::{Lead, Member, Members, SessionMove, TopicError};
use crate::shell::inbox::Event;
use crate::shell::notify::Listener;

impl Site {
    /// Sets the callback that sends messages to other gateways. Until it is set, messages are
    /// dropped.
    pub fn set_peer_sender(&self, send_to_peer: impl Fn(u64, PeerMessage) + Send + Sync + 'static) {
        *self.shared().send_to_peer.write() = Some(Arc::new(send_to_peer));
    }

    /// Passes a message from another gateway to the core.
    pub fn handle_peer_message(&self, from: u64, message: PeerMessage) {
        self.shared().inbox.post(Event::Heard(from, message));
    }

    /// Tells the core that a link to another gateway has opened, so that it sends a heartbeat now.
    pub fn note_link_opened(&self) {
        self.shared().inbox.post(Event::LinkOpened);
    }

    /// Sets the callback that sends requests to the referee. Answer each request by calling
    /// `handle_referee_answer`. Only a site with
    /// [`SiteConfig::referee`](crate::SiteConfig::referee) makes requests.
    pub fn set_referee_sender(&self, ask: impl Fn(Option<RefereeRequest>) + Send + Sync + 'static) {
        *self.shared().ask_referee.write() = Some(Arc::new(ask));
    }

    /// Passes the referee's response, or the reason why the request failed, to the core.
    pub fn handle_referee_answer(&self, answer: Result<Line, String>) {
        self.shared().inbox.post(Event::Referee(answer));
    }

    /// Lets this gateway continue alone, because an operator has confirmed that all others are off.
    ///
    /// Messages that only the others have are missing here, and new messages get offsets far beyond
    /// theirs. If another gateway is still running, it stops with an alarm once it learns of the
    /// promotion.
    pub fn promote_by_hand(&self) {
        self.shared().inbox.post(Event::Promote);
    }

    /// Notifies the other gateways that this one is going to [`stop`](Site::stop), so that they
    /// hand nothing over to it. The gateway works normally until it stops.
    pub fn announce_stop(&self) {
        self.shared().inbox.post(Event::StopAnnounced);
    }

    /// The gateways of the site, as they are in the log.
    pub fn members(&self) -> Arc<Members> {
        self.shared().members.read().clone()
    }

    /// Returns a watch for membership changes.
    pub fn watch_members(&self) -> MembersWatch {
        MembersWatch {
            changed: self.shared().members_changed.listen(),
        }
    }

    /// The id of this gateway's store, by which the other gateways identify it.
    pub fn store_id(&self) -> u64 {
        self.shared().open.store_id
    }

    /// The gateway that leads the site now.
    pub fn lead(&self) -> Lead {
        *self.shared().lead.lock()
    }

    /// Whether this gateway leads, or has heard from the leader within the last second.
    pub fn has_leader(&self) -> bool {
        let lead = self.lead();
        let is_alive =
            |leader: u64| lead.is_here || self.silent_for(leader) < Duration::from_millis(AWAY_MS);
        lead.gateway.is_some_and(is_alive)
    }

    /// Whether this gateway commits alone, or has been cut off from its site for 30 seconds. Its
    /// own log is then the best answer that a reader can get.
    pub fn is_on_its_own(&self) -> bool {
        self.shared().is_on_its_own.load(Ordering::Acquire)
    }

    /// Returns a watch for leader changes.
    pub fn watch_lead(&self) -> LeadWatch {
        LeadWatch {
            site: self.clone(),
            changed: self.shared().lead_changed.listen(),
        }
    }

    /// How long another gateway has been silent. If it has never been heard from, the time counts
    /// from when this gateway began to listen.
    pub fn silent_for(&self, gateway: u64) -> Duration {
        let shared = self.shared();
        let heard = shared.heard.lock().get(&gateway).copied();
        heard.unwrap_or(shared.listens_since).elapsed()
    }

    /// Whether no other gateway has been silent for this long.
    pub fn has_heard_all_within(&self, time: Duration) -> bool {
        let (members, own) = (self.members(), self.store_id());
        (members.list.keys()).all(|id| *id == own || self.silent_for(*id) < time)
    }

    /// Whether this gateway belongs to a founded site, so that others may own MQTT sessions too.
    pub fn is_founded(&self) -> bool {
        !self.members().list.is_empty()
    }

    /// Whether the site has other gateways.
    pub fn has_peers(&self) -> bool {
        self.members().list.len() > 1
    }

    /// Returns a watch for MQTT sessions that move between this gateway and others.
    pub fn watch_sessions(&self) -> SessionsWatch {
        SessionsWatch {
            site: self.clone(),
            moved: self.shared().moves_changed.listen(),
        }
    }

    /// Founds a site on this gateway's log so that others can join, and waits until that is
    /// committed. Nothing changes if there is a site already.
    pub async fn found(&self, site_id: u128, name: &str, member: Member) -> Result<(), TopicError> {
        let name = name.to_owned();
        let op = SiteOp::Found {
            site_id,
            name,
            member,
        };
        self.operate(op).await.map(drop)
    }

    /// Adds a gateway to the site. It copies the log, and votes once it has all of it.
    pub async fn add_member(&self, id: u64, member: Member) -> Result<(), TopicError> {
        self.operate(SiteOp::Join { id, member }).await.map(drop)
    }

    /// Removes a gateway from the site.
    pub async fn remove_member(&self, name: &str) -> Result<(), TopicError> {
        let name = name.to_owned();
        self.operate(SiteOp::Leave { name }).await.map(drop)
    }
}

/// A watch that is notified when the leader changes or is lost.
pub struct LeadWatch {
    site: Site,
    changed: Listener,
}

impl LeadWatch {
    /// Waits for the next change since the last call. This method is cancel-safe.
    pub async fn changed(&mut self) -> Lead {
        self.changed.heard().await;
        self.site.lead()
    }
}

/// A watch for sessions that move between gateways. Each move is delivered to only one watch.
pub struct SessionsWatch {
    site: Site,
    moved: Listener,
}

impl SessionsWatch {
    /// Waits until sessions have moved, and returns the latest move of each client. This method is
    /// cancel-safe.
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

/// A watch for membership changes.
pub struct MembersWatch {
    changed: Listener,
}

impl MembersWatch {
    /// Waits for the next change since the last call. This method is cancel-safe.
    pub async fn changed(&mut self) {
        self.changed.heard().await;
    }
}
