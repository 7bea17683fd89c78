//! The `serve` command: puts the parts together, says what runs, stops them in order.
//!
//! ```text
//!  configuration ─▶ logger ─▶ folder locked ─▶ admin doors ─▶ log opened ─▶ MQTT door ─▶ forwarder
//!                                  stop: doors first, then the forwarder, the site last
//! ```

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bridge::{Bridge, BridgeConfig, ClientDoor};
use door::Tls;
use door::{Anonymous, ClientCertificate};
use edge_log::SledDisk;
use edge_site::state::INCARNATION_JUMP;
use edge_site::{OpenError, OpenReport, Site, SiteConfig, SiteStatus, StoreConfig, node_id};

use crate::admin::{self, Admin, App, Facts};
use crate::cli::ServeArgs;
use crate::config::units::{show_bytes, show_count, show_duration};
use crate::config::{Config, Disk, site_config, wear_budget};
use crate::device::{self, Devices};
use crate::failure::{Exit, Failure};
use crate::forwarding::Forwarding;
use crate::kafka::{self, Kafka};
use crate::listening::cannot_listen;
use crate::peers::{Peering, swap};
use crate::progress::Note;
use crate::restart::restart;
use crate::signals::{Signals, Wish};
use crate::users::Users;
use crate::{logger, machine, reload, systemd};

/// A stop takes no longer; what is not done then is as after a power cut, which is safe.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Runs the gateway until it is told to stop.
pub fn run(args: &ServeArgs) -> Result<ExitCode, Failure> {
    let begun = Instant::now();
    let signals = Signals::catch()
        .map_err(|error| Failure::new(Exit::SOFTWARE, format!("signals: {error}")))?;
    let mut config = Config::load(args)?;
    logger::start(&config.log);
    logger::log_panics();
    let files = machine::raise_file_limit();
    config.storage.dir = data_folder(&config.storage.dir)?;
    finish_joining(&config.storage.dir)?;
    let folder = Folder::lock(&config)?;
    crate::private::close_data_folder(&config);
    let store = folder.site.clone();
    let admin = Admin::open(&config.storage.dir, &config.admin)?;
    let wear_budget = folder.wear_budget.clone();
    let memory_budget = folder.memory_budget.clone();
    let opened = folder.open().inspect_err(|_| admin.close());
    let (site, opened, room) = opened?;
    signals.stop_in_order();
    let node = node_id(opened.store_id);
    say_head(&config, &site.name(), &node);
    say_log(&opened, &smol::block_on(site.status()));
    say(&room);
    say(&format!("wear            {wear_budget}"));
    say(&format!("memory          {memory_budget}"));
    let facts = facts(&config, &store, node, wear_budget);
    smol::block_on(async {
        let running = Running::start(&config, (site, store), admin, facts).await?;
        running.say(&config, args.common.json).await;
        warn_about_files(files, config.bridge.mqtt.connections_max as u64);
        say(&format!("ready in {}", show_duration(begun.elapsed())));
        systemd::notify("READY=1");
        let alive = systemd::feed_watchdog(running.site.clone());
        let alive = running.site.spawn("watchdog", alive);
        let end = running.until_told(signals, args, &config).await;
        let restarts = matches!(end, Ok(End::Restart));
        systemd::notify(if restarts {
            "RELOADING=1"
        } else {
            "STOPPING=1"
        });
        alive.cancel().await;
        running.stop(restarts).await;
        match end? {
            End::Restart => Err(restart()),
            End::Stop => Ok(ExitCode::SUCCESS),
        }
    })
}

/// The way in which a gateway ends that nothing has hit.
enum End {
    Stop,
    /// It goes on with another log.
    Restart,
}

/// A gateway that joined a site has its log beside its own: now they change places.
fn finish_joining(data: &Path) -> Result<(), Failure> {
    let joined = swap::finish(data).map_err(|error| {
        let text = format!(
            "the site's log cannot take its place in {}: {error}",
            data.display()
        );
        Failure::new(Exit::IO, text).fix("check the disk; the next start goes on, nothing is lost")
    })?;
    if joined {
        log::info!("the site's log has taken the place of this gateway's own");
    }
    Ok(())
}

