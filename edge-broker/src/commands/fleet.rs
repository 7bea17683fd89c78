//! `fleet`: lists the gateways that report to central, once, continuously or over HTTP.

mod show;

use std::process::ExitCode;
use std::time::Duration;

use admin::fleet::{self, Progress, Reader, Row, State};
use admin::uplinks::UplinkConfig;
use host::failure::{Exit, Failure};
use host::nearest::suggest;
use host::table::{Table, cell, counted};
use host::units::{show_age, show_bytes, show_count};

use super::progress::Progress as Display;
use super::{print, tell, watch};
use crate::cli::ServeArgs;
use crate::cli::fleet::FleetArgs;
use crate::config::Config;

/// How often to check whether the reader has read all records.
const POLL: Duration = Duration::from_millis(20);

/// Runs the `fleet` command.
pub fn run(args: &FleetArgs) -> Result<ExitCode, Failure> {
    let config = Config::load(&ServeArgs {
        central: args.central.clone(),
        uplink: args.uplink.clone(),
        ..args.common.flags()
    })?;
    let uplink = choose(&config, args)?;
    let reader = Reader::start(uplink.clone(), args.expect.clone());
    if let Some(address) = &args.listen {
        return listen(reader, address, &config);
    }
    let rows = first_rows(&reader)?;
    if let Some(name) = &args.forget {
        return forget(args, &uplink, name, &reader);
    }
    if let Some(name) = &args.show {
        return show::run(args, name, &rows, reader.warning());
    }
    if args.watch {
        return watch::run(
            "fleet",
            args.common.json,
            || current_rows(&reader),
            |rows| render(rows, &reader),
        );
    }
    let _ = args.common.answer(&rows, |rows| render(rows, &reader))?;
    if let Some(warning) = reader.warning().filter(|_| args.common.json) {
        tell(&format!("warning: {warning}\n"));
    }
    let all_ok = !rows.is_empty() && rows.iter().all(|row| row.state == State::Ok);
    Ok(ExitCode::from(if all_ok { 0 } else { Exit::DEGRADED }))
}

/// Chooses the uplink from whose server the reports are read.
fn choose(config: &Config, args: &FleetArgs) -> Result<UplinkConfig, Failure> {
    let mut uplinks = admin::check::choose(&config.uplinks, args.name.as_deref())?;
    let carries_reports = |it: &UplinkConfig| it.kafka().is_some() || it.mqtt().is_some();
    if !uplinks.iter().any(carries_reports) {
        let text = format!("uplink {} carries no reports", uplinks[0].name());
        return Err(Failure::refused(text).fix("name an uplink to Kafka or to an MQTT broker"));
    }
    uplinks.retain(carries_reports);
    // An uplink given with `--uplink` is last in the list.
    let uplink = match args.uplink.is_empty() || args.name.is_some() {
        true => uplinks.swap_remove(0),
        false => uplinks.swap_remove(uplinks.len() - 1),
    };
    if uplink.kafka().is_some_and(|it| it.status_topic.is_empty()) {
        let key = uplink.label().key("status_topic");
        let failure = Failure::new(Exit::CONFIG, format!("{key} is empty"));
        return Err(failure.fix("name the topic to which the gateways report, or remove the key"));
    }
    Ok(uplink)
}

/// Waits until the reader has caught up, showing its progress, and returns the rows.
fn first_rows(reader: &Reader) -> Result<Vec<Row>, Failure> {
    let display = Display::new();
    loop {
        match reader.progress() {
            Progress::Reading(None) => display.show("connecting"),
            Progress::Reading(Some(left)) => {
                display.show(&format!("{} to read", counted(left, "record")))
            }
            _ => break,
        }
        std::thread::sleep(POLL);
    }
    display.clear();
    current_rows(reader)
}

fn current_rows(reader: &Reader) -> Result<Vec<Row>, Failure> {
    match reader.progress() {
        Progress::Failed(failure) => Err(failure),
        _ => Ok(reader.rows()),
    }
}

fn listen(reader: Reader, address: &str, config: &Config) -> Result<ExitCode, Failure> {
    for address in fleet::serve(reader, address, &config.admin.hosts)? {
        let _ = print(&format!(
            "the fleet is at http://{address}/, with /fleet.json and /metrics\n"
        ))?;
    }
    loop {
        std::thread::park();
    }
}

fn forget(
    args: &FleetArgs,
    uplink: &UplinkConfig,
    name: &str,
    reader: &Reader,
) -> Result<ExitCode, Failure> {
    let rows = reader.rows();
    let names = rows.iter().map(|row| &*row.record.name);
    if !reader.has_record(name) && names.clone().all(|known| known != name) {
        let fix = suggest(name, names, "run it without --forget, to see the names");
        return Err(Failure::refused(format!("no such gateway: {name}")).fix(fix));
    }
    smol::block_on(fleet::forget(uplink, name))?;
    let done = serde_json::json!({ "forgotten": name });
    args.common.answer(&done, |_| {
        format!("forgot {}; it is back if it reports again\n", cell(name))
    })
}

fn render(rows: &[Row], reader: &Reader) -> String {
    let oldest = |row: &Row| match row.record.oldest_s {
        0 => "-".to_owned(),
        seconds => show_age(seconds.saturating_mul(1000)),
    };
    let table = Table::of(rows)
        .left("GATEWAY", |row| cell(&row.record.name))
        .left("STATE", |row| row.state)
        .right("SEEN", Row::seen)
        .right("DEVICES", Row::devices)
        .right("WAITING", |row| show_count(row.record.waiting))
        .right("OLDEST", oldest)
        .right("LOST", |row| show_count(row.record.lost))
        .right("EXPIRED", |row| show_count(row.record.expired))
        .right("MONTH", |row| show_bytes(row.record.month_bytes))
        .left("VERSION", |row| cell(&row.record.version))
        .left("SETTINGS", Row::settings)
        .left("ALARMS", Row::remarks);
    let mut summary = Row::summary(rows);
    summary.extend(
        reader
            .warning()
            .map(|it| format!("\n{}", it.replace(". ", ".\n"))),
    );
    match rows.is_empty() {
        true => format!("{summary}\n"),
        false => format!("{summary}\n\n{table}"),
    }
}
