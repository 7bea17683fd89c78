//! The metrics of `fleet --listen`. Pure.

use super::Row;
use crate::metrics::{Labels, Page, encoded, label};

/// The name and help text of a gauge, and its value for one gateway of a fleet.
type OfGateway = (&'static str, &'static str, fn(&Row) -> u64);

const GAUGES: &[OfGateway] = &[
    ("fleet_age_seconds", "Age of its newest record", |one| {
        one.age_ms / 1000
    }),
    ("fleet_waiting_records", "Messages that wait there", |one| {
        one.record.waiting
    }),
    ("fleet_oldest_seconds", "Age of the oldest one", |one| {
        one.record.oldest_s
    }),
    ("fleet_lost_records", "Messages that it has lost", |one| {
        one.record.lost
    }),
    (
        "fleet_expired_records",
        "Messages that expired unsent",
        |one| one.record.expired,
    ),
    ("fleet_perhaps_twice", "Messages perhaps repeated", |one| {
        one.record.perhaps_twice
    }),
    (
        "fleet_month_bytes",
        "Bytes on its links this month",
        |one| one.record.month_bytes,
    ),
];

pub(super) fn text(rows: &[Row]) -> String {
    encoded(|page| add(page, rows))
}

fn add(page: &mut Page<'_>, rows: &[Row]) {
    let gateway = |row: &Row| escaped("gateway", &row.record.name);
    let states = rows.iter().map(|row| {
        let state = label("state", &row.state.to_string());
        let version = escaped("version", &row.record.version);
        ([gateway(row), state, version].concat(), 1.0)
    });
    page.table(
        "fleet_gateway",
        "1 for each gateway, with its state",
        states,
    );
    let alarms = rows.iter().flat_map(|row| {
        let codes = row.record.alarms.iter();
        codes.map(move |code| ([gateway(row), escaped("code", code)].concat(), 1.0))
    });
    page.table(
        "fleet_alarm",
        "1 for each of a gateway's worst alarms",
        alarms,
    );
    for (name, help, value) in GAUGES {
        let reported = rows.iter().filter(|row| row.has_reported);
        let values = reported.map(|row| (gateway(row), value(row) as f64));
        page.table(name, help, values);
    }
}

/// Anybody at central can choose these values, and the encoder lets control characters through.
fn escaped(name: &'static str, text: &str) -> Labels {
    label(name, &door::escape(text))
}
