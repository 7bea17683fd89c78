//! The connected clients. Each client id has one connection, and a newer one takes over.

mod listing;
mod stalled;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base::lock;
use bytes::Bytes;
use door::limits::Takeovers;
use edge_site::{Held, Pressure, Site};
use smol::lock::Semaphore;

pub use self::listing::ClientInfo;
pub(crate) use self::listing::ConnectionDetails;
use self::stalled::StallCheck;
use crate::codec::packet::{Limit, Reason, Violation};
use crate::message::name;
use crate::metrics::Monitor;
use crate::protocol::MEMORY_BYTES_MAX;
use crate::subscription::mailbox::Mailbox;

/// The clients of this gateway by their ids.
pub(crate) struct Clients {
    site: Site,
    monitor: Arc<Monitor>,
    count_max: AtomicUsize,
    connected: Mutex<HashMap<Bytes, Client>>,
    next_id: AtomicU64,
    /// The earliest time at which another client may be disconnected to free memory.
    relief_due_ms: AtomicU64,
    stall_check: Mutex<StallCheck>,
    is_stopping: AtomicBool,
    /// While memory is short, a connection needs one of these to read a large packet to its end.
    pub(crate) read_permits: Arc<Semaphore>,
    /// While memory is short, a connection needs one of these to fetch messages from the log.
    pub(crate) fetch_permits: Arc<Semaphore>,
}

/// The memory that a connection takes by itself.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Footprint {
    pub(crate) bytes: usize,
    /// The number of layers (TLS, WebSocket) between the socket and MQTT.
    pub(crate) layers: usize,
}

/// The reason why another task asks a connection to close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// Another connection came with the same client id.
    TakenOver,
    /// The client has already reconnected to another gateway.
    Elsewhere,
    /// The site changed the client's session while this gateway was cut off.
    Outdated,
    /// The same, and since this time another gateway answers for its will.
    Adopted(u64),
    /// The gateway is short of memory, and no other client holds as much of it.
    HoldsMost,
    /// The client has stopped reading, and others wait for the memory of its large message.
    Stalled,
    /// The gateway is stopping.
    Stop,
    /// An operator disconnects the client.
    Kicked,
    /// An operator disconnects the client and deletes its session.
    Forgotten,
}

/// Keeps the first signal for a connection. It also wakes the connection when rights change.
#[derive(Debug, Default)]
pub(crate) struct SignalSlot {
    signal: Mutex<(Option<Signal>, Option<Waker>)>,
    is_confirmed: AtomicBool,
    /// The client has hung up, and messages that it will not send again wait for its quota.
    is_draining: AtomicBool,
}

impl SignalSlot {
    fn notify(&self, signal: Signal) {
        lock(&self.signal).0.get_or_insert(signal);
        self.notify_changed();
    }

    /// Wakes the connection, so that it checks for changes to its rights, settings or claim.
    pub(crate) fn notify_changed(&self) {
        let waker = lock(&self.signal).1.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Whether the log has confirmed the connection's claim since the last call.
    pub(crate) fn take_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
            && self.is_confirmed.swap(false, Ordering::Acquire)
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.is_draining.store(is_draining, Ordering::Relaxed);
    }

    /// Returns the signal once there is one. Only the task that polled last is woken.
    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<Signal> {
        let (signalled, waker) = &mut *lock(&self.signal);
        if let Some(signal) = signalled {
            return Poll::Ready(*signal);
        }
        match waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Waits for a signal.
    pub(crate) async fn signalled(&self) {
        std::future::poll_fn(|cx| self.poll(cx)).await;
    }
}

struct Client {
    /// The number of this connection, which is higher for each new one.
    number: u64,
    signal_slot: Arc<SignalSlot>,
    /// The mailbox of the client's session, once the client is accepted.
    mailbox: Option<Arc<Mailbox>>,
    /// The details for client lists, set once the connection is running.
    details: Option<ConnectionDetails>,
    peer: SocketAddr,
    /// The takeovers of this client id, including those before this connection.
    takeovers: Takeovers,
    /// Signalled when the connection's task has ended.
    ended: Arc<base::Signal>,
    /// The `ended` signal of the earlier connection, while this one is waiting for it.
    waits_for: Option<Arc<base::Signal>>,
}

/// Why there is no slot for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoSlot {
    /// A setting allows no more clients.
    Full(Violation),
    /// Another connection of the same client came while this one waited, or the gateway stops.
    Superseded,
}

/// A connection's entry in the client table, which is removed on drop.
pub(crate) struct Registered {
    clients: Arc<Clients>,
    client_id: Bytes,
    number: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) signal_slot: Arc<SignalSlot>,
    ended: Arc<base::Signal>,
    /// As in its [`Footprint`].
    pub(crate) layers: usize,
    _footprint: Held,
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.clients.unregister(&self.client_id, self.number);
        // Wake any new connection that is waiting for this slot.
        self.ended.give();
    }
}

/// The number of read permits and of fetch permits. Each covers one packet and its copy.
const PERMITS: usize = 4;

