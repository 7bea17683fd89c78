//! Renders the demo's live output: a full display for a terminal, and a one-line status otherwise.
//!
//! These functions only build strings, which `screen` prints.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use super::text;
use super::uplink::State;
use super::watch::Watch;

const BAR_CELLS: usize = 54;
const SPARK: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// The options of this run, which the display's header shows.
#[derive(Debug, Clone)]
pub struct Head {
    /// The number of devices.
    pub devices: u64,
    /// The messages per second of all devices together.
    pub rate: u64,
    /// The duration of the run.
    pub seconds: u64,
    /// The seed for the message ids.
    pub seed: u64,
}

/// The addresses of the gateway and of central, for the header.
#[derive(Debug, Clone)]
pub struct Locations {
    /// The MQTT door of the gateway.
    pub mqtt: SocketAddr,
    /// A description of central.
    pub central: String,
}

impl Head {
    /// The first header line.
    pub fn line(&self, command: &str) -> String {
        let (devices, rate) = (self.devices, text::count(self.rate));
        let (seconds, seed) = (self.seconds, self.seed);
        format!("{command}   {devices} devices, {rate} msg/s, QoS 1, {seconds} s, seed {seed:06x}")
    }
}

/// The first two lines of the demo with one gateway.
pub fn lines(head: &Head, locations: &Locations, pid: Option<u32>) -> String {
    let (line, pid) = (head.line("edge-broker demo"), process(pid));
    let (mqtt, central) = (locations.mqtt, &locations.central);
    format!("{line}\n  gateway  {pid}  mqtt {mqtt}     central  {central}\n")
}

/// Formats a gateway's process id, or `down` if it is not running.
pub fn process(pid: Option<u32>) -> String {
    pid.map_or("down".to_owned(), |pid| format!("pid {pid}"))
}

/// Renders the full display for a terminal.
pub fn draw(head: &Head, locations: &Locations, watch: &Watch) -> String {
    let log = &watch.gateway.report.log;
    let commits = watch.gateway.commits_before + log.commits;
    let per_commit = (watch.gateway.committed_before + log.records) as f64 / commits.max(1) as f64;
    let rates = &watch.rates;
    let lines = [
        progress(head, watch),
        sent(
            rates.of(|it| it.published),
            rates.of(|it| it.acked),
            watch.ack_us,
        ),
        format!(
            "  on disk  {:>10}              {}   {} fdatasync, {per_commit:.1} messages each",
            text::count(watch.gateway.on_disk()),
            text::bytes(log.bytes_used),
            text::count(commits),
        ),
        backlog(watch),
        format!("  central  {}", columns(watch.rates.of(|it| it.central))),
    ];
    let head = self::lines(head, locations, watch.gateway.pid);
    format!("{head}{}\n", lines.join("\n"))
}

fn backlog(watch: &Watch) -> String {
    let forward = watch.gateway.report.forward.as_ref();
    let oldest_ms = forward.and_then(|forward| forward.oldest_age_ms);
    let oldest = oldest_ms.filter(|_| watch.gateway.backlog() > 0);
    let oldest = oldest.map(|ms| format!("  oldest {:.1} s", ms as f64 / 1e3));
    let (count, spark) = (text::count(watch.gateway.backlog()), spark(&watch.history));
    format!(
        "  backlog  {count:>10}   {spark}{}",
        oldest.unwrap_or_default()
    )
}

/// Renders a one-line status, for output to a file or a pipe.
pub fn line(watch: &Watch) -> String {
    let uplink = match watch.uplink {
        State::Up => "up",
        State::BlackHole | State::Refused => "cut",
    };
    format!(
        "t={}s uplink={uplink} published={} acked={} disk={} backlog={} central={} lost={}\n",
        watch.rates.elapsed().as_secs(),
        watch.rates.of(|it| it.published).0,
        watch.rates.of(|it| it.acked).0,
        watch.gateway.on_disk(),
        watch.gateway.backlog(),
        watch.rates.of(|it| it.central).0,
        watch.lost,
    )
}

fn progress(head: &Head, watch: &Watch) -> String {
    let uplink = match watch.uplink {
        State::Up if watch.gateway.backlog() > head.rate * 2 => "UP, draining",
        State::Up => "UP",
        State::BlackHole => "CUT, no answer",
        State::Refused => "CUT, refused",
    };
    format!("{}    uplink {uplink}", bar(head, watch.rates.elapsed()))
}

/// Renders a progress bar of the elapsed time.
pub fn bar(head: &Head, elapsed: Duration) -> String {
    let (at, total) = (elapsed.as_secs().min(head.seconds), head.seconds);
    let share = elapsed.as_secs_f64() / head.seconds as f64;
    let done = ((share * BAR_CELLS as f64) as usize).min(BAR_CELLS);
    let done_cells = "━".repeat(done);
    let cells = match BAR_CELLS - done {
        0 => done_cells,
        rest => format!("{done_cells}╸\x1b[2m{}\x1b[0m", "━".repeat(rest - 1)),
    };
    format!("  {cells}  {at} s of {total}")
}

/// Renders the table's header and its rows for published and acknowledged messages. `ack_us` holds
/// the median and the 99th percentile.
pub fn sent(published: (u64, u64), acked: (u64, u64), ack_us: (u64, u64)) -> String {
    let (p50, p99) = (text::latency(ack_us.0), text::latency(ack_us.1));
    format!(
        "\n              total        now\n  published{}\n  acked    {}   p50 {p50}   p99 {p99}",
        columns(published),
        columns(acked)
    )
}

/// Formats a counter's total and its rate per second.
pub fn columns((total, per_s): (u64, u64)) -> String {
    let per_s = format!("{}/s", text::count(per_s));
    format!("{:>10}  {per_s:>10}", text::count(total))
}

fn spark(history: &VecDeque<u64>) -> String {
    let top = history.iter().copied().max().unwrap_or(0).max(1);
    let cell = |value: &u64| SPARK[(value * 7 / top) as usize];
    history.iter().map(cell).collect()
}

#[cfg(test)]
mod tests;
