//! Packets from the gateway to the device.

use core::fmt;

use super::fields::Reader;
use super::{Frame, Level};

const CHALLENGE: u8 = 1;
const WELCOME: u8 = 2;
const ACK: u8 = 3;
const REFUSED: u8 = 4;
const COMMAND: u8 = 5;
const PONG: u8 = 6;
const WHO: u8 = 7;
const POLL: u8 = 8;
const WANT: u8 = 9;
const DENIED: u8 = 10;

const FINAL_FLAG: u8 = 4;

/// A packet from the gateway to a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Down<'a> {
    /// Answers HELLO, and proves that the gateway has the device's key.
    Challenge {
        /// Whether the rest of the session is sealed (encrypted).
        is_sealed: bool,
        /// The gateway's nonce for this session.
        nonce: [u8; 8],
        /// The HMAC that proves knowledge of the key.
        proof: [u8; 16],
    },
    /// The session is open.
    Welcome(Welcome),
    /// Acknowledges a range of messages.
    Ack(Ack),
    /// A message is permanently refused. Its number is not reused.
    Refused {
        /// The low byte of the message's number.
        number: u8,
        /// Reason, see `Refusal`.
        reason: Refusal,
    },
    /// A message for the device.
    Command {
        /// Number of the command, from 1.
        id: u32,
        /// The command's topic, in UTF-8.
        topic: &'a [u8],
        /// The payload, which takes the rest of the packet.
        payload: &'a [u8],
    },
    /// The response to PING. It is also sent when messages have reached central.
    Pong(Pong),
    /// The gateway has no session for this device, which must send HELLO.
    Who,
    /// Gives a device its turn to transmit on a shared bus.
    Poll,
    /// Requests retransmission from the message whose number has this low byte.
    Want(u8),
    /// The session is denied. This is only a hint, because the packet is not authenticated.
    Denied(Denial),
}

/// Fields of WELCOME.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// A bit mask of the filters that the device may not subscribe to.
    pub refused_filters: u8,
    /// The lowest message number that the gateway does not have.
    pub next: u64,
    /// The Unix time in milliseconds, or 0 if the gateway does not know it.
    pub time_ms: u64,
    /// The maximum number of messages in flight.
    pub window: u8,
    /// The largest frame that the gateway accepts, before COBS encoding.
    pub frame_bytes_max: u16,
}

/// Fields of ACK: the numbers `from .. from + count` reached `level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The level that the messages have reached.
    pub level: Level,
    /// Whether the messages will reach no higher level.
    pub is_final: bool,
    /// Low byte of the first number.
    pub from: u8,
    /// The number of messages acknowledged. It is 0 in the response to SKIP.
    pub count: u8,
}

/// Fields of PONG.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pong {
    /// The Unix time in milliseconds, or 0 if the gateway does not know it.
    pub time_ms: u64,
    /// All messages below this number have reached `level`.
    pub central: u64,
    /// The final level, which is `central`, or `disk` if the gateway has no central cluster.
    pub level: Level,
}

/// The reason why a message is permanently refused.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The device may not write to this topic.
    NotPermitted = 1,
    /// The message exceeds the topic's size limit.
    TooLarge = 2,
    /// The topic name is invalid.
    BadTopic = 3,
    /// The gateway cannot store the message, or a copy of the outbox has used its number. In the
    /// second case, an earlier session may have stored it.
    Store = 4,
}

/// Reason for refusing a session.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The device's name is unknown, or its key is wrong.
    Unknown = 1,
    /// The gateway does not speak this version.
    Version = 2,
    /// The gateway and the device disagree about sealing.
    NotSealed = 3,
    /// The gateway is busy, and the device should retry later.
    Busy = 4,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotPermitted => "the device may not write to this topic: see device add --allow",
            Self::TooLarge => "the message is larger than its topic at the gateway takes",
            Self::BadTopic => "no topic can have this name",
            Self::Store => "the gateway cannot store the message: its log names the cause",
        })
    }
}

impl core::error::Error for Refusal {}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unknown => "the gateway does not know this name, or has another key for it",
            Self::Version => "the gateway does not speak this version of the protocol",
            Self::NotSealed => "only one end seals: compare the feature seal with device.seal",
            Self::Busy => "the gateway is busy: the client tries again",
        })
    }
}

impl core::error::Error for Denial {}

