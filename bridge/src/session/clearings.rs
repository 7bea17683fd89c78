//! Remembers *clearings* (empty retained messages, which delete a topic's value) that may have
//! crossed a value from the other side in transit. They are stored so that they survive a crash.
//!
//! The broker's next replay of retained messages resolves any other conflict, but a cleared topic
//! leaves no trace on either side. A clearing is forgotten once the backlog is sent, all incoming
//! messages are stored, and a ping has confirmed that the broker received the acknowledgements and
//! so will not redeliver anything.
//!
//! A clearing waits up to 10 s for the messages that the broker has queued. The last 16 KiB of
//! clearings are remembered, which is about 300 topics.

use bytes::Bytes;
use mqtt_door::codec::packet::Publish;

/// The limit on the stored size of all clearings. The oldest are evicted first.
const BYTES_MAX: usize = 16 << 10;
/// A stored clearing consists of this prefix, one hex digit for `is_due`, eight for `crossed`, and
/// the topic. Older versions mistake it for a filter and unsubscribe from it, which is harmless.
const PREFIX: &str = "edge-cleared/";
const DIGITS: usize = 9;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Clearing {
    /// The local topic of the message.
    pub(super) topic: Bytes,
    /// The [`fingerprint`] of the last incoming message that is older than the clearing, or 0 if
    /// there is none.
    pub(super) crossed: u32,
    /// Whether the clearing originated locally and the topic may still hold an older value from the
    /// broker.
    pub(super) is_due: bool,
}

/// Returns a fingerprint by which a redelivery of an incoming message is recognised, or 0 at QoS 0.
pub(super) fn fingerprint(received: &Publish) -> u32 {
    let digest = || kafka_wire::murmur2(&received.payload) as u32;
    match received.pkid {
        0 => 0,
        pkid => (digest() << 16) | u32::from(pkid),
    }
}

impl Clearing {
    fn bytes(&self) -> usize {
        PREFIX.len() + DIGITS + self.topic.len()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let head = format!("{PREFIX}{}{:08x}", u8::from(self.is_due), self.crossed);
        [head.as_bytes(), &self.topic].concat()
    }

    pub(super) fn decode(text: &[u8]) -> Option<Clearing> {
        let (digits, topic) = text
            .strip_prefix(PREFIX.as_bytes())?
            .split_at_checked(DIGITS)?;
        let number = u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
        Some(Clearing {
            topic: Bytes::copy_from_slice(topic),
            crossed: number as u32,
            is_due: number >> 32 != 0,
        })
    }
}

#[derive(Default)]
pub(super) struct Clearings {
    /// The clearings, in the order of their last changes.
    pub(super) all: Vec<Clearing>,
    /// This many clearings are forgotten when the ping in flight is answered.
    pub(super) pinged: usize,
}

impl Clearings {
    pub(super) fn take(&mut self, topic: &[u8]) -> Option<Clearing> {
        let at = self.all.iter().position(|it| it.topic == topic)?;
        Some(self.remove(at))
    }

    fn remove(&mut self, at: usize) -> Clearing {
        self.pinged -= usize::from(at < self.pinged);
        self.all.remove(at)
    }

    pub(super) fn add(&mut self, topic: &[u8], crossed: u32, is_due: bool) {
        let topic = Bytes::copy_from_slice(topic);
        self.all.push(Clearing {
            topic,
            crossed,
            is_due,
        });
        while self.all.iter().map(Clearing::bytes).sum::<usize>() > BYTES_MAX {
            self.remove(0);
        }
    }

    pub(super) fn handle_pong(&mut self) {
        self.all.drain(..std::mem::take(&mut self.pinged));
    }
}
