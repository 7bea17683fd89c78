//! The notebook of a client whose session outlives its connections: packet ids in flight in both
//! directions, and the messages that it has.
//!
//! It follows MQTT 3.1.1 §4.3 and §4.4. A PUBLISH without an answer goes out again with its packet
//! id, and so does a PUBREL. A message at QoS 2 counts when it comes first (method A of the
//! standard); its id is remembered until the PUBREL.
//!
//! Pure: packets in, packets out. Called by the crash tests and by those of `bridge`.

use std::collections::{BTreeSet, VecDeque};

use super::mqtt::{Packet, publish};

/// The notebook. It belongs to the client: a power cut of the gateway does not touch it.
#[derive(Clone, Debug, Default)]
pub struct Notebook {
    /// 4 = MQTT 3.1.1, 5 = MQTT 5.
    pub version: u8,
    last_id: u16,
    sending: VecDeque<Sending>,
    /// Ids of messages at QoS 2 that came and that the gateway has not released.
    unreleased: BTreeSet<u16>,
    /// Messages that came, in their order.
    pub received: Vec<Received>,
    /// Payloads that the gateway has acknowledged: it answers for them from then on.
    pub acknowledged: Vec<Vec<u8>>,
}

/// A message on its way to the gateway.
#[derive(Clone, Debug)]
struct Sending {
    id: u16,
    topic: String,
    payload: Vec<u8>,
    qos: u8,
    retain: bool,
    /// Its PUBREC came.
    is_received: bool,
}

/// A message that came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: u8,
    pub retain: bool,
}

impl Notebook {
    /// An empty one.
    pub fn new(version: u8) -> Notebook {
        Notebook {
            version,
            ..Notebook::default()
        }
    }

    /// Messages on their way to the gateway.
    pub fn in_flight(&self) -> usize {
        self.sending.len()
    }

    /// The payload of the oldest of them.
    pub fn oldest_in_flight(&self) -> Option<&[u8]> {
        self.sending.front().map(|one| one.payload.as_slice())
    }

    /// The packet id of the newest message.
    pub fn last_id(&self) -> u16 {
        self.last_id
    }

    /// Drops all unfinished exchanges, as a client does whose CONNACK shows no session.
    pub fn forget_session(&mut self) {
        self.sending.clear();
        self.unreleased.clear();
    }

    /// Writes a message down; gives back its PUBLISH.
    pub fn publish(&mut self, topic: &str, payload: &[u8], qos: u8, retain: bool) -> Vec<u8> {
        let id = self.fresh_id();
        let (topic, payload) = (topic.to_owned(), payload.to_vec());
        let sending = Sending {
            id,
            topic,
            payload,
            qos,
            retain,
            is_received: false,
        };
        let packet = sending.packet(self.version, false);
        self.sending.push_back(sending);
        packet
    }

    fn fresh_id(&mut self) -> u16 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            let is_taken = |one: &Sending| one.id == self.last_id;
            if !self.sending.iter().any(is_taken) {
                return self.last_id;
            }
        }
    }

    /// Takes a packet of the gateway; gives back the answer, if it wants one.
    pub fn handle(&mut self, packet: &Packet) -> Option<[u8; 4]> {
        match packet {
            Packet::Publish { qos, id, .. } => {
                let is_new = *qos < 2 || self.unreleased.insert(*id);
                self.received.extend(is_new.then(|| received(packet)));
                match qos {
                    0 => None,
                    1 => Some(answer(0x40, *id)),
                    _ => Some(answer(0x50, *id)),
                }
            }
            Packet::Pubrel { id } => {
                self.unreleased.remove(id);
                Some(answer(0x70, *id))
            }
            Packet::Pubrec { id, .. } => {
                let sending = self.sending.iter_mut().find(|one| one.id == *id)?;
                if !std::mem::replace(&mut sending.is_received, true) {
                    self.acknowledged.push(sending.payload.clone());
                }
                Some(answer(0x62, *id))
            }
            Packet::Puback { id, .. } | Packet::Pubcomp { id } => {
                let at = self.sending.iter().position(|one| one.id == *id)?;
                let sent = self.sending.remove(at)?;
                if sent.qos == 1 {
                    self.acknowledged.push(sent.payload);
                }
                None
            }
            _ => None,
        }
    }

    /// The packets of a new connection: all without an answer go out again, in their order.
    pub fn repeat(&self) -> Vec<u8> {
        let packets = self.sending.iter().map(|one| match one.is_received {
            true => answer(0x62, one.id).to_vec(),
            false => one.packet(self.version, true),
        });
        packets.flatten().collect()
    }
}

impl Sending {
    fn packet(&self, version: u8, is_repeated: bool) -> Vec<u8> {
        let Sending {
            topic,
            payload,
            qos,
            retain,
            id,
            ..
        } = self;
        let mut packet = publish(version, topic, payload, *qos, *retain, *id);
        packet[0] |= u8::from(is_repeated) << 3;
        packet
    }
}

fn received(packet: &Packet) -> Received {
    let Packet::Publish {
        topic,
        payload,
        qos,
        retain,
        ..
    } = packet
    else {
        panic!("not a PUBLISH: {packet:?}");
    };
    Received {
        topic: topic.clone(),
        payload: payload.clone(),
        qos: *qos,
        retain: *retain,
    }
}

fn answer(first: u8, id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [first, 2, high, low]
}
