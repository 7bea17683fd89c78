//! A listener with `http = true`, where a request publishes one message or reads stored ones.
//!
//! ```text
//!  head ─▶ login ─┬─ /publish/ ──▶ publisher ◀─ socket pair ─▶ Connection
//!                 ├─ /retained/ ─▶ Retained::lookup
//!                 └─ /history/, /last/ ─▶ history::Answer
//! ```
//! A message passes through an ordinary MQTT 5 connection without a client id, so rights, quotas
//! and acknowledgement levels apply to it. The body is read only after the CONNACK.

mod chunks;
mod packet;
mod publisher;
mod query;
mod request;
mod response;
mod stored;
mod upload;

use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use base::within;
use bytes::{Buf, Bytes, BytesMut};
use door::rights::{Action, Resource};
use door::{Anonymous, Refused, Stream, linger};
use smol::future::{or, yield_now};
use smol::io::{AsyncWrite, AsyncWriteExt};

use self::packet::PacketStart;
use self::request::{Body, NO_LENGTH, Purpose, Refusal, Request};
use self::response::Response;
use self::upload::Upload;
use super::session::lease_quota;
use super::{
    Admitted, HandshakeGuard, PendingConnection, log_refused, refuse_early, refuse_layer,
    should_log,
};
use crate::codec::packet::{Connect, ConnectProperties, Limit, Reason, Version, Violation};
use crate::codec::topic::check_name;
use crate::connection::read_some;
use crate::hub::Hub;
use crate::protocol::{Session, denied_by};
use crate::session::clients::no_memory;

/// A request is aborted if its body, acknowledgement or response makes no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a POST without a length is watched for a body that it has failed to declare. A
/// `Content-Type` makes one likely, so the wait is then longer.
const UNDECLARED_BODY_WAIT: Duration = Duration::from_millis(200);
const LIKELY_BODY_WAIT: Duration = Duration::from_secs(2);

/// How much of a refused request is discarded. It is twice the largest message that can be allowed.
const DISCARDED_BYTES_MAX: usize = 16 << 20;

const NO_LOGIN: &str = "log in with Basic authentication, as in http://USER:PASSWORD@HOST";

impl PendingConnection<Stream> {
    /// Answers one request. It returns `None` if the client has left or was too slow.
    pub(super) async fn serve_http(mut self, waiting: HandshakeGuard) -> Option<()> {
        let head = async { Some(Ok(self.read_head().await?)) };
        let head = waiting.wait(head).await?;
        let head = head.inspect_err(|late| refuse_early(&self.hub, &self.peer, &late.violation));
        let request = match head.ok()? {
            Ok(request) => request,
            Err(refusal) => {
                let response = self.note_invalid(refusal);
                return self.refuse_guest(response, &waiting).await;
            }
        };
        let admitted = match request.purpose {
            Purpose::Preflight => Err(Response::text(200, &"")),
            _ => self.log_in(&request, &waiting).await?,
        };
        let admitted = match admitted.map_err(|response| response.for_origin(&request.origin)) {
            Ok(admitted) => admitted,
            Err(response) => return self.refuse_guest(response, &waiting).await,
        };
        self.received.advance(request.head_bytes);
        if self.sends_undeclared_body(request.body).await {
            let response = self.note_invalid(NO_LENGTH);
            return self.refuse_guest(response, &waiting).await;
        }
        drop(waiting);
        if let Purpose::Stored(subject) = request.purpose {
            return Box::pin(self.send_stored(subject, &request, &admitted)).await;
        }
        let violation = match check_name(request.topic.as_bytes()) {
            Err(violation) => violation,
            Ok(()) if request.purpose == Purpose::Publish => {
                let start = PacketStart::of(&request, self.hub.config.get().mqtt.packet_bytes_max);
                match start.check(request.body.declared_bytes()) {
                    Ok(()) => return self.publish(&request, admitted, start).await,
                    Err(violation) => violation,
                }
            }
            Ok(()) => match self.send_retained(&request, &admitted).await {
                Ok(sent) => return sent,
                Err(violation) => violation,
            },
        };
        self.log_refused(&admitted.sender?, &admitted.connect, &violation);
        let response = Response::from(violation).for_origin(&request.origin);
        send(&self.hub, &mut self.stream, response).await
    }

    async fn read_head(&mut self) -> Option<Result<Request, Refusal>> {
        let is_certified = self.peer.identity.is_some();
        loop {
            let read = read_some(&mut self.stream, &mut self.received);
            let count = door::stall::noting(&mut self.unread, read).await.ok();
            count.filter(|count| *count > 0)?;
            let origins = &self.listener.settings().read_origins;
            if let Some(parsed) = request::parse(&self.received, is_certified, origins).transpose()
            {
                return Some(parsed);
            }
        }
    }

    /// Counts and logs an invalid request, and returns its response.
    fn note_invalid(&self, (status, what): Refusal) -> Response {
        refuse_layer(&self.hub, &self.peer, &Refused::new(what));
        Response::text(status, &what)
    }

