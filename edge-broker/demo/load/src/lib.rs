//! Internal to edge-broker: the load generator of the demo and of the system tests.
//!
//! Its devices publish at QoS 1, reconnect, repeat what was not acknowledged, and record exactly
//! what was.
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

/// Device and number of a message; both count from 0.
pub type Id = (u32, u32);

/// Names and messages of devices.
pub trait Script: Send + Sync {
    /// Client id of a device.
    fn name(&self, device: u32) -> String;

    /// MQTT topic and payload of a message, the same each time.
    fn message(&self, id: Id) -> (String, Vec<u8>);

    /// A message leaves by this connection under this packet id.
    fn handle_sent(&self, _by: Connection, _packet_id: u16, _id: Id) {}
}

/// A connection of a device. Only tests ask which one it was.
#[derive(Debug, Clone, Copy)]
#[allow(dead_code)]
pub struct Connection {
    /// Place of the gateway's door in the list of the field.
    pub door: usize,
    /// Port of the device's end.
    pub port: u16,
}

/// How devices behave.
#[derive(Debug, Clone)]
pub struct Plan {
    /// How many there are.
    pub devices: u32,
    /// Unacknowledged messages a device keeps; then it publishes nothing new.
    pub window: usize,
    /// The time between two messages of one device. With zero, messages are sent as fast as
    /// acknowledgements come.
    pub interval: Duration,
    /// Messages of one device. `None` means until the field is stopped.
    pub messages_each: Option<u32>,
}

/// Shared by all devices.
pub struct Field {
    /// MQTT doors. Each device has a first one, and tries the next one when a connection ends. A
    /// gateway that starts again may have another one.
    pub doors: Mutex<Vec<SocketAddr>>,
    plan: Plan,
    script: Arc<dyn Script>,
    book: Mutex<Book>,
    stopped: AtomicBool,
}

impl Field {
    /// A field whose devices have not begun.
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

    /// The devices, for an executor of the caller.
    pub fn devices(self: &Arc<Field>) -> Vec<Device> {
        let (now, devices) = (Instant::now(), self.plan.devices);
        let spread = self.plan.interval / devices.max(1);
        let device = |number| Device::new(number, self, now + spread * number);
        (0..devices).map(device).collect()
    }

    /// From now on devices publish nothing new; they repeat what is not acknowledged until it is.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// The door for a connection, by the number of its device and the connections before it; with
    /// its place in the list.
    fn door(&self, device: u32, connections: usize) -> (usize, SocketAddr) {
        let doors = lock(&self.doors);
        let door = (device as usize + connections) % doors.len();
        (door, doors[door])
    }

    /// The book; never to be held across an await.
    pub fn book(&self) -> MutexGuard<'_, Book> {
        lock(&self.book)
    }
}

/// Locks the mutex, even if a thread panicked while holding it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
