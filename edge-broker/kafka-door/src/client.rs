//! The state of one Kafka connection: the client's identity, and what persists between its
//! requests.

mod answer;
mod consumer;
pub mod login;
mod quota;
pub mod rights;

use std::fmt;
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use base::{background, parse_address};
use bytes::BytesMut;
use door::accounts::{Access, Certified, TooManyConnections};
use door::departures::Departure;
use edge_site::Site;
use edge_site::coordinator::{Call, GroupCall, Reply, TransactionCall};
use edge_site::state::{GroupState, Owner, State};
use kafka_wire::protocol::{ErrorCode, KafkaString};

pub use self::answer::{Answer, Closed, Later};
pub use self::consumer::{Consumer, Key};
pub use self::login::Sasl;
use self::quota::ClientQuota;
use self::rights::Resource;
use super::budget::{Need, Permit};
use super::presence::Listed;
use super::{Door, Listener};

/// A client id is truncated to this many characters.
const ID_LETTERS_MAX: usize = 200;

/// The memory reserved while a list response is built.
const LIST_BYTES: usize = 2 << 20;

/// A response of up to this size counts as small, and gets memory ahead of those with records.
const SMALL_BYTES_MAX: usize = 16 << 10;

/// A client. It counts as a connection until it is dropped.
pub(super) struct Client {
    pub door: Arc<Door>,
    /// The client's listener. `listener` holds its settings as of the client's last request.
    pub source: Arc<door::Listener<Listener>>,
    pub listener: Arc<Listener>,
    pub peer: SocketAddr,
    /// The host and port advertised to the client for this gateway.
    pub advertised: (KafkaString, i32),
    /// The local address of the connection.
    pub connected_to: SocketAddr,
    /// Whether the client's library returns to the bootstrap servers when its broker is gone.
    pub fails_over_itself: bool,
    /// The client id from the request header.
    pub id: String,
    /// The client's verified certificate.
    pub certificate: Option<Certified>,
    pub sasl: Sasl,
    /// The client's rights, once it is logged in.
    pub access: Option<Access>,
    /// The client's entry in the list of connected clients, once it is logged in.
    pub listed: Option<Listed>,
    quota: Option<ClientQuota>,
    /// The user name of a login that failed.
    pub denied_user: Option<String>,
    /// The memory permits for the current request and for its response.
    pub request: Permit,
    pub answer: Permit,
    pub consumer: Consumer,
    /// A duplicate handle of the TCP socket, if the original is wrapped in TLS.
    pub tcp_under_tls: Option<TcpStream>,
    /// Whether the first byte of the next response has already been sent, to probe the connection.
    pub is_probed: bool,
    /// When the client's last Produce timed out for lack of a leader.
    pub timed_out_at: Option<Instant>,
}

impl Client {
    /// Creates the state for a new connection. `local` is the connection's local address.
    pub fn new(
        door: &Arc<Door>,
        source: &Arc<door::Listener<Listener>>,
        peer: SocketAddr,
        local: Option<SocketAddr>,
    ) -> Client {
        door.connections.fetch_add(1, Ordering::Relaxed);
        let listener = source.settings();
        let local = local.unwrap_or(listener.address);
        let connected_to = SocketAddr::new(local.ip().to_canonical(), local.port());
        Client {
            door: door.clone(),
            source: source.clone(),
            peer: SocketAddr::new(peer.ip().to_canonical(), peer.port()),
            advertised: advertised(&listener, connected_to),
            listener,
            connected_to,
            fails_over_itself: false,
            id: String::new(),
            certificate: None,
            sasl: Sasl::Idle,
            access: None,
            listed: None,
            quota: None,
            denied_user: None,
            request: door.requests.empty_permit(),
            answer: door.answers.empty_permit(),
            consumer: Consumer::new(door.fetch_sessions.empty_permit()),
            tcp_under_tls: None,
            is_probed: false,
            timed_out_at: None,
        }
    }

