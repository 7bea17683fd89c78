//! A minimal MQTT 3.1.1 codec for the simulated devices: connect, publish at QoS 1, and parse
//! acknowledgements.
//!
//! It is independent of the gateway's own codec, so that a bug there is not repeated here.

/// An encoded DISCONNECT packet.
pub const DISCONNECT: [u8; 2] = [0xE0, 0];

/// The size of CONNACK and PUBACK, the only packets that these devices receive.
pub const ANSWER_BYTES: usize = 4;

/// A CONNECT with a clean session and without a user.
pub fn connect(client_id: &str, keep_alive_s: u16) -> Vec<u8> {
    let mut packet = vec![0x10];
    remaining_length(&mut packet, 10 + 2 + client_id.len());
    text(&mut packet, "MQTT");
    packet.extend_from_slice(&[4, 0x02]); // protocol level 3.1.1, clean session
    packet.extend_from_slice(&keep_alive_s.to_be_bytes());
    text(&mut packet, client_id);
    packet
}

/// Appends a PUBLISH at QoS 1; `repeated` sets its DUP flag (MQTT 3.1.1 §3.3.1.1).
pub fn publish(out: &mut Vec<u8>, topic: &str, payload: &[u8], packet_id: u16, repeated: bool) {
    out.push(0x32 | u8::from(repeated) << 3);
    remaining_length(out, 2 + topic.len() + 2 + payload.len());
    text(out, topic);
    out.extend_from_slice(&packet_id.to_be_bytes());
    out.extend_from_slice(payload);
}

/// A packet received from the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// A CONNACK that accepts the connection.
    ConnAck,
    /// PUBACK of that packet id.
    PubAck(u16),
    /// Bytes that no gateway may send to this device, or a CONNACK that refuses it.
    Unexpected,
}

impl Answer {
    /// Parses one packet of length [`ANSWER_BYTES`].
    pub fn parse(packet: &[u8]) -> Answer {
        match packet {
            [0x20, 2, _, 0] => Answer::ConnAck,
            [0x40, 2, high, low] => Answer::PubAck(u16::from_be_bytes([*high, *low])),
            _ => Answer::Unexpected,
        }
    }
}

/// Appends the Remaining Length: seven bits per byte, least significant first (MQTT 3.1.1 §2.2.3).
fn remaining_length(out: &mut Vec<u8>, mut length: usize) {
    while length > 0x7F {
        out.push(length as u8 & 0x7F | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

fn text(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(&(text.len() as u16).to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::{Answer, connect, publish};

    #[test]
    fn packets_match_the_standard() {
        assert_eq!(
            connect("d1", 30),
            b"\x10\x0E\0\x04MQTT\x04\x02\0\x1E\0\x02d1"
        );
        let mut bytes = Vec::new();
        publish(&mut bytes, "a/b", b"x", 258, true);
        assert_eq!(bytes, b"\x3A\x08\0\x03a/b\x01\x02x", "DUP, the same id");
    }

    #[test]
    fn a_length_over_127_takes_two_bytes() {
        let mut bytes = Vec::new();
        publish(&mut bytes, "t", &[7; 200], 1, false);
        assert_eq!(bytes[..3], [0x32, 0xCD, 0x01]);
        assert_eq!(bytes.len(), 3 + 205);
    }

    #[test]
    fn only_connack_and_puback_are_expected() {
        assert_eq!(Answer::parse(b"\x20\x02\0\0"), Answer::ConnAck);
        assert_eq!(Answer::parse(b"\x40\x02\x01\x02"), Answer::PubAck(258));
        for other in [b"\x20\x02\0\x05", b"\x30\x02\0\0"] {
            assert_eq!(Answer::parse(other), Answer::Unexpected);
        }
    }
}
