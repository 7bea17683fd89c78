//! Links between the gateways of a site: one connection for each pair, with five lanes.
//!
//! ```text
//!  send ─▶ Queue of a lane ─▶ stream ═══ QUIC ═══▶ stream ─▶ hear(Message)
//!
//!  a task for each peer (`member.rs`):
//!     dial, or be called ─▶ greet ─▶ hear(Up) ─▶ carry messages ─▶ hear(Down) ─┐
//!       ▲──────────────────────────────────────────────────────────────────────┘
//! ```
//! Messages of a lane arrive in their order. Those that were in flight when a link ends may be
//! lost; whoever needs them sends them again after the next `Up`.

mod member;
mod refusal;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::background;
use bytes::Bytes;
use quinn::Connection;
use smol::Task;
use smol::channel::{Receiver, Sender, bounded};

use self::member::{Member, read_greeting};
pub use self::refusal::{Refusal, Revision};
use crate::discovery;
use crate::port::{Caller, Port};
use crate::requests::{JOIN, RequestHandler};
use crate::{Identity, Key, Lane, OpenError};

/// Protocol of a link (ALPN).
const LINK: &[u8] = b"edge-peer/1";
/// Requests that may come from one address in a second.
const REQUESTS_PER_S: u64 = 1;
/// How long a caller with an unknown key has to send its greeting, which names its site.
const UNKNOWN_PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Another gateway of the site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The id of the peer's store, which identifies the peer in all calls of this module.
    pub store_id: u64,
    /// The key that it must hold.
    pub key: Key,
    /// The peer's `HOST:PORT` addresses, all dialled at once. With none, the peer has to dial in.
    pub addresses: Vec<String>,
}

/// Something that happened on a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// There is a link to this peer: messages can be sent.
    Up {
        /// The peer's store id.
        peer: u64,
    },
    /// The link to this peer has ended, and a new one is being established.
    Down {
        /// The peer's store id.
        peer: u64,
    },
    /// A message was received.
    Message {
        /// Store id of the sender.
        peer: u64,
        /// The lane that it came on.
        lane: Lane,
        /// The message.
        message: Bytes,
    },
}

/// The configuration of `Links`. It does not implement `Debug`, because the site id is a secret.
#[derive(Clone)]
pub struct LinksConfig {
    /// The UDP address for all links. `[::]` accepts IPv4, too.
    pub listen: SocketAddr,
    /// This gateway's key pair.
    pub identity: Identity,
    /// The id of the site. Gateways of other sites are refused.
    pub site_id: u128,
    /// This gateway's store.
    pub store_id: u64,
}

/// The links of this gateway.
pub struct Links {
    own: Arc<Shared>,
    members: Arc<Members>,
    listen: SocketAddr,
    refusals: Receiver<Refusal>,
    _calls: Task<()>,
    _announcements: Task<()>,
}

// No field is ever pinned, although the channels are not `Unpin`.
impl Unpin for Links {}

/// The state that all tasks of the links share.
struct Shared {
    port: Port,
    site_id: u128,
    store_id: u64,
    hear: Box<dyn Fn(Event) + Send + Sync>,
    /// The revision of the list of peers.
    revision: Mutex<Revision>,
    refusals: Sender<Refusal>,
}

impl Shared {
    fn revision(&self) -> MutexGuard<'_, Revision> {
        base::lock(&self.revision)
    }
}

#[derive(Default)]
struct Members(Mutex<HashMap<u64, PeerTask>>);

/// A peer, and the task that keeps a link to it.
struct PeerTask {
    member: Arc<Member>,
    calls: Sender<Connection>,
    task: Task<()>,
}

