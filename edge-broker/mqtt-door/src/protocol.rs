//! The MQTT state machine of one connection. It decides what each packet means, what may be
//! acknowledged, and what may be sent.
//!
//! ```text
//! packet ──handle_packet──▶ Step (append, subscribe, close…)     the shell acts on it
//! ticket ──handle_outcome─▶ acks in order of arrival  ──┐
//! message ─deliver────────▶ PUBLISH within the window ──┴─▶ transmit (bytes for the socket)
//! ```
//!
//! The shell is the connection's task. The state machine ends with the connection, and only
//! `session_state` may outlive it.
//!
//! This module does no I/O and reads no clock. The time is passed in as `now_ms`.

mod ack_timeout;
mod acks;
mod connect;
mod disconnect;
mod outbound;
mod pending_acks;
mod quota;
mod refusals;
mod session_state;
mod subscribe;
mod timers;

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use edge_site::state::ClientChange;

use self::ack_timeout::AckTimeout;
pub(crate) use self::acks::Queued;
use self::acks::{AckQueue, Answer};
pub(crate) use self::connect::{CLIENT_ID_BYTES_MAX, Limits, Opened, admit};
pub(crate) use self::disconnect::{Cause, Close};
use self::outbound::{Aliases, LargeTransmit};
pub(crate) use self::pending_acks::PendingAck;
pub(crate) use self::quota::MEMORY_BYTES_MAX;
use self::quota::Quota;
use self::refusals::{Refusal, Refusals};
pub(crate) use self::session_state::{
    GROUP_QOS, GROUP_WINDOW, Mark, Receipt, RetainedRest, Sending, Session, Subscription,
    WantedRetained, text_bytes, will_bytes,
};
use crate::codec::encode_for;
use crate::codec::packet::{
    Heard, Limit, Packet, Publish, QoS, Reason, Reply, Version, Violation, Will,
};
use crate::codec::topic::level_count;
use crate::message::Delivery;

/// The action that the shell must take after a packet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// No action is needed, although there may be bytes to transmit.
    Idle,
    /// Append this publish according to the routes, and deliver it at once if it is QoS 0.
    Append(Publish),
    /// The log already has this QoS 2 publish. Acknowledge it once it reaches its route's ack
    /// level.
    Duplicate(Publish),
    /// Count this permanently refused publish. The client is told as far as its MQTT version
    /// allows.
    Refused(Publish),
    /// Add these subscriptions, then send their retained messages.
    Subscribe(Vec<Subscription>),
    /// Remove these subscriptions.
    Unsubscribe(Vec<Bytes>),
    /// Store these session changes. The acknowledgement is sent afterwards.
    Change(Vec<ClientChange>, PendingAck),
    /// Flush what there is to transmit, then close.
    Close(Close),
}

/// The protocol state of one connection.
pub(crate) struct Protocol {
    session: Session,
    /// The name that stands for the random client id of an HTTP request.
    pub(crate) sender: Option<Box<Bytes>>,
    version: Version,
    is_bridge: bool,
    limits: Limits,
    problem_information: bool,
    packet_bytes_max: usize,
    /// How many messages at QoS 1 and 2 may be in flight to the client.
    window: usize,
    /// A message whose packet id is still in use. No message at QoS 1 or 2 may overtake it.
    held_back: Option<Box<Delivery>>,
    ack_timeout: AckTimeout,
    keep_alive_ms: u64,
    last_packet_ms: u64,
    /// Whether any packet has followed the CONNECT.
    has_spoken: bool,
    /// Since when a refused MQTT 3 publish has been left unacknowledged for lack of capacity.
    held_since_ms: Option<u64>,
    /// When to check whether the disk has space again for that publish, or for a subscription.
    space_check_at_ms: Option<u64>,
    /// Whether a publish went unacknowledged. Later ones are then not acknowledged either, so that
    /// the client resends them in order.
    withholds_acks: bool,
    aliases: Vec<Bytes>,
    /// The topic aliases for messages to the client.
    aliases_out: Aliases,
    acks: AckQueue,
    pending_acks: VecDeque<(u64, PendingAck)>,
    /// The subscriptions that the disk has refused, and that begin when the connection ends.
    postponed: Vec<Subscription>,
    /// The steps whose session changes have been stored, and that the shell must now apply.
    ready: Vec<Step>,
    pings_answered_ahead: u32,
    refusals: Refusals,
    budget: Quota,
    transmit: BytesMut,
    /// The bytes that are sent before those in `transmit`, while a large payload is on its way.
    large: Option<Box<LargeTransmit>>,
    /// The size of the last message that was written to `transmit`.
    last_message_bytes: u32,
}