    /// Picks up the listener's settings after a reload. Fails if the client is anonymous and the
    /// listener no longer allows that.
    fn refresh_listener(&mut self) -> Result<(), Closed> {
        let before = std::mem::replace(&mut self.listener, self.source.settings());
        if Arc::ptr_eq(&before, &self.listener) {
            return Ok(());
        }
        if before.config.advertised != self.listener.config.advertised {
            self.advertised = advertised(&self.listener, self.connected_to);
        }
        let Some(access) = self.access.as_mut().filter(|it| it.user().is_none()) else {
            return Ok(());
        };
        let anonymous = self.listener.anonymous_for(self.peer);
        let moved = access.moved_to(access.realm(), anonymous);
        let moved = moved.filter(|_| anonymous != door::Anonymous::No);
        let what = "it has to log in from now on, see kafka.listener.allow_anonymous";
        *access = moved.ok_or(Closed::ByGateway(what, String::new()))?;
        if let Some(listed) = &self.listed {
            listed.set_guest(access.is_guest());
        }
        Ok(())
    }

    pub fn site(&self) -> &Site {
        &self.door.site
    }

    /// Completes the login with these rights. The client's fetch session is charged to its user.
    pub fn complete_login(&mut self, access: Access) -> Result<(), TooManyConnections> {
        let lease = self.door.accounts.lease_quota(access.user(), false);
        let lease = lease.inspect_err(|_| self.denied_user = access.user().map(String::from))?;
        self.quota = Some(ClientQuota::new(lease));
        self.listed = Some(self.door.presence.enter(&self.id, &access, self.peer));
        self.access = Some(access);
        self.consumer = Consumer::new(self.door.fetch_sessions.share_of(self.owner()));
        Ok(())
    }

    /// The user who is charged for the state that the gateway holds for this client.
    fn owner(&self) -> Owner {
        Owner::of(self.access.as_ref().and_then(|access| access.user()))
    }

    /// Records the client id from a request. After the login, the id no longer changes.
    pub fn note_id(&mut self, id: Option<&KafkaString>) {
        if let Some(id) = id.filter(|_| self.access.is_none()) {
            let letters = id.as_str().chars().filter(|letter| !letter.is_control());
            self.id = letters.take(ID_LETTERS_MAX).collect();
        }
    }

    /// Calls the group coordinator, if the client may use the group. The call is sent immediately,
    /// before the future is polled.
    pub fn call_group<R>(
        &self,
        id: &KafkaString,
        call: GroupCall,
    ) -> impl Future<Output = Result<R, ErrorCode>> + use<R>
    where
        R: TryFrom<Reply, Error = ErrorCode>,
    {
        let allowed = self.check(Resource::Group(id.as_str()));
        let called = allowed.map(|()| self.call(Call::Group(id.to_string(), call)));
        async { called?.await }
    }

    /// Like `call_group`, but for a transactional id. `knows_fenced` says whether the request's
    /// version supports the code `PRODUCER_FENCED`.
    pub async fn call_transaction<R>(
        &self,
        id: &KafkaString,
        knows_fenced: bool,
        call: TransactionCall,
    ) -> Result<R, ErrorCode>
    where
        R: TryFrom<Reply, Error = ErrorCode>,
    {
        self.check(Resource::Transaction(id.as_str()))?;
        match self.call(Call::Transaction(id.to_string(), call)).await {
            Err(ErrorCode::PRODUCER_FENCED) if !knows_fenced => {
                Err(ErrorCode::INVALID_PRODUCER_EPOCH)
            }
            outcome => outcome,
        }
    }

    fn call<R>(&self, call: Call) -> impl Future<Output = Result<R, ErrorCode>> + use<R>
    where
        R: TryFrom<Reply, Error = ErrorCode>,
    {
        let call = Call::Of(self.owner(), Box::new(call));
        let (door, peer, called) = (self.door.clone(), self.peer, self.site().call(call));
        async move {
            let what = "its user has used up its share of the memory for groups and transactions; \
                        delete old groups, or topics with many aborted transactions";
            called.await.inspect_err(|code| {
                if *code != ErrorCode::POLICY_VIOLATION {
                    return;
                }
                door.site
                    .memory()
                    .note_refusal("a Kafka group or transaction");
                if door.should_log("", what) {
                    log::warn!("Kafka client from {peer} refused: {what}");
                }
            })
        }
    }