impl Links {
    /// Opens the socket. No links are made until `set_peers` is called.
    ///
    /// `hear` is called from the tasks of the links and must not block. While it runs, nothing more
    /// is read from that peer.
    ///
    /// `answer` handles requests from machines that are not peers. It gets the sender's key, its
    /// address and the request. Requests and responses are limited to `MESSAGE_BYTES_MAX`, and an
    /// empty response counts as no response.
    pub fn open<F: Future<Output = Bytes> + Send + 'static>(
        config: &LinksConfig,
        hear: impl Fn(Event) + Send + Sync + 'static,
        answer: impl Fn(Key, SocketAddr, Bytes) -> F + Send + Sync + 'static,
    ) -> Result<Links, OpenError> {
        let failed = || OpenError::of(&format!("UDP {}", config.listen));
        let port = Port::open(config.listen, &config.identity, &[LINK, JOIN]).map_err(failed())?;
        let listen = port.listen_addr().map_err(failed())?;
        let members = Arc::<Members>::default();
        let handler = Arc::new(RequestHandler::new(REQUESTS_PER_S, answer));
        let (refusal_sender, refusals) = bounded(1);
        let own = Arc::new(Shared {
            port,
            site_id: config.site_id,
            store_id: config.store_id,
            hear: Box::new(hear),
            revision: Mutex::default(),
            refusals: refusal_sender,
        });
        let calls = accept_calls(own.clone(), members.clone(), handler);
        Ok(Links {
            _announcements: background::spawn(hear_announcements(own.clone(), members.clone())),
            own,
            members,
            listen,
            refusals,
            _calls: background::spawn(calls),
        })
    }

    /// Sets the gateways to link to. An entry for this gateway itself is ignored. Links to gateways
    /// that are no longer listed are closed, and their `Down` may come after this returns.
    pub fn set_peers(&self, peers: Vec<Peer>) {
        let mut members = self.members.lock();
        let mut before = std::mem::take(&mut *members);
        let others = peers
            .into_iter()
            .filter(|peer| peer.store_id != self.own.store_id);
        for peer in others {
            let entry = match before.remove(&peer.store_id) {
                Some(entry) if entry.member.key == peer.key => {
                    entry.member.set_addresses(peer.addresses);
                    entry
                }
                replaced => self.spawn_peer_task(&peer, replaced.map(|entry| entry.task)),
            };
            members.insert(entry.member.store_id, entry);
        }
    }

    /// Sets the revision of the list that was last passed to `set_peers`.
    pub fn set_revision(&self, revision: Revision) {
        *self.own.revision() = revision;
    }

    /// Returns the channel of refusals by peers. It buffers at most one, and closes with the links.
    pub fn refusals(&self) -> Receiver<Refusal> {
        self.refusals.clone()
    }

    /// Whether an outgoing connection is established, but its peer has not yet accepted or refused
    /// this gateway.
    pub fn awaits_greeting(&self) -> bool {
        let members = self.members.lock();
        members.values().any(|entry| entry.member.awaits_greeting())
    }

    /// The ports of the peers to which there is no link.
    pub fn missing_ports(&self) -> BTreeSet<u16> {
        let members = self.members.lock();
        let missing = members
            .values()
            .filter(|entry| entry.member.link().is_none());
        missing.flat_map(|entry| entry.member.ports()).collect()
    }

    /// Announces this gateway at a broadcast address. Peers that have no link to it dial it then.
    /// Only a socket on all addresses can send and receive announcements.
    pub fn announce(&self, broadcast: Ipv4Addr, port: u16) {
        let tag = discovery::tag(self.own.site_id, self.own.store_id);
        self.own.port.announce(&tag, (broadcast, port));
    }

    /// Spawns the task that maintains the link to `peer`. It first cancels `before`, the peer's
    /// previous task.
    fn spawn_peer_task(&self, peer: &Peer, before: Option<Task<()>>) -> PeerTask {
        let member = Arc::new(Member::new(peer));
        let (calls, incoming) = bounded(1);
        let (own, entry) = (self.own.clone(), member.clone());
        let task = background::spawn(async move {
            if let Some(before) = before {
                before.cancel().await;
            }
            entry.keep_link(&own, &incoming).await;
        });
        PeerTask {
            member,
            calls,
            task,
        }
    }

    /// Sends a message, and never waits.
    ///
    /// Returns `false` if there is no link or the lane's queue is full. The caller then keeps the
    /// message and retries later. A message longer than `Lane::message_bytes_max` is never sent.
    pub fn send(&self, to: u64, lane: Lane, message: Bytes) -> bool {
        if message.len() > lane.message_bytes_max() {
            log::error!(
                "a message of {} bytes is too long for {lane:?}",
                message.len()
            );
            return false;
        }
        let members = self.members.lock();
        let entry = members.get(&to);
        entry.is_some_and(|entry| entry.member.queue(lane).push(message))
    }

    /// Waits until the lane accepts messages again, or there is no link. This is cancel-safe.
    pub async fn ready(&self, to: u64, lane: Lane) {
        let member = (self.members.lock().get(&to)).map(|entry| entry.member.clone());
        if let Some(member) = member {
            member.queue(lane).wait_for_capacity().await;
        }
    }

    /// The address of the socket, with its real port.
    pub fn listen_addr(&self) -> SocketAddr {
        self.listen
    }

    /// Closes all links. When this returns, every `Down` has been delivered and the address is
    /// free.
    pub async fn close(&self) {
        let all = std::mem::take(&mut *self.members.lock());
        for entry in all.into_values() {
            entry.task.cancel().await;
        }
        self.own.port.close().await;
    }
}

