//! The lines that `serve` prints at its start: what it found, and where it listens.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use admin::App;
use admin::api::SettingSource;
use admin::report::Doors;
use alarm_codes::AlarmCode;
use door::{Anonymous, ClientCertificate, Tls};
use edge_site::state::INCARNATION_JUMP;
use edge_site::{OpenReport, SiteStatus, node_id};
use host::table::counted;
use host::units::{show_count, show_duration};
use kafka_door::Kafka;

use crate::config::Config;
use crate::container;

/// Prints one line to stderr.
pub fn print(line: &str) {
    // A closed stderr leaves nobody to tell.
    let _ = writeln!(std::io::stderr(), "{}", door::escape(line));
}

/// `--json`: the doors as one line on stdout, for programs that start a gateway.
pub fn print_json(doors: &Doors) {
    if let Ok(line) = serde_json::to_string(doors) {
        let mut out = std::io::stdout();
        let _ = writeln!(out, "{line}");
        let _ = out.flush();
    }
}

pub fn print_head(config: &Config, name: &str, node: &str) {
    print(&format!(
        "edge-broker {}   site {name}   node {node}",
        env!("CARGO_PKG_VERSION")
    ));
    print(&format!("configuration   {}", config.source));
    for setting in config.settings() {
        if let SettingSource::Variable { variable } = setting.source {
            print(&format!("variable        {variable}"));
        }
    }
    for warning in config.ignored.iter().chain(&config.displaced) {
        log::warn!("{warning}");
    }
    print(&format!("data            {}", config.storage.dir.display()));
}

pub fn print_log(opened: &OpenReport, status: &SiteStatus) {
    let how = match (opened.last_index, opened.clean) {
        (0, _) => "new".to_owned(),
        (_, true) => "stopped cleanly last time".to_owned(),
        (last, false) => format!("recovered after a crash, up to {}", show_count(last)),
    };
    let slices = counted(opened.slices as u64, "slice");
    let time = show_duration(Duration::from_millis(opened.opened_in_ms));
    print(&format!(
        "log             opened in {time}, {slices}, {how}"
    ));
    for lost in &opened.lost {
        print(&format!("log             LOST {lost}"));
    }
    if let Some(text) = new_identity(opened) {
        log::warn!("{text}");
    }
    for aside in &opened.quarantined {
        print(&format!("log             put aside {aside}"));
    }
    for stopped in status.alarms.iter().filter(|alarm| alarm.code == READ_ONLY) {
        print(&format!(
            "log             NOTHING IS STORED: {}",
            stopped.message
        ));
        print(&format!("                {}", stopped.fix));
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
const READ_ONLY: &str = AlarmCode::StorageReadOnly.as_str();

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

fn print_kafka(kafka: &Kafka) {
    for door in kafka.listeners() {
        let (config, tls) = (&door.config, door.tls());
        let certificate = (!config.client_ca_file.is_empty()).then_some(config.client_certificate);
        let who = who_may(
            Some(door.address),
            tls,
            (config.allow_anonymous, certificate),
        );
        let layer = if tls.is_some() { " with TLS" } else { "" };
        print(&format!("kafka           {}{layer}   {who}", door.address));
    }
    for failure in &kafka.closed {
        print(&format!("kafka           CLOSED: {}", failure.message));
        let fixes = failure.fixes.iter();
        fixes.for_each(|fix| print(&format!("                {fix}")));
    }
}

/// The doors of the image let in users only, and a container has no terminal of its own.
fn print_first_user(app: &App) {
    let has_users = app.users.accounts.tables().has_passwords();
    if let Some(exec) = container::exec_words().filter(|_| !has_users) {
        print(&format!(
            "users           none yet; add one: {exec} edge-broker user add press-7"
        ));
    }
}

pub fn print_doors(app: &App, doors: &Doors) {
    for door in app.bridge.open_doors() {
        let rules = (door.anonymous, door.client_certificate);
        let who = who_may(door.address, door.tls(), rules);
        print(&format!("mqtt            {}   {who}", door.url));
    }
    print_kafka(&app.kafka);
    print_first_user(app);
    if !doors.device.is_empty() {
        let addresses = doors.device.join("  ");
        print(&format!(
            "devices         {addresses}   those that were added: edge-broker device add"
        ));
    }
    match doors.http.as_slice() {
        [] => print("http            off"),
        addresses => print(&format!(
            "http            {}   the dashboard, and /health /ready /metrics /status",
            addresses.join("  ")
        )),
    }
    match doors.socket.as_str() {
        "" => print("commands        none: no folder takes their socket"),
        path => print(&format!("commands        {path}")),
    }
}

pub async fn print_uplinks(config: &Config, app: &App) {
    if config.uplinks.is_empty() {
        return print("central         none: no message goes to Kafka (--central HOST:PORT)");
    }
    let report = app.report().await;
    let stopped = report.alarms.iter().any(|alarm| alarm.code == READ_ONLY);
    // On a read-only filesystem the log is applied all the same.
    let unknown = stopped && !app.site.status().await.read_only;
    for (uplink, shown) in config.uplinks.iter().zip(&report.uplinks) {
        let backlog = match shown.waiting {
            _ if unknown => "how many messages wait is not known".to_owned(),
            0 => "nothing waits".to_owned(),
            1 => "1 message waits".to_owned(),
            count => format!("{} messages wait", show_count(count)),
        };
        let name = match uplink.label().is_central() {
            true => shown.name.clone(),
            false => format!("uplink {}", shown.name),
        };
        let servers = shown.addresses.join(", ");
        let guarantee = uplink.guarantee();
        print(&format!("{name:<15} {servers}   {guarantee}, {backlog}"));
        // On a link that is down no connection comes as far as saying it.
        for problem in uplink.check_files() {
            log::warn!("{}; {}", problem.message, problem.hint());
        }
    }
}

/// Each client is a file; too few is known now rather than when the gateway is full.
pub fn warn_about_files(files: Option<u64>, connections_max: u64) {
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
