//! Internal to edge-broker: the door for devices with `firmware-client`, on TCP and serial lines.
//!
//! ```text
//!  TCP    ─▶ accept ─┐                          ┌─ registry   keys, and what each device may do
//!                    ├─▶ connection ─▶ client ──┼─ presence   one connection for each device
//!  serial ─▶ open ───┘                          ├─ bridge ─▶ log, as MQTT messages go there
//!                                               └─ commands ◀─ log, also for devices that sleep
//! ```
//! Each message has a number, and is stored once, however often it is sent.

mod central_acks;
mod client;
mod commands;
mod connection;
mod health;
mod listeners;
mod metrics;
mod presence;
pub mod registry;
mod serial;
mod sessions;
mod settings;
mod watch;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use base::{Live, lock};
use door::departures::Departure;
use door::limits::SaidLately;
use door::{BindError, Endpoint, ListenerPlan, Listeners, PendingConnections, Stream};
use edge_site::{Site, TopicError};
use firmware_client::gateway::Rules;
use mqtt_door::Broker;
use smol::channel::Receiver;
use smol::future::Boxed;

use self::central_acks::KeptAcks;
use self::commands::Commands;
use self::connection::Connection;
use self::health::Health;
pub use self::health::SerialLine;
use self::metrics::Counters;
pub use self::metrics::{DeviceCounts, DeviceStats};
use self::presence::Presence;
pub use self::presence::{ConnectedDevice, Seen};
use self::registry::Registry;
use self::sessions::Sessions;
pub use self::settings::{DeviceSettings, SerialSettings};
use self::watch::Watchers;

/// How long a device must wait before it retries, if its messages cannot be stored now.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Everything that the connections share.
struct Door {
    site: Site,
    broker: Arc<Broker>,
    settings: Live<DeviceSettings>,
    has_central: AtomicBool,
    central_acks: Arc<KeptAcks>,
    registry: Registry,
    presence: Arc<Presence>,
    commands: Arc<Commands>,
    watchers: Watchers,
    pending: PendingConnections,
    counters: Counters,
    /// The faults of ports, by the configuration key that names the port.
    faults: Mutex<BTreeMap<String, PortFault>>,
    /// The health of each serial line. The line's task holds the strong reference.
    lines: Mutex<Vec<Weak<Mutex<Health>>>>,
    /// Limits how often the same message about a device is logged.
    logged: Mutex<SaidLately>,
    begun: Instant,
}

/// A fault that keeps devices from using a serial port or the Unix socket.
#[derive(Clone, Debug)]
pub struct PortFault {
    /// The path of the port or socket.
    pub path: String,
    /// A description of the cause.
    pub message: String,
    /// The remedy.
    pub fix: String,
}

/// The running door.
pub struct Devices {
    door: Arc<Door>,
    listeners: Listeners<listeners::Address>,
    lines: Mutex<serial::Lines>,
    /// The task for commands, which is cancelled when dropped.
    commands: Mutex<Option<smol::Task<()>>>,
}

/// New settings whose ports are already open. Dropping them leaves the door unchanged.
pub struct PreparedDevices {
    settings: DeviceSettings,
    has_central: bool,
    listeners: ListenerPlan<listeners::Address>,
}

impl PreparedDevices {
    /// The new listeners that could not be opened. `commit` proceeds without them.
    pub fn failures(&self) -> impl Iterator<Item = (&Endpoint, &BindError)> {
        self.listeners.new_failures()
    }
}

/// Opens the listener and the serial lines.
pub fn start(
    settings: &DeviceSettings,
    has_central: bool,
    site: &Site,
    broker: &Arc<Broker>,
) -> Boxed<Result<Devices, BindError>> {
    // An async function is compiled in the package that awaits it. The box keeps the door's tasks
    // in this package, which is fully optimised.
    let (settings, site, broker) = (settings.clone(), site.clone(), broker.clone());
    Box::pin(async move { open(&settings, has_central, &site, &broker).await })
}

async fn open(
    settings: &DeviceSettings,
    has_central: bool,
    site: &Site,
    broker: &Arc<Broker>,
) -> Result<Devices, BindError> {
    let all = Listeners::new("device.listener");
    let bound = listeners::bind(&all, settings).with_all_addresses()?;
    let commands = Commands::open(site.clone(), broker.clone()).await;
    let door = Door::new(settings.clone(), has_central, site, broker, &commands);
    let door = Arc::new(door);
    // Preload the keys, because all devices connect at once after a power cut. If this fails, they
    // are read on demand.
    let _ = door.registry.all().await;
    listeners::listen(&door, &all, bound);
    let mut lines = serial::Lines::default();
    lines.start_missing(&door);
    let commands = base::spawn(site.vital("commands for devices", commands.follow()));
    Ok(Devices {
        door,
        listeners: all,
        lines: Mutex::new(lines),
        commands: Mutex::new(Some(commands)),
    })
}

impl Door {
    fn new(
        settings: DeviceSettings,
        has_central: bool,
        site: &Site,
        broker: &Arc<Broker>,
        commands: &Arc<Commands>,
    ) -> Door {
        Door {
            registry: Registry::new(site.clone(), registry::TOPIC),
            site: site.clone(),
            broker: broker.clone(),
            settings: Live::new(settings),
            has_central: has_central.into(),
            central_acks: Arc::new(KeptAcks::new(site.memory().kept())),
            presence: Arc::default(),
            commands: commands.clone(),
            watchers: Watchers::default(),
            pending: PendingConnections::default(),
            counters: Counters::default(),
            faults: Mutex::default(),
            lines: Mutex::default(),
            logged: Mutex::new(SaidLately::new(60_000)),
            begun: Instant::now(),
        }
    }