/// The folder by its whole name, made for this user alone: other programs find the socket in it.
fn data_folder(dir: &Path) -> Result<PathBuf, Failure> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| dir.canonicalize());
    made.map_err(|error| {
        Failure::new(
            Exit::IO,
            format!("data folder cannot be made: {}: {error}", dir.display()),
        )
        .fix("name another one: --data DIR, or storage.dir in the configuration")
    })
}

/// The data folder while it is ours and its log is not open yet.
struct Folder {
    disk: SledDisk,
    site: SiteConfig,
    /// A line about the room it has.
    room: String,
    /// Bytes that commits may write a day, in words.
    wear_budget: String,
    memory_budget: String,
}

impl Folder {
    fn lock(config: &Config) -> Result<Folder, Failure> {
        let dir = &config.storage.dir;
        let (bytes, _) = machine::filesystem(dir).unwrap_or_default();
        let medium = machine::medium(dir);
        let wear_budget = wear_budget(&config.storage, &medium).words;
        let mut site = site_config(config, &Disk { bytes, medium });
        let memory_budget = config.fit_memory(&mut site, machine::memory_limit());
        site.level.0 -= u8::from(std::env::var_os(ONE_LEVEL_LESS).is_some());
        let room = room(config, &site.store, bytes);
        let disk = SledDisk::open(dir, &site.store);
        let disk =
            disk.map_err(|error| open_failure(dir, &edge_log::OpenError::from(error).into()));
        Ok(Folder {
            disk: disk?,
            site,
            room,
            wear_budget,
            memory_budget,
        })
    }

    /// The site, how it was found, and the line about its room.
    fn open(self) -> Result<(Site, OpenReport, String), Failure> {
        let dir = self.disk.dir().to_owned();
        let opened = Site::open_folder(self.disk, self.site);
        let (site, opened) = opened.map_err(|error| open_failure(&dir, &error))?;
        Ok((site, opened, self.room))
    }
}

/// How much is stored at most: chosen by itself, it stands in no file.
fn room(config: &Config, store: &StoreConfig, filesystem_bytes: u64) -> String {
    let why = match config.storage.bytes_max {
        Some(_) => "storage.bytes_max".to_owned(),
        None => format!("chosen for a disk of {}", show_bytes(filesystem_bytes)),
    };
    format!(
        "room            up to {} ({why}); {} stay free for other programs",
        show_bytes(store.bytes_max),
        show_bytes(store.free_bytes_min)
    )
}

fn open_failure(dir: &Path, error: &OpenError) -> Failure {
    let (code, fix) = match error {
        OpenError::Denied { what, remedy } => {
            return Failure::new(Exit::IO, what).fix(remedy);
        }
        OpenError::Locked(_) => (
            Exit::LOCKED,
            format!(
                "ask that one: edge-broker status --data {}; or use another folder: --data DIR",
                dir.display()
            ),
        ),
        OpenError::Storage(_) => (
            Exit::IO,
            "check that the disk is mounted and this user may write there, or use --data DIR"
                .into(),
        ),
        OpenError::Config(_) => (Exit::CONFIG, "edge-broker check-config --effective".into()),
    };
    Failure::new(code, error.to_string()).fix(fix)
}

/// Facts that do not change while it runs; the MQTT door is added when it is open.
fn facts(config: &Config, site: &SiteConfig, node: String, wear_budget: String) -> Facts {
    let mut routes = config.bridge.routes.iter();
    let wants_site = routes.find(|route| route.ack == edge_site::AckLevel::Site);
    Facts {
        wants_site: wants_site.map(|route| route.filter.clone()),
        data: config.storage.dir.clone(),
        config: config.source.to_string(),
        node,
        memory_bytes_max: site.memory_bytes_max as u64,
        central: config.central.clone(),
        wear_budget,
        doors: admin::report::Doors::default(),
    }
}

/// With this variable the program acts as its version before: for trials of an update.
const ONE_LEVEL_LESS: &str = "EDGE_BROKER_ONE_LEVEL_LESS";

