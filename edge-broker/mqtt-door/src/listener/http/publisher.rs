//! The MQTT 5 client that publishes the message of one HTTP request.

use base::within;
use bytes::BytesMut;
use door::Stream;
use smol::future::{or, pending};
use smol::io::{AsyncRead, AsyncWriteExt, split};

use super::STALL_TIMEOUT;
use super::response::Response;
use super::upload::{Failure, Upload};
use crate::codec::client::ServerPacket::{self, ConnAck, Disconnect, PubAck};
use crate::codec::client::{DISCONNECT, Decoder, ServerConnAck, explain};
use crate::codec::packet::{Reason, Version, Violation};
use crate::connection::read_some;

const NO_ACK: &str = "the message was not acknowledged, but may be stored: see edge-broker status";

/// Publishes the message, and returns the response to the request. An error is a refusal that the
/// connection has not seen, and so has not logged.
pub(super) async fn run(mqtt: Stream, upload: Upload<'_>) -> Result<Response, Violation> {
    let (mut reader, mut writer) = split(mqtt);
    let mut replies = BytesMut::new();
    let connack = within(STALL_TIMEOUT, reply(&mut reader, &mut replies)).await;
    let outcome = match connack.flatten() {
        Some(ConnAck(connack)) if connack.reason == Reason::SUCCESS => {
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
    let is_idle = matches!(outcome, Ok(Some(PubAck(..))) | Err(Failure::Refused(_)));
    if is_idle && writer.write_all(DISCONNECT).await.is_ok() {
        within(STALL_TIMEOUT, reply(&mut reader, &mut replies)).await;
    }
    Ok(match outcome {
        Ok(Some(PubAck(_, reason))) if !reason.is_error() => Response::text(200, &"OK"),
        Ok(Some(
            ConnAck(ServerConnAck { reason, .. }) | PubAck(_, reason) | Disconnect(reason, _),
        )) => {
            let text = format!("{}: see the log of the gateway", explain(reason));
            Response::refusal(reason, &text)
        }
        Ok(_) => Response::text(503, &NO_ACK),
        Err(Failure::Incomplete) => Response::text(503, &"the body did not arrive whole"),
        Err(Failure::Refused(violation)) => return Err(violation),
    })
}

/// Returns the next packet, or `None` if the connection has ended.
async fn reply(
    reader: &mut (impl AsyncRead + Unpin),
    received: &mut BytesMut,
) -> Option<ServerPacket> {
    let mut decoder = Decoder::new(Version::V5, usize::MAX);
    loop {
        if let Some(packet) = decoder.decode(received).ok()? {
            return Some(packet);
        }
        let count = read_some(reader, received).await.ok();
        count.filter(|count| *count > 0)?;
    }
}
