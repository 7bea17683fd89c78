//! The command-line tool's subcommands, and their shared helpers for output and for locating the
//! gateway.
//!
//! Most commands read their flags, send a request over the admin socket and print the response.
//! `serve` and `demo` are implemented elsewhere.

pub mod alive;
pub mod backup;
pub mod central;
pub mod certificate;
mod check;
pub mod check_config;
pub mod clients;
pub mod completions;
mod confirm;
pub mod dashboard;
pub mod device;
pub mod doctor;
pub mod export;
pub mod fleet;
mod format;
pub mod group;
mod guests;
mod hosts;
pub mod import;
pub mod init;
pub mod last;
pub mod ledger;
mod progress;
pub mod publish;
pub mod referee;
pub mod reload;
mod resend;
pub mod retained;
pub mod rule;
pub mod service;
pub mod site;
pub mod status;
pub mod tail;
mod take_over;
pub mod topic;
pub mod uplink;
pub mod user;
pub mod verify;
mod watch;

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Once;
use std::time::Duration;

use admin::api::{Named, TopicInfo, path};
use admin::client::Gateway;
use admin::report::Report;
use base::{Syntax, escape_as};
use host::failure::{Exit, Failure};
use host::machine::is_image;
use serde::Serialize;

use crate::cli::{Common, ServeArgs, variables};
use crate::config::{Config, Source, data_dir_by_default, data_dir_in, data_dir_of_system_file};
use crate::import::shell_word;

/// The exit code that a shell reports for a command interrupted by Ctrl-C.
const INTERRUPTED: i32 = 130;

/// How long a command waits to learn whether a gateway is running.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Prints a command's output. If the pipe is closed (`| head`), the command ends quietly.
///
/// All control characters except line feeds are escaped here. Callers must first pass text from a
/// client or a file through [`base::escape`] or a table, so that it cannot start a new line.
fn print(text: &str) -> Result<ExitCode, Failure> {
    match write_out(&escape_as(text, Syntax::Page)) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => on_write_error(&error),
    }
}

fn write_out(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Converts a write error into the command's result. A broken pipe counts as success.
fn on_write_error(error: &io::Error) -> Result<ExitCode, Failure> {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        _ => Err(Failure::io(format!("cannot write: {error}"))),
    }
}

