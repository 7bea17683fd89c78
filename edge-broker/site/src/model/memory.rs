//! A single budget for all memory that grows with client activity, and the measures that apply as
//! it runs out.
//!
//! ```text
//! memory.bytes_max = open slices + queue + raft's window    their own keys say how much
//!                  + recent frames + forwarder + doors       share what is left
//!
//! doors = stored state   sessions, subscriptions, wills, retained topics, Kafka groups
//!       + connections    the fixed cost of each client that is connected
//!       + buffers        messages on their way in and out; they get what the other two leave
//! ```
//! Each part stays within its own share, so the total cannot exceed the budget. `check-config`
//! refuses a budget that is too small for its parts.
//!
//! | usage | reaction |
//! |---|---|
//! | stored state and connections: 75 % of the doors' share | no new state is stored |
//! | the same: 85 % | new clients: refused for now |
//! | buffers: 50 % of their budget | sockets are read in small pieces, so publishers wait |
//! | 70 % | mailboxes: slow subscribers fall behind and read the log |
//! | 80 % | QoS 0 without the retain flag: neither delivered nor stored, counted in the ledger |
//! | 90 % | new clients: refused for now |
//! | 97 % | the client that holds the most: closed, one every 20 ms |
//!
//! Long-lived client state (`kept`) is never dropped for lack of memory. If more of it is loaded at
//! startup than its share allows, connections and buffers still get their part, so that clients can
//! connect and fetch their messages. Every refusal is recorded here and raises the alarm
//! `memory.pressure`.
//!
//! If the process is limited to less than 200 MiB, the automatic budget is 100 MiB or three
//! quarters of the limit, whichever is less. A checkpoint makes two copies of the sessions'
//! filters, which the budget does not cover.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The minimum that must be left for recent frames, the forwarder and the doors.
const REST_BYTES_MIN: usize = 8 << 20;
/// Recent frames and the forwarder gain no speed from more memory than these two limits.
const RECENT_BYTES_MAX: usize = 8 << 20;
const FORWARDER_BYTES_MAX: usize = 8 << 20;

/// New client state is refused once client state and connections use this percentage of the doors'
/// share.
const CLIENT_STATE_PERCENT: usize = 75;
/// New connections are refused once client state and connections use this percentage of the doors'
/// share.
const CONNECTED_PERCENT: usize = 85;

/// QoS 0 messages are shed once the doors' buffers use this percentage of their capacity.
pub const SHED_AT_PERCENT: usize = 80;
/// New clients are refused once the buffers use this percentage.
const REFUSE_AT_PERCENT: usize = 90;
/// The client that holds the most memory is disconnected once the buffers use this percentage.
const CLOSE_AT_PERCENT: usize = 97;

/// The share of each part, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// Caches and indexes of the slices that are open; counted as if they were always full.
    pub caches: usize,
    /// Appends that are not on disk yet.
    pub queue: usize,
    /// Raft's window of frames.
    pub window: usize,
    /// Newest committed frames, for readers that keep up.
    pub recent: usize,
    /// Batches on their way to central.
    pub forwarder: usize,
    /// The clients' long-lived state, connections and messages in transit.
    pub doors: usize,
}

/// The error for a memory budget that is too small for its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShortage {
    /// The smallest sufficient budget, which is the configured parts plus the minimum for the
    /// others.
    pub bytes_min: usize,
}

impl fmt::Display for MemoryShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "memory.bytes_max is less than its parts: twice storage.cache_bytes, an eighth of \
             slice_bytes for each of slices_open_max, queue_bytes_max, raft_memory_bytes_max and \
             {} MiB for the rest need {} MiB; raise it, or lower one of them",
            REST_BYTES_MIN >> 20,
            self.bytes_min.div_ceil(1 << 20)
        )
    }
}

impl MemoryShares {
    /// Divides what is left of `bytes_max` after the three configured parts.
    pub fn of(
        bytes_max: usize,
        caches: usize,
        queue: usize,
        window: usize,
    ) -> Result<MemoryShares, MemoryShortage> {
        let configured = caches.saturating_add(queue).saturating_add(window);
        let rest = bytes_max
            .checked_sub(configured)
            .filter(|rest| *rest >= REST_BYTES_MIN)
            .ok_or(MemoryShortage {
                bytes_min: configured.saturating_add(REST_BYTES_MIN),
            })?;
        let recent = (rest / 4).min(RECENT_BYTES_MAX);
        let forwarder = (rest / 4).min(FORWARDER_BYTES_MAX);
        Ok(MemoryShares {
            caches,
            queue,
            window,
            recent,
            forwarder,
            doors: rest - recent - forwarder,
        })
    }

