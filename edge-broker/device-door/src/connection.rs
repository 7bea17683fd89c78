//! The task that serves one socket connection or serial line. A serial line may carry several
//! devices.
//!
//! ```text
//!  line ─▶ Sessions ─▶ Client ─▶ Bridge::append_numbered ─▶ log
//!  line ◀─ Sessions ◀─ Client ◀─ stored, commands ◀─────────┘
//! ```

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::{lock, within};
use firmware_client::gateway::{Output, Session};
use mqtt_door::OfflineReason;
use smol::Timer;
use smol::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::client::{Client, ClientEvent, End};
use super::health::Health;
use super::metrics::Errors;
use super::sessions::Sessions;
use super::{Door, RETRY_DELAY};

/// The size of the read buffer.
const READ_BYTES: usize = 4096;

/// A device that accepts no bytes for this long is considered gone.
const WRITE_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection is closed if its device has not proved its key within this time.
const LOGIN_TIMEOUT_MS: u64 = 90_000;

/// A connection is closed after this many wrong proofs.
const WRONG_PROOFS_MAX: u64 = 3;

/// A connection or a serial line.
pub struct Connection<S> {
    door: Arc<Door>,
    line: S,
    name: Arc<str>,
    sessions: Sessions,
    /// The sessions' errors that have already been added to the door's counters.
    counted: Errors,
    /// The clients by address. They are boxed because a `BTreeMap` node always allocates eleven
    /// entries.
    clients: BTreeMap<u8, Box<Client>>,
    /// The permit that the connection holds while it is unauthenticated.
    permit: Option<door::PendingPermit>,
    /// The deadline for proving a key. A device that loses power never closes its connection.
    login_deadline_ms: u64,
    /// True for a socket, which closes when its device is disconnected. A serial line stays open.
    is_socket: bool,
    /// The health monitor of a serial line, which is notified of every read.
    health: Option<Arc<Mutex<Health>>>,
    /// Fires at `timer_at_ms`. It is reset only for an earlier deadline, so it may fire early.
    timer: Timer,
    timer_at_ms: u64,
}

enum Event {
    Read(usize),
    Client(u8, ClientEvent),
    Tick,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Creates a connection that waits for its first frame. Sockets have a `permit`, and serial
    /// lines have none.
    pub fn new(
        door: Arc<Door>,
        line: S,
        name: &str,
        sessions: Sessions,
        permit: Option<door::PendingPermit>,
    ) -> Self {
        let login_deadline_ms = door.now_ms() + LOGIN_TIMEOUT_MS;
        Connection {
            door,
            line,
            name: name.into(),
            sessions,
            counted: Errors::default(),
            clients: BTreeMap::new(),
            is_socket: permit.is_some(),
            permit,
            login_deadline_ms,
            health: None,
            timer: Timer::never(),
            timer_at_ms: u64::MAX,
        }
    }

    /// Makes a serial line report to `health` whether the bytes it receives form valid frames.
    pub fn reporting_to(mut self, health: Arc<Mutex<Health>>) -> Self {
        self.health = Some(health);
        self
    }

    /// Serves the connection until it closes or its device must be disconnected.
    pub async fn run(mut self) -> End {
        let end = loop {
            if let Err(end) = self.turn().await {
                break end;
            }
        };
        self.count();
        if let End::Refused(why) = &end {
            log::debug!(
                "{} is sent away, the store takes nothing now: {why}",
                self.name
            );
            // Keep the connection open during the pause, or the device would reconnect at once.
            Timer::after(RETRY_DELAY).await;
        }
        end
    }

    async fn turn(&mut self) -> Result<(), End> {
        self.restart_if_central_changed()?;
        // Boxing keeps this future small, which matters when ten thousand idle devices wait in
        // `next`.
        Box::pin(self.handle_outputs()).await?;
        self.count();
        self.write().await?;
        match self.next().await {
            Event::Read(0) => return Err(End::Gone),
            Event::Client(address, event) => {
                let handle = async |client: &mut Client, session: &mut Session| {
                    client.handle_event(session, event).await
                };
                Box::pin(self.client(address, handle)).await?;
            }
            Event::Tick
                if self.permit.is_some() && self.door.now_ms() >= self.login_deadline_ms =>
            {
                return Err(End::Gone);
            }
            Event::Read(_) | Event::Tick => {}
        }
        self.sessions.handle_tick(self.door.now_ms());
        Ok(())
    }

    /// Restarts all sessions if a reload has added or removed central, because a session cannot
    /// change whether it offers that level. The devices then resend their unacknowledged messages.
    fn restart_if_central_changed(&mut self) -> Result<(), End> {
        let has_central = self.door.has_central();
        if std::mem::replace(&mut self.sessions.rules().has_central, has_central) == has_central {
            return Ok(());
        }
        let mut addresses = self.sessions.addresses().into_iter();
        addresses.try_for_each(|address| self.restart(address, false))
    }

    async fn handle_outputs(&mut self) -> Result<(), End> {
        while let Some((address, output)) = self.sessions.poll_output() {
            if let Output::Opened { name, .. } = &output {
                self.restart_duplicates(address, name)?;
            }
            let handle = async |client: &mut Client, session: &mut Session| {
                client.handle_output(session, output).await
            };
            self.client(address, handle).await?;
        }
        let now_ms = self.door.now_ms();
        let mut next = 0;
        while let Some(address) = self.address_from(next) {
            // This cannot overflow, because the highest address is 254.
            next = address + 1;
            let advance = async |client: &mut Client, session: &mut Session| {
                client.append(session).await?;
                client.run_checks(session, now_ms).await
            };
            self.client(address, advance).await?;
        }
        Ok(())
    }