/// The refusal of a client for lack of memory.
pub(crate) fn no_memory() -> Violation {
    let what = "the gateway's memory is nearly used";
    Violation::new(Reason::SERVER_BUSY, what).by(Limit::of(MEMORY_BYTES_MAX))
}

/// The pause after disconnecting a client for lack of memory, which lets it free what it holds.
const RELIEF_MS: u64 = 20;

/// How long a new connection waits for an older one of the same client. This is longer than the old
/// connection's last appends may wait for capacity, because its will is queued right after them.
const TAKE_OVER_WAIT: Duration = Duration::from_secs(4);

/// The time allowed for an old connection to read its last bytes after its client has reconnected.
const LAST_READ_WAIT: Duration = Duration::from_millis(20);

impl Clients {
    /// Creates an empty table for at most `count_max` clients.
    pub(crate) fn new(site: Site, monitor: Arc<Monitor>, count_max: usize) -> Clients {
        Clients {
            site,
            monitor,
            count_max: count_max.into(),
            connected: Mutex::default(),
            next_id: AtomicU64::new(1),
            relief_due_ms: AtomicU64::new(0),
            stall_check: Mutex::default(),
            is_stopping: AtomicBool::new(false),
            read_permits: Arc::new(Semaphore::new(PERMITS)),
            fetch_permits: Arc::new(Semaphore::new(PERMITS)),
        }
    }

    /// Changes the limit for new clients. Those that are connected stay.
    pub(crate) fn set_count_max(&self, count_max: usize) {
        self.count_max.store(count_max, Ordering::Relaxed);
    }

    /// Registers a client, and signals any older connection with the same id to close.
    ///
    /// Waits until the older connection is done, so that its messages and its will come first. Only
    /// the newest connection waits, so a client holds few sockets however often it reconnects.
    pub(crate) async fn register(
        self: &Arc<Self>,
        client_id: &Bytes,
        peer: SocketAddr,
        footprint: Footprint,
    ) -> Result<Registered, NoSlot> {
        let (registered, older_ended) = self.enter(client_id, peer, footprint)?;
        if let Some(older_ended) = older_ended {
            let either = smol::future::or(registered.signal_slot.signalled(), older_ended.given());
            base::within(TAKE_OVER_WAIT, either).await;
        }
        let is_newest = self.change(&registered, |client| client.waits_for = None);
        if !is_newest || self.is_stopping() {
            return Err(NoSlot::Superseded);
        }
        Ok(registered)
    }

    /// Waits for an older connection of the client whose last messages wait for its quota.
    pub(crate) async fn await_drained(&self, client_id: &Bytes) {
        let signals_of = |it: &Client| (it.signal_slot.clone(), it.ended.clone());
        let Some((older, ended)) = lock(&self.connected).get(client_id).map(signals_of) else {
            return;
        };
        base::within(LAST_READ_WAIT, ended.given()).await;
        if older.is_draining.load(Ordering::Relaxed) {
            ended.given().await;
        }
    }

    /// Takes the slot of a client id. Also returns the `ended` signal of the connection to wait
    /// for.
    fn enter(
        self: &Arc<Self>,
        client_id: &Bytes,
        peer: SocketAddr,
        footprint: Footprint,
    ) -> Result<(Registered, Option<Arc<base::Signal>>), NoSlot> {
        let ended = Arc::<base::Signal>::default();
        let number = self.next_id.fetch_add(1, Ordering::Relaxed);
        let signal_slot = Arc::<SignalSlot>::default();
        let mut clients = lock(&self.connected);
        let held = self.admit(&clients, client_id, footprint.bytes);
        let held = held.map_err(NoSlot::Full)?;
        let (mut takeovers, mut rival) = (Takeovers::default(), None);
        let older_ended = clients.remove(client_id).map(|older| {
            takeovers = older.takeovers;
            rival = takeovers.note(self.monitor.now_ms()).then_some(older.peer);
            older.signal_slot.notify(Signal::TakenOver);
            // If the older connection itself waits for one before it, it gives way at once, and the
            // new one waits in its place. Example: connection 1 is storing its last messages, and 2
            // waits for it. When 3 comes, 2 ends at once, and 3 waits for 1.
            older.waits_for.unwrap_or(older.ended)
        });
        let client = Client {
            number,
            signal_slot: signal_slot.clone(),
            mailbox: None,
            details: None,
            peer,
            takeovers,
            ended: ended.clone(),
            waits_for: older_ended.clone(),
        };
        clients.insert(client_id.clone(), client);
        drop(clients);
        if let Some(rival) = rival {
            self.note_conflict(client_id, rival, peer);
        }
        let registered = Registered {
            clients: self.clone(),
            client_id: client_id.clone(),
            number,
            peer,
            signal_slot,
            ended,
            layers: footprint.layers,
            _footprint: held,
        };
        Ok((registered, older_ended))
    }