    /// Waits for memory for an answer that lists all groups, transactions or producers. Each is
    /// made from a copy, so only a few may be in flight at once.
    pub async fn reserve_for_list(&mut self) {
        self.answer = self.door.answers.take(Need::Usual, LIST_BYTES).await;
    }

    /// Like `reserve_for_list`, but for a response about these groups. `bytes_of` estimates each
    /// group's share of it.
    pub async fn reserve_for_groups(
        &mut self,
        ids: Vec<String>,
        bytes_of: fn(&GroupState) -> usize,
    ) {
        let count = move |state: &State| {
            let groups = ids.iter().filter_map(|id| state.coordinated.groups.get(id));
            groups.map(|group| 2 * bytes_of(group)).sum()
        };
        let bytes = self.site().ask(count).await.unwrap_or_default();
        self.reserve(bytes, SMALL_BYTES_MAX).await;
    }

    /// Waits for memory for a response. A response of up to `small_bytes_max` goes ahead of those
    /// with records.
    pub async fn reserve(&mut self, bytes: usize, small_bytes_max: usize) {
        let is_small = bytes <= small_bytes_max;
        let need = if is_small { Need::Small } else { Need::Usual };
        self.answer = self.door.answers.take(need, bytes).await;
    }

    /// Creates a deferred response, which waits for the log while further requests are read. The
    /// request's memory stays reserved until the response is ready.
    pub fn later(
        &mut self,
        frame: impl Future<Output = Result<BytesMut, Closed>> + Send + 'static,
    ) -> Answer {
        let request = std::mem::replace(&mut self.request, self.door.requests.empty_permit());
        let mut held = self.door.answers.empty_permit();
        Answer::Later(background::spawn(async move {
            let frame = frame.await?;
            held.set(frame.len());
            drop(request);
            Ok((frame, held))
        }))
    }

    /// Counts the records of a batch that the client produced.
    pub fn count_produced(&self, records: u32) {
        if let Some(listed) = &self.listed {
            listed.count_in(records.into());
        }
    }

    /// Adds the client to the list of departures, as a refusal if it never logged in.
    pub fn note_end(&self, reason: &dyn fmt::Display) {
        let certified = self.certificate.as_ref().map(|it| &*it.name);
        let user = match &self.access {
            Some(access) => access.user(),
            None => self.denied_user.as_deref().or(certified),
        };
        let (id, user) = (self.id.as_bytes(), user.map(str::as_bytes));
        let departure = Departure::new(id, user, &self.peer, reason);
        self.door.departures.note(match self.access {
            Some(_) => departure,
            None => departure.refused(),
        });
    }

    /// Logs a refusal, at most once per address in each `log.repeat_s` interval.
    pub fn log_refusal(&self, what: &'static str, detail: impl fmt::Display) {
        if self.door.should_log(&self.peer.ip().to_string(), what) {
            match detail.to_string().as_str() {
                "" => log::warn!("{self} refused: {what}"),
                detail => log::warn!("{self} refused: {what}: {detail}"),
            }
        }
    }
}

/// The host and port to advertise to a client that connected to `connected_to`.
fn advertised(listener: &Listener, connected_to: SocketAddr) -> (KafkaString, i32) {
    let advertised = parse_address(&listener.config.advertised);
    let (host, port) = advertised.unwrap_or((connected_to.ip().to_string(), connected_to.port()));
    (host.into(), port.into())
}

impl fmt::Display for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Kafka client {:?}", self.id)?;
        if let Some(user) = self.access.as_ref().and_then(|access| access.user()) {
            write!(out, " (user {user})")?;
        }
        write!(out, " from {}", self.peer)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.door.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
