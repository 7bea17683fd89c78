//! The state that lives as long as one connection: its buffers, its phase, and its limits.

use bytes::{BufMut, BytesMut};
use mqtt_door::codec::client::{Decoder, PINGREQ, ServerProperties, encode_connect};
use mqtt_door::codec::packet::{Publish, Reason, Version};
use mqtt_door::codec::{Delivered, encode_publish};
use uplink::Ms;

use super::keep_alive::KeepAlive;
use super::reconnect::Loss;
use super::replay::{Queue, REPLAY_MS_MAX, ReplayTime};
use crate::limits::Granted;
use crate::settings::{Dialect, Login, Settings};

/// The minimum timeout for responses during connection setup, regardless of the keep-alive.
const SETUP_MS_MIN: Ms = 10_000;
/// When the broker's replay of retained messages has brought no new topic for this long, a ping is
/// sent to confirm its end.
const QUIET_MS: Ms = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection waits for CONNACK.
    Connecting,
    /// The connection waits for the acknowledgements of its subscriptions and its state message.
    Subscribing,
    Ready,
    /// The connection sends no more messages, and waits until this time for outstanding
    /// acknowledgements.
    Draining(Ms),
}

/// The reason why a connection ends.
#[derive(Debug)]
pub(super) enum End {
    /// The uplink ends the connection with a DISCONNECT.
    Planned,
    /// The broker closed the connection or violated the protocol. A message in flight may be the
    /// cause.
    Closed(String),
    /// The broker disconnected for a reason unrelated to any message.
    Dismissed(Loss, String),
    /// The broker does not respond at all.
    Silent,
    /// The broker answers pings but does not acknowledge a message.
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
    /// When to reconnect in order to renew the credentials.
    pub(super) renew_at: Option<Ms>,
    /// The packet id of the state message, until it is acknowledged.
    pub(super) state_id: Option<u16>,
    /// The broker has answered a ping since the last message was sent.
    pub(super) has_fresh_pong: bool,
    /// The broker has acknowledged a message.
    pub(super) has_acked: bool,
    /// Whether the broker has finished delivering the messages that it queued for the uplink.
    pub(super) queue: Queue,
    /// When the broker's retained messages were last requested.
    pub(super) subscribed_at: Ms,
    pub(super) replay_time: ReplayTime,
    pub(super) suback_at: Option<Ms>,
    /// Whether the broker's replay has ended, which the `RetainedSet` waits for.
    pub(super) replay: Queue,
    /// When the replay last brought a new topic.
    replayed_at: Ms,
    /// Whether setup is paused until the `sample` arrives or is considered missing.
    pub(super) awaits_sample: bool,
    /// The next message waits until this time.
    pub(super) waits_until: Ms,
    /// The code of the broker's DISCONNECT.
    pub(super) disconnected_by: Option<Reason>,
}

impl Connection {
    /// Creates a connection with a CONNECT ready to send. Incoming messages larger than
    /// `publish_bytes_max` are skipped.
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
            has_fresh_pong: false,
            has_acked: false,
            queue: Queue::Empty,
            subscribed_at: now,
            replay_time: ReplayTime::default(),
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
        self.has_fresh_pong = false;
    }

    pub(super) fn ping(&mut self, now: Ms) {
        self.to_send.put_slice(PINGREQ);
        self.keep_alive.handle_ping(now);
    }

    /// Records that the replay has brought a retained message for a new topic.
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

    /// Returns when the connection times out. `way_ms` is the time that the messages in flight may
    /// need to reach the broker.
    pub(super) fn dead_at(&self, way_ms: Ms) -> Option<Ms> {
        match self.is_established() {
            true => self.keep_alive.dead_at().map(|at| at + way_ms),
            false => Some(self.answered_at + self.keep_alive.timeout_ms().max(SETUP_MS_MIN)),
        }
    }

    /// Stops sending messages. The connection ends once those in flight are acknowledged, or at
    /// `until`.
    pub(super) fn drain(&mut self, until: Ms) {
        self.phase = match self.phase {
            Phase::Ready => Phase::Draining(until),
            Phase::Draining(earlier) => Phase::Draining(earlier.min(until)),
            other => other,
        };
    }
}