/// The setting that bounds topics and filters.
pub(crate) const TOPIC_LEVELS_MAX: &str = "mqtt.topic_levels_max";
/// The command that shows a client's rights. The file `mqtt.acl_file` may also affect them.
pub(crate) const RIGHTS: &str = "edge-broker user list";

/// The setting or command to name when explaining why a client may not publish to a topic.
pub(crate) fn denied_by(access: Option<&door::accounts::Access>, topic: &[u8]) -> &'static str {
    if access.is_some_and(|access| access.is_reserved(topic)) {
        "mqtt.presence_topic"
    } else if door::rights::is_history_name(topic) {
        "docs/history.md, because nobody publishes under $history or $last"
    } else {
        RIGHTS
    }
}
/// The Topic Alias Maximum that is announced to each client.
pub(crate) const TOPIC_ALIAS_MAX: u16 = 10;

impl Protocol {
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    pub(crate) fn client_id(&self) -> &Bytes {
        &self.session.client_id
    }

    /// The name of the client in routes, records and log messages. Sessions and wills use the
    /// client id instead.
    pub(crate) fn sender(&self) -> &Bytes {
        self.sender.as_deref().unwrap_or(&self.session.client_id)
    }

    /// The session, which may outlive the connection.
    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    pub(crate) fn session_mut(&mut self) -> &mut Session {
        &mut self.session
    }

    /// Memory for the topic aliases of both directions.
    pub(crate) fn alias_bytes(&self) -> usize {
        self.aliases.iter().map(Bytes::len).sum::<usize>() + self.aliases_out.held_bytes()
    }

    /// Refusals since the last call.
    pub(crate) fn take_refusals(&mut self) -> Vec<Refusal> {
        std::mem::take(&mut self.refusals.0)
    }

    /// Whether acknowledgements report the message's position in the log.
    pub(crate) fn wants_positions(&self) -> bool {
        self.version == Version::V5 && self.problem_information
    }

    /// Takes the will. Later calls return `None`.
    pub(crate) fn take_will(&mut self) -> Option<Will> {
        let mut will = self.session.take_will()?;
        if let Some(Heard::Here { first_ms, last_ms }) = &mut will.heard {
            // A gateway that hung can read a CONNECT long after its client has gone elsewhere.
            *first_ms = if self.has_spoken { *first_ms } else { 0 };
            *last_ms = self.last_packet_ms;
        }
        Some(will)
    }

    /// Frees the state that only future packets and messages would need.
    pub(crate) fn release_resources(&mut self) {
        self.session.unsubscribe_all();
        self.aliases = Vec::new();
    }

    /// The transmit buffer. Bytes for the socket come from `unsent`, because a large payload
    /// bypasses this buffer.
    pub(crate) fn transmit(&mut self) -> &mut BytesMut {
        &mut self.transmit
    }

    /// How many bytes wait for the socket, apart from a large payload.
    pub(crate) fn transmit_bytes(&self) -> usize {
        self.transmit.len() + self.large.as_ref().map_or(0, |large| large.head.len())
    }

