//! Accepts connections and takes them through limits, TLS, WebSocket, CONNECT and authentication.
//!
//! ```text
//!  accept ─▶ gate ─▶ permit ─▶ layers ─▶ CONNECT ─▶ admitted ─▶ Connection
//!           limits   before the CONNECT, all under one deadline
//! ```
//! At most `pre_auth_max` sockets may be waiting to send CONNECT, and they hold no read buffer.
//! Beyond that, new connections wait in the kernel's accept queue, and silent sockets are closed.

mod bind;
mod gate;
mod http;
mod login;
mod peer;
mod session;

use std::fmt::Display;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::within;
use bytes::{Bytes, BytesMut};
use door::accounts::{Access, Identity, Login};
use door::departures::Departure;
use door::rights::{Realm, Rights};
use door::stall::Unread;
use door::{
    AddressPermit, Anonymous, Layers, Listener, PendingPermit, Refused, Socket, Stream, linger,
};
use edge_site::Memory;
use smol::channel::Sender;
use smol::future::FutureExt;

pub use self::bind::ClientDoor;
pub(crate) use self::bind::bind;
pub(crate) use self::gate::Gate;
use self::login::log_in;
pub(crate) use self::peer::Peer;
use self::session::Accepted;
use crate::codec::packet::{ConnAck, Connect, Limit, Reason, Reply, Version, Violation};
use crate::codec::{ConnectRefusal, decode_connect, encode_for, frame_bytes, refuse_unread};
use crate::connection::{Connection, Origin, Transport, read_some};
use crate::hub::Hub;
use crate::message::{name, string};
use crate::protocol::{Limits, Protocol, admit};
use crate::publish::send_will;
use crate::session::clients::{NoSlot, no_memory};

/// The maximum size of a CONNECT, which allows one field of 65,535 bytes plus the other fields.
const CONNECT_BYTES_MAX: usize = 72 << 10;

/// A larger CONNECT is charged to the gateway's memory while it arrives.
const CONNECT_BYTES_UNCHARGED: usize = 4 << 10;

const TOO_LARGE: Violation = Violation::new(
    Reason::PACKET_TOO_LARGE,
    "the CONNECT is larger than 73728 bytes",
);

/// Accepts connections until the task is dropped.
pub(crate) async fn accept(
    hub: Arc<Hub>,
    socket: Socket,
    listener: Arc<Listener<ClientDoor>>,
    // Every connection holds a clone, so the channel closes when the last one has ended.
    alive: Sender<()>,
) {
    // The set of pending connections survives a reload, so the initial settings suffice.
    let initial = listener.settings();
    let free_slot = |()| initial.pending().room(hub.config.get().mqtt.pre_auth_max);
    let serve = |stream: Stream, peer: Peer| {
        if let Some((address_permit, permit)) = acquire_permits(&hub, &listener.settings(), &peer) {
            let held = (alive.clone(), address_permit);
            let address = peer.address;
            // Box the large, short-lived handshake so that the long-lived task stays small.
            let greeting = handshake(hub.clone(), stream, peer, listener.clone(), permit);
            base::spawn(serve(address, Box::pin(greeting), held)).detach();
        }
    };
    match socket {
        Socket::Tcp(listener) => {
            let serve = |stream, address| serve(stream, Peer::at(address));
            door::accept_when(free_slot, listener, TcpListener::accept, serve).await;
        }
        Socket::Unix(listener) => {
            let serve = |stream, _| serve(stream, Peer::on_this_machine());
            door::accept_when(free_slot, listener, UnixListener::accept, serve).await;
        }
    }
}

/// The task of one connection. `held` is released when it ends, even by a panic.
async fn serve<T>(
    address: SocketAddr,
    greeting: Pin<Box<impl Future<Output = Option<Box<Connection<Stream>>>>>>,
    held: T,
) {
    let serving = async {
        let greeted = greeting.await;
        if let Some(connection) = greeted {
            connection.run().await;
        }
    };
    if AssertUnwindSafe(serving).catch_unwind().await.is_err() {
        log::error!("the connection from {address} ended by an error of the gateway");
    }
    drop(held);
}