    /// The lowest address of a client that is at least `next`.
    fn address_from(&self, next: u8) -> Option<u8> {
        self.clients
            .range(next..)
            .next()
            .map(|(address, _)| *address)
    }

    /// Restarts any session that has the same device name at another address on this line.
    fn restart_duplicates(&mut self, address: u8, name: &str) -> Result<(), End> {
        let others = self.clients.iter();
        let others = others.filter(|(at, client)| **at != address && client.name() == name);
        let others: Vec<u8> = others.map(|(at, _)| *at).collect();
        for other in others {
            if self.door.should_log(name, "twin") {
                log::warn!("two devices on {} are called {name}", self.name);
            }
            self.restart(other, false)?;
        }
        Ok(())
    }

    /// Runs `work` on the client at `address`. If that ends the session, a serial line restarts the
    /// session and a socket closes.
    async fn client(
        &mut self,
        address: u8,
        work: impl AsyncFnOnce(&mut Client, &mut Session) -> Result<(), End>,
    ) -> Result<(), End> {
        let has_central = self.sessions.rules().has_central;
        let new = || {
            Box::new(Client::new(
                self.door.clone(),
                self.name.clone(),
                has_central,
            ))
        };
        let client = self.clients.entry(address).or_insert_with(new);
        let Some(session) = self.sessions.get(address) else {
            return Ok(());
        };
        session.watch(self.door.watchers.is_any());
        let result = work(client, session).await;
        if let Err(End::Refused(why)) = &result {
            let description = format!("its messages cannot be stored now: {why}");
            client.note_end(OfflineReason::Error, &description);
        }
        if client.is_open() {
            self.permit = None;
        } else if self.is_socket && self.permit.is_none() {
            // The device hung up or timed out, so the connection counts as unauthenticated again.
            self.permit = Some(self.door.pending_permit());
            self.login_deadline_ms = self.door.now_ms() + LOGIN_TIMEOUT_MS;
        }
        let is_guessing = session.counters().wrong_proofs >= WRONG_PROOFS_MAX;
        match result {
            Ok(()) if is_guessing && self.is_socket => Err(End::Evicted),
            Err(end) if !self.is_socket => {
                log::debug!("a device on {} begins anew: {end:?}", self.name);
                self.restart(address, matches!(end, End::Refused(_)))
            }
            result => result,
        }
    }

    /// Restarts the session of one device. With `has_pause`, the device cannot log in again at
    /// once.
    fn restart(&mut self, address: u8, has_pause: bool) -> Result<(), End> {
        self.count();
        self.clients.remove(&address);
        if has_pause {
            let has_central = self.sessions.rules().has_central;
            let mut client = Client::new(self.door.clone(), self.name.clone(), has_central);
            client.pause_logins();
            self.clients.insert(address, Box::new(client));
        }
        let restarted = self.sessions.restart(address, self.door.now_ms());
        self.counted = self.sessions.errors();
        restarted.map_err(|_| End::Gone)
    }

    /// Adds the new errors of the line to the door's counters.
    fn count(&mut self) {
        let before = std::mem::replace(&mut self.counted, self.sessions.errors());
        self.door.counters.add(before, self.counted);
    }

    /// Waits for the next thing to happen.
    async fn next(&mut self) -> Event {
        self.set_timer();
        poll_fn(|cx| self.poll_event(cx)).await
    }

    fn set_timer(&mut self) {
        let checks = self
            .clients
            .values()
            .filter_map(|client| client.deadline_ms());
        let permit = self.permit.as_ref().map(|_| self.login_deadline_ms);
        let deadline_ms = checks
            .chain(self.sessions.deadline_ms())
            .chain(permit)
            .min();
        let Some(at_ms) = deadline_ms.filter(|at_ms| *at_ms < self.timer_at_ms) else {
            return;
        };
        let wait_ms = at_ms.saturating_sub(self.door.now_ms());
        self.timer.set_after(Duration::from_millis(wait_ms));
        self.timer_at_ms = at_ms;
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        for (address, client) in &mut self.clients {
            if let Poll::Ready(event) = client.poll_event(cx) {
                return Poll::Ready(Event::Client(*address, event));
            }
        }
        if let Some(permit) = &self.permit
            && permit.poll_lost(cx).is_ready()
        {
            return Poll::Ready(Event::Read(0));
        }
        if Pin::new(&mut self.timer).poll(cx).is_ready() {
            self.timer_at_ms = u64::MAX;
            return Poll::Ready(Event::Tick);
        }
        if self.clients.values().any(|client| client.is_full()) {
            // The task is woken when the append in flight finishes.
            return Poll::Pending;
        }
        let mut bytes = [0; READ_BYTES];
        let count = ready!(Pin::new(&mut self.line).poll_read(cx, &mut bytes)).unwrap_or(0);
        self.handle_bytes(bytes.get(..count).unwrap_or_default());
        Poll::Ready(Event::Read(count))
    }

    fn handle_bytes(&mut self, bytes: &[u8]) {
        let (now_ms, frames) = (self.door.now_ms(), self.sessions.frames());
        self.sessions.handle_bytes(now_ms, bytes);
        if let Some(health) = self.health.as_ref().filter(|_| !bytes.is_empty()) {
            lock(health).handle_bytes(now_ms, self.sessions.frames() > frames);
            if let Some(address) = self.sessions.poll_late() {
                lock(health).handle_late(now_ms, address);
            }
        }
    }

    async fn write(&mut self) -> Result<(), End> {
        let bytes = self.sessions.take_bytes(self.door.now_ms());
        if bytes.is_empty() {
            return Ok(());
        }
        let written: Option<io::Result<()>> =
            within(WRITE_TIMEOUT, self.line.write_all(&bytes)).await;
        match written {
            Some(Ok(())) => Ok(()),
            _ => Err(End::Gone),
        }
    }
}