/// Prints to stderr. Errors are ignored, because there is nowhere to report them.
fn tell(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Prints an answer as JSON on one line.
fn print_json<T: Serialize>(answer: &T) -> Result<ExitCode, Failure> {
    let text = serde_json::to_string(answer)
        .map_err(|error| Failure::new(Exit::SOFTWARE, error.to_string()))?;
    print(&format!("{}\n", escape_as(&text, Syntax::Json)))
}

/// Returns the topic and the MQTT filter to read. If `name` is not a valid topic name, it is
/// treated as a filter.
fn topic_and_filter(
    name: Option<&str>,
    mqtt: Option<&str>,
) -> Result<[Option<String>; 2], Failure> {
    let (topic, filter) = match (name.filter(|it| admin::is_mqtt_name(it)), mqtt) {
        (Some(name), Some(mqtt)) => {
            let text = format!("give one MQTT filter, not both {name} and --mqtt {mqtt}");
            return Err(Failure::usage(text));
        }
        (Some(_), None) => (None, name),
        (None, _) => (name, mqtt),
    };
    if let Some(filter) = filter {
        door::check_filter(filter).map_err(Failure::usage)?;
    }
    Ok([topic, filter].map(|it| it.map(str::to_owned)))
}

/// The working directory of a gateway, against which its relative paths are resolved.
fn working_dir_of(report: &Report) -> PathBuf {
    std::fs::read_link(format!("/proc/{}/cwd", report.pid)).unwrap_or_default()
}

/// The configuration file that a gateway reloads, or `None` if it has no file or read its
/// configuration from a pipe.
fn config_file_of(report: &Report) -> Option<PathBuf> {
    let source = &report.config.as_ref()?.source;
    let is_pipe = ["/dev/fd/", "/dev/stdin", "/proc/"]
        .iter()
        .any(|it| source.starts_with(it));
    (!is_pipe && *source != Source::BuiltIn.to_string())
        .then(|| working_dir_of(report).join(source))
}

impl Common {
    /// The flags and environment variables that `serve` would get if it were run instead of this
    /// command.
    fn flags(&self) -> ServeArgs {
        ServeArgs {
            common: self.clone(),
            variables: variables(),
            ..ServeArgs::default()
        }
    }

    /// The configuration that `serve` would have.
    fn load(&self) -> Result<Config, Failure> {
        Config::load(&self.flags())
    }

    /// `--data`, or else the folder that the configuration on this machine names.
    fn data_folder(&self) -> Result<PathBuf, Failure> {
        if let Some(data) = self.data.clone().or_else(|| self.folder_without_file()) {
            return Ok(data);
        }
        let configured = self.load().map(|config| config.storage.dir);
        configured.or_else(|failure| self.fallback_folder(&failure).ok_or(failure))
    }

    /// The data folder that the system-wide file named, if that file is missing and a gateway still
    /// runs there.
    fn folder_without_file(&self) -> Option<PathBuf> {
        let has_variable = std::env::var_os("EDGE_BROKER_STORAGE__DIR").is_some();
        if has_variable || Source::find(self.config.as_deref()) != Source::BuiltIn {
            return None;
        }
        let folder = data_dir_of_system_file()?;
        Gateway::at(folder.clone()).health(ANSWER_MAX).ok()?;
        Some(folder)
    }

    /// Finds the data folder of an invalid configuration, because a gateway may still be running
    /// with an earlier version of it. Returns `None` if the folder does not exist, or if the
    /// `--config` file cannot be read, since the user may then mean another gateway.
    fn fallback_folder(&self, failure: &Failure) -> Option<PathBuf> {
        static WARNED: Once = Once::new();
        let text = Source::find(self.config.as_deref()).read_leniently();
        let text = text.or_else(|| self.config.is_none().then(String::new))?;
        let folder = Some(data_dir_in(&text, &self.flags())).filter(|it| it.is_dir())?;
        WARNED.call_once(|| {
            let mistake = failure.message.lines().next().unwrap_or_default();
            let (folder, file) = (folder.to_string_lossy(), self.config.as_ref());
            let file = file.map_or(String::new(), |it| format!(" {}", shell_word(it)));
            let text = format!(
                "going on with the data folder {folder}; see edge-broker check-config{file}"
            );
            tell(&format!("warning: {mistake}\n  {}\n", base::escape(&text)));
        });
        Some(folder)
    }

    /// The gateway that the command is about.
    fn gateway(&self) -> Result<Gateway, Failure> {
        let data = self.data_folder()?;
        let is_default = self.data.is_none() && data == data_dir_by_default();
        Ok(Gateway::at(data)
            .started_by(self.serve_command())
            .in_default_folder(is_default))
    }

    /// The command line that starts the gateway, for use in hints.
    fn serve_command(&self) -> String {
        if is_image() {
            return "docker run -d …; once it is ready, run this command with docker exec".into();
        }
        let config = self
            .config
            .clone()
            .or_else(|| Source::find(None).unread_file());
        let flag = |name: &str, path: &Option<PathBuf>| {
            path.as_ref()
                .map_or(String::new(), |it| format!(" {name} {}", shell_word(it)))
        };
        format!(
            "edge-broker serve{}{}",
            flag("--config", &config),
            flag("--data", &self.data)
        )
    }

    /// The gateway and its report, if it answers. This is for commands that also work without it.
    fn running(&self) -> Option<(Gateway, Report)> {
        let text = || Source::find(self.config.as_deref()).read_leniently();
        let configured = || data_dir_in(&text().unwrap_or_default(), &self.flags());
        let folder = self.data.clone().or_else(|| self.folder_without_file());
        let gateway = Gateway::at(folder.unwrap_or_else(configured));
        gateway.health(ANSWER_MAX).ok()?;
        let report = gateway.get(path::STATUS).ok()?;
        Some((gateway, report))
    }

    /// Resolves a topic name. An MQTT topic is resolved to the topic that stores its messages.
    fn topic(&self, name: Option<&str>) -> Result<Option<String>, Failure> {
        let Some(mqtt) = name.filter(|it| admin::is_mqtt_name(it)) else {
            return Ok(name.map(str::to_owned));
        };
        let topic = mqtt.to_owned();
        let found: TopicInfo = self.gateway()?.ask(path::DESCRIBE, &Named { topic })?;
        let (mqtt, topic) = (base::escape(mqtt), found.name);
        tell(&format!(
            "note: showing all of the topic {topic}, which stores {mqtt}\n"
        ));
        Ok(Some(topic))
    }

    /// Prints a result as JSON with `--json`, and otherwise as human-readable text.
    fn answer<T: Serialize>(
        &self,
        answer: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<ExitCode, Failure> {
        match self.json {
            true => print_json(answer),
            false => print(&text(answer)),
        }
    }
}