/// Accepts incoming connections, and dispatches them as links or as single requests.
async fn accept_calls(own: Arc<Shared>, members: Arc<Members>, handler: Arc<RequestHandler>) {
    let port = own.port.clone();
    let dispatch = move |caller: Caller| {
        let (own, members, handler) = (own.clone(), members.clone(), handler.clone());
        async move {
            match caller.protocol == LINK {
                true => members.take(&own, caller).await,
                false => handler.serve(caller).await,
            }
        }
    };
    port.serve(dispatch).await;
}

/// Tells the task of a peer where that peer has announced itself.
async fn hear_announcements(own: Arc<Shared>, members: Arc<Members>) {
    while let Ok((tag, from)) = own.port.announcements.recv().await {
        let members = members.lock();
        let is_sender =
            |entry: &&PeerTask| discovery::tag(own.site_id, entry.member.store_id) == tag;
        if let Some(entry) = members.values().find(is_sender) {
            entry.member.hint(from);
        }
    }
}

/// Closes a connection with an unknown key. A former member is told the revision of the list that
/// no longer includes it.
async fn refuse_unknown(own: &Shared, caller: &Caller, revision: Revision) {
    let (key, ip) = (caller.key, caller.address.ip());
    log::warn!("{ip} tried to connect with the key {key}, but is not a member of this site");
    let greeting = read_greeting(&caller.connection, UNKNOWN_PEER_TIMEOUT).await;
    let reason = match greeting
        .is_some_and(|greeting_bytes| greeting_bytes.starts_with(&own.site_id.to_be_bytes()))
    {
        true => refusal::no_member_as_of(revision),
        false => refusal::NO_MEMBER.to_owned(),
    };
    caller.connection.close(0u32.into(), reason.as_bytes());
}

impl Members {
    /// Passes an incoming connection to the task of its peer, once the caller has identified
    /// itself.
    async fn take(&self, own: &Shared, caller: Caller) {
        // The revision is read first, so that it is never newer than the list.
        let revision = *own.revision();
        let found = (self.lock().values())
            .find(|entry| entry.member.key == caller.key)
            .map(|entry| (entry.member.clone(), entry.calls.clone()));
        let Some((member, calls)) = found else {
            return refuse_unknown(own, &caller, revision).await;
        };
        let call = &caller.connection;
        if member.verify_greeting(own, call).await && member.may_replace_link(call).await {
            // If another connection is already queued, this one is dropped and the peer dials
            // again.
            let _ = calls.try_send(caller.connection);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, PeerTask>> {
        base::lock(&self.0)
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Links({})", self.listen)
    }
}

#[cfg(test)]
mod tests;
