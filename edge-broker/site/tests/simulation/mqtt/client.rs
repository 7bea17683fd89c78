//! A client with a persistent session, as the common libraries behave: it gives up on a CONNECT,
//! tries any gateway, and sends again what had no answer.

use std::collections::BTreeSet;
use std::fmt;

use super::{Packet, Shared};
use crate::site::Site;

#[derive(Default)]
pub(super) struct Client {
    pub(super) number: usize,
    /// It publishes, and leaves its gateway now and then.
    pub(super) is_busy: bool,
    /// The messages that it has begun to publish, and those that it was given.
    pub(super) sent: u32,
    pub(super) got: Vec<String>,
    link: Option<Shared>,
    /// Until when it waits for the CONNACK.
    waits_until_ms: Option<u64>,
    is_online: bool,
    /// Its message in flight, and whether it has the PUBREC.
    in_flight: Option<(u16, bool)>,
    /// The packet ids of messages that it has, and that are not released.
    received: BTreeSet<u16>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let link = (self.waits_until_ms, self.is_online);
        let flows = (self.sent, self.in_flight, self.got.len(), &self.received);
        write!(f, "{}: {link:?} {flows:?}", self.number)
    }
}

impl Client {
    pub(super) fn new(number: usize) -> Client {
        Client {
            number,
            ..Client::default()
        }
    }

    pub(super) fn is_calm(&self) -> bool {
        let is_open = |link: &Shared| !link.borrow().is_closed_by_door;
        self.link.as_ref().is_some_and(is_open) && self.is_online && self.in_flight.is_none()
    }

    /// Returns a new connection, for any gateway.
    pub(super) fn step(&mut self, site: &mut Site) -> Option<Shared> {
        let now_ms = site.now.mono_ms;
        let Some(link) = self.link.clone() else {
            let timeout_ms = if self.is_busy { 2500 } else { 10_000 };
            self.waits_until_ms = Some(now_ms + site.rng.u64(timeout_ms / 50..timeout_ms));
            return Some(self.link.insert(Shared::default()).clone());
        };
        let mut link = link.borrow_mut();
        let leaves = self.is_busy && site.rng.u8(..25) == 0;
        if leaves || link.is_closed_by_door || self.waits_until_ms.is_some_and(|ms| ms < now_ms) {
            link.ends_at_ms = Some(now_ms + [0, site.rng.u64(..4000)][site.rng.usize(..2)]);
            (self.link, self.is_online) = (None, false);
            return None;
        }
        while let Some(packet) = link.to_client.pop_front() {
            link.to_door.extend(self.handle(packet, site));
        }
        if self.is_busy && self.waits_until_ms.is_none() && self.in_flight.is_none() {
            // Few packet ids, so that a stale one meets a new message.
            self.in_flight = Some((self.sent as u16 % 2 + 1, false));
            self.sent += 1;
            link.to_door.extend(self.next_step());
        }
        None
    }

    fn next_step(&self) -> Option<Packet> {
        Some(match self.in_flight? {
            (pkid, false) => Packet::Publish(pkid, format!("{}:{}", self.number, self.sent - 1)),
            (pkid, true) => Packet::PubRel(pkid),
        })
    }

    fn handle(&mut self, packet: Packet, site: &mut Site) -> Vec<Packet> {
        match packet {
            Packet::ConnAck(is_new) => {
                assert!(!is_new || self.sent == 0, "{self:?} lost its session");
                self.waits_until_ms = None;
                return [Packet::Online]
                    .into_iter()
                    .chain(self.next_step())
                    .collect();
            }
            Packet::PubAck => self.is_online = true,
            Packet::PubRec(pkid) => {
                self.in_flight = Some((pkid, true));
                return vec![Packet::PubRel(pkid)];
            }
            Packet::PubComp(_) => (self.in_flight, site.seen.acked) = (None, site.seen.acked + 1),
            Packet::Publish(pkid, value) => {
                self.got.extend(self.received.insert(pkid).then_some(value));
                return vec![Packet::PubRec(pkid)];
            }
            Packet::PubRel(pkid) => {
                self.received.remove(&pkid);
                return vec![Packet::PubComp(pkid)];
            }
            Packet::Online => unreachable!("only clients say it"),
        }
        Vec::new()
    }
}
