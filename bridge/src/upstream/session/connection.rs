//! The state that lives as long as one connection: its buffers, its phase, and its limits.

use bytes::{BufMut, BytesMut};
use uplink::Ms;

use super::keep_alive::KeepAlive;
use super::reconnect::Loss;
use super::replay::{Queue, REPLAY_MS_MAX};
use crate::codec::client::{Decoder, PINGREQ, ServerProperties, encode_connect};
use crate::codec::packet::{Publish, Reason, Version};
use crate::codec::{Delivered, encode_publish};
use crate::upstream::limits::Granted;
use crate::upstream::settings::{Dialect, Login, Settings};

/// The answers that set a connection up may take this long at least, whatever the keep-alive is.
const SETUP_MS_MIN: Ms = 10_000;
/// A ping looks for the end of a replay when that has brought no new topic for so long.
const QUIET_MS: Ms = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection waits for CONNACK.
    Connecting,
    /// The connection waits for the answers to its subscriptions and to its state message.
    Subscribing,
    Ready,
    /// The connection sends no more messages, and waits until this time for the answers in flight.
    Draining(Ms),
}

/// The reason why a connection ends.
#[derive(Debug)]
pub(super) enum End {
    /// The uplink ends it, and says so to the broker.
    Planned,
    /// The broker ends it, or answers nonsense. A message in flight may be the cause.
    Closed(String),
    /// The broker ends it for a reason that no message is to blame for.
    Dismissed(Loss, String),
    /// The broker answers nothing at all.
    Silent,
    /// The broker answers pings, and ignores a message.
    Ignored,
}

pub(super) struct Connection {
    pub(super) dialect: Dialect,
    pub(super) phase: Phase,
    pub(super) decoder: Decoder,
    pub(super) received: BytesMut,
    pub(super) to_send: BytesMut,
    pub(super) keep_alive: KeepAlive,
    pub(super) granted: Granted,
    pub(super) began_at: Ms,
    /// The last time at which something other than a PINGRESP arrived.
    pub(super) answered_at: Ms,
    pub(super) renew_at: Option<Ms>,
    /// The packet id of the state message, until it is acknowledged.
    pub(super) state_id: Option<u16>,
    /// The broker has answered a ping since the last message was sent.
    pub(super) is_proven: bool,
    /// The broker has acknowledged a message.
    pub(super) was_useful: bool,
    /// The messages that have waited for the uplink at the broker.
    pub(super) queue: Queue,
    /// The last time at which retained messages were asked for, and when their replay is over.
    pub(super) subscribed_at: Ms,
    pub(super) replays_until: Ms,
    pub(super) suback_at: Option<Ms>,
    /// The replay as far as the retained set waits for it, and when it last brought a new topic.
    pub(super) replay: Queue,
    replayed_at: Ms,
    /// The connection's setup goes on when the `sample` has come, or counts as missing.
    pub(super) awaits_sample: bool,
    /// The next message waits until this time.
    pub(super) waits_until: Ms,
    /// The code of the broker's DISCONNECT.
    pub(super) disconnected_by: Option<Reason>,
}

impl Connection {
    /// Begins with CONNECT. Larger messages than `publish_bytes_max` are read past.
    pub(super) fn new(
        settings: &Settings,
        (dialect, login): (Dialect, &Login),
        announced_keep_alive_s: u16,
        publish_bytes_max: usize,
        now: Ms,
    ) -> Connection {
        let mut to_send = BytesMut::new();
        let mut connect = settings.connect(dialect, login);
        connect.keep_alive_s = announced_keep_alive_s;
        encode_connect(&connect, &mut to_send);
        Connection {
            dialect,
            phase: Phase::Connecting,
            decoder: Decoder::new(dialect.version(), publish_bytes_max),
            received: BytesMut::new(),
            to_send,
            keep_alive: KeepAlive::new(settings.config.keep_alive_s, now),
            granted: Granted::new(settings, dialect.version(), &ServerProperties::default()),
            began_at: now,
            answered_at: now,
            renew_at: login.renew_after_ms.map(|ms| now + ms),
            state_id: None,
            is_proven: false,
            was_useful: false,
            queue: Queue::Empty,
            subscribed_at: now,
            replays_until: 0,
            suback_at: None,
            replay: Queue::Unknown,
            replayed_at: now,
            awaits_sample: false,
            waits_until: 0,
            disconnected_by: None,
        }
    }

    pub(super) fn version(&self) -> Version {
        self.dialect.version()
    }

    pub(super) fn is_established(&self) -> bool {
        matches!(self.phase, Phase::Ready | Phase::Draining(_))
    }

    pub(super) fn publish(&mut self, publish: &Publish, how: Delivered) {
        encode_publish(self.version(), publish, how, &mut self.to_send);
        self.is_proven = false;
    }

    pub(super) fn ping(&mut self, now: Ms) {
        self.to_send.put_slice(PINGREQ);
        self.keep_alive.handle_ping(now);
    }

    /// Records that a retained message has come for a topic that had none before.
    pub(super) fn handle_replayed(&mut self, now: Ms) {
        if self.replay != Queue::Empty && now < self.subscribed_at + REPLAY_MS_MAX {
            self.replay = Queue::Unknown;
            self.replayed_at = now;
        }
    }

    /// The time from which a ping can show that the replay is complete.
    pub(super) fn quiet_at(&self) -> Ms {
        self.replayed_at.max(self.suback_at.unwrap_or(0)) + QUIET_MS
    }

    /// The time of the next ping. None may be sent before CONNACK.
    pub(super) fn ping_at(&self, waits_since: Option<Ms>) -> Option<Ms> {
        let at = self.keep_alive.ping_at(waits_since);
        at.filter(|_| self.phase != Phase::Connecting)
    }

    /// The time at which it is given up. The messages in flight may need `way_ms` to arrive.
    pub(super) fn dead_at(&self, way_ms: Ms) -> Option<Ms> {
        match self.is_established() {
            true => self.keep_alive.dead_at().map(|at| at + way_ms),
            false => Some(self.answered_at + self.keep_alive.timeout_ms().max(SETUP_MS_MIN)),
        }
    }

    /// Sends no more messages, and ends when those in flight are answered, or at this time.
    pub(super) fn drain(&mut self, until: Ms) {
        self.phase = match self.phase {
            Phase::Ready => Phase::Draining(until),
            Phase::Draining(earlier) => Phase::Draining(earlier.min(until)),
            other => other,
        };
    }
}
