//! Renders the Prometheus metrics of `fleet --listen`.

use super::Row;
use crate::metrics::{Labels, Page, encoded, label};

pub(super) fn text(rows: &[Row]) -> String {
    encoded(|page| {
        add(page, rows);
        add_devices_and_settings(page, rows);
    })
}

fn add(page: &mut Page<'_>, rows: &[Row]) {
    let states = rows.iter().map(|row| {
        let state = label("state", &row.state.to_string());
        let version = escaped("version", &row.record.version);
        ([gateway(row), state, version].concat(), 1.0)
    });
    let help = "1 for each gateway, with its state";
    page.table("fleet_gateway", help, states);
    let alarms = rows.iter().flat_map(|row| {
        let codes = row.record.alarms.iter();
        codes.map(move |code| ([gateway(row), escaped("code", code)].concat(), 1.0))
    });
    let help = "1 for each of a gateway's worst alarms";
    page.table("fleet_alarm", help, alarms);
    let mut gauge = |name, help, value: fn(&Row) -> u64| {
        let reported = rows.iter().filter(|row| row.has_reported);
        let values = reported.map(|row| (gateway(row), value(row) as f64));
        page.table(name, help, values);
    };
    let help = "Age of its newest record";
    gauge("fleet_age_seconds", help, |one| one.age_ms / 1000);
    let help = "Messages that wait there";
    gauge("fleet_waiting_records", help, |one| one.record.waiting);
    let help = "Age of the oldest one";
    gauge("fleet_oldest_seconds", help, |one| one.record.oldest_s);
    let help = "Messages that it has lost";
    gauge("fleet_lost_records", help, |one| one.record.lost);
    let help = "Messages that expired unsent";
    gauge("fleet_expired_records", help, |one| one.record.expired);
    let help = "Messages perhaps repeated";
    gauge("fleet_perhaps_twice", help, |one| one.record.perhaps_twice);
    let help = "Bytes on its links this month";
    gauge("fleet_month_bytes", help, |one| one.record.month_bytes);
}

/// A gateway that does not report these values has no series, so that it cannot pass for one
/// without devices.
fn add_devices_and_settings(page: &mut Page<'_>, rows: &[Row]) {
    let devices = |row: &Row| Some((gateway(row), row.record.devices? as f64));
    let help = "Devices that are connected there";
    page.table("fleet_devices", help, rows.iter().filter_map(devices));
    let digests = rows.iter().filter_map(|row| {
        let digest = escaped("digest", row.record.settings.as_ref()?);
        Some(([gateway(row), digest].concat(), 1.0))
    });
    let help = "1 for each gateway, with the digest of its settings";
    page.table("fleet_settings", help, digests);
    let compared = rows.iter().filter(|row| row.record.settings.is_some());
    let differing = compared.map(|row| (gateway(row), f64::from(row.settings_differ)));
    let help = "1 if its settings are not the most common ones";
    page.table("fleet_settings_differ", help, differing);
}

fn gateway(row: &Row) -> Labels {
    escaped("gateway", &row.record.name)
}

/// Builds a label with control characters escaped. Anyone who can write at central controls these
/// values, and the encoder does not escape such characters.
fn escaped(name: &'static str, text: &str) -> Labels {
    label(name, &base::escape(text))
}
