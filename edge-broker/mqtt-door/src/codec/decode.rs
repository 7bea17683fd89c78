//! Decodes the infrequent packets with `rumqttd::protocol` (imported as `theirs`) and converts them
//! to this crate's types. The packets are validated first, because that codec is lax.

use bytes::{Bytes, BytesMut};
use rumqttd::protocol as theirs;
use rumqttd::protocol::Protocol;

use super::connect::{self, ConnectRefusal};
use super::packet::{
    Connect, ConnectProperties, Packet, Publish, PublishProperties, QoS, Reason, RetainHandling,
    Subscribe, SubscribeFilter, Version, Violation, Will,
};

/// The error for a packet that passed validation but that `rumqttd::protocol` rejects.
pub(super) const UNDECODABLE: Violation = Violation::malformed("packet cannot be decoded");

/// Decodes one whole CONNECT (`header` bytes of fixed header included).
pub fn decode_connect(frame: BytesMut, header: usize) -> Result<Connect, ConnectRefusal> {
    let body = frame.freeze().split_off(header);
    let mut checked = connect::check(&body)?;
    let version = checked.version;
    let refuse = |violation| ConnectRefusal::for_violation(version, violation);
    let packet = read(version, &mut checked.without_login).map_err(refuse)?;
    let theirs::Packet::Connect(head, properties, will, will_properties, _) = packet else {
        return Err(refuse(UNDECODABLE));
    };
    Ok(Connect {
        version,
        is_bridge: checked.is_bridge,
        client_id: head.client_id.into(),
        clean: head.clean_session,
        keep_alive_s: head.keep_alive,
        will: will.map(|will| convert_will(will, will_properties)),
        user: checked.user,
        password: checked.password,
        properties: properties.as_ref().map_or_default(connect_properties),
    })
}

/// Decodes a SUBSCRIBE or UNSUBSCRIBE.
pub(super) fn subscribing(version: Version, mut frame: BytesMut) -> Result<Packet, Violation> {
    match read(version, &mut frame)? {
        theirs::Packet::Subscribe(subscribe, properties) => {
            Ok(Packet::Subscribe(convert_subscribe(subscribe, properties)))
        }
        theirs::Packet::Unsubscribe(unsubscribe, _) => Ok(Packet::Unsubscribe {
            pkid: unsubscribe.pkid,
            filters: unsubscribe.filters.into_iter().map(Bytes::from).collect(),
        }),
        _ => Err(UNDECODABLE),
    }
}

pub(super) fn read(version: Version, frame: &mut BytesMut) -> Result<theirs::Packet, Violation> {
    let bytes_max = frame.len();
    let packet = match version {
        Version::V3 | Version::V4 => theirs::v4::V4.read_mut(frame, bytes_max),
        Version::V5 => theirs::v5::V5.read_mut(frame, bytes_max),
    };
    packet.map_err(|_| UNDECODABLE)
}

/// Decodes a DISCONNECT. The reason code is read here, because `rumqttd::protocol` misreads the
/// one-byte form of MQTT 5.
pub(super) fn disconnect(
    version: Version,
    mut frame: BytesMut,
    header: usize,
) -> Result<Packet, Violation> {
    let reason = Reason(frame.get(header).copied().unwrap_or(0));
    let mut session_expiry_s = None;
    if version == Version::V5
        && frame.len() > header + 1
        && let theirs::Packet::Disconnect(_, Some(properties)) = read(version, &mut frame)?
    {
        session_expiry_s = properties.session_expiry_interval;
    }
    Ok(Packet::Disconnect {
        reason,
        session_expiry_s,
    })
}

pub(super) fn publish_properties(from: theirs::PublishProperties) -> PublishProperties {
    PublishProperties {
        payload_format: from.payload_format_indicator,
        expiry_s: from.message_expiry_interval,
        topic_alias: from.topic_alias,
        response_topic: from.response_topic.map(Bytes::from),
        correlation_data: from.correlation_data,
        content_type: from.content_type.map(Bytes::from),
        user: user_properties(from.user_properties),
        subscription_ids: Vec::new(),
    }
}

fn user_properties(from: Vec<(String, String)>) -> Vec<(Bytes, Bytes)> {
    from.into_iter()
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

fn convert_will(will: theirs::LastWill, properties: Option<theirs::LastWillProperties>) -> Will {
    let delay_s = properties.as_ref().and_then(|it| it.delay_interval);
    let properties = properties.map(|from| {
        Box::new(PublishProperties {
            payload_format: from.payload_format_indicator,
            expiry_s: from.message_expiry_interval,
            response_topic: from.response_topic.map(Bytes::from),
            correlation_data: from.correlation_data,
            content_type: from.content_type.map(Bytes::from),
            user: user_properties(from.user_properties),
            ..PublishProperties::default()
        })
    });
    let publish = Publish {
        qos: QoS::from_bits(will.qos as u8).unwrap_or_default(),
        retain: will.retain,
        topic: will.topic,
        payload: will.message,
        properties,
        ..Publish::default()
    };
    Will {
        delay_s: delay_s.unwrap_or(0),
        publish,
        owner: None,
        heard: None,
    }
}

fn connect_properties(from: &theirs::ConnectProperties) -> ConnectProperties {
    ConnectProperties {
        session_expiry_s: from.session_expiry_interval.unwrap_or(0),
        receive_maximum: from.receive_maximum.unwrap_or(u16::MAX),
        packet_bytes_max: from.max_packet_size,
        problem_information: from.request_problem_info.map(|asks| asks == 1),
        topic_alias_max: from.topic_alias_max.unwrap_or(0),
        authentication_method: from.authentication_method.is_some(),
    }
}

fn convert_subscribe(
    subscribe: theirs::Subscribe,
    properties: Option<theirs::SubscribeProperties>,
) -> Subscribe {
    let filters = subscribe.filters.into_iter().map(|filter| SubscribeFilter {
        filter: filter.path.into(),
        qos: QoS::from_bits(filter.qos as u8).unwrap_or_default(),
        no_local: filter.nolocal,
        retain_as_published: filter.preserve_retain,
        retain_handling: match filter.retain_forward_rule {
            theirs::RetainForwardRule::OnEverySubscribe => RetainHandling::Always,
            theirs::RetainForwardRule::OnNewSubscribe => RetainHandling::IfNew,
            theirs::RetainForwardRule::Never => RetainHandling::Never,
        },
    });
    Subscribe {
        pkid: subscribe.pkid,
        filters: filters.collect(),
        subscription_id: properties.and_then(|p| p.id).map(|id| id as u32),
    }
}