    /// The limit for long-lived client state, such as sessions and subscriptions.
    pub fn kept_bytes_max(&self) -> usize {
        self.doors / 100 * CLIENT_STATE_PERCENT
    }
}

/// The memory use of one part of the budget, and its limit.
#[derive(Debug)]
pub struct Gauge {
    bytes: AtomicUsize,
    bytes_max: usize,
    /// The other users of the same share, if this is the gauge of the doors' buffers.
    shared_with: Option<Arc<Residents>>,
}

impl Gauge {
    /// Creates an empty gauge with this limit.
    pub fn new(bytes_max: usize) -> Gauge {
        Gauge {
            bytes: AtomicUsize::new(0),
            bytes_max,
            shared_with: None,
        }
    }

    /// Adds to the number of bytes that are held.
    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts from the number of bytes that are held.
    pub fn sub(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Sets the number of bytes that are held, for a part that does its own counting.
    pub fn set(&self, bytes: usize) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    /// Bytes held.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The current limit. For the doors' buffers, it shrinks as connections and client state grow.
    pub fn bytes_max(&self) -> usize {
        let shared_with = self
            .shared_with
            .as_deref()
            .map_or(0, Residents::charged_bytes);
        self.bytes_max.saturating_sub(shared_with)
    }

    /// Like [`Memory::note_refusal`], for callers that have only the gauge of the doors' buffers.
    pub fn note_refusal(&self, what: &'static str) {
        if let Some(residents) = &self.shared_with {
            residents.note_refusal(what);
        }
    }

    fn percent(&self) -> usize {
        percent(self.bytes(), self.bytes_max())
    }
}

/// A guard that charges bytes to a gauge and releases them when it is dropped.
#[derive(Debug)]
pub struct Held {
    gauge: Arc<Gauge>,
    bytes: usize,
}

impl Held {
    /// Creates a holder that counts towards `gauge`, and holds nothing yet.
    pub fn of(gauge: &Arc<Gauge>) -> Held {
        let (gauge, bytes) = (gauge.clone(), 0);
        Held { gauge, bytes }
    }

    /// Bytes that it holds.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the number of bytes that are held.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.gauge.add(bytes - before);
        } else if bytes < before {
            self.gauge.sub(before - bytes);
        }
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.set(0);
    }
}

fn percent(bytes: usize, of: usize) -> usize {
    // A hundred times 43 MB does not fit into 32 bits.
    let percent = (bytes as u64).saturating_mul(100) / of.max(1) as u64;
    usize::try_from(percent).unwrap_or(usize::MAX)
}

/// The last time that something was refused or dropped for lack of memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryRefusal {
    /// What was refused, such as "a subscription".
    pub what: &'static str,
    /// The time since the refusal.
    pub age: Duration,
    /// Refusals of all kinds since the start.
    pub count: u64,
}

/// The long-lived parts of the doors' share.
#[derive(Debug)]
struct Residents {
    persistent: Arc<Gauge>,
    connections: Arc<Gauge>,
    refusal: Mutex<Option<(&'static str, Instant, u64)>>,
}

impl Residents {
    /// Returns the bytes that the long-lived parts take from the share. Stored state beyond its
    /// limit takes nothing from the others.
    fn charged_bytes(&self) -> usize {
        self.persistent.bytes().min(self.persistent.bytes_max) + self.connections.bytes()
    }

    fn note_refusal(&self, what: &'static str) {
        let mut last = self.refusal.lock().unwrap_or_else(PoisonError::into_inner);
        let count = last.map_or(0, |(_, _, count)| count);
        *last = Some((what, Instant::now(), count + 1));
    }
}

/// How full the doors' buffers are. Each level includes the measures of the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Enough memory is free.
    Low,
    /// QoS 0 messages are shed, and counted.
    ShedQos0,
    /// New clients are refused for now.
    RefuseClients,
    /// The client that holds the most is closed.
    CloseSlow,
}

/// Tracks the memory use of all parts of the budget.
#[derive(Debug)]
pub struct Memory {
    bytes_max: usize,
    caches: usize,
    pub(crate) queue: Arc<Gauge>,
    pub(crate) window: Gauge,
    pub(crate) recent: Gauge,
    forwarder: Arc<Gauge>,
    doors: Arc<Gauge>,
    residents: Arc<Residents>,
    /// The part of the `kept` gauge that the site's replicated state accounts for.
    state_bytes: AtomicUsize,
}

