//! The logger, which writes one line per event to stderr. It has per-module levels, and suppresses
//! repeated warnings.
//!
//! ```text
//!  log::warn!(…) ─▶ Filter ─▶ Repeats (warnings, errors) ─▶ Format ─▶ stderr
//! ```
//! The format `text` writes the time, level, module and message, and `json` writes one object per
//! line. `auto` is text, without the time if the systemd journal adds its own. The `log` macros of
//! every package end up here.

mod recent;
mod repeats;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use base::{Syntax, escape, escape_as, lock};
use env_filter::Filter;
use log::{Level, LevelFilter, Metadata, Record};

use crate::units;
pub use recent::{LogLine, recent};
use repeats::{Repeats, Verdict};

settings::settings! {
    /// `[log]`
    pub struct Log {
        level: String = "info".into(), Choice(LEVELS),
            "How much is logged: \"off\", \"error\", \"warn\", \"info\", \"debug\" or \"trace\".";
        modules: BTreeMap<String, String> = BTreeMap::new(), Levels,
            "Different levels for single parts of the program. Each log line begins with the \
             name of its part. For example, { mqtt = \"debug\" } logs the details of MQTT clients.";
        format: String = "auto".into(), Choice(&["auto", "text", "json"]),
            "The format of log lines, \"text\" or \"json\". \"auto\" means text, but leaves out \
             the time under systemd.";
        repeat_s: u64 = 60, Int(0, 86_400),
            "The same warning is logged at most once within this time. With 0, it is logged every \
             time.";
    }
}

/// The level names that `[log]` accepts.
pub const LEVELS: &[&str] = &["off", "error", "warn", "info", "debug", "trace"];

/// The output format of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    /// Text that starts with a timestamp.
    Text,
    /// Text for the systemd journal, with a priority prefix such as `<4>` and no timestamp.
    Journal,
    /// One object per line.
    Json,
}

/// The packages of this program that log, by their names in log lines and in `log.modules`.
pub const OURS: [&str; 19] = [
    "mqtt",
    "kafka",
    "device",
    "bridge",
    "cloud_sync",
    "sinks",
    "uplink",
    "rules",
    "users",
    "admin",
    "backup",
    "membership",
    "peers",
    "door",
    "base",
    "host",
    "edge_broker",
    "edge_site",
    "edge_log",
];

/// The third-party crates that write to the log.
pub const OTHERS: [&str; 7] = [
    "rumqttd", "hyper", "rustls", "sled", "raft", "polling", "async_io",
];

/// Unless `log.modules` names them, third-party crates are limited to warnings, and rustls to
/// errors. Its warnings concern mistakes by clients, which a door logs with the client's address.
fn filter(config: &Log) -> Filter {
    let parse = |text: &str| text.parse().unwrap_or(LevelFilter::Info);
    let level = parse(&config.level);
    let mut filter = env_filter::Builder::new();
    filter.filter_level(level.min(LevelFilter::Warn));
    filter.filter_module("rustls", level.min(LevelFilter::Error));
    // A name matches each target that begins with it, so `mqtt` matches `mqtt_door`.
    for name in OURS {
        filter.filter_module(name, level);
    }
    for (name, text) in &config.modules {
        filter.filter_module(&name.replace('-', "_"), parse(text));
    }
    filter.build()
}

/// Whether a name in `log.modules` is that of a package that writes to the log.
pub fn is_known(name: &str) -> bool {
    let name = name.replace('-', "_");
    OURS.contains(&&*name) || OTHERS.contains(&&*name)
}

/// The name of the package from which a log event comes. A door is named after its protocol.
fn package_of(target: &str) -> &str {
    let package = target.split("::").next().unwrap_or(target);
    package.strip_suffix("_door").unwrap_or(package)
}

/// The logger of this process.
struct Logger {
    filter: RwLock<Filter>,
    format: Mutex<Format>,
    repeats: Mutex<Repeats>,
    started: Instant,
}

/// Set once, by [`start`].
static LOGGER: OnceLock<Logger> = OnceLock::new();

/// Makes this the process's logger. Does nothing if there is one already.
pub fn start(config: &Log) {
    let filter = filter(config);
    let max_level = filter.filter();
    let logger = Logger {
        filter: RwLock::new(filter),
        format: Mutex::new(format_of(config)),
        repeats: Mutex::new(Repeats::new(Duration::from_secs(config.repeat_s))),
        started: Instant::now(),
    };
    if log::set_logger(LOGGER.get_or_init(|| logger)).is_ok() {
        log::set_max_level(max_level);
    }
}

