//! Encodes CONNACK, SUBACK and UNSUBACK for all protocol versions.
//!
//! Encoding uses `rumqttd::protocol`, but avoids the cases that it gets wrong or panics on:
//! properties in 3.1.1, codes that 3.1.1 does not have, and DISCONNECT without properties.

use bytes::{BufMut, BytesMut};
use rumqttd::protocol as theirs;
use rumqttd::protocol::Protocol;

use super::packet::{ConnAck, Granted, Reason, Version};

pub(super) fn connack(version: Version, connack: &ConnAck, buffer: &mut BytesMut) {
    let code = match version {
        Version::V3 | Version::V4 => connack_code_v4(connack.reason),
        Version::V5 => connack_code_v5(connack.reason),
    };
    let head = theirs::ConnAck {
        // In MQTT 3.1 this byte is reserved.
        session_present: connack.session_present && version != Version::V3,
        code,
    };
    let properties = match (version, &connack.granted) {
        (Version::V5, Some(granted)) => Some(connack_properties(granted)),
        _ => None,
    };
    write(version, theirs::Packet::ConnAck(head, properties), buffer);
}

fn connack_code_v4(reason: Reason) -> theirs::ConnectReturnCode {
    use theirs::ConnectReturnCode as Code;
    match reason {
        Reason::SUCCESS => Code::Success,
        Reason::UNSUPPORTED_VERSION => Code::RefusedProtocolVersion,
        Reason::CLIENT_ID_INVALID => Code::ClientIdentifierNotValid,
        Reason::BAD_LOGIN => Code::BadUserNamePassword,
        Reason::NOT_AUTHORIZED => Code::NotAuthorized,
        _ => Code::ServiceUnavailable,
    }
}

fn connack_code_v5(reason: Reason) -> theirs::ConnectReturnCode {
    use theirs::ConnectReturnCode as Code;
    match reason {
        Reason::SUCCESS => Code::Success,
        Reason::MALFORMED => Code::MalformedPacket,
        Reason::PROTOCOL_ERROR => Code::ProtocolError,
        Reason::IMPLEMENTATION_SPECIFIC => Code::ImplementationSpecificError,
        Reason::UNSUPPORTED_VERSION => Code::UnsupportedProtocolVersion,
        Reason::CLIENT_ID_INVALID => Code::ClientIdentifierNotValid,
        Reason::BAD_LOGIN => Code::BadUserNamePassword,
        Reason::NOT_AUTHORIZED => Code::NotAuthorized,
        Reason::SERVER_BUSY => Code::ServerBusy,
        Reason::BAD_AUTHENTICATION_METHOD => Code::BadAuthenticationMethod,
        Reason::TOPIC_NAME_INVALID => Code::TopicNameInvalid,
        Reason::PACKET_TOO_LARGE => Code::PacketTooLarge,
        Reason::QUOTA_EXCEEDED => Code::QuotaExceeded,
        Reason::QOS_NOT_SUPPORTED => Code::QoSNotSupported,
        _ => Code::UnspecifiedError,
    }
}

fn connack_properties(granted: &Granted) -> theirs::ConnAckProperties {
    theirs::ConnAckProperties {
        session_expiry_interval: granted.session_expiry_s,
        receive_max: Some(granted.receive_maximum),
        server_keep_alive: granted.keep_alive_s,
        max_packet_size: Some(granted.packet_bytes_max),
        assigned_client_identifier: granted.assigned_client_id.clone(),
        topic_alias_max: Some(granted.topic_alias_max),
        ..Default::default()
    }
}

pub(super) fn suback(version: Version, pkid: u16, reasons: &[Reason], buffer: &mut BytesMut) {
    let return_codes = reasons
        .iter()
        .map(|reason| suback_code(version, *reason))
        .collect();
    let suback = theirs::SubAck { pkid, return_codes };
    write(version, theirs::Packet::SubAck(suback, None), buffer);
}

fn suback_code(version: Version, reason: Reason) -> theirs::SubscribeReasonCode {
    use theirs::SubscribeReasonCode as Code;
    match (version, reason) {
        (_, Reason(0)) => Code::Success(theirs::QoS::AtMostOnce),
        (_, Reason(1)) => Code::Success(theirs::QoS::AtLeastOnce),
        (_, Reason(2)) => Code::Success(theirs::QoS::ExactlyOnce),
        (Version::V3 | Version::V4, _) => Code::Failure,
        (_, Reason::NOT_AUTHORIZED) => Code::NotAuthorized,
        (_, Reason::TOPIC_FILTER_INVALID) => Code::TopicFilterInvalid,
        (_, Reason::QUOTA_EXCEEDED) => Code::QuotaExceeded,
        (_, Reason::SHARED_NOT_SUPPORTED) => Code::SharedSubscriptionsNotSupported,
        _ => Code::Unspecified,
    }
}

pub(super) fn unsuback(version: Version, pkid: u16, reasons: &[Reason], buffer: &mut BytesMut) {
    if version != Version::V5 {
        let [high, low] = pkid.to_be_bytes();
        return buffer.put_slice(&[0xb0, 2, high, low]);
    }
    let reasons = reasons.iter().map(|reason| match *reason {
        Reason::SUCCESS => theirs::UnsubAckReason::Success,
        Reason::NO_SUBSCRIPTION_EXISTED => theirs::UnsubAckReason::NoSubscriptionExisted,
        _ => theirs::UnsubAckReason::UnspecifiedError,
    });
    let unsuback = theirs::UnsubAck {
        pkid,
        reasons: reasons.collect(),
    };
    write(version, theirs::Packet::UnsubAck(unsuback, None), buffer);
}

fn write(version: Version, packet: theirs::Packet, buffer: &mut BytesMut) {
    let written = match version {
        Version::V3 | Version::V4 => theirs::v4::V4.write(packet, buffer),
        Version::V5 => theirs::v5::V5.write(packet, buffer),
    };
    debug_assert!(
        written.is_ok(),
        "packets built here can be written: {written:?}"
    );
}
