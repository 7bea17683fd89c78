//! The commands that ask a running gateway, `check-config` and `certificate`.
//!
//! Each reads its flags, asks over the admin socket, prints. `serve` and `demo` are elsewhere.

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
pub mod import;
pub mod init;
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
use door::{Syntax, escape_as};
use host::failure::{Exit, Failure};
use serde::Serialize;

use crate::cli::{Common, ServeArgs, variables};
use crate::config::{Config, Source, data_dir_by_default, data_dir_in};
use crate::import::shell_word;

/// The exit code that a shell gives a command which Ctrl-C has ended.
const INTERRUPTED: i32 = 130;

/// Prints a whole answer. A reader that went away (`| head`) ends the command quietly.
///
/// Everything but line feeds is escaped here. Text that a client or a file supplied goes through
/// [`door::escape`] or a table first, so that it cannot begin a line of its own.
fn print(text: &str) -> Result<ExitCode, Failure> {
    match write_out(&escape_as(text, Syntax::Page)) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) => ended(&error),
    }
}

fn write_out(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// The end of a command that cannot write its output. A reader that went away is a good end.
fn ended(error: &io::Error) -> Result<ExitCode, Failure> {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        _ => Err(Failure::io(format!("cannot write: {error}"))),
    }
}

/// Prints to stderr. If that is closed, nobody is left to tell.
fn tell(text: &str) {
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Prints an answer as JSON on one line.
fn print_json<T: Serialize>(answer: &T) -> Result<ExitCode, Failure> {
    let text = serde_json::to_string(answer)
        .map_err(|error| Failure::new(Exit::SOFTWARE, error.to_string()))?;
    print(&format!("{}\n", escape_as(&text, Syntax::Json)))
}

/// The topic and the MQTT filter to read. A name that no topic can have is a filter.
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

/// The working directory of a gateway, at which its relative paths start.
fn folder_of(report: &Report) -> PathBuf {
    std::fs::read_link(format!("/proc/{}/cwd", report.pid)).unwrap_or_default()
}

/// The file that a gateway reloads. None if it has none, or has read a pipe.
fn file_of(report: &Report) -> Option<PathBuf> {
    let source = &report.config.as_ref()?.source;
    let is_pipe = ["/dev/fd/", "/dev/stdin", "/proc/"]
        .iter()
        .any(|it| source.starts_with(it));
    (!is_pipe && *source != Source::BuiltIn.to_string()).then(|| folder_of(report).join(source))
}

impl Common {
    /// The flags and variables that `serve` would have in the place of this command.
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
        if let Some(data) = &self.data {
            return Ok(data.clone());
        }
        let named = self.load().map(|config| config.storage.dir);
        named.or_else(|failure| self.folder_despite(&failure).ok_or(failure))
    }

    /// The data folder of a wrong configuration, since a gateway may still run on an earlier one.
    /// None if it does not exist, or if `--config` names no file: that may mean another gateway.
    fn folder_despite(&self, failure: &Failure) -> Option<PathBuf> {
        static TOLD: Once = Once::new();
        let text = Source::find(self.config.as_deref()).read_leniently();
        let text = text.or_else(|| self.config.is_none().then(String::new))?;
        let folder = Some(data_dir_in(&text, &self.flags())).filter(|it| it.is_dir())?;
        TOLD.call_once(|| {
            let mistake = failure.message.lines().next().unwrap_or_default();
            let (folder, file) = (folder.to_string_lossy(), self.config.as_ref());
            let file = file.map_or(String::new(), |it| format!(" {}", shell_word(it)));
            let text = format!(
                "going on with the data folder {folder}; see edge-broker check-config{file}"
            );
            tell(&format!("warning: {mistake}\n  {}\n", door::escape(&text)));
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

    /// The command that starts that gateway.
    fn serve_command(&self) -> String {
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
        let named = || data_dir_in(&text().unwrap_or_default(), &self.flags());
        let gateway = Gateway::at(self.data.clone().unwrap_or_else(named));
        gateway.health(Duration::from_secs(10)).ok()?;
        let report = gateway.get(path::STATUS).ok()?;
        Some((gateway, report))
    }

    /// The topic of that name, or the one that stores the MQTT topic of that name.
    fn topic(&self, name: Option<&str>) -> Result<Option<String>, Failure> {
        let Some(mqtt) = name.filter(|it| admin::is_mqtt_name(it)) else {
            return Ok(name.map(str::to_owned));
        };
        let topic = mqtt.to_owned();
        let found: TopicInfo = self.gateway()?.ask(path::DESCRIBE, &Named { topic })?;
        let (mqtt, topic) = (door::escape(mqtt), found.name);
        tell(&format!(
            "note: showing all of the topic {topic}, which stores {mqtt}\n"
        ));
        Ok(Some(topic))
    }

    /// Prints an answer: as JSON with `--json`, and else as the text for people.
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