fn format_of(config: &Log) -> Format {
    match config.format.as_str() {
        "json" => Format::Json,
        "text" => Format::Text,
        _ if std::env::var_os("JOURNAL_STREAM").is_some() && !std::io::stderr().is_terminal() => {
            Format::Journal
        }
        _ => Format::Text,
    }
}

/// Changes the settings while the process runs.
pub fn reload(config: &Log) {
    let Some(logger) = LOGGER.get() else { return };
    *lock(&logger.format) = format_of(config);
    lock(&logger.repeats).interval = Duration::from_secs(config.repeat_s);
    let filter = filter(config);
    log::set_max_level(filter.filter());
    *(logger.filter.write()).unwrap_or_else(PoisonError::into_inner) = filter;
}

/// Installs a hook that logs each panic as one line. The code that catches the panic decides
/// whether the process continues.
pub fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let what = panic.payload_as_str().unwrap_or("no message");
        let location = panic
            .location()
            .map_or_else(String::new, |location| format!(" at {location}"));
        log::error!(
            "thread {} panicked{location}: {what}",
            thread.name().unwrap_or("unnamed")
        );
    }));
}

impl log::Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let filter = self.filter.read().unwrap_or_else(PoisonError::into_inner);
        filter.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let message = record.args().to_string();
        let Some(repeated) = self.admitted(record, &message) else {
            return;
        };
        let event = Event {
            unix_ms: base::wall_ms(),
            level: record.level(),
            module: package_of(record.target()),
            message: &message,
            repeated,
        };
        recent::keep(LogLine {
            number: 0,
            time_ms: event.unix_ms,
            level: event.level.as_str().to_lowercase(),
            text: event.text(),
        });
        let line = event.line(*lock(&self.format));
        // Use one write per line, so that lines from different threads do not mix. If stderr is
        // closed, there is nowhere to report that.
        let _ = std::io::stderr().lock().write_all(line.as_bytes());
    }

    fn flush(&self) {}
}

impl Logger {
    /// Returns `None` if the message is suppressed as a repeat, and otherwise how many repeats were
    /// suppressed before it.
    fn admitted(&self, record: &Record<'_>, message: &str) -> Option<u64> {
        if record.level() > Level::Warn {
            return Some(0);
        }
        // `lock` ignores poisoning, so logging continues after a panic on another thread.
        let mut repeats = lock(&self.repeats);
        match repeats.observe(record.target(), message, self.started.elapsed()) {
            Verdict::Emit { suppressed } => Some(suppressed),
            Verdict::Suppress => None,
        }
    }
}

/// One event, ready to be written.
struct Event<'a> {
    unix_ms: i64,
    level: Level,
    module: &'a str,
    message: &'a str,
    repeated: u64,
}

impl Event<'_> {
    fn line(&self, format: Format) -> String {
        match format {
            Format::Json => self.json(),
            Format::Journal => format!("<{}>{}\n", priority(self.level), self.text()),
            Format::Text => {
                let level = self.level.as_str().to_lowercase();
                format!(
                    "{} {level:<5} {}\n",
                    units::show_time(self.unix_ms),
                    self.text()
                )
            }
        }
    }

    /// Formats the message, escaped so that it stays on one line whatever a client put into it.
    fn text(&self) -> String {
        let message = escape(self.message);
        let suffix = match self.repeated {
            0 => String::new(),
            count => format!(" (and {count} times before, left out)"),
        };
        format!("{}: {message}{suffix}", self.module)
    }

    fn json(&self) -> String {
        let mut object = serde_json::json!({
            "time": units::show_time(self.unix_ms),
            "level": self.level.as_str().to_lowercase(),
            "module": self.module,
            "message": self.message,
        });
        if self.repeated > 0 {
            object["left_out_before"] = self.repeated.into();
        }
        format!("{}\n", escape_as(&object.to_string(), Syntax::Json))
    }
}

/// Maps a level to its syslog priority, which the journal understands.
fn priority(level: Level) -> u8 {
    match level {
        Level::Error => 3,
        Level::Warn => 4,
        Level::Info => 6,
        Level::Debug | Level::Trace => 7,
    }
}

#[cfg(test)]
mod tests;
