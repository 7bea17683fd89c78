//! The links of this gateway, and the lane on which each kind of message goes.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use ::peers::{Event, Lane, Links};
use bridge::Bridge;
use bytes::Bytes;
use edge_site::Site;
use edge_site::core::PeerMessage;
use smol::Task;

use super::Peering;
use super::copying::Copies;

/// The links, once there are any, with the task that answers those who copy the log.
#[derive(Default)]
pub struct Lanes {
    open: Mutex<Option<Open>>,
    /// Takes messages at QoS 0 that clients of other gateways sent.
    live: OnceLock<Box<HearLive>>,
    /// Takes the announcements of other gateways' Kafka listeners.
    listeners: OnceLock<Box<HearListeners>>,
}

type HearLive = dyn Fn(Bytes) + Send + Sync;

type HearListeners = dyn Fn(u64, &[u8]) + Send + Sync;

/// The first byte of an announcement on the control lane. A message of the core begins with the
/// number of its variant, which is far lower.
const LISTENERS: u8 = 0xff;

type Open = (Arc<Links>, Task<()>);

impl Lanes {
    /// The links, if this gateway has a site.
    pub fn get(&self) -> Option<Arc<Links>> {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.as_ref().map(|(links, _)| links.clone())
    }

    /// Uses these links from now on; gives back those of before.
    pub fn set(&self, open: Option<Open>) -> Option<Arc<Links>> {
        let mut place = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *place, open).map(|(links, _)| links)
    }

    /// Carries messages at QoS 0 between clients of this gateway and those of others.
    pub fn carry_live(self: &Arc<Self>, bridge: &Arc<Bridge>) {
        let lanes = self.clone();
        bridge.speak_live_by(move |to, message| {
            let links = lanes.get();
            links.is_some_and(|links| links.send(to, Lane::Live, message))
        });
        let bridge = Arc::downgrade(bridge);
        let hear = move |message| {
            if let Some(bridge) = bridge.upgrade() {
                bridge.hear_live(message);
            }
        };
        // The gateway has one MQTT door.
        let _ = self.live.set(Box::new(hear));
    }

    /// Sends a message of the core, from its thread. Without a link, or behind too many others, it
    /// is lost: the core says it again.
    pub fn speak(&self, to: u64, message: &PeerMessage) {
        if let Some(links) = self.get() {
            links.send(to, lane_of(message), message.encode());
        }
    }
}

impl Peering {
    /// Carries the announcements of Kafka listeners. `hear` takes those of other gateways, and the
    /// result sends one to a gateway. One that is lost is soon repeated.
    pub fn carry_listeners(&self, hear: Box<HearListeners>) -> impl Fn(u64, &[u8]) + use<> {
        let lanes = self.lanes.clone();
        // The gateway has one Kafka door.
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
        // The metadata of a group may be large.
        PeerMessage::HandIn { .. } | PeerMessage::Call { .. } | PeerMessage::Replied { .. } => {
            Lane::HandIn
        }
        _ => Lane::Control,
    }
}

/// Hands an event of a link to the core, to clients, or to those who copy the log.
pub fn hear(site: &Site, lanes: &Lanes, copies: &Copies, event: &Event) {
    let Event::Message {
        peer,
        lane,
        message,
    } = event
    else {
        return copies.hear(event);
    };
    match lane {
        Lane::Copy => copies.hear(event),
        Lane::Live => {
            let live = lanes.live.get();
            live.into_iter().for_each(|hear| hear(message.clone()));
        }
        Lane::Control if message.first() == Some(&LISTENERS) => {
            if let Some(hear) = lanes.listeners.get() {
                hear(*peer, &message[1..]);
            }
        }
        Lane::Control | Lane::Raft | Lane::HandIn => match PeerMessage::decode(message) {
            Some(message) => site.hear(*peer, message),
            None => log::warn!(
                "gateway {} says what this version does not know: update this gateway",
                edge_site::node_id(*peer)
            ),
        },
    }
}
