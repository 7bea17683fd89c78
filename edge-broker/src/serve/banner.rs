//! The banner that `serve` prints at start-up, with the addresses to connect to and who may use
//! them.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use admin::api::SettingSource;
use admin::report::Doors;
use admin::{App, access_note};
use alarm_codes::AlarmCode;
use door::Anonymous;
use edge_site::state::INCARNATION_JUMP;
use edge_site::{OpenReport, SiteStatus, node_id};
use host::machine;
use host::table::counted;
use host::units::{show_count, show_duration};

use crate::config::{Config, is_untouched};
use crate::container;

/// Prints one line to stderr.
pub fn print(line: &str) {
    // If stderr is closed, there is nowhere to report the error.
    let _ = writeln!(std::io::stderr(), "{}", base::escape(line));
}

/// Prints the doors' addresses to stdout as one line of JSON, for programs that start a gateway
/// with `--json`.
pub fn print_json(doors: &Doors) {
    if let Ok(line) = serde_json::to_string(doors) {
        let mut out = std::io::stdout();
        let _ = writeln!(out, "{line}");
        let _ = out.flush();
    }
}

/// Prints a line with its name in the first column.
pub fn row(name: &str, text: &str) {
    print(&format!("{name:<10} {text}"));
}

/// Prints a row with a note. The note moves to its own line if the row would exceed 80 columns.
fn noted_row(name: &str, text: &str, note: &str) {
    if name.len().max(10) + text.len() + note.len() + 4 <= 80 {
        return row(name, &format!("{text}   {note}"));
    }
    row(name, text);
    row("", note);
}

pub fn print_head(config: &Config) {
    print(concat!("edge-broker ", env!("CARGO_PKG_VERSION")));
    for warning in config.ignored.iter().chain(&config.displaced) {
        log::warn!("{warning}");
    }
    for warning in config.rule_warnings() {
        log::warn!("{warning}");
    }
    for file in config.files_left_behind() {
        log::warn!("{file}");
    }
    for mistake in &config.tolerated {
        log::warn!("{mistake}; the gateway runs without that part");
    }
}

pub fn print_files(config: &Config, doors: &Doors, is_verbose: bool) {
    row("config", &config.source.to_string());
    for setting in config.settings() {
        if let SettingSource::Variable { variable } = setting.source {
            row("variable", &variable);
        }
    }
    row("data", &config.storage.dir.to_string_lossy());
    match doors.socket.as_str() {
        "" => row("commands", "unavailable: their socket cannot be created"),
        path if is_verbose => row("commands", path),
        _ => {}
    }
}

pub fn print_log(opened: &OpenReport) {
    let (slices, end) = (
        counted(opened.slices as u64, "slice"),
        show_count(opened.last_index),
    );
    let time = show_duration(Duration::from_millis(opened.opened_in_ms));
    row("log", &format!("opened in {time}, {slices}, end {end}"));
}

/// Prints any damage found while opening the log. It is printed before the addresses, because the
/// start may still fail.
pub fn print_damage(opened: &OpenReport, status: &SiteStatus) {
    if opened.last_index > 0 && !opened.clean {
        row("storage", "recovered after a crash or a power cut");
    }
    for lost in &opened.lost {
        row("storage", &format!("LOST {lost}"));
    }
    if let Some(text) = new_identity(opened) {
        log::warn!("{text}");
    }
    for aside in &opened.quarantined {
        row("storage", &format!("put aside {aside}"));
    }
    for stopped in status.alarms.iter().filter(|alarm| alarm.code == READ_ONLY) {
        row(
            "storage",
            &format!("NOTHING IS STORED: {}", stopped.message),
        );
        row("", &stopped.fix);
    }
}

/// Returns a warning if the gateway's node id has changed, because others then see it as a new
/// gateway.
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

/// The alarm raised if the filesystem is read-only or the log cannot be applied. In the latter
/// case, the log's contents and the uplinks' backlog are unknown.
const READ_ONLY: &str = AlarmCode::StorageReadOnly.as_str();

/// Formats a bound URL or address for use by a client. A wildcard address is replaced with a
/// reachable host, and shown in brackets after it.
fn client_url(url: &str) -> String {
    let (scheme, bound) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    match bound.parse::<SocketAddr>() {
        Ok(any) if any.ip().is_unspecified() => {
            // The address of a container is of no use outside of it.
            let host = if machine::is_image() {
                "localhost".to_owned()
            } else {
                machine::lan_host()
            };
            format!("{scheme}{host}:{} (bound to {bound})", any.port())
        }
        _ => url.to_owned(),
    }
}