/// Acquires the permits for a new connection. If a limit forbids it, logs the refusal and returns
/// `None`.
pub(crate) fn acquire_permits(
    hub: &Hub,
    door: &ClientDoor,
    peer: &Peer,
) -> Option<(Option<Box<AddressPermit>>, PendingPermit)> {
    hub.monitor.counters.connections.add(1);
    match door.gate.enter(hub, peer) {
        Ok(address_permit) => Some((
            address_permit,
            door.pending().enter(hub.config.get().mqtt.pre_auth_max),
        )),
        Err(violation) => {
            refuse_early(hub, peer, &violation);
            None
        }
    }
}

/// Counts and logs the refusal of a connection that has sent no valid CONNECT.
fn refuse_early(hub: &Hub, peer: &Peer, violation: &Violation) {
    note_refusal(hub, peer, None, violation);
    log_violation(hub, peer, "connection", violation);
}

/// Counts and logs a failed TLS handshake, WebSocket upgrade or HTTP request.
fn refuse_layer(hub: &Hub, peer: &Peer, refused: &Refused) {
    note_refusal(hub, peer, None, refused);
    if should_log(hub, peer, refused.what) {
        log::warn!("connection from {peer} refused: {refused}");
    }
}

/// Runs the handshake from the first byte on. Returns `None` if no MQTT connection results.
async fn handshake(
    hub: Arc<Hub>,
    stream: Stream,
    mut peer: Peer,
    listener: Arc<Listener<ClientDoor>>,
    permit: PendingPermit,
) -> Option<Box<Connection<Stream>>> {
    let door = listener.settings();
    let waiting = HandshakeGuard::begin(hub.clone(), permit);
    let open = async { Some(Ok(door.open(stream, &mut peer, &waiting.permit).await?)) };
    let opened = waiting.wait(open);
    let stream = match opened.await? {
        Ok(Ok(stream)) => stream,
        Ok(Err(refused)) => {
            refuse_layer(&hub, &peer, &refused);
            return None;
        }
        Err(refusal) => {
            refuse_early(&hub, &peer, &refusal.violation);
            return None;
        }
    };
    let pending = PendingConnection {
        hub,
        stream,
        received: BytesMut::new(),
        unread: None,
        peer,
        anonymous: door.anonymous,
        realm: door.realm,
        layers: door.layers.clone(),
        listener,
    };
    if door.is_http {
        Box::pin(pending.serve_http(waiting)).await;
        return None;
    }
    pending.handshake(waiting).await
}

/// The permit of a socket that has not sent CONNECT yet, and the deadline for its whole handshake.
struct HandshakeGuard {
    hub: Arc<Hub>,
    permit: PendingPermit,
    until: Instant,
}

impl HandshakeGuard {
    fn begin(hub: Arc<Hub>, permit: PendingPermit) -> HandshakeGuard {
        let limit = Duration::from_secs(hub.config.get().mqtt.connect_timeout_s);
        let until = Instant::now() + limit;
        HandshakeGuard { hub, permit, until }
    }

    /// Runs `work`, and fails if the deadline passes or the socket is evicted. Returns `None` if
    /// the socket closed or the gateway is stopping.
    async fn wait<T>(
        &self,
        work: impl Future<Output = Option<Result<T, ConnectRefusal>>>,
    ) -> Option<Result<T, ConnectRefusal>> {
        let evicted = async {
            self.permit.lost().await;
            let limit = Limit::of("mqtt.pre_auth_max");
            let what = "too many sockets are open without a CONNECT, silent ones make room";
            let refusal = ConnectRefusal::silent(Violation::quota(what).by(limit));
            (!self.hub.clients.is_stopping()).then_some(Err(refusal))
        };
        let left = self.until.saturating_duration_since(Instant::now());
        let done = within(left, smol::future::or(work, evicted)).await;
        done.unwrap_or_else(|| {
            let limit = Limit::of("mqtt.connect_timeout_s");
            let violation = Violation::quota("no whole CONNECT came in time").by(limit);
            Some(Err(ConnectRefusal::silent(violation)))
        })
    }
}

/// A socket before its CONNECT.
struct PendingConnection<S> {
    hub: Arc<Hub>,
    stream: S,
    received: BytesMut,
    unread: Option<Unread>,
    peer: Peer,
    anonymous: Anonymous,
    realm: Realm,
    layers: Layers,
    listener: Arc<Listener<ClientDoor>>,
}

