//! The admin doors: commands on the Unix socket, figures and health on a local TCP address.
//!
//! ```text
//!  commands ─▶ admin.sock (0600) ─┐                      ┌─▶ commands ─▶ Site, CloudSync
//!                                 ├─▶ lobby ─▶ service ──┼─▶ stream   (tail)
//!  Prometheus ─▶ localhost:9883 ──┘           (per door) └─▶ gather ─▶ report ─▶ verdict, metrics
//! ```
//! `serve` opens the doors before everything else, and enters once the other parts run. Nothing
//! here is on the way of a message.

mod alarm_log;
mod alarms;
pub mod api;
pub mod client;
mod clients;
mod commands;
mod devices;
pub mod filter;
mod gather;
mod http;
mod letters;
mod lobby;
mod members;
mod metrics;
mod moving;
mod rates;
pub mod record;
pub mod report;
mod service;
mod socket;
pub mod stream;
mod users;
mod verdict;

use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bridge::{Bridge, BridgeStats};
use cloud_sync::{CentralConfig, CloudSync, FileProblem};
use door::Anonymous;
use door::Stream;
use edge_site::Site;
use smol::Async;

use crate::device::Devices;
use crate::failure::Failure;
use crate::kafka::Kafka;
use crate::listening::cannot_listen;
use crate::machine;
use crate::peers::Peering;
use crate::users::Users;
use alarm_log::AlarmLog;
pub use lobby::Lobby;
use rates::{Rates, Sample};
use report::{Alarm, Doors, Report};
use service::Door;

/// Counters are sampled this often.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// When the sampling task did not run for this long, the executor does not turn.
const HEARTBEAT_MS_MAX: u64 = 10_000;

/// Files of `[central]` are looked at this often.
const FILES_INTERVAL_MS: u64 = 10_000;

/// Facts that do not change while the process runs.
#[derive(Debug, Clone)]
pub struct Facts {
    /// Data folder.
    pub data: PathBuf,
    /// The file that the configuration was read from.
    pub config: String,
    /// This gateway's name for itself.
    pub node: String,
    /// `memory.bytes_max`.
    pub memory_bytes_max: u64,
    /// `[central]`, for the files it names.
    pub central: CentralConfig,
    /// `storage.wear_gb_per_day` and why it is so, in words.
    pub wear_budget: String,
    /// The filter of a route that asks for the level `site`.
    pub wants_site: Option<String>,
    /// Real addresses.
    pub doors: Doors,
}

/// Files of `[central]` that cannot be used.
#[derive(Debug, Default)]
struct Files {
    problems: Vec<FileProblem>,
    /// When to look again.
    next_ms: u64,
}

/// The running gateway as the admin doors see it.
pub struct App {
    site: Site,
    bridge: Arc<Bridge>,
    devices: Arc<Devices>,
    kafka: Arc<Kafka>,
    users: Arc<Users>,
    central: CloudSync,
    peering: Arc<Peering>,
    facts: Facts,
    started: Instant,
    rates: Mutex<Rates>,
    alarms: Mutex<AlarmLog>,
    files: Mutex<Files>,
    newest_letter: letters::Newest,
    /// Stands from a reload that was refused to the next good one.
    rejected: Mutex<Option<Alarm>>,
    heartbeat_ms: AtomicU64,
}

impl App {
    /// Puts the parts together; nothing listens yet.
    pub fn new(
        site: Site,
        (bridge, devices, kafka): (Arc<Bridge>, Arc<Devices>, Arc<Kafka>),
        users: Arc<Users>,
        central: CloudSync,
        peering: Arc<Peering>,
        facts: Facts,
    ) -> App {
        App {
            site,
            bridge,
            devices,
            kafka,
            users,
            central,
            peering,
            facts,
            started: Instant::now(),
            rates: Mutex::default(),
            alarms: Mutex::default(),
            files: Mutex::default(),
            newest_letter: letters::Newest::default(),
            rejected: Mutex::default(),
            heartbeat_ms: AtomicU64::new(0),
        }
    }

    /// Everything at this moment.
    pub async fn report(&self) -> Report {
        gather::report(self).await
    }

    /// Whether the loops turn.
    fn health(&self) -> Result<(), String> {
        if let Some(what) = self.site.fatal() {
            return Err(what);
        }
        let silent_ms = self.now_ms();
        // Another thread may have beaten since.
        let silent_ms = silent_ms.saturating_sub(self.heartbeat_ms.load(Ordering::Relaxed));
        if silent_ms > HEARTBEAT_MS_MAX {
            return Err(format!(
                "the gateway hangs: its tasks have not run for {silent_ms} ms"
            ));
        }
        Ok(())
    }

    /// Whether messages can be stored.
    async fn ready(&self) -> Result<(), String> {
        self.health()?;
        let status = self.site.status().await;
        if members::takes_messages(&status) {
            return Ok(());
        }
        let storage = status
            .alarms
            .iter()
            .find(|alarm| alarm.code.starts_with("storage."));
        Err(storage.map_or_else(
            || "the gateway cannot store messages yet".to_owned(),
            |alarm| alarm.message.clone(),
        ))
    }

    fn device_stats(&self) -> Option<BridgeStats> {
        Some(self.bridge.stats())
    }

    /// Raises `config.rejected`, or clears it after a reload without a failure.
    pub fn note_reload(&self, failure: Option<&Failure>) {
        let alarm = failure.map(|failure| alarms::of_reload(failure, machine::wall_ms()));
        *self.rejected() = alarm;
    }

