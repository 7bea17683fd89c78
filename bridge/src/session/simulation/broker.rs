//! A broker for one client. It reads with the door's strict codec, and the first word of a payload
//! tells it how to treat the message.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{BufMut, Bytes, BytesMut};
use door::filter_matches;
use mqtt_door::codec::packet::{
    ConnAck, Connect, Granted, Packet, Publish, QoS, Reason, Reply, RetainHandling,
    SubscribeFilter, Version,
};
use mqtt_door::codec::{
    Delivered, decode, decode_connect, encode_for, encode_publish, frame_bytes,
};
use uplink::Ms;

/// The way in which a busy broker treats a message.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Busy {
    Answers(u8),
    Closes,
    Ignores,
}

#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) now: Ms,
    pub(crate) busy: Option<Busy>,
    /// While it is busy, it still takes so many messages in each second.
    pub(crate) busy_per_s: usize,
    /// While it is busy, it takes so many of a hundred messages by chance.
    pub(crate) chance: Option<(u32, fastrand::Rng)>,
    /// While it is busy, it takes the next so many messages all the same.
    pub(crate) exceptions: usize,
    /// With a limit of 3 logins or messages a second after a burst of 20, the time at which the
    /// whole burst is allowed again.
    pub(crate) refilled_at: Option<Ms>,
    /// The current second, and the messages of it.
    second: (Ms, usize),
    pub(crate) retained: BTreeMap<Bytes, Publish>,
    /// The topics whose last change is a clearing that was not queued for the client.
    pub(crate) cleared_unseen: BTreeSet<Bytes>,
    /// The topics that have been published to since it took the place of another broker.
    pub(crate) published_anew: Option<BTreeSet<Bytes>>,
    /// A subscription brings no retained messages, as for a client that may not read them.
    pub(crate) hides_retained: bool,
    pub(crate) has_no_subscription_ids: bool,
    pub(crate) closes_for_subscription_ids: bool,
    /// The identifiers of the filters that have one.
    subscription_ids: BTreeMap<Bytes, u32>,
    /// It sends only so many messages that are not acknowledged, instead of 200.
    pub(crate) window: Option<usize>,
    /// It reports a quota if two retained messages of a topic come within this time.
    pub(crate) retained_pause_ms: Ms,
    retained_at: BTreeMap<Bytes, Ms>,
    pub(crate) keep_alive_s: Option<u16>,
    pub(crate) keeps_no_session: bool,
    pub(crate) session_expiry_s: Option<u32>,
    /// The arrival of the last whole packet. Only those count for the keep-alive.
    pub(crate) heard_at: Ms,
    /// The protocol levels that it refuses, and whether it does so by closing without a CONNACK.
    pub(crate) refuses: Vec<u8>,
    pub(crate) refuses_silently: bool,
    /// So many connections with MQTT 5 break before their CONNACK.
    pub(crate) closes_for_v5: usize,
    pub(crate) receive_maximum: Option<u16>,
    pub(crate) denies_all: bool,
    pub(crate) closes_for_all: bool,
    /// It answers so many messages with "quota exceeded".
    pub(crate) throttles: usize,
    /// A new connection repeats the PUBACKs of the one before, when its first message arrives.
    pub(crate) repeats_acks: bool,
    stale_acks: Vec<u16>,
    pub(crate) has_session: bool,
    pub(crate) filters: BTreeMap<Bytes, SubscribeFilter>,
    /// The messages for the client that it has not acknowledged, and how many of them were sent.
    pub(crate) queue: VecDeque<Publish>,
    sent: usize,
    pub(crate) connects: Vec<Connect>,
    pub(crate) got: Vec<Publish>,
    /// The requests and messages in the order of their arrival.
    pub(crate) history: Vec<String>,
    version: Option<Version>,
    received: BytesMut,
    pub(crate) acked: Vec<u16>,
    last_id: u16,
}

impl Broker {
    pub(crate) fn accept(&mut self) {
        (self.version, self.sent) = (None, 0);
        self.received.clear();
        self.stale_acks = std::mem::take(&mut self.acked);
    }

    pub(crate) fn enqueue(&mut self, topic: &str, payload: impl Into<Bytes>) -> &mut Publish {
        self.last_id = self.last_id % 60_000 + 1;
        self.queue.push_back(Publish {
            topic: topic.to_owned().into(),
            payload: payload.into(),
            qos: QoS::AtLeastOnce,
            pkid: self.last_id,
            ..Publish::default()
        });
        self.queue.back_mut().unwrap()
    }

    /// Another client publishes a retained message. At QoS 0 it is not queued for an absent one.
    pub(crate) fn retain(&mut self, topic: &str, payload: &str, is_queued: bool) {
        let publish = self.enqueue(topic, payload.to_owned());
        publish.retain = true;
        let publish = publish.clone();
        self.keep(&publish);
        let matches = |filter: &Bytes| filter_matches(filter, &publish.topic);
        let ids = self.subscription_ids.iter().filter(|(it, _)| matches(it));
        self.mark_last(ids.map(|(_, id)| *id).collect());
        if !(is_queued && self.filters.keys().any(matches)) {
            self.queue.pop_back();
            if payload.is_empty() {
                self.cleared_unseen.insert(publish.topic);
            }
        }
    }