impl<S: Transport> PendingConnection<S> {
    /// Reads the CONNECT and admits the client. The later steps are boxed, so that thousands of
    /// silent sockets do not each hold memory for them.
    async fn handshake(mut self, waiting: HandshakeGuard) -> Option<Box<Connection<S>>> {
        let admitted = match waiting.wait(self.read_connect()).await? {
            Ok(connect) => Box::pin(self.admit(connect, &waiting.permit)).await?,
            Err(refusal) => {
                Box::pin(self.refuse_connect(&refusal)).await;
                return None;
            }
        };
        // Release the permit only now: a client awaiting its refusal still counts as pending.
        drop(waiting);
        Box::pin(self.welcome(admitted)).await
    }

    async fn refuse_connect(&mut self, refusal: &ConnectRefusal) {
        refuse_early(&self.hub, &self.peer, &refusal.violation);
        if let Some(version) = refusal.version {
            refuse(&mut self.stream, version, refusal.violation.reason).await;
        }
    }

    async fn read_connect(&mut self) -> Option<Result<Connect, ConnectRefusal>> {
        let bytes_max = self.hub.config.get().mqtt.packet_bytes_max;
        let memory = self.hub.site.memory();
        let read = read_connect(&mut self.stream, &mut self.received, bytes_max, memory);
        door::stall::noting(&mut self.unread, read).await
    }

    /// Opens the session of an authenticated client and creates its connection, or refuses it.
    async fn welcome(mut self, admitted: Admitted) -> Option<Box<Connection<S>>> {
        let (hub, connect) = (self.hub.clone(), &admitted.connect);
        match self.find_slot(&hub, &admitted).await {
            Ok(accepted) => Some(self.begin(admitted, accepted).await),
            Err(NoSlot::Superseded) => {
                let client_id = name(&admitted.client_id);
                log::debug!("client {client_id} connected again meanwhile, or gave up");
                None
            }
            Err(NoSlot::Full(violation)) => {
                self.log_refused(&admitted.client_id, connect, &violation);
                refuse(&mut self.stream, connect.version, violation.reason).await;
                None
            }
        }
    }