    /// Checks the limits for a new connection and charges its memory. A takeover is always
    /// admitted.
    fn admit(
        &self,
        clients: &HashMap<Bytes, Client>,
        client_id: &Bytes,
        bytes: usize,
    ) -> Result<Held, Violation> {
        let (memory, count) = (self.site.memory(), clients.len());
        if clients.contains_key(client_id) {
            let mut held = Held::of(memory.connections());
            held.set(bytes);
            return Ok(held);
        }
        let count_max = self.count_max.load(Ordering::Relaxed);
        if count >= count_max {
            let limit = Limit::passed("mqtt.connections_max", count + 1, count_max);
            return Err(Violation::new(Reason::SERVER_BUSY, "too many clients").by(limit));
        }
        memory.admit_connection(bytes).ok_or_else(no_memory)
    }

    /// Reports that two connections with one client id keep taking over from each other, since
    /// neither can know why.
    fn note_conflict(&self, client_id: &Bytes, older: SocketAddr, newer: SocketAddr) {
        self.monitor.counters.id_conflicts.add(1);
        if self.monitor.should_log(client_id, "conflict") {
            let name = name(client_id);
            log::warn!(
                "client id {name} is used by two devices that throw each other out, at {older} \
                 and {newer}: give each device an id of its own; if it is one device, its \
                 connection breaks again and again"
            );
        }
    }

    /// Changes the entry of a connection. Returns false if a newer one has taken over meanwhile.
    fn change(&self, registered: &Registered, change: impl FnOnce(&mut Client)) -> bool {
        let mut clients = lock(&self.connected);
        let client = clients.get_mut(&registered.client_id);
        let client = client.filter(|client| client.number == registered.number);
        client.map(change).is_some()
    }

    /// Sets the mailbox that receives the messages of an accepted client.
    pub(crate) fn welcome(&self, registered: &Registered, mailbox: &Arc<Mailbox>) {
        self.change(registered, |client| client.mailbox = Some(mailbox.clone()));
    }

    /// Disconnects the client that holds the most memory, as a last resort under memory pressure.
    pub(crate) fn disconnect_largest(&self) {
        if self.site.memory().pressure() < Pressure::CloseSlow {
            return;
        }
        let now_ms = self.monitor.now_ms();
        if now_ms < self.relief_due_ms.load(Ordering::Relaxed) {
            return;
        }
        let clients = lock(&self.connected);
        let held = |client: &&Client| client.mailbox.as_ref().map_or(0, |one| one.held_bytes());
        let largest = clients.values().max_by_key(held);
        // Disconnecting a client that holds nothing would free no memory.
        if let Some(largest) = largest.filter(|client| held(client) > 0) {
            let due_ms = now_ms + RELIEF_MS;
            self.relief_due_ms.store(due_ms, Ordering::Relaxed);
            largest.signal_slot.notify(Signal::HoldsMost);
        }
    }

    /// Removes a client, unless another connection has taken over its id.
    fn unregister(&self, client_id: &Bytes, number: u64) {
        let mut clients = lock(&self.connected);
        if clients.get(client_id).map(|one| one.number) == Some(number) {
            clients.remove(client_id);
        }
    }

    /// Signals an established connection to close because its session has moved or changed in the
    /// log. The returned signal fires when the connection has ended.
    pub(crate) fn request_close(
        &self,
        client_id: &Bytes,
        signal: Signal,
    ) -> Option<Arc<base::Signal>> {
        let clients = lock(&self.connected);
        let client = clients.get(client_id).filter(|one| one.mailbox.is_some())?;
        client.signal_slot.notify(signal);
        Some(client.ended.clone())
    }

    /// Tells a client's connection that its claim is committed.
    pub(crate) fn confirm(&self, client_id: &Bytes) {
        let clients = lock(&self.connected);
        if let Some(client) = clients.get(client_id).filter(|one| one.mailbox.is_some()) {
            let slot = &client.signal_slot;
            slot.is_confirmed.store(true, Ordering::Release);
            slot.notify_changed();
        }
    }

    /// The ids of all clients that are connected.
    pub(crate) fn ids(&self) -> Vec<Bytes> {
        lock(&self.connected).keys().cloned().collect()
    }

    /// Whether a client with this id is connected.
    pub(crate) fn is_connected(&self, client_id: &Bytes) -> bool {
        lock(&self.connected).contains_key(client_id)
    }

    /// Whether a client is connected and has its session.
    pub(crate) fn is_served(&self, client_id: &Bytes) -> bool {
        self.has_session(client_id) == Some(true)
    }

    /// Whether a client has sent its CONNECT and waits for its session.
    pub(crate) fn is_connecting(&self, client_id: &Bytes) -> bool {
        self.has_session(client_id) == Some(false)
    }

    fn has_session(&self, client_id: &Bytes) -> Option<bool> {
        Some(lock(&self.connected).get(client_id)?.mailbox.is_some())
    }

    /// The number of connected clients.
    pub(crate) fn len(&self) -> usize {
        lock(&self.connected).len()
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::SeqCst)
    }

    /// Tells every connection that rights or settings have changed.
    pub(crate) fn notify_changed(&self) {
        for client in lock(&self.connected).values() {
            client.signal_slot.notify_changed();
        }
    }

    /// Tells every connection to end.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        for client in lock(&self.connected).values() {
            client.signal_slot.notify(Signal::Stop);
        }
    }
}