    fn has_central(&self) -> bool {
        self.has_central.load(Ordering::Relaxed)
    }

    fn rules(&self, seal: bool) -> Rules {
        Rules {
            seal,
            has_central: self.has_central(),
            ..Rules::default()
        }
    }

    async fn serve(self: Arc<Self>, stream: Stream, peer: String, rules: Rules) {
        let permit = self.pending_permit();
        let sessions = match Sessions::one(rules, self.now_ms()) {
            Ok(sessions) => sessions,
            Err(error) => return log::error!("devices cannot connect: {error}"),
        };
        let connection = Connection::new(self.clone(), stream, &peer, sessions, Some(permit));
        connection.run().await;
    }

    /// Returns a permit for an unauthenticated connection, and closes the oldest if there are too
    /// many. The limit is that for devices, because they all reconnect at once after a power cut.
    fn pending_permit(&self) -> door::PendingPermit {
        self.pending.enter(self.settings.get().connections_max)
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    fn set_fault(&self, key: &str, fault: Option<PortFault>) {
        let mut faults = lock(&self.faults);
        match fault {
            Some(fault) => faults.insert(key.to_owned(), fault),
            None => faults.remove(key),
        };
    }

    /// Whether this message about a device may be logged now. Each is logged once a minute at most.
    fn should_log(&self, name: &str, kind: &'static str) -> bool {
        let mut logged = lock(&self.logged);
        logged.may_say(self.now_ms(), name.as_bytes(), kind)
    }
}

impl Devices {
    /// The addresses that the door listens on, with the ports that were actually bound.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let all = self.listeners.settings();
        all.iter().filter_map(|address| **address).collect()
    }

    /// Opens the listeners that new settings add. It may block. Serial ports are left alone,
    /// because opening one may reset its board.
    pub fn prepare(&self, settings: &DeviceSettings, has_central: bool) -> PreparedDevices {
        PreparedDevices {
            settings: settings.clone(),
            has_central,
            listeners: listeners::bind(&self.listeners, settings),
        }
    }

    /// Switches to the settings that were prepared last. Connections end with their listener.
    pub async fn commit(&self, prepared: PreparedDevices) {
        let door = &self.door;
        let retired = lock(&self.lines).retire(&prepared.settings.serial);
        door.settings.set(prepared.settings);
        (door.has_central).store(prepared.has_central, Ordering::Relaxed);
        listeners::listen(door, &self.listeners, prepared.listeners);
        // A port has to be closed before it is opened with other settings.
        for task in retired {
            task.cancel().await;
        }
        lock(&self.lines).start_missing(door);
    }

    /// The devices that may connect.
    pub fn registry(&self) -> &Registry {
        &self.door.registry
    }

    /// Removes a device, and everything that is queued for it.
    pub async fn revoke(&self, name: &str) -> Result<(), TopicError> {
        self.door.registry.remove(name).await?;
        // End the connection first, so that it cannot store anything after the clean-up.
        self.door.presence.remove(name).await;
        self.door.central_acks.forget(name);
        self.door.commands.forget(name).await?;
        Ok(())
    }

    /// Subscribes to the future frames of a device or a serial line.
    pub fn watch(&self, name: String) -> Receiver<String> {
        self.door.watchers.add(name)
    }

    /// The metrics at this moment.
    pub fn stats(&self) -> DeviceStats {
        DeviceStats {
            connected: self.door.presence.count() as u64,
            counts: self.door.counters.counts(),
        }
    }

    /// The ports that devices cannot use at present.
    pub fn faults(&self) -> Vec<PortFault> {
        lock(&self.door.faults).values().cloned().collect()
    }

    /// The serial lines, each with its alarm if it has been down for a minute.
    pub fn lines(&self) -> Vec<(SerialLine, Option<PortFault>)> {
        let (mut lines, now_ms) = (lock(&self.door.lines), self.door.now_ms());
        lines.retain(|line| line.strong_count() > 0);
        let state = |health: Arc<Mutex<Health>>| {
            let health = lock(&health);
            (health.line(now_ms), health.alarm(now_ms))
        };
        lines.iter().filter_map(Weak::upgrade).map(state).collect()
    }

    /// The connected devices, in no order.
    pub fn connected(&self) -> Vec<ConnectedDevice> {
        self.door.presence.list(self.door.now_ms())
    }

    /// Ends a period of the devices' [`door::rates`].
    pub fn turn_rates(&self) {
        self.door.presence.turn_rates();
    }

    /// The devices that left or were refused lately, the newest first.
    pub fn departures(&self) -> Vec<Departure> {
        self.door.presence.departures.newest()
    }

    /// The last contact with a device, if there was one at this gateway since its start.
    pub fn seen(&self, name: &str) -> Option<Seen> {
        self.door.presence.seen(name, self.door.now_ms())
    }

    /// Stops listening and closes every connection. Devices resend unacknowledged messages.
    pub fn stop(&self) {
        self.listeners.close();
        drop(lock(&self.lines).retire(&[]));
        lock(&self.commands).take();
        self.door.presence.clear();
        self.door.pending.clear();
    }
}