    /// Claims a slot among the connected clients, and opens the session.
    async fn find_slot<'h>(
        &mut self,
        hub: &'h Hub,
        admitted: &Admitted,
    ) -> Result<Accepted<'h>, NoSlot> {
        let (connect, client_id) = (&admitted.connect, &admitted.client_id);
        let (sessions, mqtt) = (&hub.sessions, &hub.config.get().mqtt);
        let identity = Identity::of(&admitted.access);
        let expiry_s = Limits::of(mqtt).expiry_s(connect);
        let owner = sessions.owner_of(client_id, expiry_s > 0).await;
        // An anonymous session has no owner.
        let is_other = |it: &&Identity| it.user().is_some() && !it.has_user_of(&identity);
        let other = owner.as_ref().filter(is_other);
        // Check this before the owner's connection is told to close.
        let take = |owner| self.take_from(owner, &identity, client_id);
        let taken_from = other.map(take).transpose()?;
        if !sessions.admit(client_id, expiry_s, connect.will.as_ref()) {
            return Err(NoSlot::Full(no_memory()));
        }
        let mut accepted = self.open_session(hub, admitted, other.is_some()).await?;
        let opened = &mut accepted.found.opened;
        opened.session.taken_from = taken_from.filter(|_| opened.is_present);
        if expiry_s > 0 {
            let binds = mqtt.bind_sessions_to_users && owner.as_ref() != Some(&identity);
            sessions.note_owner(client_id, &identity, binds).await;
        }
        Ok(accepted)
    }

    /// Handles a client id whose session belongs to another user. Returns that user's rights, or
    /// refuses the client if sessions are bound to users.
    fn take_from(
        &self,
        owner: &Identity,
        identity: &Identity,
        client_id: &Bytes,
    ) -> Result<Box<Rights>, NoSlot> {
        const KEY: &str = "mqtt.bind_sessions_to_users";
        let config = self.hub.config.get();
        if config.mqtt.bind_sessions_to_users {
            let what = "the session of this client id belongs to another user";
            let refusal = Violation::new(Reason::NOT_AUTHORIZED, what).by(Limit::of(KEY));
            return Err(NoSlot::Full(refusal));
        }
        if self.hub.monitor.should_log(client_id, "taken") {
            let name = name(client_id);
            log::warn!(
                "client {name}: {identity} has taken over the session of {owner}; to prevent this, \
                 set {KEY} = true"
            );
        }
        let rights = config.accounts.rights_on_return(owner, &string(client_id));
        Ok(Box::new(rights.unwrap_or_default()))
    }

    async fn begin(self, admitted: Admitted, accepted: Accepted<'_>) -> Box<Connection<S>> {
        let (hub, connect, client_id) = (self.hub, admitted.connect, admitted.client_id);
        let (registered, found) = (accepted.registered, accepted.found);
        log::debug!("client {} connected from {}", name(&client_id), self.peer);
        // Sending the will of an earlier session deletes the stored one.
        let is_will_stored = accepted.has_will && found.will.is_none();
        if let Some(will) = found.will {
            send_will(&hub, will, &client_id).await;
        }
        match is_will_stored {
            true => hub.wills.note_added(&client_id),
            false => hub.wills.keep(&client_id, connect.will.as_ref()).await,
        }
        let (judge, will) = (&hub.wills.judge, connect.will.as_ref());
        judge.note_connected(&client_id, will, found.mailbox.id);
        hub.clients.welcome(&registered, &found.mailbox);
        drop(accepted.locked);
        let mut opened = found.opened;
        opened.session.access = Some(admitted.access);
        let has_assigned_id = connect.client_id.is_empty();
        let (limits, now_ms) = (Limits::of(&hub.config.get().mqtt), hub.monitor.now_ms());
        let mut protocol = Protocol::open(connect, opened, has_assigned_id, limits, now_ms);
        protocol.sender = admitted.sender.map(Box::new);
        let (stream, received, mailbox) = (self.stream, self.received, found.mailbox);
        let (listener, is_local) = (self.listener, self.peer.is_local);
        let origin = Some(Origin {
            listener,
            is_local,
            has_assigned_id,
            quota: accepted.quota,
        });
        Connection::new(
            hub, stream, protocol, registered, mailbox, &received, origin,
        )
        .after(self.unread)
    }

    /// Authenticates the client and returns it with its rights, or sends the refusal.
    async fn admit(&mut self, connect: Connect, permit: &PendingPermit) -> Option<Admitted> {
        let version = connect.version;
        let reason = match self.authenticate(connect, permit).await? {
            Ok(admitted) => return Some(admitted),
            Err(violation) => violation.reason,
        };
        refuse(&mut self.stream, version, reason).await;
        None
    }

    /// Checks the login. A refusal is logged and delayed here, and the caller sends it.
    async fn authenticate(
        &self,
        mut connect: Connect,
        permit: &PendingPermit,
    ) -> Option<Result<Admitted, Violation>> {
        let client_id = match connect.client_id.is_empty() {
            true => Bytes::from(assigned_id()),
            false => Bytes::copy_from_slice(&connect.client_id),
        };
        let lost = async {
            permit.lost().await;
            None
        };
        let check = async { Some(self.check(&connect, &client_id).await) };
        let violation = match smol::future::or(check, lost).await? {
            Ok(access) => {
                if let Some(will) = &mut connect.will {
                    will.owner = Some(Identity::of(&access));
                }
                return Some(Ok(Admitted {
                    connect,
                    client_id,
                    access,
                    sender: None,
                }));
            }
            Err(violation) => violation,
        };
        self.log_refused(&connect.client_id, &connect, &violation);
        // Delay the refusal of a client that retries at once and fails again.
        let address = self.peer.address.ip().to_string();
        let hold_ms = self.hub.monitor.hold_ms(address.as_bytes());
        within(Duration::from_millis(hold_ms), permit.lost()).await;
        Some(Err(violation))
    }

    async fn check(&self, connect: &Connect, client_id: &Bytes) -> Result<Access, Violation> {
        admit(connect)?;
        if let Some(will) = &connect.will {
            Limits::of(&self.hub.config.get().mqtt).check_characters(&will.publish)?;
        }
        let user = connect.user.as_deref().map(String::from_utf8_lossy);
        let login = Login {
            user: user.as_deref(),
            password: connect.password.as_deref(),
            client_id: &String::from_utf8_lossy(client_id),
            certificate: self.peer.identity.as_deref(),
            anonymous: self.anonymous.for_peer(self.peer.is_local),
            address: self.peer.network_address(),
        };
        let accounts = &self.hub.accounts;
        log_in(accounts, self.realm, login, connect.will.as_ref()).await
    }

    fn log_refused(&self, client_id: &Bytes, connect: &Connect, violation: &Violation) {
        log_refused(&self.hub, &self.peer, client_id, connect, violation);
    }
}

