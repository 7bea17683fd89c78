//! A listener with `http = true`, where a request publishes one message or reads a retained one.
//!
//! ```text
//!  head ─▶ login ─┬─ /publish/ ──▶ publisher ◀─ socket pair ─▶ Connection
//!                 └─ /retained/ ─▶ Retained::lookup
//! ```
//! A message passes through an ordinary MQTT 5 connection without a client id, so rights, quotas
//! and acknowledgement levels apply to it. The body is read only after the CONNACK.

mod publisher;
mod request;
mod response;

use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use door::rights::{Action, Resource};
use door::{Anonymous, Refused, Stream, linger, within};
use smol::io::AsyncWriteExt;

use self::request::{Refusal, Request};
use self::response::Response;
use super::session::lease_quota;
use super::{Admitted, HandshakeGuard, PendingConnection, refuse_early, refuse_layer, should_log};
use crate::codec::packet::{Connect, ConnectProperties, Limit, Reason, Version, Violation};
use crate::codec::topic::check_name;
use crate::codec::{frame_bytes, put_length};
use crate::connection::read_some;
use crate::protocol::{Session, denied_by};
use crate::session::clients::no_memory;

/// A request is aborted if its body, acknowledgement or response makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest remaining length that MQTT can express.
const LENGTH_MAX: usize = (1 << 28) - 1;

const NO_LOGIN: &str = "log in with Basic authentication, as in http://USER:PASSWORD@HOST";

impl PendingConnection<Stream> {
    /// Answers one request. It returns `None` if the client has left or was too slow.
    pub(super) async fn serve_http(mut self, waiting: HandshakeGuard) -> Option<()> {
        let head = async { Some(Ok(self.read_head().await?)) };
        let head = waiting.wait(head).await?;
        let head = head.inspect_err(|late| refuse_early(&self.hub, &self.peer, &late.violation));
        let request = match head.ok()? {
            Ok(request) => request,
            Err((status, what)) => {
                refuse_layer::<()>(&self.hub, &self.peer, &Refused::new(what));
                return send(&mut self.stream, Response::text(status, &what)).await;
            }
        };
        let admitted = match self.log_in(&request, &waiting).await? {
            Ok(admitted) => admitted,
            Err(response) => return send(&mut self.stream, response).await,
        };
        drop(waiting);
        let violation = match check_name(request.topic.as_bytes()) {
            Err(violation) => violation,
            Ok(()) if request.publishes => match self.begin_packet(&request) {
                Ok(packet) => return self.publish(&request, admitted, packet).await,
                Err(violation) => violation,
            },
            Ok(()) => match self.send_retained(&request, &admitted).await {
                Ok(sent) => return sent,
                Err(violation) => violation,
            },
        };
        self.log_refused(&admitted.sender?, &admitted.connect, &violation);
        send(&mut self.stream, violation.into()).await
    }

    async fn read_head(&mut self) -> Option<Result<Request, Refusal>> {
        loop {
            let count = read_some(&mut self.stream, &mut self.received).await.ok();
            count.filter(|count| *count > 0)?;
            if let Some(parsed) = request::parse(&self.received).transpose() {
                return Some(parsed);
            }
        }
    }

    async fn log_in(
        &mut self,
        request: &Request,
        waiting: &HandshakeGuard,
    ) -> Option<Result<Admitted, Response>> {
        self.peer.is_local &= !request.is_proxied;
        if request.is_get {
            // Any web page can make a browser send a GET.
            self.anonymous = Anonymous::No;
        }
        let login = request.login.clone().filter(|(user, _)| !user.is_empty());
        let is_named = login.is_some() || self.peer.identity.is_some();
        if !is_named && !self.anonymous.takes(self.peer.is_local) {
            // Many clients log in only after this challenge, so it does not count as a failed
            // login.
            if should_log(&self.hub, &self.peer, NO_LOGIN) {
                log::info!("HTTP client at {} is asked to {NO_LOGIN}", self.peer);
            }
            return Some(Err(Response::text(401, &NO_LOGIN)));
        }
        let (user, password) = login.unzip();
        let connect = Connect {
            version: Version::V5,
            is_bridge: false,
            client_id: Bytes::new(),
            clean: true,
            keep_alive_s: 0,
            will: None,
            user: user.map(Bytes::from),
            password: password.map(Bytes::from),
            properties: ConnectProperties::default(),
        };
        Some(match self.authenticate(connect, &waiting.permit).await? {
            Ok(mut admitted) => {
                let user = admitted.access.user().unwrap_or("anonymous");
                admitted.sender = Some(format!("http-{user}").into());
                Ok(admitted)
            }
            Err(busy) if busy.reason == Reason::SERVER_BUSY => Err(busy.into()),
            // The response must not reveal whether the user exists. Only the log message does.
            Err(_) => Err(Response::text(401, &"bad user name or password")),
        })
    }