    /// Gives subscription identifiers to the message that was queued last.
    fn mark_last(&mut self, ids: Vec<u32>) {
        if let Some(last) = self.queue.back_mut().filter(|_| !ids.is_empty()) {
            last.properties.get_or_insert_default().subscription_ids = ids;
        }
    }

    fn keep(&mut self, publish: &Publish) {
        self.cleared_unseen.remove(&publish.topic);
        if let Some(topics) = &mut self.published_anew {
            topics.insert(publish.topic.clone());
        }
        match publish.payload.is_empty() {
            true => self.retained.remove(&publish.topic),
            false => self.retained.insert(publish.topic.clone(), publish.clone()),
        };
    }

    /// A new broker takes its place. Plain messages that wait count as published anew.
    pub(crate) fn replace(&mut self) {
        self.has_session = false;
        self.filters.clear();
        self.subscription_ids.clear();
        self.retained.clear();
        self.cleared_unseen.clear();
        self.published_anew = Some(BTreeSet::new());
        self.queue.retain(|publish| !publish.retain);
    }

    fn is_late(&self) -> bool {
        let connect = self.connects.last().filter(|_| self.version.is_some());
        let seconds = connect.map(|it| self.keep_alive_s.unwrap_or(it.keep_alive_s));
        seconds.is_some_and(|it| self.now > self.heard_at + Ms::from(it) * 1500)
    }

    fn exceeds_limit(&mut self) -> bool {
        let Some(at) = &mut self.refilled_at else {
            return false;
        };
        let exceeds = *at > self.now + 19 * 333;
        if !exceeds {
            *at = self.now.max(*at) + 333;
        }
        exceeds
    }

    /// The way in which it is too busy for a message, if it is.
    fn busy_for(&mut self, publish: &Publish) -> Option<Busy> {
        let last_at = self
            .retained_at
            .get(&publish.topic)
            .filter(|_| publish.retain);
        if last_at.is_some_and(|at| self.now < at + self.retained_pause_ms) {
            return Some(Busy::Answers(0x97));
        }
        if publish.payload.starts_with(b"full") {
            return Some(Busy::Answers(0x83));
        }
        if let Some((percent, random)) = &mut self.chance {
            return self.busy.filter(|_| random.u32(..100) >= *percent);
        }
        if self.exceptions > 0 {
            self.exceptions -= 1;
            return None;
        }
        if self.second.0 != self.now / 1000 {
            self.second = (self.now / 1000, 0);
        }
        self.second.1 += 1;
        self.busy.filter(|_| self.second.1 > self.busy_per_s)
    }

    /// Takes bytes and writes answers. Returns false if it closes the connection.
    pub(crate) fn handle(&mut self, bytes: &[u8], out: &mut BytesMut) -> bool {
        if self.is_late() {
            return false;
        }
        self.received.put_slice(bytes);
        while let Some((header, length)) =
            frame_bytes(&self.received, self.version, 1 << 28).unwrap()
            && length <= self.received.len()
        {
            self.heard_at = self.now;
            let is_open = match self.version {
                None => self.connect(header, length, out),
                Some(version) => {
                    let packet = decode(version, &mut self.received, header, length).unwrap();
                    self.answer(version, packet, out)
                }
            };
            if !is_open {
                return false;
            }
        }
        self.deliver(out);
        true
    }

    pub(crate) fn deliver(&mut self, out: &mut BytesMut) {
        let Some(version) = self.version.filter(|_| !self.filters.is_empty()) else {
            return;
        };
        for publish in self
            .queue
            .iter()
            .take(self.window.unwrap_or(200))
            .skip(self.sent)
        {
            let (qos, pkid, retain) = (publish.qos, publish.pkid, publish.retain);
            let properties = publish.properties.as_deref();
            encode_publish(
                version,
                publish,
                Delivered {
                    qos,
                    pkid,
                    retain,
                    subscription_ids: properties.map_or(&[], |it| &it.subscription_ids),
                    ..Delivered::default()
                },
                out,
            );
            self.sent += 1;
        }
    }

    fn connect(&mut self, header: usize, length: usize, out: &mut BytesMut) -> bool {
        let level = self.received[header + 6];
        if level == 5 && self.closes_for_v5 > 0 {
            self.closes_for_v5 -= 1;
            return false;
        }
        if self.exceeds_limit() {
            out.put_slice(&[0x20, 3, 0, 0x9f, 0]);
            return false;
        }
        if self.refuses.contains(&level) {
            if !self.refuses_silently {
                out.put_slice(&[0x20, 2, 0, 1]);
            }
            return false;
        }
        let connect = decode_connect(self.received.split_to(length), header).unwrap();

        let session_present =
            std::mem::replace(&mut self.has_session, !self.keeps_no_session) && !connect.clean;
        let connack = ConnAck {
            reason: Reason::SUCCESS,
            session_present,
            granted: Some(self.granted()),
        };
        if self.has_no_subscription_ids && connect.version == Version::V5 {
            out.put_slice(&[0x20, 5, session_present.into(), 0, 2, 41, 0]);
        } else {
            encode_for(connect.version, &Reply::ConnAck(connack), out);
        }
        self.version = Some(connect.version);
        self.connects.push(connect);
        true
    }