/// The parts that run.
struct Running {
    site: Site,
    bridge: Arc<Bridge>,
    devices: Arc<Devices>,
    kafka: Arc<Kafka>,
    users: Arc<Users>,
    central: cloud_sync::CloudSync,
    peering: Arc<Peering>,
    admin: Admin,
    app: Arc<App>,
    note: Note,
    noting: smol::Task<()>,
    _following: smol::Task<()>,
}

impl Running {
    /// Opens the MQTT door, starts the forwarder, and lets the admin doors answer.
    async fn start(
        config: &Config,
        (site, store): (Site, SiteConfig),
        mut admin: Admin,
        mut facts: Facts,
    ) -> Result<Running, Failure> {
        if swap::before(&config.storage.dir).exists() {
            // The messages from before this gateway joined go ahead of all that the doors take.
            site.hold_appends();
        }
        let peering = Peering::start(config, store, &site).await;
        let users = Users::open(&site, &config.bridge.mqtt).await;
        let doors = BridgeConfig {
            site_name: site.name(),
            accounts: users.accounts.clone(),
            ..config.bridge.clone()
        };
        let bridge = match bridge::start(doors, site.clone()).await {
            Ok(bridge) => Arc::new(bridge),
            Err(error) => {
                admin.stop().await;
                site.stop().await;
                return Err(bridge_failure(config, &error));
            }
        };
        peering.carry_live(&bridge);
        let forwarding = Forwarding::new(config, &bridge);
        smol::spawn(forwarding.clone().apply(site.clone())).detach();
        let has_central = !config.central.bootstrap.is_empty();
        let devices = match device::start(&config.device, has_central, &site, &bridge).await {
            Ok(devices) => Arc::new(devices),
            Err(error) => {
                bridge.stop().await;
                admin.stop().await;
                site.stop().await;
                return Err(cannot_listen(&error, "--device", 7883));
            }
        };
        let note = Note::of(&config.storage.dir);
        note.recall(&site).await;
        let central = cloud_sync::start(config.central.clone(), site.clone());
        let kafka = Arc::new(kafka::start(config, &site, &bridge, &users));
        kafka.announce_by(&peering);
        facts.doors = admin.with_doors(&bridge.addresses(), devices.addresses(), &kafka);
        let app = App::new(
            site.clone(),
            (bridge.clone(), devices.clone(), kafka.clone()),
            users.clone(),
            central.clone(),
            peering.clone(),
            facts,
        );
        let app = Arc::new(app);
        admin.enter(&app);
        Ok(Running {
            noting: site.spawn("note of progress", note.clone().keep(site.clone())),
            _following: site.spawn("accounts", users.clone().follow()),
            note,
            site,
            bridge,
            devices,
            kafka,
            users,
            central,
            peering,
            admin,
            app,
        })
    }

    /// The lines that follow from running parts.
    async fn say(&self, config: &Config, json: bool) {
        say_doors(self.bridge.doors(), &self.kafka, &self.admin);
        say_central(config, &self.app, &self.site).await;
        if json {
            say_json(&self.admin.doors);
        }
    }

    /// Ends with a signal, or with an error that only a restart cures.
    async fn until_told(
        &self,
        mut signals: Signals,
        args: &ServeArgs,
        config: &Config,
    ) -> Result<End, Failure> {
        let told = async {
            loop {
                match signals.next().await {
                    Wish::Stop => break,
                    Wish::Reload => {
                        let outcome = reload::reload(args, config);
                        self.app.note_reload(outcome.err().as_ref());
                        self.bridge.reload_certificates().await;
                        self.kafka.reload_certificates().await;
                        self.users.clone().reload().await;
                    }
                    Wish::Nothing(name) => log::warn!("{name} means nothing here: going on"),
                }
            }
            log::info!("stopping");
            Ok(End::Stop)
        };
        let joined = async {
            self.peering.wants_restart().await;
            log::info!("starting again as a member of a site");
            Ok(End::Restart)
        };
        let failed = async {
            let what = self.site.failed().await;
            Err(Failure::new(
                Exit::SOFTWARE,
                format!("the gateway stopped storing: {what}"),
            )
            .fix("no acknowledged message is lost; start the gateway again"))
        };
        smol::future::or(told, smol::future::or(joined, failed)).await
    }

