//! Serves serial lines. A port is opened as soon as it appears, and reopened after it was
//! unplugged.

mod port;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::lock;
use smol::future::or;
use smol::{Task, Timer};

use self::port::{Fault, Port};
use super::connection::Connection;
use super::health::Health;
use super::sessions::Sessions;
use super::{Door, SerialSettings};

/// How often a closed port is retried, and how often an open one is checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The running state of one `[[device.serial]]` section.
struct Line {
    door: Arc<Door>,
    settings: SerialSettings,
    /// The key under which faults are reported. It distinguishes two sections with the same path.
    key: String,
    health: Arc<Mutex<Health>>,
}

/// The serial lines being served. Dropping this closes them.
#[derive(Default)]
pub(super) struct Lines {
    served: Vec<(SerialSettings, Task<()>)>,
    /// The number of lines that have been started.
    started: u64,
}

impl Lines {
    /// Removes the lines that are no longer configured, and returns their tasks. The others are not
    /// touched, because closing a port may reset its board.
    pub(super) fn retire(&mut self, wanted: &[SerialSettings]) -> Vec<Task<()>> {
        let leaving = self.served.extract_if(.., |(it, _)| !wanted.contains(it));
        leaving.map(|(_, task)| task).collect()
    }

    /// Starts the lines of the door's settings that are not served yet.
    pub(super) fn start_missing(&mut self, door: &Arc<Door>) {
        let settings = door.settings.get();
        let served: Vec<_> = self.served.iter().map(|(it, _)| it.clone()).collect();
        let is_missing = |it: &&SerialSettings| !it.path.is_empty() && !served.contains(it);
        for line in settings.serial.iter().filter(is_missing) {
            self.started += 1;
            let serve = serve(door.clone(), self.started, line.clone());
            let task = base::spawn(door.site.vital("serial line", serve));
            self.served.push((line.clone(), task));
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.report(None);
    }
}

/// Serves the devices at the end of a line, until its task is dropped.
async fn serve(door: Arc<Door>, number: u64, settings: SerialSettings) {
    let key = format!("device.serial {number}");
    let health = Arc::new(Mutex::new(Health::new(&settings)));
    lock(&door.lines).push(Arc::downgrade(&health));
    let line = Line {
        door,
        settings,
        key,
        health,
    };
    loop {
        let fault = match Port::open(&line.settings) {
            Ok(port) => or(line.monitor(&port), line.talk(&port)).await,
            Err(fault) => fault,
        };
        line.report(Some(fault));
        Timer::after(POLL_INTERVAL).await;
    }
}

impl Line {
    /// Talks to the devices until the port is gone.
    async fn talk(&self, port: &Port) -> Fault {
        let (door, path, baud) = (&self.door, &self.settings.path, self.settings.baud);
        log::info!("serial line {path} is open, {baud} baud");
        // Frames on a serial line are not encrypted, because an attacker with access to the wire
        // could cut it anyway.
        let rules = door.rules(false);
        let sessions = match self.settings.addresses.as_slice() {
            [] => Sessions::one(rules, door.now_ms()),
            _ => Sessions::many(rules, &self.settings, door.now_ms()),
        };
        let connection = match sessions {
            Ok(sessions) => Connection::new(door.clone(), port.stream(), path, sessions, None),
            Err(error) => return error.into(),
        };
        connection.reporting_to(self.health.clone()).run().await;
        Fault::Gone
    }

    /// Watches for other programs that use the port. No lock stops root, or a program that opened
    /// the port first.
    async fn monitor(&self, port: &Port) -> Fault {
        let path = &self.settings.path;
        loop {
            match port.restore_mode() {
                Ok(true) if self.door.should_log(path, "mode") => log::warn!(
                    "another program changed the settings of serial port {path}; they are restored"
                ),
                Ok(_) => {}
                Err(_) => return Fault::Gone,
            }
            self.report(port.has_other_reader().then_some(Fault::OtherReader));
            Timer::after(POLL_INTERVAL).await;
        }
    }

    fn report(&self, fault: Option<Fault>) {
        let fault = fault.map(|fault| fault.describe(&self.settings));
        lock(&self.health).handle_port(self.door.now_ms(), fault.clone());
        self.door.set_fault(&self.key, fault);
    }
}