    /// Handles a packet from the client.
    pub(crate) fn handle_packet(&mut self, now_ms: u64, packet: Packet) -> Step {
        self.last_packet_ms = now_ms;
        self.has_spoken = true;
        if let Packet::PubAck(..) | Packet::PubRec(..) | Packet::PubComp(_) = packet {
            self.ack_timeout.handle_answer();
        }
        match packet {
            Packet::Publish(publish) => self.handle_publish(publish),
            Packet::PubAck(pkid, reason) if reason.is_error() => self.handle_rejected(pkid, reason),
            Packet::PubAck(pkid, _) => self.complete_delivery(pkid),
            Packet::PubRel(pkid) => self.handle_pubrel(pkid),
            Packet::PubRec(pkid, reason) => self.handle_pubrec(pkid, reason),
            Packet::PubComp(pkid) => self.handle_pubcomp(pkid),
            Packet::Subscribe(subscribe) => self.handle_subscribe(subscribe),
            Packet::Unsubscribe { pkid, filters } => self.handle_unsubscribe(pkid, filters),
            Packet::PingReq => self.handle_ping(),
            Packet::Disconnect {
                reason,
                session_expiry_s,
            } => self.handle_disconnect(reason, session_expiry_s),
        }
    }

    /// Handles a PUBACK, which needs no action from the shell.
    pub(crate) fn handle_puback(&mut self, now_ms: u64, pkid: u16) {
        self.last_packet_ms = now_ms;
        self.ack_timeout.handle_answer();
        self.complete_delivery(pkid);
    }

    fn handle_publish(&mut self, mut publish: Publish) -> Step {
        if self.held_since_ms.is_some() && publish.qos > QoS::AtMostOnce {
            // Ignore the publish. The client resends it after the held one on its next connection.
            return Step::Idle;
        }
        if let Err(violation) = self.check_publish(&mut publish) {
            return Step::Close(violation.into());
        }
        let levels_max = self.limits.topic_levels_max;
        if publish.topic.len() > levels_max && level_count(&publish.topic) > levels_max {
            return self.refuse_levels(publish);
        }
        if !self.session.may_publish(&publish.topic) {
            return self.refuse_topic(publish);
        }
        if publish.qos == QoS::ExactlyOnce
            && let Some(mark) = self.session.marks.get(&publish.pkid)
        {
            return self.handle_repeat(*mark, publish);
        }
        if publish.qos == QoS::ExactlyOnce && !self.has_memory_for_qos2() {
            let what = "the gateway has no memory for more unreleased messages at QoS 2";
            let close = Close::gateway(Reason::QUOTA_EXCEEDED, what);
            return Step::Close(close.by(Limit::of(MEMORY_BYTES_MAX)));
        }
        Step::Append(publish)
    }

    /// Handles a retransmitted QoS 2 publish.
    fn handle_repeat(&mut self, mark: Mark, publish: Publish) -> Step {
        match mark {
            // The original is still being stored, and is acknowledged afterwards.
            Mark::Storing => {}
            Mark::Stored => return Step::Duplicate(publish),
            Mark::Releasing => self.repeat_pubrec(publish.pkid),
        }
        Step::Idle
    }

    /// Checks a publish for protocol violations, which end the connection.
    fn check_publish(&mut self, publish: &mut Publish) -> Result<(), Violation> {
        if self.version == Version::V5 {
            self.check_v5(publish)?;
        }
        self.limits.check_characters(publish)
    }

    /// Repeats the PUBREC of a QoS 2 publish.
    pub(crate) fn repeat_pubrec(&mut self, pkid: u16) {
        self.reply(&Reply::PubRec(pkid, Reason::SUCCESS));
    }

    /// Checks the rules that only MQTT 5 has, and resolves a topic alias.
    fn check_v5(&mut self, publish: &mut Publish) -> Result<(), Violation> {
        // At QoS 1 backpressure is applied instead. At QoS 2 that would not help, because the
        // PUBRELs that free the window come after this packet.
        let marks = &self.session.marks;
        let in_flight_max = self.limits.in_flight_max.into();
        if publish.qos == QoS::ExactlyOnce
            && marks.len() >= in_flight_max
            && !marks.contains_key(&publish.pkid)
        {
            let what = "more unreleased messages at QoS 2 than CONNACK announced";
            let limit = Limit::passed("mqtt.in_flight_max", marks.len() + 1, in_flight_max);
            return Err(Violation::new(Reason::RECEIVE_MAXIMUM_EXCEEDED, what).by(limit));
        }
        self.resolve_alias(publish)
    }

