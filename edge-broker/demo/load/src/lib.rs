//! Internal to edge-broker: the load generator of the demo and of the system tests.
//!
//! Its simulated devices publish at QoS 1, reconnect, repeat unacknowledged messages, and record
//! exactly which messages were acknowledged.
//!
//! ```text
//!  Plan, Script ──▶ devices, a task each ──MQTT──▶ gateway ──▶ log ─┐
//!                        └──▶ Book: sent, repeated, acked ──────────┴──▶ compare
//! ```

pub mod book;
mod compare;
mod device;
pub mod histogram;
mod mqtt;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub use book::Book;
pub use compare::{Verdict, compare};
pub use device::Device;

/// Identifies a message by device index and message number, both counted from 0.
pub type Id = (u32, u32);

/// Supplies the devices' client ids and messages.
pub trait Script: Send + Sync {
    /// Client id of a device.
    fn name(&self, device: u32) -> String;

    /// The MQTT topic and payload of a message. It must return the same result each time.
    fn message(&self, id: Id) -> (String, Vec<u8>);

    /// Called whenever a message is sent, with its connection and packet id.
    fn handle_sent(&self, _by: Connection, _packet_id: u16, _id: Id) {}
}

/// Identifies a device's connection. Only tests read the fields.
#[derive(Debug, Clone, Copy)]
#[allow(dead_code)]
pub struct Connection {
    /// The index of the gateway's address in `Field::doors`.
    pub door: usize,
    /// The device's local port.
    pub port: u16,
}

/// How devices behave.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The number of devices.
    pub devices: u32,
    /// The maximum number of unacknowledged messages per device.
    pub window: usize,
    /// The time between two messages of one device. With zero, messages are sent as fast as
    /// acknowledgements come.
    pub interval: Duration,
    /// The number of messages per device. `None` means until `Field::stop` is called.
    pub messages_each: Option<u32>,
}

/// A group of simulated devices, and the state that they share.
pub struct Field {
    /// The gateways' MQTT addresses. Devices are spread over them, and move to the next one when a
    /// connection ends. The list is mutable because a restarted gateway may have a new address.
    pub doors: Mutex<Vec<SocketAddr>>,
    plan: Plan,
    script: Arc<dyn Script>,
    book: Mutex<Book>,
    stopped: AtomicBool,
}

impl Field {
    /// Creates the group without starting its devices.
    pub fn new(doors: Vec<SocketAddr>, plan: Plan, script: Arc<dyn Script>) -> Arc<Field> {
        Arc::new(Field {
            doors: Mutex::new(doors),
            book: Mutex::new(Book::new(plan.devices)),
            plan,
            script,
            stopped: AtomicBool::new(false),
        })
    }

    /// Starts the devices. Each task ends when its messages are sent and acknowledged.
    pub fn start(self: &Arc<Field>) -> Vec<smol::Task<()>> {
        let devices = self.devices().into_iter();
        devices.map(|device| smol::spawn(device.run())).collect()
    }

    /// Creates the devices, for callers that run them on their own executor.
    pub fn devices(self: &Arc<Field>) -> Vec<Device> {
        let (now, devices) = (Instant::now(), self.plan.devices);
        let spread = self.plan.interval / devices.max(1);
        let device = |number| Device::new(number, self, now + spread * number);
        (0..devices).map(device).collect()
    }

    /// Stops the devices from publishing new messages. They still repeat unacknowledged ones.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// The index and address to use for a device's next connection, after `connections` earlier
    /// ones.
    fn door(&self, device: u32, connections: usize) -> (usize, SocketAddr) {
        let doors = lock(&self.doors);
        let door = (device as usize + connections) % doors.len();
        (door, doors[door])
    }

    /// Locks the record of sent messages. Do not hold the guard across an await.
    pub fn book(&self) -> MutexGuard<'_, Book> {
        lock(&self.book)
    }
}

/// Locks the mutex, even if a thread panicked while holding it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
