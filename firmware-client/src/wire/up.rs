//! Packets from the device to the gateway.

use super::fields::Reader;
use super::{Frame, Level};

/// The head byte of PROOF. The client writes this packet field by field, because the proof covers
/// the preceding bytes.
pub const PROOF_HEAD: u8 = PROOF << 4;
/// The single byte of a PING packet.
pub const PING_HEAD: u8 = PING << 4;
/// The single byte of a BYE packet.
pub const BYE_HEAD: u8 = BYE << 4;

/// An optional field of PROOF, by which a device asks for retained messages.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedRequest {
    /// The device has just started, and needs all retained messages.
    All = 1,
    /// The device made the request in an earlier session, and needs only the messages that it has
    /// not confirmed.
    Rest = 2,
}

const HELLO: u8 = 1;
const PROOF: u8 = 2;
const PUBLISH: u8 = 3;
const GOT: u8 = 4;
const PING: u8 = 5;
const OVER: u8 = 6;
const BYE: u8 = 7;
const SKIP: u8 = 8;

const KEY_FLAG: u8 = 4;
const NAME_FLAG: u8 = 8;

/// A packet from a device to the gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Up<'a> {
    /// Begins a session.
    Hello(Hello<'a>),
    /// Proves that the device has its key.
    Proof(Proof<'a>),
    /// One message.
    Publish(Publish<'a>),
    /// The command with this id was carried out.
    Got(u32),
    /// A keep-alive, which the gateway answers with PONG.
    Ping,
    /// Ends the device's turn on a shared bus.
    Over {
        /// Whether the device has more to send.
        is_more: bool,
    },
    /// Ends the session.
    Bye,
    /// The device no longer has these messages, because the gateway acknowledged and then lost
    /// them, or because the firmware could not send them.
    Skip {
        /// The first of the skipped numbers.
        from: u64,
        /// Number after the last one.
        to: u64,
    },
}

/// The fields of HELLO. No others may be added, because the proofs cover exactly these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello<'a> {
    /// Version of the protocol.
    pub version: u8,
    /// The random value that identifies the device's sequence of message numbers.
    pub boot: [u8; 8],
    /// The device's nonce for this session.
    pub nonce: [u8; 8],
    /// Name of the device.
    pub name: &'a str,
}

/// Fields of PROOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proof<'a> {
    /// The encoded fields that the proof covers. `PROTOCOL.md` lists them.
    pub said: &'a [u8],
    /// The HMAC that proves knowledge of the key.
    pub proof: [u8; 16],
}

/// Fields of PUBLISH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Level that the device asks for.
    pub level: Level,
    /// The low byte of the message's number.
    pub number: u8,
    /// Id of the topic.
    pub topic: u8,
    /// The topic's name, included at its first use in a session and in retransmissions.
    pub name: Option<&'a str>,
    /// The message's age when it was sent, in tenths of a second.
    pub age: u32,
    /// Key, if there is one.
    pub key: Option<&'a [u8]>,
    /// The payload, which takes the rest of the packet.
    pub payload: &'a [u8],
}

/// The fields of PUBLISH before the key and payload. The device copies those two directly from its
/// outbox.
#[derive(Clone, Copy)]
pub struct PublishHead<'a> {
    /// Level that the device asks for.
    pub level: Level,
    /// Whether the outbox has a key in front of the payload.
    pub has_key: bool,
    /// The low byte of the message's number.
    pub number: u8,
    /// Id of the topic.
    pub topic: u8,
    /// Name of the topic, if the gateway may not know it.
    pub name: Option<&'a str>,
    /// Age in tenths of a second.
    pub age: u32,
}

impl PublishHead<'_> {
    /// Adds everything before the key to the frame.
    pub fn write(&self, frame: &mut Frame<'_>) {
        let key = if self.has_key { KEY_FLAG } else { 0 };
        let name = if self.name.is_some() { NAME_FLAG } else { 0 };
        frame.byte(PUBLISH << 4 | name | key | self.level.bits());
        frame.byte(self.number);
        frame.byte(self.topic);
        if let Some(name) = self.name {
            frame.counted(name.as_bytes());
        }
        frame.number(self.age.into());
    }
}

