//! The logger, which writes one line per event to stderr. It has per-module levels, and suppresses
//! repeated warnings.
//!
//! ```text
//!  log::warn!(target: "bridge", …) ─▶ Levels ─▶ Repeats (warnings, errors) ─▶ Format ─▶ stderr
//! ```
//! The format `text` writes the time, level, module and message, and `json` writes one object per
//! line. `auto` is text, without the time if the systemd journal adds its own. The `log` macros of
//! every package end up here.

mod recent;
mod released;
mod repeats;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};

use door::{Syntax, escape, escape_as, lock};
use log::{Level, LevelFilter, Metadata, Record};

use crate::units;
pub use recent::{LogLine, recent};
use released::is_within;
use repeats::{Repeats, Verdict};

settings::settings! {
    /// `[log]`
    pub struct Log {
        level: String = "info".into(), Choice(LEVELS),
            "How much is logged: \"off\", \"error\", \"warn\", \"info\", \"debug\" or \"trace\".";
        modules: BTreeMap<String, String> = BTreeMap::new(), Levels,
            "Different levels for single parts of the program. For example, { bridge = \"debug\" } \
             logs the details of MQTT.";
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

/// The log level of each module. The longest matching module name wins.
#[derive(Debug)]
struct Levels {
    default: LevelFilter,
    /// The configured levels, sorted with the longest module name first.
    modules: Vec<(String, LevelFilter)>,
}

impl Levels {
    fn new(config: &Log) -> Levels {
        let level = |text: &str| text.parse().unwrap_or(LevelFilter::Info);
        let mut modules: Vec<(String, LevelFilter)> = config
            .modules
            .iter()
            .map(|(name, text)| (name.replace('-', "_"), level(text)))
            .collect();
        modules.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        Levels {
            default: level(&config.level),
            modules,
        }
    }

    fn of(&self, target: &str) -> LevelFilter {
        let name = released::name_of(target);
        let named = self
            .modules
            .iter()
            .find(|(module, _)| is_within(&name, module))
            .map(|(_, level)| *level);
        named.unwrap_or_else(|| self.default.min(level_cap(&name)))
    }

    fn max_level(&self) -> LevelFilter {
        let levels = self.modules.iter().map(|(_, level)| *level);
        levels.fold(self.default, Ord::max)
    }
}

/// The names under which the packages of this program log.
pub const OURS: [&str; 10] = [
    "edge_broker",
    "edge_site",
    "edge_log",
    "kafka_wire",
    "bridge",
    "cloud_sync",
    "door",
    "peers",
    "rules",
    "sinks",
];

/// The third-party crates that write to the log.
pub const OTHERS: [&str; 7] = [
    "rumqttd", "hyper", "rustls", "sled", "raft", "polling", "async_io",
];

/// The most verbose level for a target that `log.modules` does not name. Third-party crates are
/// limited to warnings, and rustls to errors. Its warnings concern mistakes by clients, which the
/// door logs with the client's address if they matter.
fn level_cap(target: &str) -> LevelFilter {
    match crate_of(target) {
        ours if OURS.contains(&ours) => LevelFilter::Trace,
        "rustls" => LevelFilter::Error,
        _ => LevelFilter::Warn,
    }
}

/// Whether a name in `log.modules` belongs to a crate that writes to the log.
pub fn is_known(module: &str) -> bool {
    let module = module.replace('-', "_");
    let first = crate_of(&module);
    OURS.contains(&first) || OTHERS.contains(&first)
}

fn crate_of(target: &str) -> &str {
    target.split("::").next().unwrap_or(target)
}

/// The logger of this process.
struct Logger {
    levels: RwLock<Levels>,
    format: Mutex<Format>,
    repeats: Mutex<Repeats>,
    started: Instant,
}

/// Set once, by [`start`].
static LOGGER: OnceLock<Logger> = OnceLock::new();

/// Makes this the process's logger. Does nothing if there is one already.
pub fn start(config: &Log) {
    let levels = Levels::new(config);
    let max_level = levels.max_level();
    let logger = Logger {
        levels: RwLock::new(levels),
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
    let levels = Levels::new(config);
    log::set_max_level(levels.max_level());
    let mut current = logger
        .levels
        .write()
        .unwrap_or_else(PoisonError::into_inner);
    *current = levels;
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
        let levels = self.levels.read().unwrap_or_else(PoisonError::into_inner);
        metadata.level() <= levels.of(metadata.target())
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let message = record.args().to_string();
        let Some(repeated) = self.admitted(record, &message) else {
            return;
        };
        let name = released::name_of(record.target());
        let event = Event {
            unix_ms: door::wall_ms(),
            level: record.level(),
            module: crate_of(&name),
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
        // The MQTT door and the bridge share one name in `log.modules`.
        let part = if self.module == "bridge" {
            "mqtt"
        } else {
            self.module
        };
        format!("{part}: {message}{suffix}")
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