impl Refusal {
    fn from_byte(byte: u8) -> Self {
        match byte {
            1 => Self::NotPermitted,
            2 => Self::TooLarge,
            3 => Self::BadTopic,
            _ => Self::Store,
        }
    }
}

impl Denial {
    fn from_byte(byte: u8) -> Self {
        match byte {
            1 => Self::Unknown,
            2 => Self::Version,
            3 => Self::NotSealed,
            _ => Self::Busy,
        }
    }
}

impl<'a> Down<'a> {
    /// Whether a frame with this head byte belongs to no session and so has no salt.
    pub fn is_outside_session(head: u8) -> bool {
        matches!(head >> 4, CHALLENGE | WHO | POLL | DENIED)
    }

    /// Adds the packet to the frame.
    pub fn write(&self, frame: &mut Frame<'_>) {
        match *self {
            Self::Challenge {
                is_sealed: flag,
                nonce,
                proof,
            } => {
                frame.byte(CHALLENGE << 4 | u8::from(flag));
                frame.raw(&nonce);
                frame.raw(&proof);
            }
            Self::Welcome(welcome) => welcome.write(frame),
            Self::Ack(ack) => ack.write(frame),
            Self::Refused { number, reason } => frame.raw(&[REFUSED << 4, number, reason as u8]),
            Self::Command { id, topic, payload } => {
                frame.byte(COMMAND << 4);
                frame.raw(&id.to_le_bytes());
                frame.counted(topic);
                frame.raw(payload);
            }
            Self::Pong(pong) => pong.write(frame),
            Self::Who => frame.byte(WHO << 4),
            Self::Poll => frame.byte(POLL << 4),
            Self::Want(number) => frame.raw(&[WANT << 4, number]),
            Self::Denied(reason) => frame.raw(&[DENIED << 4, reason as u8]),
        }
    }

    /// Parses a frame's body. Returns `None` if it is not a valid packet of this protocol version.
    pub fn parse(body: &'a [u8]) -> Option<Self> {
        let mut fields = Reader::new(body);
        let head = fields.byte();
        let packet = match head >> 4 {
            CHALLENGE => Self::Challenge {
                is_sealed: head & 1 != 0,
                nonce: fields.array(),
                proof: fields.array(),
            },
            WELCOME => Self::Welcome(Welcome::read(head, &mut fields)),
            ACK => Self::Ack(Ack::read(head, &mut fields)),
            REFUSED => Self::Refused {
                number: fields.byte(),
                reason: Refusal::from_byte(fields.byte()),
            },
            COMMAND => Self::Command {
                id: u32::from_le_bytes(fields.array()),
                topic: fields.counted(),
                payload: fields.rest(),
            },
            PONG => Self::Pong(Pong::read(head, &mut fields)),
            WHO => Self::Who,
            POLL => Self::Poll,
            WANT => Self::Want(fields.byte()),
            DENIED => Self::Denied(Denial::from_byte(fields.byte())),
            _ => return None,
        };
        fields.is_whole().then_some(packet)
    }
}

impl Welcome {
    fn write(&self, frame: &mut Frame<'_>) {
        frame.byte(WELCOME << 4 | self.refused_filters & 15);
        frame.number(self.next);
        frame.number(self.time_ms);
        frame.byte(self.window);
        frame.number(self.frame_bytes_max.into());
    }

    fn read(head: u8, fields: &mut Reader<'_>) -> Self {
        Self {
            refused_filters: head & 15,
            next: fields.number(),
            time_ms: fields.number(),
            window: fields.byte(),
            frame_bytes_max: fields.number() as u16,
        }
    }
}

impl Ack {
    fn write(&self, frame: &mut Frame<'_>) {
        let is_final = if self.is_final { FINAL_FLAG } else { 0 };
        frame.raw(&[
            ACK << 4 | is_final | self.level.bits(),
            self.from,
            self.count,
        ]);
    }

    fn read(head: u8, fields: &mut Reader<'_>) -> Self {
        Self {
            level: Level::from_bits(head),
            is_final: head & FINAL_FLAG != 0,
            from: fields.byte(),
            count: fields.byte(),
        }
    }
}

impl Pong {
    fn write(&self, frame: &mut Frame<'_>) {
        frame.byte(PONG << 4 | self.level.bits());
        frame.number(self.time_ms);
        frame.number(self.central);
    }

    fn read(head: u8, fields: &mut Reader<'_>) -> Self {
        Self {
            time_ms: fields.number(),
            central: fields.number(),
            level: Level::from_bits(head),
        }
    }
}