impl<'a> Up<'a> {
    /// Whether a frame with this head byte belongs to no session and so has no salt.
    pub fn is_outside_session(head: u8) -> bool {
        matches!(head >> 4, HELLO | OVER)
    }

    /// Adds the packet to the frame.
    pub fn write(&self, frame: &mut Frame<'_>) {
        match self {
            Self::Hello(hello) => hello.write(frame),
            Self::Proof(proof) => {
                frame.byte(PROOF_HEAD);
                frame.raw(proof.said);
                frame.raw(&proof.proof);
            }
            Self::Publish(publish) => publish.write(frame),
            Self::Got(id) => write_got(frame, *id),
            Self::Ping => frame.byte(PING_HEAD),
            Self::Over { is_more } => frame.byte(over_head(*is_more)),
            Self::Bye => frame.byte(BYE_HEAD),
            Self::Skip { from, to } => write_skip(frame, *from, *to),
        }
    }

    /// Parses a frame's body. Returns `None` if it is not a valid packet of this protocol version.
    pub fn parse(body: &'a [u8]) -> Option<Self> {
        let mut fields = Reader::new(body);
        let head = fields.byte();
        let packet = match head >> 4 {
            HELLO => Self::Hello(Hello::read(&mut fields)),
            PROOF => {
                let (said, proof) = fields.rest().split_last_chunk()?;
                Self::Proof(Proof {
                    said,
                    proof: *proof,
                })
            }
            PUBLISH => Self::Publish(Publish::read(head, &mut fields)),
            GOT => Self::Got(u32::from_le_bytes(fields.array())),
            PING => Self::Ping,
            OVER => Self::Over {
                is_more: head & 1 != 0,
            },
            BYE => Self::Bye,
            SKIP => Self::Skip {
                from: fields.number(),
                to: fields.number(),
            },
            _ => return None,
        };
        if fields.is_whole() {
            Some(packet)
        } else {
            None
        }
    }
}

impl<'a> Hello<'a> {
    /// Adds the packet to the frame.
    pub fn write(&self, frame: &mut Frame<'_>) {
        frame.byte(HELLO << 4);
        frame.byte(self.version);
        frame.raw(&self.boot);
        frame.raw(&self.nonce);
        frame.counted(self.name.as_bytes());
    }

    fn read(fields: &mut Reader<'a>) -> Self {
        Self {
            version: fields.byte(),
            boot: fields.array(),
            nonce: fields.array(),
            name: fields.text(),
        }
    }
}

impl<'a> Publish<'a> {
    fn write(&self, frame: &mut Frame<'_>) {
        let head = PublishHead {
            level: self.level,
            has_key: self.key.is_some(),
            number: self.number,
            topic: self.topic,
            name: self.name,
            age: self.age,
        };
        head.write(frame);
        if let Some(key) = self.key {
            frame.counted(key);
        }
        frame.raw(self.payload);
    }

    fn read(head: u8, fields: &mut Reader<'a>) -> Self {
        Self {
            level: Level::from_bits(head),
            number: fields.byte(),
            topic: fields.byte(),
            name: (head & NAME_FLAG != 0).then(|| fields.text()),
            age: fields.number() as u32,
            key: (head & KEY_FLAG != 0).then(|| fields.counted()),
            payload: fields.rest(),
        }
    }
}

/// Adds GOT to the frame.
pub fn write_got(frame: &mut Frame<'_>, id: u32) {
    frame.byte(GOT << 4);
    frame.raw(&id.to_le_bytes());
}

/// Adds SKIP to the frame.
pub fn write_skip(frame: &mut Frame<'_>, from: u64, to: u64) {
    frame.byte(SKIP << 4);
    frame.number(from);
    frame.number(to);
}

/// Returns the single byte of an OVER packet.
pub fn over_head(is_more: bool) -> u8 {
    OVER << 4 | u8::from(is_more)
}