    /// Refuses a request that still counts towards `mqtt.pre_auth_max`, and so can be evicted.
    async fn refuse_guest(&mut self, response: Response, waiting: &HandshakeGuard) -> Option<()> {
        let evicted = async {
            waiting.permit.lost().await;
            None
        };
        or(send(&self.hub, &mut self.stream, response), evicted).await
    }

    /// Small devices write the head and the body separately. If the query were published at once,
    /// such a sender would get 200 for a body that is lost.
    async fn sends_undeclared_body(&mut self, body: Body) -> bool {
        let Body::Undeclared { has_content_type } = body else {
            return false;
        };
        let wait = match has_content_type {
            true => LIKELY_BODY_WAIT,
            false => UNDECLARED_BODY_WAIT,
        };
        let watch = async {
            while let Ok(1..) = read_some(&mut self.stream, &mut self.received).await {
                if request::is_body(&std::mem::take(&mut self.received)) {
                    return true;
                }
                yield_now().await;
            }
            false
        };
        within(wait, watch).await.unwrap_or(false)
    }

    async fn log_in(
        &mut self,
        request: &Request,
        waiting: &HandshakeGuard,
    ) -> Option<Result<Admitted, Response>> {
        self.peer.is_local &= !request.is_proxied;
        if request.is_only_url {
            self.anonymous = Anonymous::No;
        }
        let login = request.login.clone();
        let is_named = login.is_some() || self.peer.identity.is_some();
        let anonymous = self.anonymous.for_peer(self.peer.is_local);
        if !is_named && self.hub.accounts.in_effect(anonymous) == Anonymous::No {
            // Many clients log in only after this challenge, so it does not count as a failed
            // login.
            if should_log(&self.hub, &self.peer, NO_LOGIN) {
                let (peer, key) = (&self.peer, "mqtt.listener.allow_anonymous");
                log::info!("HTTP client at {peer} is asked to {NO_LOGIN} ({key})");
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

    async fn publish(
        mut self,
        request: &Request,
        admitted: Admitted,
        start: PacketStart,
    ) -> Option<()> {
        let hub = self.hub.clone();
        let (client, server) = match socket_pair() {
            Ok(pair) => pair,
            Err(error) => return send(&hub, &mut self.stream, Response::text(503, &error)).await,
        };
        let mut http = std::mem::replace(&mut self.stream, server);
        let received = std::mem::take(&mut self.received);
        let peer = self.peer.clone();
        let sender = admitted.sender.clone()?;
        let connect = admitted.connect.clone();
        let client = async {
            let upload = Upload {
                http: &mut http,
                request,
                start,
                received,
                memory: hub.site.memory(),
            };
            let response = publisher::run(client, upload).await;
            let response = response.unwrap_or_else(|violation| {
                log_refused(&hub, &peer, &sender, &connect, &violation);
                violation.into()
            });
            send(&hub, &mut http, response).await;
            drop(http);
        };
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
        hub.retained.await_missed().await;
        let response = match within(STALL_TIMEOUT, hub.retained.lookup(topic, &hub.expiry)).await {
            Some(Ok(Some(message))) if !session.may_read(&message) => return Err(denied),
            Some(Ok(Some(message))) => Response {
                status: 200,
                body: message.publish.payload.clone(),
                // A QoS 0 message has no timestamp until it is stored.
                modified_ms: Some(match message.stored_ms {
                    0 => base::wall_ms(),
                    stored_ms => stored_ms,
                }),
                origin: None,
            },
            Some(Ok(None)) => Response::text(404, &"this topic has no retained message"),
            _ => Response::text(503, &"the message cannot be read: see edge-broker status"),
        };
        let held = hub.site.memory().admit_connection(response.body.len());
        let held = (held.ok_or_else(no_memory)?, quota);
        let sent = write_response(&mut self.stream, response.for_origin(&request.origin)).await;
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
async fn send(hub: &Hub, stream: &mut Stream, response: Response) -> Option<()> {
    let is_refusal = response.status != 200;
    write_response(stream, response).await?;
    linger(stream, b"").await;
    if is_refusal {
        let timeout = Duration::from_secs(hub.config.get().mqtt.connect_timeout_s);
        within(timeout, discard(stream)).await;
    }
    Some(())
}

/// Reads until the sender closes the connection. wget and urllib write their whole body before they
/// read the response, and they log in only after a 401, which a reset would keep from them.
async fn discard(stream: &mut Stream) {
    let mut discarded = 0;
    while discarded < DISCARDED_BYTES_MAX
        && let Ok(count @ 1..) = read_some(stream, &mut BytesMut::new()).await
    {
        discarded += count;
        yield_now().await;
    }
}

async fn write_response(stream: &mut Stream, response: Response) -> Option<()> {
    // Simple clients expect a short response in one segment.
    let bytes = [response.head().as_bytes(), &response.body].concat();
    drop(response);
    write(stream, &bytes).await
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> Option<()> {
    for chunk in bytes.chunks(16 << 10) {
        within(STALL_TIMEOUT, stream.write_all(chunk)).await?.ok()?;
    }
    Some(())
}