/// Counts and logs a refusal, naming the client by its id and by its certificate or user name.
fn log_refused(
    hub: &Hub,
    peer: &Peer,
    client_id: &Bytes,
    connect: &Connect,
    violation: &Violation,
) {
    note_refusal(hub, peer, Some(connect), violation);
    let certified = peer.identity.as_ref().map(|it| it.name.clone().into());
    let user = certified.or_else(|| connect.user.clone());
    let user = user.map(|user| format!(" (user {})", name(&user)));
    let who = format!("client {}{}", name(client_id), user.unwrap_or_default());
    log_violation(hub, peer, &who, violation);
}

/// Counts a refusal, and puts the client on the list of those that were refused.
fn note_refusal(hub: &Hub, peer: &Peer, connect: Option<&Connect>, reason: &dyn Display) {
    hub.monitor.counters.connections_refused.add(1);
    let client_id = connect.map_or(&[][..], |connect| &connect.client_id);
    let certified = peer.identity.as_ref().map(|it| it.name.as_bytes());
    let user = certified.or_else(|| connect?.user.as_deref());
    let departure = Departure::new(client_id, user, &peer.address, reason);
    hub.monitor.departures.note(departure.refused());
}

/// Logs a refusal at most once per address and `log.repeat_s`, and counts the limit that caused it.
fn log_violation(hub: &Hub, peer: &Peer, who: &str, violation: &Violation) {
    if let Some(limit) = &violation.limit {
        hub.monitor.count_limit(limit.key, 1);
    }
    if should_log(hub, peer, violation.what) {
        log::warn!("{who} from {peer} refused: {violation}");
    }
}

fn should_log(hub: &Hub, peer: &Peer, what: &'static str) -> bool {
    let address = peer.address.ip().to_string();
    hub.monitor.should_log(address.as_bytes(), what)
}

/// A client that has passed authentication.
struct Admitted {
    connect: Connect,
    /// The id that the client sent, or the one that the broker assigned.
    client_id: Bytes,
    access: Access,
    /// See [`Protocol::sender()`].
    sender: Option<Bytes>,
}

fn assigned_id() -> String {
    let letters = std::iter::repeat_with(fastrand::alphanumeric).take(16);
    "edge-".chars().chain(letters).collect()
}

async fn read_connect<S: Transport>(
    stream: &mut S,
    received: &mut BytesMut,
    bytes_max: usize,
    memory: &Memory,
) -> Option<Result<Connect, ConnectRefusal>> {
    let mut held = None;
    loop {
        match frame_bytes(received, None, bytes_max) {
            Err(violation) => return Some(Err(refuse_unread(received, violation))),
            Ok(Some((_, length))) if length > CONNECT_BYTES_MAX => {
                return Some(Err(refuse_unread(received, TOO_LARGE)));
            }
            Ok(Some((header, length))) if length <= received.len() => {
                return Some(decode_connect(received.split_to(length), header));
            }
            Ok(Some((_, length))) if length > CONNECT_BYTES_UNCHARGED && held.is_none() => {
                held = memory.admit_connection(length);
                if held.is_none() {
                    return Some(Err(refuse_unread(received, no_memory())));
                }
            }
            Ok(_) => {}
        }
        match read_some(stream, received).await {
            Ok(count) if count > 0 => {}
            _ => return None,
        }
    }
}

/// Sends a CONNACK that refuses the connection, and lingers briefly so that it can arrive.
async fn refuse<S: Transport>(stream: &mut S, version: Version, reason: Reason) {
    let mut bytes = BytesMut::new();
    let connack = ConnAck {
        reason,
        session_present: false,
        granted: None,
    };
    encode_for(version, &Reply::ConnAck(connack), &mut bytes);
    linger(stream, &bytes).await;
}