pub fn print_doors(config: &Config, app: &App, doors: &Doors, is_verbose: bool) {
    // `localhost` binds both loopback addresses, so show only the IPv4 one.
    let is_shown = |address: SocketAddr, all: &[String]| {
        let twin = SocketAddr::from((Ipv4Addr::LOCALHOST, address.port())).to_string();
        is_verbose || !(address.is_ipv6() && address.ip().is_loopback() && all.contains(&twin))
    };
    let accounts = &app.users.accounts;
    for door in app.broker.open_doors() {
        if door.address.is_none_or(|it| is_shown(it, &doors.mqtt)) {
            let rules = (accounts.in_effect(door.anonymous), door.client_certificate);
            noted_row(
                "mqtt",
                &client_url(&door.url),
                &access_note(door.address, door.tls(), rules),
            );
        }
    }
    let addresses = doors.http.iter().filter_map(|it| it.parse().ok());
    for address in addresses.filter(|it| is_shown(*it, &doors.http)) {
        let (scheme, note) = match (address.ip().is_loopback(), &*config.admin.cert_file) {
            (true, _) => ("http", "to log in: edge-broker dashboard"),
            (false, "") => (
                "http",
                "no passwords without TLS; to log in: edge-broker dashboard",
            ),
            (false, _) => ("https", "log in to see messages"),
        };
        noted_row(
            "dashboard",
            &client_url(&format!("{scheme}://{address}")),
            note,
        );
    }
    for door in app
        .kafka
        .listeners()
        .iter()
        .filter(|it| is_shown(it.address, &doors.kafka))
    {
        let (config, tls) = (&door.config, door.tls());
        let certificate = (!config.client_ca_file.is_empty()).then_some(config.client_certificate);
        let who = access_note(
            Some(door.address),
            tls,
            (accounts.in_effect(config.allow_anonymous), certificate),
        );
        let layer = if tls.is_some() { " with TLS" } else { "" };
        noted_row(
            "kafka",
            &(client_url(&door.address.to_string()) + layer),
            &who,
        );
    }
    for failure in &app.kafka.closed {
        row("kafka", &format!("CLOSED: {}", failure.message));
        failure.fixes.iter().for_each(|fix| row("", fix));
    }
    for address in &doors.device {
        noted_row(
            "devices",
            &client_url(address),
            "to add one: edge-broker device add NAME",
        );
    }
}

/// Prints how to let other machines connect, if they cannot yet.
pub fn print_next_step(config: &Config, app: &App) {
    let mut doors = app.broker.open_doors();
    doors.retain(|it| it.address.is_some_and(|at| !at.ip().is_loopback()));
    let needs_user = doors
        .iter()
        .any(|it| it.anonymous != Anonymous::Yes && it.client_certificate.is_none());
    // In a container, the suggested command must be run through `docker exec`.
    let exec = container::exec_prefix().map(|prefix| prefix + " ");
    let unread = config.source.unread_file();
    if let Some(file) = unread.as_ref().map(|it| it.display()) {
        print(&format!(
            "The file {file} in this folder is not read. To use it, run:"
        ));
        let file = settings::shell_word(file);
        print(&format!("  edge-broker serve --config {file}"));
    }
    let is_closed = doors.is_empty() && unread.is_none();
    if (needs_user || exec.is_some()) && !app.users.accounts.tables().has_passwords() {
        let exec = exec.unwrap_or_default();
        row(
            "users",
            &format!("none yet; create one: {exec}edge-broker user add NAME"),
        );
    } else if is_closed && config.uplinks.is_empty() && is_untouched(&config.texts.file) {
        print("To let other machines in, run: edge-broker init");
    } else if is_closed {
        print("To let other machines in, set address = \":1883\" in [[mqtt.listener]].");
    }
}

pub async fn print_uplinks(config: &Config, app: &App) {
    if config.uplinks.is_empty() {
        return row("uplink", "none, so messages are only stored here");
    }
    let report = app.report().await;
    let stopped = report.alarms.iter().any(|alarm| alarm.code == READ_ONLY);
    // If only the filesystem is read-only, the log is still applied and the backlog is known.
    let unknown = stopped && !app.site.status().await.read_only;
    for (uplink, shown) in config.uplinks.iter().zip(&report.uplinks) {
        let backlog = match shown.waiting {
            _ if unknown => "backlog unknown".to_owned(),
            0 => "no backlog".to_owned(),
            count => format!("{} queued", counted(count, "message")),
        };
        let name = match uplink.label().is_central() {
            true => shown.name.clone(),
            false => format!("uplink {}", shown.name),
        };
        let servers = shown.addresses.join(", ");
        let guarantee = uplink.kind().guarantee();
        noted_row(&name, &servers, &format!("{guarantee}, {backlog}"));
        // Check the files now, because while the link is down no connection attempt gets far enough
        // to report them.
        for problem in uplink.check_files() {
            log::warn!("{}; {}", problem.message, problem.hint());
        }
    }
}

/// Warns at start-up if the file descriptor limit is too low for `connections_max` clients.
pub fn warn_about_file_limit(files: Option<u64>, connections_max: u64) {
    /// The descriptors reserved for slices, uplink connections and listeners.
    const RESERVED: u64 = 200;
    if let Some(files) = files.filter(|files| *files < connections_max + RESERVED) {
        log::warn!(
            "only about {} clients can connect, mqtt.connections_max is {connections_max}: this \
             process may open {files} files; raise LimitNOFILE (systemd) or ulimit -n",
            files.saturating_sub(RESERVED)
        );
    }
}

#[cfg(test)]
mod tests;
