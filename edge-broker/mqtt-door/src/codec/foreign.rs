//! Checks that a connection begins with a CONNECT, and identifies the protocol if it does not.
//!
//! A client with TLS switched on, a browser or a load balancer finds the plain port sooner or
//! later. The log then names the other protocol and what to change.

use super::connect::NAME_OF_3_1;
use super::packet::Violation;

const TLS: &str = "this is TLS, and the port speaks plain MQTT: switch TLS off in the client, or \
                   connect with mqtt:// instead of mqtts://; or set cert_file and key_file in \
                   [[mqtt.listener]]";
const HTTP: &str = "this is HTTP or a WebSocket, and the port speaks MQTT without it: connect with \
                    mqtt:// instead of ws://, with mqtts:// instead of wss://, or set websocket = \
                    true in [[mqtt.listener]], or http = true to publish by HTTP; status and \
                    metrics are at the address admin.http";
const PROXY: &str = "this is the PROXY protocol of a load balancer: switch it off there, in \
                     HAProxy by taking out send-proxy";

/// The first bytes of other protocols, each with its error message. A TLS handshake record begins
/// with 0x16, followed by version 3.
const OTHER_PROTOCOLS: [(&[u8], &str); 10] = [
    (b"\x16\x03", TLS),
    (b"GET ", HTTP),
    (b"HEAD ", HTTP),
    (b"POST ", HTTP),
    (b"PUT ", HTTP),
    (b"OPTIONS ", HTTP),
    (b"CONNECT ", HTTP),
    (b"PRI * HTTP/2", HTTP),
    (b"PROXY ", PROXY),
    (b"\r\n\r\n\0\r\nQUIT\n", PROXY),
];

/// Refuses everything that does not begin as a CONNECT does; `bytes` is what has come so far.
pub(super) fn check(bytes: &[u8]) -> Result<(), Violation> {
    let other = OTHER_PROTOCOLS
        .iter()
        .find(|(prefix, _)| bytes.starts_with(prefix));
    match (other, bytes.first()) {
        (_, None | Some(0x10)) => Ok(()),
        (Some((_, advice)), _) => Err(Violation::protocol(advice)),
        (None, Some(0x11..=0x1f)) if may_be_3_1(bytes) => Ok(()),
        (None, Some(0x11..=0x1f)) => Err(Violation::malformed(
            "the flags of CONNECT are wrong: this is no MQTT client",
        )),
        (None, _) => Err(Violation::protocol("the first packet is not CONNECT")),
    }
}

/// Whether the packet could still be an MQTT 3.1 CONNECT, whose fixed header flags are ignored.
fn may_be_3_1(bytes: &[u8]) -> bool {
    let length = bytes.iter().skip(1);
    let body = length.skip_while(|byte| **byte & 0x80 != 0).skip(1);
    body.zip(NAME_OF_3_1)
        .all(|(received, name)| received == name)
}