    fn resolve_alias(&mut self, publish: &mut Publish) -> Result<(), Violation> {
        let Some(properties) = publish.properties.as_mut() else {
            return Ok(());
        };
        let Some(alias) = properties.topic_alias.take() else {
            return Ok(());
        };
        if alias > TOPIC_ALIAS_MAX {
            let what = "topic alias is larger than announced";
            return Err(Violation::new(Reason::TOPIC_ALIAS_INVALID, what));
        }
        let alias_index = usize::from(alias) - 1;
        if publish.topic.is_empty() {
            let aliased = self.aliases.get(alias_index).filter(|it| !it.is_empty());
            let unknown = || Violation::protocol("topic alias is not set");
            publish.topic = aliased.ok_or_else(unknown)?.clone();
        } else {
            if self.aliases.len() <= alias_index {
                self.aliases.resize(alias_index + 1, Bytes::new());
            }
            // Copy the topic, because a slice would keep the whole read buffer alive.
            self.aliases[alias_index] = Bytes::copy_from_slice(&publish.topic);
        }
        if **properties == Default::default() {
            publish.properties = None;
        }
        Ok(())
    }

    /// Permanently refuses a topic with too many levels. MQTT 5 has a reason code for that, whereas
    /// 3.1.1 can only close the connection.
    fn refuse_levels(&mut self, publish: Publish) -> Step {
        let levels = level_count(&publish.topic);
        let levels_max = self.limits.topic_levels_max;
        let what = "a publish is refused, its topic has too many levels";
        let limit = Limit::passed(TOPIC_LEVELS_MAX, levels, levels_max);
        let reason = Reason::TOPIC_NAME_INVALID;
        if self.version != Version::V5 {
            return Step::Close(Close::refused(reason, what).by(limit));
        }
        self.refusals.add(what, &publish.topic, Some(limit));
        if publish.qos > QoS::AtMostOnce {
            self.answer(0, publish.pkid, publish.qos, Answer::Code(reason));
        }
        Step::Refused(publish)
    }

    /// Refuses an unauthorised publish. MQTT 3.1.1 has no reason code for that, so either the
    /// connection is closed or the publish is acknowledged (§3.3.5.2 allows both).
    fn refuse_topic(&mut self, publish: Publish) -> Step {
        let what = "a publish is refused, the client may not write there";
        let limit = Limit::of(denied_by(self.session.access.as_ref(), &publish.topic));
        self.refusals.add(what, &publish.topic, Some(limit));
        let reason = match self.version {
            Version::V5 => Reason::NOT_AUTHORIZED,
            _ if self.session.ignores_denials() => Reason::SUCCESS,
            _ => {
                let what = "it published where it may not write";
                return Step::Close(Close::refused(Reason::NOT_AUTHORIZED, what));
            }
        };
        if publish.qos > QoS::AtMostOnce {
            self.answer(0, publish.pkid, publish.qos, Answer::Code(reason));
        }
        Step::Refused(publish)
    }

    /// Applies changes to the client's rights. Fails if its login is no longer valid.
    pub(crate) fn renew_rights(&mut self) -> Result<(), Close> {
        let access = self.session.access.as_mut();
        if access.is_none_or(|access| access.renew()) {
            return Ok(());
        }
        if self.session.access.as_ref().is_some_and(|it| it.is_guest()) {
            let why = door::accounts::Why::NeedsLogin;
            let close = Close::gateway(Reason::NOT_AUTHORIZED, why.words());
            return Err(close.by(Limit::of(why.decided_by())));
        }
        let what = "its user is gone or locked, or has another password";
        Err(Close::gateway(Reason::NOT_AUTHORIZED, what).by(Limit::of(RIGHTS)))
    }

    /// The limits of the connection.
    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Applies reloaded limits. The limits announced in the CONNACK are never lowered, because they
    /// cannot be announced again.
    pub(crate) fn set_limits(&mut self, new: Limits) {
        let old = self.limits;
        self.limits = Limits {
            in_flight_max: old.in_flight_max.max(new.in_flight_max),
            packet_bytes_max: old.packet_bytes_max.max(new.packet_bytes_max),
            ..new
        };
    }

    fn reply(&mut self, reply: &Reply) {
        encode_for(self.version, reply, &mut self.transmit);
    }
}

#[cfg(test)]
mod tests;