    /// Doors first, so that nothing new comes; the site last, so that all of it is stored before
    /// another gateway takes over.
    async fn stop(self, restarts: bool) {
        std::thread::spawn(move || {
            std::thread::sleep(STOP_MAX);
            log::error!(
                "stopping took over {} s: ending at once, no acknowledged message is lost",
                STOP_MAX.as_secs()
            );
            if restarts {
                restart().report();
            }
            std::process::exit(0);
        });
        self.site.announce_stop();
        self.devices.stop();
        self.kafka.stop();
        self.bridge.stop().await;
        self.central.stop().await;
        self.noting.cancel().await;
        self.note.save(&self.site).await;
        self.admin.stop().await;
        self.site.stop().await;
        self.peering.stop().await;
        log::info!("stopped");
    }
}

fn bridge_failure(config: &Config, error: &bridge::StartError) -> Failure {
    match error {
        bridge::StartError::Bind(error) => cannot_listen(error, "--mqtt", 1883),
        _ => Failure::new(Exit::CONFIG, format!("{}: {error}", config.source)),
    }
}

/// One line of what `serve` says at its start.
fn say(line: &str) {
    // A closed stderr leaves nobody to tell.
    let _ = writeln!(std::io::stderr(), "{}", door::escape(line));
}

/// `--json`: the doors as one line on stdout, for programs that start a gateway.
fn say_json(doors: &admin::report::Doors) {
    if let Ok(line) = serde_json::to_string(doors) {
        let mut out = std::io::stdout();
        let _ = writeln!(out, "{line}");
        let _ = out.flush();
    }
}

fn say_head(config: &Config, name: &str, node: &str) {
    say(&format!(
        "edge-broker {}   site {name}   node {node}",
        env!("CARGO_PKG_VERSION")
    ));
    say(&format!("configuration   {}", config.source));
    say(&format!("data            {}", config.storage.dir.display()));
}

fn say_log(opened: &OpenReport, status: &SiteStatus) {
    let how = match (opened.last_index, opened.clean) {
        (0, _) => "new".to_owned(),
        (_, true) => "stopped cleanly last time".to_owned(),
        (last, false) => format!("recovered after a crash, up to {}", show_count(last)),
    };
    let slices = match opened.slices {
        1 => "1 slice".to_owned(),
        count => format!("{} slices", show_count(count as u64)),
    };
    let time = show_duration(Duration::from_millis(opened.opened_in_ms));
    say(&format!(
        "log             opened in {time}, {slices}, {how}"
    ));
    for lost in &opened.lost {
        say(&format!("log             LOST {lost}"));
    }
    if let Some(text) = new_identity(opened) {
        log::warn!("{text}");
    }
    for aside in &opened.quarantined {
        say(&format!("log             put aside {aside}"));
    }
    for stopped in status.alarms.iter().filter(|alarm| alarm.code == READ_ONLY) {
        say(&format!(
            "log             NOTHING IS STORED: {}",
            stopped.message
        ));
        say(&format!("                {}", stopped.fix));
    }
}

/// A new id is a new start for whoever knew this gateway by the old one.
fn new_identity(opened: &OpenReport) -> Option<String> {
    let why = match opened.previous_store_id? {
        0 => "the file `identity` was missing or damaged".to_owned(),
        before => format!("the disk lost messages of node {}", node_id(before)),
    };
    Some(format!(
        "{why}: this gateway is now node {}; new offsets are {} higher, so that none is used twice",
        node_id(opened.store_id),
        show_count(INCARNATION_JUMP.unsigned_abs())
    ))
}

/// The filesystem takes no writes; or the log cannot be applied, and then nobody knows what is in
/// it and what waits for central.
const READ_ONLY: &str = "storage.readonly";

