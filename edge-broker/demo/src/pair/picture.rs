//! Renders the live display of the demo with two gateways.

use super::gateways::{Gateway, NAMES};
use crate::picture::{Head, bar, columns, process, sent};
use crate::rate::Rate;

/// The statistics shown in the display.
#[derive(Debug, Default)]
pub struct Watch {
    /// Microseconds from sending to PUBACK: median and 99th percentile.
    pub ack_us: (u64, u64),
    /// Messages since the start.
    pub rates: Rate<Counters>,
}

/// Messages since the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counters {
    /// Sent by devices.
    pub published: u64,
    /// Acknowledged to devices.
    pub acked: u64,
    /// In the log of each gateway.
    pub in_logs: [u64; 2],
}

/// The two header lines.
pub fn lines(head: &Head, gateways: &[Gateway; 2]) -> String {
    let locations = gateways.each_ref().map(|gateway| {
        let (name, pid) = (gateway.name, process(gateway.metrics.pid));
        format!("  {name}  {pid}  mqtt {}", gateway.spec.mqtt)
    });
    let line = head.line("edge-broker demo --site");
    format!("{line}\n{}\n", locations.join("   "))
}

/// Renders the full display for a terminal.
pub fn draw(head: &Head, gateways: &[Gateway; 2], watch: &Watch) -> String {
    let rates = &watch.rates;
    let mut lines = vec![
        bar(head, rates.elapsed()),
        sent(
            rates.of(|it| it.published),
            rates.of(|it| it.acked),
            watch.ack_us,
        ),
    ];
    lines.extend(gateways.iter().enumerate().map(|(at, gateway)| {
        let in_log = columns(watch.rates.of(|it| it.in_logs[at]));
        let devices = gateway.metrics.report.devices.connected;
        let state = match state(gateway) {
            OFF => OFF.to_owned(),
            state => format!("{state:<9}{devices} devices"),
        };
        format!("  {:<9}{in_log}   {state}", gateway.name)
    }));
    format!("{}{}\n", self::lines(head, gateways), lines.join("\n"))
}

/// Renders a one-line status, for output to a file or a pipe.
pub fn line(gateways: &[Gateway; 2], watch: &Watch) -> String {
    let [first, second] = gateways.each_ref().map(state);
    let counter = |count: fn(&Counters) -> u64| watch.rates.of(count).0;
    format!(
        "t={}s {}={first} {}={second} published={} acked={} in_{}={} in_{}={}\n",
        watch.rates.elapsed().as_secs(),
        NAMES[0],
        NAMES[1],
        counter(|it| it.published),
        counter(|it| it.acked),
        NAMES[0],
        counter(|it| it.in_logs[0]),
        NAMES[1],
        counter(|it| it.in_logs[1]),
    )
}

const OFF: &str = "off";

/// A gateway's role in the site, according to its own report.
pub fn state(gateway: &Gateway) -> &'static str {
    let mut members = gateway.metrics.report.members.iter();
    match members.find(|one| one.is_self) {
        _ if gateway.process.is_none() => OFF,
        Some(own) if own.leads => "leads",
        Some(own) if own.votes => "follows",
        _ => "copies",
    }
}
