//! The links of this gateway, and the lane on which each kind of message goes.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use base::lock;
use bytes::Bytes;
use edge_site::Site;
use edge_site::core::PeerMessage;
use peers::{Event, Lane, Links};
use smol::Task;

use super::Membership;
use super::log_transfer::LogTransfers;

/// The links to the other gateways, once they are open, and the task that serves copies of the log.
#[derive(Default)]
pub struct Lanes {
    open: Mutex<Option<Open>>,
    /// The handler for QoS 0 messages from clients of other gateways.
    live: OnceLock<Box<LiveHandler>>,
    /// The handler for announcements of other gateways' Kafka listeners.
    listeners: OnceLock<Box<ListenersHandler>>,
    /// The last status of each other gateway, and the time of its arrival.
    statuses: Mutex<Vec<(u64, Instant, Bytes)>>,
}

type LiveHandler = dyn Fn(Bytes) + Send + Sync;

type ListenersHandler = dyn Fn(u64, &[u8]) + Send + Sync;

/// The first byte of an announcement on the control lane. A message of the core begins with the
/// number of its variant, which is far lower.
const LISTENERS: u8 = 0xff;
/// The first byte of a gateway's status on the control lane.
const STATUS: u8 = 0xfe;

/// The age at which a gateway's status is stale. Each gateway sends its status every second.
const STATUS_AGE_MAX: Duration = Duration::from_secs(10);

type Open = (Arc<Links>, Task<()>);

impl Lanes {
    /// The links, if this gateway has a site.
    pub fn get(&self) -> Option<Arc<Links>> {
        let open = lock(&self.open);
        open.as_ref().map(|(links, _)| links.clone())
    }

    /// Replaces the links, and returns the previous ones.
    pub fn set(&self, open: Option<Open>) -> Option<Arc<Links>> {
        let mut slot = lock(&self.open);
        std::mem::replace(&mut *slot, open).map(|(links, _)| links)
    }

    /// Sends a message for the core, on the core's thread. The message is dropped if there is no
    /// link or the queue is full, and the core then resends it.
    pub fn send(&self, to: u64, message: &PeerMessage) {
        if let Some(links) = self.get() {
            links.send(to, lane_of(message), message.encode());
        }
    }
}

impl Membership {
    /// Sends this gateway's status to the others.
    pub fn send_status(&self, status_for: &dyn Fn(u64) -> Vec<u8>) {
        let Some(links) = self.lanes.get() else {
            return;
        };
        let members = self.site.members();
        for to in members.list.keys().filter(|id| **id != self.store_id) {
            let message = [&[STATUS][..], &status_for(*to)].concat();
            links.send(*to, Lane::Control, message.into());
        }
    }

    /// Returns the latest status of another gateway and its age, unless it is stale.
    pub fn status_of(&self, gateway: u64) -> Option<(Bytes, Duration)> {
        let statuses = lock(&self.lanes.statuses);
        let (_, at, status) = statuses.iter().find(|(from, ..)| *from == gateway)?;
        (at.elapsed() < STATUS_AGE_MAX).then(|| (status.clone(), at.elapsed()))
    }

    /// Sets up the exchange of QoS 0 messages between gateways. `hear` receives those of other
    /// gateways. The returned function sends one to a gateway, and returns `false` if it was
    /// dropped.
    pub fn carry_live(&self, hear: Box<LiveHandler>) -> impl Fn(u64, Bytes) -> bool + use<> {
        let lanes = self.lanes.clone();
        // This is set only once, because the gateway has one MQTT door.
        let _ = lanes.live.set(hear);
        move |to, message| {
            let links = lanes.get();
            links.is_some_and(|links| links.send(to, Lane::Live, message))
        }
    }

    /// Sets up the exchange of Kafka listener announcements. `hear` receives those of other
    /// gateways, and the returned function sends one to a gateway. A lost announcement is soon
    /// repeated.
    pub fn carry_listeners(&self, hear: Box<ListenersHandler>) -> impl Fn(u64, &[u8]) + use<> {
        let lanes = self.lanes.clone();
        // This is set only once, because the gateway has one Kafka door.
        let _ = lanes.listeners.set(hear);
        move |to, announcement| {
            if let Some(links) = lanes.get() {
                let message = [&[LISTENERS][..], announcement].concat();
                links.send(to, Lane::Control, message.into());
            }
        }
    }
}

fn lane_of(message: &PeerMessage) -> Lane {
    match message {
        PeerMessage::Raft(_) => Lane::Raft,
        // Calls and replies go here too, because the metadata of a consumer group may be large.
        PeerMessage::HandIn { .. } | PeerMessage::Call { .. } | PeerMessage::Replied { .. } => {
            Lane::HandIn
        }
        _ => Lane::Control,
    }
}

/// Dispatches an event from a link to the core, the doors or the log transfers.
pub fn handle_peer_message(site: &Site, lanes: &Lanes, transfers: &LogTransfers, event: &Event) {
    if let Event::Up { .. } = event {
        site.note_link_opened();
    }
    let Event::Message {
        peer,
        lane,
        message,
    } = event
    else {
        return transfers.handle_peer_message(event);
    };
    match lane {
        Lane::Copy => transfers.handle_peer_message(event),
        Lane::Live => {
            let live = lanes.live.get();
            live.into_iter().for_each(|hear| hear(message.clone()));
        }
        Lane::Control if message.first() == Some(&LISTENERS) => {
            if let Some(hear) = lanes.listeners.get() {
                hear(*peer, &message[1..]);
            }
        }
        Lane::Control if message.first() == Some(&STATUS) => {
            let mut statuses = lock(&lanes.statuses);
            statuses.retain(|(from, at, _)| from != peer && at.elapsed() < STATUS_AGE_MAX);
            statuses.push((*peer, Instant::now(), message.slice(1..)));
        }
        Lane::Control | Lane::Raft | Lane::HandIn => match PeerMessage::decode(message) {
            Some(message) => site.handle_peer_message(*peer, message),
            None => log::warn!(
                "gateway {} has sent a message that this version does not understand; update this \
                 gateway",
                edge_site::node_id(*peer)
            ),
        },
    }
}