impl Memory {
    pub(crate) fn new(bytes_max: usize, shares: &MemoryShares) -> Memory {
        let residents = Arc::new(Residents {
            persistent: Arc::new(Gauge::new(shares.kept_bytes_max())),
            connections: Arc::new(Gauge::new(shares.doors / 100 * CONNECTED_PERCENT)),
            refusal: Mutex::default(),
        });
        let doors = Gauge {
            shared_with: Some(residents.clone()),
            ..Gauge::new(shares.doors)
        };
        Memory {
            bytes_max,
            caches: shares.caches,
            queue: Arc::new(Gauge::new(shares.queue)),
            window: Gauge::new(shares.window),
            recent: Gauge::new(shares.recent),
            forwarder: Arc::new(Gauge::new(shares.forwarder)),
            doors: Arc::new(doors),
            residents,
            state_bytes: AtomicUsize::new(0),
        }
    }

    /// The whole budget.
    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The gauge to which the forwarder reports its memory use.
    pub fn forwarder(&self) -> &Arc<Gauge> {
        &self.forwarder
    }

    /// The gauge to which the doors report the size of their buffers.
    pub fn doors(&self) -> &Arc<Gauge> {
        &self.doors
    }

    /// The gauge of long-lived client state, including that of offline clients.
    pub fn kept(&self) -> &Arc<Gauge> {
        &self.residents.persistent
    }

    /// The gauge of the fixed cost of connections.
    pub fn connections(&self) -> &Arc<Gauge> {
        &self.residents.connections
    }

    /// Sets how much memory the site's replicated state uses for clients.
    pub(crate) fn set_state_bytes(&self, bytes: usize) {
        let before = self.state_bytes.swap(bytes, Ordering::Relaxed);
        if bytes != before {
            self.kept().add(bytes);
            self.kept().sub(before);
        }
    }

    /// The bytes that are still available for long-lived client state.
    pub fn kept_room(&self) -> usize {
        let used = self.kept().bytes() + self.connections().bytes();
        self.kept().bytes_max().saturating_sub(used)
    }

    /// Whether new client state of this size fits the budget. If not, a refusal is recorded.
    ///
    /// Call this before storing something for a client, but not for state that is loaded at
    /// startup.
    pub fn admit(&self, bytes: usize, what: &'static str) -> bool {
        let fits = bytes <= self.kept_room();
        if !fits {
            self.note_refusal(what);
        }
        fits
    }

    /// Charges `bytes` for a new connection. If the connection does not fit, records a refusal and
    /// returns `None`.
    pub fn admit_connection(&self, bytes: usize) -> Option<Held> {
        let fits = self.residents.charged_bytes() + bytes <= self.connections().bytes_max();
        if !fits || self.pressure() >= Pressure::RefuseClients {
            self.note_refusal("a connection");
            return None;
        }
        let mut held = Held::of(self.connections());
        held.set(bytes);
        Some(held)
    }

    /// Notes that something, such as "a subscription", was refused or dropped for lack of memory.
    pub fn note_refusal(&self, what: &'static str) {
        self.residents.note_refusal(what);
    }

    /// The last refusal, if there was one.
    pub fn last_refusal(&self) -> Option<MemoryRefusal> {
        let last = self.residents.refusal.lock();
        let (what, at, count) = (*last.unwrap_or_else(PoisonError::into_inner))?;
        let age = at.elapsed();
        Some(MemoryRefusal { what, age, count })
    }

    /// Bytes that all parts hold.
    pub fn bytes(&self) -> usize {
        let site = self.queue.bytes() + self.window.bytes() + self.recent.bytes();
        let clients = self.kept().bytes() + self.connections().bytes() + self.doors.bytes();
        self.caches + site + self.forwarder.bytes() + clients
    }

    /// Whether the doors should take in as little as they can. While the queue is nearly full that
    /// begins early, because whatever they read would only wait in their buffers.
    pub fn wants_backpressure(&self) -> bool {
        let (bytes, capacity) = (self.doors.bytes(), self.doors.bytes_max());
        let is_queue_full = || self.queue.bytes() >= self.queue.bytes_max() / 4 * 3;
        bytes >= capacity / 8 && (bytes >= capacity / 2 || is_queue_full())
    }

    /// The measure that the doors should take. It depends only on their buffers, because the other
    /// parts limit themselves, and disconnecting a client would free none of their memory.
    pub fn pressure(&self) -> Pressure {
        match self.doors.percent() {
            CLOSE_AT_PERCENT.. => Pressure::CloseSlow,
            REFUSE_AT_PERCENT.. => Pressure::RefuseClients,
            SHED_AT_PERCENT.. => Pressure::ShedQos0,
            _ => Pressure::Low,
        }
    }
}

#[cfg(test)]
mod tests;
