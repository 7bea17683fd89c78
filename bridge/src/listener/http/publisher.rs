//! The MQTT 5 client that publishes the message of one HTTP request.

use bytes::{Buf, BytesMut};
use door::{Stream, within};
use smol::future::{or, pending};
use smol::io::{AsyncRead, AsyncWriteExt, split};

use super::request::Request;
use super::response::Response;
use super::{STALL_TIMEOUT, send, write};
use crate::codec::client::explain;
use crate::codec::lengths;
use crate::codec::packet::Reason;
use crate::connection::read_some;

const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const DISCONNECT: u8 = 0xe0;

const NO_ACK: &str = "the message was not acknowledged, but may be stored: see edge-broker status";

/// Sends `packet`, the part of the PUBLISH received so far, followed by the remaining `missing`
/// bytes of the body. Then answers the HTTP request.
pub(super) async fn run(
    mut http: Stream,
    mqtt: Stream,
    request: &Request,
    mut packet: BytesMut,
    mut missing: usize,
) {
    let (mut reader, mut writer) = split(mqtt);
    let mut replies = BytesMut::new();
    let connack = within(STALL_TIMEOUT, reply(&mut reader, &mut replies)).await;
    let upload = async {
        if request.expects_continue {
            write(&mut http, b"HTTP/1.1 100 Continue\r\n\r\n").await?;
        }
        // After a failed write, the reply of the connection tells why it has closed.
        while within(STALL_TIMEOUT, writer.write_all(&packet))
            .await?
            .is_ok()
            && missing > 0
        {
            packet.clear();
            let read = within(STALL_TIMEOUT, read_some(&mut http, &mut packet)).await?;
            read.ok().filter(|count| *count > 0)?;
            packet.truncate(missing);
            missing -= packet.len();
        }
        within(STALL_TIMEOUT, pending()).await
    };
    let exchange = async {
        match connack.flatten() {
            Some((CONNACK, Reason::SUCCESS)) => or(reply(&mut reader, &mut replies), upload).await,
            refusal => refusal,
        }
    };
    let outcome = exchange.await;
    let response = match outcome {
        Some((PUBACK, reason)) if !reason.is_error() => Response::text(200, &"OK"),
        Some((_, reason)) => {
            let text = format!("{}: see the log of the gateway", explain(reason));
            Response::refusal(reason, &text)
        }
        None if missing > 0 => Response::text(503, &"the body did not arrive whole"),
        None => Response::text(503, &NO_ACK),
    };
    // The connection ends first, so that it does not count against the user's next request.
    if matches!(outcome, Some((PUBACK, _))) && writer.write_all(&[DISCONNECT, 0]).await.is_ok() {
        within(STALL_TIMEOUT, reply(&mut reader, &mut replies)).await;
    }
    drop((reader, writer));
    send(&mut http, response).await;
}

/// Returns the type and the reason code of the next packet, or `None` if the connection has ended.
async fn reply(
    reader: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> Option<(u8, Reason)> {
    loop {
        if let Some((header, length)) = lengths(received).ok()?
            && let Some(body) = received.get(header..length)
        {
            let reason = match (received[0], body) {
                (CONNACK, [_, code, ..])
                | (PUBACK, [_, _, code, ..])
                | (DISCONNECT, [code, ..]) => Reason(*code),
                _ => Reason::SUCCESS,
            };
            let first = received[0];
            received.advance(length);
            return Some((first, reason));
        }
        let count = read_some(reader, received).await.ok();
        count.filter(|count| *count > 0)?;
    }
}