/// Clients that may connect at a door.
fn who_may(
    address: Option<SocketAddr>,
    tls: Option<&Arc<Tls>>,
    (anonymous, certificate): (Anonymous, Option<ClientCertificate>),
) -> String {
    if let Some(fault) = tls.and_then(|tls| tls.fault()) {
        return format!("nobody until this is repaired: {fault}");
    }
    let is_loopback = address.is_none_or(|address| address.ip().is_loopback());
    let others = match anonymous {
        Anonymous::Yes => "all who can reach it, without a user name",
        Anonymous::Loopback if is_loopback => "programs on this machine",
        Anonymous::Loopback => {
            "programs on this machine; from other machines users: edge-broker user add"
        }
        Anonymous::No => "users: edge-broker user add",
    };
    match certificate {
        None => others.into(),
        Some(ClientCertificate::Required) => "clients with a certificate".into(),
        Some(ClientCertificate::Optional) => format!("clients with a certificate; {others}"),
    }
}

fn say_kafka(kafka: &Kafka) {
    for door in &kafka.listeners {
        let (config, tls) = (&door.config, door.tls());
        let certificate = (!config.client_ca_file.is_empty()).then_some(config.client_certificate);
        let who = who_may(
            Some(door.address),
            tls,
            (config.allow_anonymous, certificate),
        );
        let layer = if tls.is_some() { " with TLS" } else { "" };
        say(&format!("kafka           {}{layer}   {who}", door.address));
    }
    for failure in &kafka.closed {
        say(&format!("kafka           CLOSED: {}", failure.message));
        let fixes = failure.fixes.iter();
        fixes.for_each(|fix| say(&format!("                {fix}")));
    }
}

fn say_doors(mqtt: &[ClientDoor], kafka: &Kafka, admin: &Admin) {
    for door in mqtt {
        let rules = (door.anonymous, door.client_certificate);
        let who = who_may(door.address, door.tls(), rules);
        say(&format!("mqtt            {}   {who}", door.url));
    }
    say_kafka(kafka);
    if !admin.doors.device.is_empty() {
        let addresses = admin.doors.device.join("  ");
        say(&format!(
            "devices         {addresses}   those that were added: edge-broker device add"
        ));
    }
    match admin.doors.http.as_slice() {
        [] => say("http            off"),
        addresses => say(&format!(
            "http            {}   for reading only: /health /ready /metrics /status",
            addresses.join("  ")
        )),
    }
    match admin.doors.socket.as_str() {
        "" => say("commands        none: no folder takes their socket"),
        path => say(&format!("commands        {path}")),
    }
}

async fn say_central(config: &Config, app: &App, site: &Site) {
    if config.central.bootstrap.is_empty() {
        return say("central         none: no message goes to Kafka (--central HOST:PORT)");
    }
    let report = app.report().await;
    let stopped = report.alarms.iter().any(|alarm| alarm.code == READ_ONLY);
    // On a read-only filesystem the log is applied all the same.
    let unknown = stopped && !site.status().await.read_only;
    let waiting: u64 = report.topics.iter().filter_map(|topic| topic.waiting).sum();
    let servers = config.central.bootstrap.join(", ");
    let backlog = match waiting {
        _ if unknown => "how many messages wait is not known".to_owned(),
        0 => "nothing waits".to_owned(),
        count => format!("{} messages wait", show_count(count)),
    };
    say(&format!(
        "central         {servers}   at-least-once, {backlog}"
    ));
    // On a link that is down no connection comes as far as saying it.
    for problem in cloud_sync::check_files(&config.central) {
        log::warn!("{}; {}", problem.message, problem.hint());
    }
}

/// Each client is a file; too few is known now rather than when the gateway is full.
fn warn_about_files(files: Option<u64>, connections_max: u64) {
    /// Slices, sockets of the forwarder and the doors.
    const OTHERS: u64 = 200;
    if let Some(files) = files.filter(|files| *files < connections_max + OTHERS) {
        log::warn!(
            "only about {} clients can connect, mqtt.connections_max is {connections_max}: this \
             process may open {files} files; raise LimitNOFILE (systemd) or ulimit -n",
            files.saturating_sub(OTHERS)
        );
    }
}

#[cfg(test)]
mod tests;
