//! CONNECT and CONNACK: whether a client is admitted, and the limits that it gets.

use std::collections::VecDeque;

use bytes::BytesMut;

use super::ack_timeout::AckTimeout;
use super::acks::AckQueue;
use super::outbound::Aliases;
use super::quota::Quota;
use super::refusals::Refusals;
use super::{Protocol, TOPIC_ALIAS_MAX};
use crate::codec::encode_for;
use crate::codec::packet::{
    ConnAck, Connect, Granted, Heard, Limit, Publish, Reason, Reply, Version, Violation, Will,
};
use crate::config::MqttConfig;
use crate::message::string;
use crate::protocol::Session;

/// The maximum length of a client id. The id stays in memory and goes into every record, so the
/// 65,535 bytes that MQTT allows would take 655 MB for ten thousand clients.
pub(crate) const CLIENT_ID_BYTES_MAX: usize = 1024;
/// The default number of QoS 1 and 2 messages in flight to a client, if its Receive Maximum allows
/// that many. A window of 64 costs a fast client a sixth of its throughput in waiting for
/// acknowledgements.
const WINDOW_DEFAULT: u16 = 256;
/// A larger `mqtt.in_flight_max` widens the window up to this size. It is bounded because each
/// message is compared with the others in flight.
const WINDOW_MAX: u16 = 4096;

/// The limits of one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) in_flight_max: u16,
    pub(crate) packet_bytes_max: usize,
    pub(crate) subscription_bytes_max: usize,
    /// 0 means no limit.
    pub(crate) subscriptions_max: usize,
    pub(crate) topic_levels_max: usize,
    pub(crate) hold_ms_max: u64,
    pub(crate) keep_alive_s_max: u16,
    pub(crate) session_expiry_s_max: u32,
    pub(crate) puback_properties: bool,
    pub(crate) refuse_control_characters: bool,
}

impl Limits {
    /// Returns the limits that the configuration sets.
    pub(crate) fn of(mqtt: &MqttConfig) -> Limits {
        Limits {
            in_flight_max: mqtt.in_flight_max,
            packet_bytes_max: mqtt.packet_bytes_max,
            subscription_bytes_max: mqtt.subscription_bytes_max,
            subscriptions_max: mqtt.subscriptions_max,
            topic_levels_max: mqtt.topic_levels_max,
            hold_ms_max: mqtt.hold_s_max * 1000,
            keep_alive_s_max: mqtt.keep_alive_s_max,
            session_expiry_s_max: mqtt.session_expiry_s_max,
            puback_properties: mqtt.puback_properties,
            refuse_control_characters: mqtt.refuse_control_characters,
        }
    }

    /// Refuses a message or a will with control characters, if the configuration says so.
    pub(crate) fn check_characters(&self, publish: &Publish) -> Result<(), Violation> {
        if !self.refuse_control_characters || publish.is_accepted() {
            return Ok(());
        }
        let what = "the topic or a property of a message has a control character or a noncharacter";
        Err(Violation::malformed(what).by(Limit::of("mqtt.refuse_control_characters")))
    }

    /// The limits to announce to an MQTT 5 client.
    fn granted(&self, connect: &Connect, session: &Session, assigned: bool) -> Granted {
        let keep_alive_s = self.keep_alive_s(connect);
        let is_as_requested = session.expiry_s == connect.properties.session_expiry_s;
        Granted {
            receive_maximum: self.in_flight_max,
            packet_bytes_max: self.packet_bytes_max as u32,
            topic_alias_max: TOPIC_ALIAS_MAX,
            assigned_client_id: assigned.then(|| string(&session.client_id)),
            session_expiry_s: (!is_as_requested).then_some(session.expiry_s),
            keep_alive_s: (keep_alive_s != connect.keep_alive_s).then_some(keep_alive_s),
        }
    }

    /// How many messages may be in flight to a client with this Receive Maximum.
    fn window(&self, receive_maximum: u16) -> usize {
        let allowed = self.in_flight_max.clamp(WINDOW_DEFAULT, WINDOW_MAX);
        receive_maximum.min(allowed).into()
    }

