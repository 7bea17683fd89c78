//! The MQTT 5 client that publishes the message of one HTTP request.

use base::within;
use bytes::{Buf, BytesMut};
use door::Stream;
use smol::future::{or, pending};
use smol::io::{AsyncRead, AsyncWriteExt, split};

use super::STALL_TIMEOUT;
use super::response::Response;
use super::upload::{Failure, Upload};
use crate::codec::client::explain;
use crate::codec::lengths;
use crate::codec::packet::{Reason, Violation};
use crate::connection::read_some;

const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const DISCONNECT: u8 = 0xe0;

const NO_ACK: &str = "the message was not acknowledged, but may be stored: see edge-broker status";

/// Publishes the message, and returns the response to the request. An error is a refusal that the
/// connection has not seen, and so has not logged.
pub(super) async fn run(mqtt: Stream, upload: Upload<'_>) -> Result<Response, Violation> {
    let (mut reader, mut writer) = split(mqtt);
    let mut replies = BytesMut::new();
    let connack = within(STALL_TIMEOUT, reply(&mut reader, &mut replies)).await;
    let outcome = match connack.flatten() {
        Some((CONNACK, Reason::SUCCESS)) => {
            let replied = async { Ok(reply(&mut reader, &mut replies).await) };
            let timed_out = async {
                upload.run(&mut writer).await?;
                Ok(within(STALL_TIMEOUT, pending()).await)
            };
            or(replied, timed_out).await
        }
        refusal => Ok(refusal),
    };
    // The connection ends first, so that it does not count against the user's next request.
    let is_idle = matches!(outcome, Ok(Some((PUBACK, _))) | Err(Failure::Refused(_)));
    if is_idle && writer.write_all(&[DISCONNECT, 0]).await.is_ok() {
        within(STALL_TIMEOUT, reply(&mut reader, &mut replies)).await;
    }
    Ok(match outcome {
        Ok(Some((PUBACK, reason))) if !reason.is_error() => Response::text(200, &"OK"),
        Ok(Some((_, reason))) => {
            let text = format!("{}: see the log of the gateway", explain(reason));
            Response::refusal(reason, &text)
        }
        Ok(None) => Response::text(503, &NO_ACK),
        Err(Failure::Incomplete) => Response::text(503, &"the body did not arrive whole"),
        Err(Failure::Refused(violation)) => return Err(violation),
    })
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