    fn granted(&self) -> Granted {
        Granted {
            receive_maximum: self.receive_maximum.unwrap_or(u16::MAX),
            packet_bytes_max: 1 << 20,
            topic_alias_max: 0,
            assigned_client_id: None,
            session_expiry_s: self.session_expiry_s,
            keep_alive_s: self.keep_alive_s,
        }
    }

    fn answer(&mut self, version: Version, packet: Packet, out: &mut BytesMut) -> bool {
        let reply = match packet {
            Packet::Publish(publish) => return self.take(version, publish, out),
            Packet::PingReq => Reply::PingResp,
            Packet::Subscribe(subscribe) => {
                let (filters, id) = (subscribe.filters.into_iter(), subscribe.subscription_id);
                assert!(id.is_none() || !self.has_no_subscription_ids);
                if id.is_some() && self.closes_for_subscription_ids {
                    return false;
                }
                let codes = filters.map(|one| self.subscribe(one, id));
                Reply::SubAck(subscribe.pkid, codes.collect())
            }
            Packet::Unsubscribe { pkid, filters } => {
                self.filters.retain(|filter, _| !filters.contains(filter));
                Reply::UnsubAck(pkid, vec![Reason::SUCCESS; filters.len()])
            }
            Packet::PubAck(pkid, _) => {
                assert_eq!(self.queue.pop_front().unwrap().pkid, pkid, "in order");
                self.sent -= 1;
                return true;
            }
            Packet::Disconnect { .. } => return false,
            other => panic!("{other:?}"),
        };
        encode_for(version, &reply, out);
        true
    }

    fn subscribe(&mut self, one: SubscribeFilter, id: Option<u32>) -> Reason {
        let (filter, handling) = (text(&one.filter), one.retain_handling);
        self.history
            .push(format!("subscribe {filter} {handling:?}"));
        let code = if filter == "deny" {
            0x80
        } else {
            one.qos as u8
        };
        let is_new = !self.filters.contains_key(&one.filter);
        if handling == RetainHandling::Always || handling == RetainHandling::IfNew && is_new {
            for (topic, publish) in self.retained.clone() {
                if filter_matches(&one.filter, &topic) && !self.hides_retained {
                    let replayed = self.enqueue(&text(&topic), publish.payload);
                    replayed.retain = true;
                    replayed.properties = publish.properties;
                    self.mark_last(Vec::from_iter(id));
                }
            }
        }
        self.subscription_ids.remove(&one.filter);
        (self.subscription_ids).extend(id.map(|id| (one.filter.clone(), id)));
        self.filters.insert(one.filter.clone(), one);
        Reason(code)
    }

    fn take(&mut self, version: Version, publish: Publish, out: &mut BytesMut) -> bool {
        if self.exceeds_limit() {
            encode_for(version, &Reply::Disconnect(Reason(0x83)), out);
            return false;
        }
        if self.repeats_acks {
            for pkid in std::mem::take(&mut self.stale_acks) {
                encode_for(
                    version,
                    &Reply::PubAck(pkid, Reason::SUCCESS, Vec::new()),
                    out,
                );
            }
        }
        self.history
            .push(format!("publish {}", text(&publish.topic)));
        let (pkid, qos) = (publish.pkid, publish.qos);
        let reason = if self.closes_for_all || publish.payload.starts_with(b"close") {
            return false;
        } else if publish.payload.starts_with(b"ignore") {
            return true;
        } else if self.denies_all || publish.payload.starts_with(b"deny") {
            Reason::NOT_AUTHORIZED
        } else if self.throttles > 0 {
            self.throttles -= 1;
            Reason::QUOTA_EXCEEDED
        } else if let Some(busy) = self.busy_for(&publish) {
            match busy {
                Busy::Answers(code) if version == Version::V5 => Reason(code),
                _ => return busy == Busy::Ignores,
            }
        } else {
            if publish.retain {
                self.keep(&publish);
                self.retained_at.insert(publish.topic.clone(), self.now);
            }
            self.got.push(publish);
            Reason::SUCCESS
        };
        if qos != QoS::AtMostOnce {
            self.acked.push(pkid);
            encode_for(version, &Reply::PubAck(pkid, reason, Vec::new()), out);
        }
        true
    }

    pub(crate) fn payloads(&self) -> Vec<String> {
        self.got
            .iter()
            .map(|publish| text(&publish.payload))
            .collect()
    }
}

/// A topic or a payload, without the zeros that pad it.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap()).into_owned()
}