    /// How long the session outlives its connection. A persistent MQTT 3.1.1 session has no expiry
    /// of its own, so it gets the maximum.
    pub(crate) fn expiry_s(&self, connect: &Connect) -> u32 {
        let wanted_s = match connect.version {
            Version::V5 => connect.properties.session_expiry_s,
            _ if connect.clean => 0,
            _ => u32::MAX,
        };
        wanted_s.min(self.session_expiry_s_max)
    }

    /// The effective keep-alive, where 0 means none. Only in MQTT 5 can the server override the
    /// client's value.
    fn keep_alive_s(&self, connect: &Connect) -> u16 {
        let wanted_s = connect.keep_alive_s;
        match connect.version {
            Version::V5 if wanted_s == 0 && self.keep_alive_s_max < u16::MAX => {
                self.keep_alive_s_max
            }
            Version::V5 => wanted_s.min(self.keep_alive_s_max),
            _ => wanted_s,
        }
    }
}

/// The session of a client that connects.
pub(crate) struct Opened {
    pub(crate) session: Session,
    /// Whether an existing session was resumed.
    pub(crate) is_present: bool,
}

impl Opened {
    /// A new session.
    pub(crate) fn new(session: Session) -> Opened {
        Opened {
            session,
            is_present: false,
        }
    }
}

/// Checks the authentication method and client id of a CONNECT. An error has the CONNACK's reason
/// code.
pub(crate) fn admit(connect: &Connect) -> Result<(), Violation> {
    if connect.properties.authentication_method {
        let what = "enhanced authentication is not supported";
        return Err(Violation::new(Reason::BAD_AUTHENTICATION_METHOD, what));
    }
    if connect.client_id.len() > CLIENT_ID_BYTES_MAX {
        let what = "the client id is longer than 1024 bytes";
        return Err(Violation::new(Reason::CLIENT_ID_INVALID, what));
    }
    if connect.client_id.is_empty() && connect.version == Version::V3 {
        let what = "no client id in MQTT 3.1: give the client one, or set it to 3.1.1";
        return Err(Violation::new(Reason::CLIENT_ID_INVALID, what));
    }
    if connect.client_id.is_empty() && connect.version == Version::V4 && !connect.clean {
        let what = "no client id and clean_session = 0";
        return Err(Violation::new(Reason::CLIENT_ID_INVALID, what));
    }
    Ok(())
}

impl Protocol {
    /// Creates the protocol state with the CONNACK ready to transmit. `assigned` means that the
    /// server chose the client id.
    pub(crate) fn open(
        connect: Connect,
        opened: Opened,
        assigned: bool,
        limits: Limits,
        now_ms: u64,
    ) -> Protocol {
        let keep_alive_s = limits.keep_alive_s(&connect);
        let mut session = opened.session;
        let granted = limits.granted(&connect, &session, assigned);
        let mut transmit = BytesMut::new();
        let connack = ConnAck {
            reason: Reason::SUCCESS,
            session_present: opened.is_present,
            granted: Some(granted),
        };
        encode_for(connect.version, &Reply::ConnAck(connack), &mut transmit);
        let heard = Some(Heard::Here {
            first_ms: now_ms,
            last_ms: now_ms,
        });
        session.set_will(connect.will.map(|will| Will { heard, ..will }));
        let asked = connect.properties;
        let mut protocol = Protocol {
            session,
            sender: None,
            version: connect.version,
            is_bridge: connect.is_bridge,
            limits,
            problem_information: asked
                .problem_information
                .unwrap_or(limits.puback_properties),
            packet_bytes_max: asked.packet_bytes_max.map_or(usize::MAX, |b| b as usize),
            window: limits.window(asked.receive_maximum),
            held_back: None,
            ack_timeout: AckTimeout::new(now_ms),
            keep_alive_ms: u64::from(keep_alive_s) * 1500,
            last_packet_ms: now_ms,
            has_spoken: false,
            held_since_ms: None,
            space_check_at_ms: None,
            withholds_acks: false,
            aliases: Vec::new(),
            aliases_out: Aliases::new(asked.topic_alias_max),
            acks: AckQueue::default(),
            pending_acks: VecDeque::new(),
            postponed: Vec::new(),
            ready: Vec::new(),
            pings_answered_ahead: 0,
            refusals: Refusals::default(),
            budget: Quota::default(),
            transmit,
            large: None,
            last_message_bytes: 0,
        };
        protocol.resume();
        protocol
    }
}
