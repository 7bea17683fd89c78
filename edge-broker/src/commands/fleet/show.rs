//! `fleet --show`: prints all that one gateway has reported.

use std::process::ExitCode;

use admin::fleet::{Row, State, StatusRecord};
use host::failure::{Exit, Failure};
use host::nearest::suggest;
use host::table::{counted, wrap};
use host::units::{show_age, show_bytes, show_count};

use crate::cli::fleet::FleetArgs;

/// The width of the labels, and that of the texts beside them.
const LABEL_WIDTH: usize = 15;
const TEXT_WIDTH: usize = 85;

/// Prints the row with this name. `warning` says why `rows` may be incomplete.
pub fn run(
    args: &FleetArgs,
    name: &str,
    rows: &[Row],
    warning: Option<&str>,
) -> Result<ExitCode, Failure> {
    let Some(row) = rows.iter().find(|row| row.record.name == name) else {
        let names = rows.iter().map(|row| &*row.record.name);
        let advice = warning.unwrap_or("run it without --show, to see the names");
        let fix = suggest(name, names, advice);
        return Err(Failure::refused(format!("no such gateway: {name}")).fix(fix));
    };
    let _ = args.common.answer(row, |row| render(row, rows))?;
    let is_ok = row.state == State::Ok;
    Ok(ExitCode::from(if is_ok { 0 } else { Exit::DEGRADED }))
}

fn render(row: &Row, rows: &[Row]) -> String {
    let record = &row.record;
    let mut text = field("Gateway", &record.name) + &field("State", &row.state.to_string());
    if !row.has_reported {
        return text + &field("Seen", "never");
    }
    let interval = show_age(record.interval_s.saturating_mul(1000));
    let fields = [
        (
            "Seen",
            format!("{}; it reports every {interval}", row.seen()),
        ),
        ("Version", record.version.clone()),
        ("Devices", record.devices.map_or_else(unknown, show_count)),
        ("Settings", settings(row, rows)),
        ("Waiting", waiting(record)),
        ("Lost", show_count(record.lost)),
        ("Expired", show_count(record.expired)),
        ("Perhaps twice", show_count(record.perhaps_twice)),
        ("This month", show_bytes(record.month_bytes)),
        ("Alarms", row.remarks()),
    ];
    for (label, value) in fields {
        text += &field(label, &value);
    }
    for alarm in &record.alarm_texts {
        text += "\n";
        text += &field("Alarm", &alarm.code);
        text += &field("Cause", &alarm.message);
        text += &field("Fix", &alarm.fix);
    }
    if record.alarm_count > record.alarm_texts.len() {
        text += "\nThe report lacks the text of some alarms. Run edge-broker status at the site.\n";
    }
    text
}

fn unknown() -> String {
    "not reported by this version".to_owned()
}

fn settings(row: &Row, rows: &[Row]) -> String {
    if row.record.settings.is_none() {
        return unknown();
    }
    let is_same = |other: &&Row| other.record.settings == row.record.settings;
    let same = show_count(rows.iter().filter(is_same).count() as u64);
    let all = counted(rows.len() as u64, "gateway");
    format!("{} (the digest of {same} of {all})", row.settings())
}

fn waiting(record: &StatusRecord) -> String {
    let count = counted(record.waiting, "message");
    match record.oldest_s.saturating_mul(1000) {
        0 => count,
        ms => format!("{count}, the oldest for {}", show_age(ms)),
    }
}

/// A label with its escaped text, or nothing if the text is empty. Every line of the text is
/// indented, so that a site cannot imitate a label.
fn field(mut label: &str, text: &str) -> String {
    let mut lines = String::new();
    for line in wrap(text, TEXT_WIDTH) {
        // One word may be longer than a line.
        for part in Vec::from_iter(line.chars()).chunks(TEXT_WIDTH) {
            lines += &format!("{label:LABEL_WIDTH$}{}\n", String::from_iter(part));
            label = "";
        }
    }
    lines
}
