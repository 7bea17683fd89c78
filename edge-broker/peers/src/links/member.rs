//! The task that keeps one link to one peer.
//!
//! Both sides dial until there is a link. Each such connection is a *call*. The caller first sends
//! a greeting that identifies it, and does so only on a call that it will use. If two calls cross,
//! the lower store id decides which becomes the link:
//!
//! ```text
//!  store 3   uses the first call that succeeds, its own or the other, and refuses the second one
//!  store 8   takes each call of store 3, and drops the one that it had
//! ```
//! After two seconds, store 3 accepts a second call too, because store 8 calls only if it has lost
//! the link.
//!
//! A call from a different address than the link's comes either from a peer that has moved, or from
//! a copy of its data folder. Traffic on the existing link distinguishes them: a peer that has
//! moved sends nothing more on it.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use base::within;
use quinn::{Connection, ConnectionError, RecvStream, Side};
use smol::channel::{Receiver, Sender, bounded};
use smol::future::{or, pending};
use smol::{Executor, Timer};

use super::refusal::{DUPLICATE, Refusal};
use super::{Event, LINK, Peer, Shared};
use crate::port;
use crate::queue::Queue;
use crate::wire::{self, Messages};
use crate::{Key, Lane, RequestError};

/// A peer, with its connection and its send queues.
pub(super) struct Member {
    pub store_id: u64,
    pub key: Key,
    addresses: Mutex<Vec<String>>,
    queues: [Queue; Lane::ALL.len()],
    /// The connection from `Event::Up` to `Event::Down`.
    link: Mutex<Option<Connection>>,
    /// The address at which the peer has announced itself last.
    hints: (Sender<SocketAddr>, Receiver<SocketAddr>),
    /// The number of outgoing calls that the peer has neither accepted nor refused yet.
    open_calls: AtomicUsize,
}

/// Two calls within this time of each other are treated as simultaneous.
const CROSSING: Duration = Duration::from_secs(2);
/// A link that lasted this long resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The close reason for a peer whose call is not used.
const CROSSED: &str = "another link is used";
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// Data that arrives on a link so soon after a second call may have been sent before that call.
const IN_FLIGHT: Duration = Duration::from_millis(500);
/// If a link stays silent for this long after a second call, its peer process is assumed to be
/// gone.
const LINK_SILENCE: Duration = Duration::from_secs(3);
const LINK_POLL: Duration = Duration::from_millis(50);
/// The longest plausible round trip. A longer one was measured while a gateway was paused.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);
/// A stalled link has to be replaced well before a gateway takes its silence for a failure.
const ROUND_TRIP_POLL: Duration = Duration::from_millis(250);
const FIRST_PAUSE_MS: u64 = 200;
const PAUSE_MS_MAX: u64 = 10_000;

impl Member {
    pub fn new(peer: &Peer) -> Member {
        Member {
            store_id: peer.store_id,
            key: peer.key,
            addresses: Mutex::new(peer.addresses.clone()),
            queues: Lane::ALL
                .map(|lane| Queue::new(lane.queue_bytes_max(), lane.large_bytes_max())),
            link: Mutex::default(),
            hints: bounded(1),
            open_calls: AtomicUsize::default(),
        }
    }