    /// Encodes the part of a QoS 1 PUBLISH that precedes the request body. Fails if the whole
    /// packet would be too large.
    fn begin_packet(&self, request: &Request) -> Result<BytesMut, Violation> {
        const ID_AND_NO_PROPERTIES: [u8; 3] = [0, 1, 0];
        let (topic, payload) = (request.topic.as_bytes(), request.payload.as_bytes());
        let topic_bytes = (topic.len() as u16).to_be_bytes();
        let start = [&topic_bytes, topic, &ID_AND_NO_PROPERTIES, payload].concat();
        let length = start.len().saturating_add(request.body_bytes);
        let mut packet = BytesMut::new();
        packet.put_u8(0x32 | u8::from(request.retain));
        put_length(&mut packet, length.min(LENGTH_MAX));
        packet.extend_from_slice(&start);
        let bytes_max = self.hub.config.get().mqtt.packet_bytes_max;
        frame_bytes(&packet, Some(Version::V5), bytes_max)?;
        Ok(packet)
    }

    async fn publish(
        mut self,
        request: &Request,
        admitted: Admitted,
        mut packet: BytesMut,
    ) -> Option<()> {
        let (client, server) = match socket_pair() {
            Ok(pair) => pair,
            Err(error) => return send(&mut self.stream, Response::text(503, &error)).await,
        };
        let http = std::mem::replace(&mut self.stream, server);
        let body = &self.received[request.head_bytes..];
        let arrived = body.len().min(request.body_bytes);
        packet.extend_from_slice(&body[..arrived]);
        self.received = BytesMut::new();
        let client = publisher::run(http, client, request, packet, request.body_bytes - arrived);
        let server = async {
            self.welcome(admitted).await?.run().await;
            Some(())
        };
        smol::future::zip(server, client).await.0
    }

    async fn send_retained(
        &mut self,
        request: &Request,
        admitted: &Admitted,
    ) -> Result<Option<()>, Violation> {
        let (hub, access, topic) = (&self.hub, &admitted.access, request.topic.as_bytes());
        let denied = Violation::new(Reason::NOT_AUTHORIZED, "the client may not read this topic");
        let denied = denied.by(Limit::of(denied_by(Some(access), topic)));
        if !access.allows(Action::Read, Resource::Topic(topic)) {
            return Err(denied);
        }
        let quota = lease_quota(hub, admitted).await?;
        let mut session = Session::default();
        session.access = Some(access.clone());
        let response = match within(STALL_TIMEOUT, hub.retained.lookup(topic, &hub.expiry)).await {
            Some(Ok(Some(message))) if !session.may_read(&message) => return Err(denied),
            Some(Ok(Some(message))) => Response {
                status: 200,
                body: message.publish.payload.clone(),
                // A QoS 0 message has no timestamp until it is stored.
                modified_ms: Some(match message.stored_ms {
                    0 => door::wall_ms(),
                    stored_ms => stored_ms,
                }),
            },
            Some(Ok(None)) => Response::text(404, &"this topic has no retained message"),
            _ => Response::text(503, &"the message cannot be read: see edge-broker status"),
        };
        let held = hub.site.memory().admit_connection(response.body.len());
        let held = (held.ok_or_else(no_memory)?, quota);
        let sent = write_response(&mut self.stream, response).await;
        drop(held);
        linger(&mut self.stream, b"").await;
        Ok(sent)
    }
}

fn socket_pair() -> io::Result<(Stream, Stream)> {
    let (client, server) = UnixStream::pair()?;
    Ok((client.try_into()?, server.try_into()?))
}

/// Sends a response, and closes the connection.
async fn send(stream: &mut Stream, response: Response) -> Option<()> {
    write_response(stream, response).await?;
    linger(stream, b"").await;
    Some(())
}

async fn write_response(stream: &mut Stream, response: Response) -> Option<()> {
    // Simple clients expect a short response in one segment.
    let bytes = [response.head().as_bytes(), &response.body].concat();
    drop(response);
    write(stream, &bytes).await
}

async fn write(stream: &mut Stream, bytes: &[u8]) -> Option<()> {
    for chunk in bytes.chunks(16 << 10) {
        within(STALL_TIMEOUT, stream.write_all(chunk)).await?.ok()?;
    }
    Some(())
}