    fn rejected(&self) -> MutexGuard<'_, Option<Alarm>> {
        self.rejected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Poisoning is no reason to stop showing figures.
    fn rates(&self) -> MutexGuard<'_, Rates> {
        self.rates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn alarms(&self) -> MutexGuard<'_, AlarmLog> {
        self.alarms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Faults of the files of `[central]`, as they were when last looked at.
    fn file_problems(&self) -> Vec<FileProblem> {
        let files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        files.problems.clone()
    }

    async fn look_at_files(&self, now_ms: u64) {
        let files = || self.files.lock().unwrap_or_else(PoisonError::into_inner);
        if files().next_ms > now_ms {
            return;
        }
        self.bridge.reload_certificates().await;
        self.kafka.reload_certificates().await;
        let config = self.facts.central.clone();
        let problems = smol::unblock(move || cloud_sync::check_files(&config)).await;
        *files() = Files {
            problems,
            next_ms: now_ms + FILES_INTERVAL_MS,
        };
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    async fn sample(&self) {
        self.look_at_files(self.now_ms()).await;
        let report = self.report().await;
        let now_ms = self.now_ms();
        self.rates().handle_sample(now_ms, Sample::of(&report));
        for line in self.alarms().handle_alarms(now_ms, &report.alarms) {
            log::log!(line.level, "{}", line.text);
        }
        self.heartbeat_ms.store(now_ms, Ordering::Relaxed);
    }
}

/// The open doors; dropped, they close.
pub struct Admin {
    /// Real addresses; those of clients and devices are not known yet.
    pub doors: Doors,
    lobby: Arc<Lobby>,
    tasks: Vec<smol::Task<()>>,
    socket: Option<socket::Socket>,
}

impl Admin {
    /// Opens both doors for the gateway that holds `data`, before there is anything to ask.
    pub fn open(data: &Path, config: &crate::config::Admin) -> Result<Admin, Failure> {
        let socket = socket::Socket::bind(data, &config.socket)?;
        let listeners = bind_http(&config.http)
            .inspect_err(|_| socket.iter().for_each(socket::Socket::remove))?;
        let path = socket.as_ref().map(|s| s.path().display().to_string());
        let http = listeners.iter().map(|(address, _)| address.to_string());
        let doors = Doors {
            mqtt: Vec::new(),
            device: Vec::new(),
            kafka: Vec::new(),
            http: http.collect(),
            socket: path.unwrap_or_default(),
        };
        let lobby = Arc::new(Lobby::new(doors.clone()));
        let mut tasks = Vec::new();
        if let Some(socket) = &socket {
            let answer = answering(lobby.clone(), Door::Socket);
            let accept = door::accept(socket.listener()?, UnixListener::accept, answer);
            tasks.push(smol::spawn(accept));
        }
        for (_, listener) in listeners {
            let answer = answering(lobby.clone(), Door::Http);
            let accept = door::accept(listener, TcpListener::accept, answer);
            tasks.push(smol::spawn(accept));
        }
        Ok(Admin {
            doors,
            lobby,
            tasks,
            socket,
        })
    }

    /// All doors, once those of clients and devices are open.
    pub fn with_doors(
        &mut self,
        mqtt: &[(SocketAddr, Anonymous)],
        device: &[SocketAddr],
        kafka: &Kafka,
    ) -> Doors {
        let listeners = kafka.listeners.iter();
        self.doors.kafka = listeners.map(|one| one.address.to_string()).collect();
        self.doors.mqtt = mqtt.iter().map(|(at, _)| at.to_string()).collect();
        self.doors.device = device.iter().map(SocketAddr::to_string).collect();
        self.doors.clone()
    }

    /// The gateway runs and answers. It cannot do without its doors from now on.
    pub fn enter(&mut self, app: &Arc<App>) {
        let accepting = std::mem::take(&mut self.tasks).into_iter();
        let accepting = accepting.map(|task| app.site.spawn("admin door", task));
        self.tasks = accepting.collect();
        let sampling = sample_for_ever(app.clone());
        self.tasks
            .push(app.site.spawn("sampling of figures", sampling));
        self.lobby.enter(app.clone());
    }

    /// Removes the socket: nobody asks there any more.
    pub fn close(&self) {
        self.socket.iter().for_each(socket::Socket::remove);
    }

    /// Stops listening and removes the socket.
    pub async fn stop(self) {
        self.close();
        for task in self.tasks {
            task.cancel().await;
        }
    }
}

/// Listens on every address that `address` means; "" = none.
fn bind_http(address: &str) -> Result<Vec<(SocketAddr, Async<TcpListener>)>, Failure> {
    if address.is_empty() {
        return Ok(Vec::new());
    }
    door::bind("admin.http", address).map_err(|error| cannot_listen(&error, "--admin", 9883))
}

async fn sample_for_ever(app: Arc<App>) {
    loop {
        app.sample().await;
        smol::Timer::after(SAMPLE_INTERVAL).await;
    }
}

/// Serves each connection to one door.
fn answering<Peer>(lobby: Arc<Lobby>, door: Door) -> impl FnMut(Stream, Peer) {
    let room = http::room();
    move |stream, _| {
        let lobby = lobby.clone();
        http::serve(stream, &room, move |request| {
            service::handle(lobby.clone(), door, request)
        });
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn without_an_address_nothing_listens_for_http() {
        assert!(super::bind_http("").is_ok_and(|bound| bound.is_empty()));
    }
}