    pub fn link(&self) -> MutexGuard<'_, Option<Connection>> {
        base::lock(&self.link)
    }

    pub fn awaits_greeting(&self) -> bool {
        self.open_calls.load(Ordering::Relaxed) > 0
    }

    /// The ports of its known addresses.
    pub fn ports(&self) -> Vec<u16> {
        let addresses = self.addresses();
        let parsed = addresses.iter().flat_map(|at| base::parse_address(at));
        parsed.map(|(_, port)| port).collect()
    }

    /// Makes the task dial `address`, unless there is already a link.
    pub fn hint(&self, address: SocketAddr) {
        if self.link().is_none() {
            let _ = self.hints.0.force_send(address);
        }
    }

    pub fn queue(&self, lane: Lane) -> &Queue {
        &self.queues[lane as usize]
    }

    /// Changes the addresses for the next attempts.
    pub fn set_addresses(&self, addresses: Vec<String>) {
        *self.addresses() = addresses;
    }

    fn addresses(&self) -> MutexGuard<'_, Vec<String>> {
        base::lock(&self.addresses)
    }

    /// Establishes the link, and re-establishes it whenever it ends. Dropping the future closes the
    /// link.
    pub async fn keep_link(&self, own: &Shared, calls: &Receiver<Connection>) -> Infallible {
        let (mut next, mut failures) = (None, 0);
        loop {
            let connection = match next.take() {
                Some(connection) => connection,
                None => {
                    let dialled = or(self.dial(own, &mut failures), self.dial_hints(own));
                    or(dialled, next_call(calls)).await
                }
            };
            let connected_at = Instant::now();
            let link = async {
                self.carry(own, &connection).await;
                None
            };
            next = or(link, async {
                Some(self.replaced(own, calls, connected_at).await)
            })
            .await;
            connection.close(0u32.into(), CROSSED.as_bytes());
            failures = match connected_at.elapsed() < STABLE_AFTER {
                true => failures + 1,
                false => 0,
            };
        }
    }

    /// Dials the peer's known addresses, with back-off, until it answers.
    async fn dial(&self, own: &Shared, failures: &mut u32) -> Connection {
        loop {
            Timer::after(pause(*failures)).await;
            let addresses = self.addresses().clone();
            let dial = |address| own.port.dial(address, LINK, Some(self.key));
            match port::first(addresses.iter().map(|address| dial(address))).await {
                Ok((connection, _)) => return connection,
                Err(error) if *failures == 0 && !addresses.is_empty() => {
                    log::warn!("no link to {self} at {}: {error}", addresses.join(", "));
                }
                Err(error) => log::debug!("still no link to {self}: {error}"),
            }
            *failures += 1;
        }
    }

    /// Dials each address at which the peer announces itself, until it answers.
    async fn dial_hints(&self, own: &Shared) -> Connection {
        while let Ok(address) = self.hints.1.recv().await {
            let address = address.to_string();
            match own.port.dial(&address, LINK, Some(self.key)).await {
                Ok((connection, _)) => return connection,
                Err(error) => log::debug!("no link to {self} at {address}: {error}"),
            }
        }
        pending().await
    }

    /// Whether an incoming call may replace the current link. It is refused if it comes from
    /// another address while the peer is still sending on the link.
    pub async fn may_replace_link(&self, call: &Connection) -> bool {
        let (link, from) = (self.link().clone(), call.remote_address());
        let Some(link) = link.filter(|link| link.remote_address() != from) else {
            return true;
        };
        let received = || link.stats().frame_rx.stream;
        let (started, mut before) = (Instant::now(), received());
        while started.elapsed() < LINK_SILENCE && link.close_reason().is_none() {
            let is_early = started.elapsed() < IN_FLIGHT;
            Timer::after(LINK_POLL).await;
            if call.close_reason().is_some() {
                return false;
            } else if is_early {
                before = received();
            } else if received() > before {
                let ip = from.ip().to_canonical();
                log::warn!("{ip} claims to be {self}, and is refused: {DUPLICATE}");
                call.close(0u32.into(), DUPLICATE.as_bytes());
                return false;
            }
        }
        true
    }

    /// Waits for an incoming call that replaces the current connection.
    async fn replaced(
        &self,
        own: &Shared,
        calls: &Receiver<Connection>,
        connected_at: Instant,
    ) -> Connection {
        loop {
            let connection = next_call(calls).await;
            if own.store_id > self.store_id || connected_at.elapsed() > CROSSING {
                return connection;
            }
            connection.close(0u32.into(), CROSSED.as_bytes());
        }
    }

    /// Greets, and carries messages until the connection ends.
    async fn carry(&self, own: &Shared, connection: &Connection) {
        port::raise_receive_window(connection);
        let has_greeted = self.send_greeting(own, connection).await.is_some();
        // On an incoming call, the peer's greeting has already been checked.
        let is_incoming = connection.side() == Side::Server;
        if !has_greeted || !(is_incoming || self.is_accepted(own, connection).await) {
            return;
        }
        let _up = Up::new(own, self, connection);
        log::info!("linked to {self} at {}", connection.remote_address());
        let error = self.run(own, connection).await;
        log::warn!("the link to {self} has ended: {error}");
    }

    /// Sends this gateway's greeting on the first stream.
    async fn send_greeting(&self, own: &Shared, connection: &Connection) -> Option<()> {
        let mut stream = connection.open_uni().await.ok()?;
        let greeting = greeting(own.site_id, own.store_id);
        stream.write_all(&greeting).await.ok()?;
        stream.finish().ok()
    }

    /// Waits for the peer to accept or refuse an outgoing call.
    async fn is_accepted(&self, own: &Shared, connection: &Connection) -> bool {
        let _open = OpenCall::new(&self.open_calls);
        self.verify_greeting(own, connection).await
    }

    /// Reads the other side's greeting, and returns whether it identifies this peer. If not, the
    /// connection is closed.
    pub async fn verify_greeting(&self, own: &Shared, connection: &Connection) -> bool {
        let why = match read_greeting(connection, GREETING_TIMEOUT).await {
            Some(received) if received == greeting(own.site_id, self.store_id) => return true,
            Some(received) if received.starts_with(&own.site_id.to_be_bytes()) => {
                "it has another store than the site knows: take it into the site anew"
            }
            Some(_) => "it belongs to another site: take it into this one",
            None => "it does not say who it is",
        };
        let close_reason = connection.close_reason().map(RequestError::from);
        connection.close(0u32.into(), why.as_bytes());
        match close_reason {
            None => log::warn!("no link to {self}: {why}"),
            Some(RequestError::Refused(reason)) if reason != CROSSED => {
                log::warn!("{self} refuses the link from this gateway: {reason}");
                if let Some(refusal) = Refusal::read(&reason, *own.revision()) {
                    // If a refusal is already queued, this one is dropped and recurs with the next
                    // call.
                    let _ = own.refusals.try_send(refusal);
                }
            }
            Some(lost) => log::debug!("no link to {self}: {lost}"),
        }
        false
    }

    /// Writes and reads on all lanes. Once the future is dropped, no more messages are delivered.
    async fn run(&self, own: &Shared, connection: &Connection) -> ConnectionError {
        let tasks = Executor::new();
        for lane in Lane::ALL {
            let write = wire::write(connection, lane, self.queue(lane));
            tasks.spawn(write).detach();
        }
        let read = async {
            loop {
                match connection.accept_uni().await {
                    Ok(stream) => tasks.spawn(self.read(own, connection, stream)).detach(),
                    Err(error) => return error,
                }
            }
        };
        tasks.run(or(read, stalled(connection))).await
    }

    /// Delivers the messages of one stream to `hear`.
    async fn read(&self, own: &Shared, connection: &Connection, stream: RecvStream) {
        let mut messages = Messages::new(stream);
        let read = async {
            let lane = messages.lane().await?;
            loop {
                let message = messages.next(lane.message_bytes_max()).await?;
                let peer = self.store_id;
                (own.hear)(Event::Message {
                    peer,
                    lane,
                    message,
                });
            }
        };
        let ended: Result<Infallible, String> = read.await;
        let Err(why) = ended;
        if connection.close_reason().is_none() {
            log::warn!("ending the link to {self}: {why}");
            connection.close(0u32.into(), why.as_bytes());
        }
    }
}

