//! A state machine that subscribes to the status records and detects when all retained ones have
//! arrived. It does no I/O.
//!
//! A wildcard subscription receives all new records. AWS IoT Core and RabbitMQ send a retained
//! record only to a subscription of its exact topic, so each expected site is also subscribed to
//! temporarily, in rounds.

use bytes::{Bytes, BytesMut};
use mqtt_door::codec::client::{ServerPacket, encode_subscribe, encode_unsubscribe};
use mqtt_door::codec::packet::{QoS, Reason, RetainHandling, SubscribeFilter, Version};
use uplink::Ms;

use crate::config::with_site;

/// The status topic that the manual recommends.
const TOPIC_DEFAULT: &str = "edge-status/{site}";

/// MQTT does not signal the end of the retained messages, so a pause of this length is taken as
/// their end.
pub(super) const QUIET_MS: Ms = 500;
/// The time limit for a round. If a broker keeps the retain flag on new records, a large fleet may
/// never be quiet for `QUIET_MS`.
const ROUND_MS_MAX: Ms = 30_000;

/// AWS IoT Core allows 50 subscriptions at a time, and 8 in a packet.
const FILTERS_PER_ROUND: usize = 48;
const FILTERS_PER_PACKET: usize = 8;

pub(super) struct StatusReader {
    version: Version,
    wildcard: Bytes,
    /// The filters that are still to be subscribed to, the last one first.
    waiting: Vec<Bytes>,
    /// The exact topics of this round.
    subscribed: Vec<Bytes>,
    /// The number of SUBSCRIBE and UNSUBSCRIBE packets that await their acknowledgement.
    unanswered: u16,
    quiet_at: Ms,
    round_ends_at: Ms,
    is_complete: bool,
}

impl StatusReader {
    pub(super) fn new(topic: &str, sites: &[String], version: Version) -> StatusReader {
        let topic = if topic.is_empty() {
            TOPIC_DEFAULT
        } else {
            topic
        };
        let levels = topic.split('/');
        let levels = levels.map(|level| if level.contains("{site}") { "+" } else { level });
        let wildcard = Bytes::from(levels.collect::<Vec<_>>().join("/"));
        let mut waiting: Vec<Bytes> = sites.iter().map(|it| with_site(topic, it).into()).collect();
        waiting.push(wildcard.clone());
        StatusReader {
            version,
            wildcard,
            waiting,
            subscribed: Vec::new(),
            unanswered: 0,
            quiet_at: 0,
            round_ends_at: 0,
            is_complete: false,
        }
    }

    /// Handles a packet from the broker. Fails with the reason code if the broker refuses a
    /// subscription or disconnects.
    pub(super) fn handle_packet(&mut self, packet: &ServerPacket, now: Ms) -> Result<(), Reason> {
        match packet {
            ServerPacket::SubAck(_, codes) => {
                if let Some(code) = codes.iter().find(|it| it.is_error()) {
                    return Err(*code);
                }
                self.unanswered = self.unanswered.saturating_sub(1);
                self.quiet_at = now + QUIET_MS;
                self.round_ends_at = now + ROUND_MS_MAX;
            }
            ServerPacket::UnsubAck(_) => self.unanswered = self.unanswered.saturating_sub(1),
            ServerPacket::Publish(record) if record.retain => {
                self.quiet_at = self.round_ends_at.min(now + QUIET_MS);
            }
            ServerPacket::Disconnect(code, _) => return Err(*code),
            _ => {}
        }
        Ok(())
    }

    /// Writes the requests that are due. Returns true once, when all retained records have come.
    pub(super) fn poll(&mut self, to_send: &mut BytesMut, now: Ms) -> bool {
        if self.is_complete || self.unanswered > 0 || now < self.quiet_at {
            return false;
        }
        for filters in std::mem::take(&mut self.subscribed).chunks(FILTERS_PER_PACKET) {
            self.unanswered += 1;
            encode_unsubscribe(self.version, self.unanswered, filters, to_send);
        }
        self.is_complete = self.waiting.is_empty();
        if self.unanswered == 0 {
            self.begin_round(to_send);
        }
        self.is_complete
    }

    fn begin_round(&mut self, to_send: &mut BytesMut) {
        let request = |filter: &Bytes| SubscribeFilter {
            filter: filter.clone(),
            qos: QoS::AtMostOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Always,
        };
        let left = self.waiting.len().saturating_sub(FILTERS_PER_ROUND);
        self.subscribed = self.waiting.split_off(left);
        for filters in self.subscribed.chunks(FILTERS_PER_PACKET) {
            self.unanswered += 1;
            let requests: Vec<_> = filters.iter().map(request).collect();
            encode_subscribe(self.version, self.unanswered, &requests, to_send);
        }
        self.subscribed.retain(|filter| *filter != self.wildcard);
    }
}