impl std::fmt::Display for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the gateway with store {}", self.store_id)
    }
}

const GREETING_BYTES: usize = 24;

fn greeting(site_id: u128, store_id: u64) -> Vec<u8> {
    [&site_id.to_be_bytes()[..], &store_id.to_be_bytes()].concat()
}

/// Reads the other side's greeting from its first stream, if it arrives within `limit`.
pub(super) async fn read_greeting(connection: &Connection, limit: Duration) -> Option<Vec<u8>> {
    let received = within(limit, async {
        let mut stream = connection.accept_uni().await.ok()?;
        stream.read_to_end(GREETING_BYTES).await.ok()
    });
    received.await.flatten()
}

/// Returns once QUIC's estimate of the round trip is absurd. It paces by that estimate, and
/// stretches its timeouts with it, so the link would neither carry messages nor end.
async fn stalled(connection: &Connection) -> ConnectionError {
    while connection.rtt() < ROUND_TRIP_MAX {
        Timer::after(ROUND_TRIP_POLL).await;
    }
    ConnectionError::TimedOut
}

/// Waits for the next incoming call. Never returns once the channel is closed.
async fn next_call(calls: &Receiver<Connection>) -> Connection {
    match calls.recv().await {
        Ok(connection) => connection,
        Err(_) => pending().await,
    }
}

/// The back-off before the next attempt. Jitter keeps two gateways from dialling at the same
/// moment.
fn pause(failures: u32) -> Duration {
    let longest_ms = match failures {
        0 => 0,
        _ => (FIRST_PAUSE_MS << (failures - 1).min(16)).min(PAUSE_MS_MAX),
    };
    Duration::from_millis(fastrand::u64(longest_ms / 2..=longest_ms))
}

/// A guard that counts one call in `open_calls` until it is dropped.
struct OpenCall<'m>(&'m AtomicUsize);

impl OpenCall<'_> {
    fn new(count: &AtomicUsize) -> OpenCall<'_> {
        count.fetch_add(1, Ordering::Relaxed);
        OpenCall(count)
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A guard that emits `Event::Up` when created and `Event::Down` when dropped, even if the task is
/// cancelled.
struct Up<'m> {
    own: &'m Shared,
    member: &'m Member,
}

impl<'m> Up<'m> {
    fn new(own: &'m Shared, member: &'m Member, connection: &Connection) -> Up<'m> {
        *member.link() = Some(connection.clone());
        member.queues.iter().for_each(|queue| queue.reset(true));
        let peer = member.store_id;
        (own.hear)(Event::Up { peer });
        Up { own, member }
    }
}

impl Drop for Up<'_> {
    fn drop(&mut self) {
        *self.member.link() = None;
        self.member
            .queues
            .iter()
            .for_each(|queue| queue.reset(false));
        let peer = self.member.store_id;
        (self.own.hear)(Event::Down { peer });
    }
}
