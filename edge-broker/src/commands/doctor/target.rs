//! Finds the gateway that `doctor` is about: its configuration, its folder, and whether it runs.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::api::path;
use admin::client::{Gateway, runs_as_another_user};
use admin::report::Report;
use doctor::{Line, State, Task};
use host::failure::Failure;

use crate::cli::Common;
use crate::config::{Config, Source, data_dir_by_default, data_dir_in};
use crate::examination::{self, absolute};

const CHECK: &str = "gateway";

/// The deadline for reading the configuration, counted from the start of the command.
const CONFIG_DEADLINE: Duration = Duration::from_secs(3);
/// The deadline for the gateway's answer, counted from the start of the command.
pub const STATUS_DEADLINE: Duration = Duration::from_secs(6);

/// The gateway as it is seen from outside.
pub struct Target {
    pub data: PathBuf,
    /// The file of `--config`.
    pub config_flag: Option<PathBuf>,
    /// Whether this is the default gateway, because neither `--data` nor `--config` was given.
    pub is_default: bool,
    /// The configuration for the gateway's next start, if it is valid.
    pub config: Option<Arc<Config>>,
    pub state: State,
    /// The finding about the gateway's state.
    pub line: Line,
    /// The finding about its configuration file.
    pub file: Line,
}

impl Target {
    /// Finds the gateway and its state, returning within [`STATUS_DEADLINE`] of `begun`.
    pub fn find(common: &Common, begun: Instant) -> Target {
        let (task_flags, is_default) = (
            common.clone(),
            common.data.is_none() && common.config.is_none(),
        );
        let (data, config, file) = Task::start(move || read(&task_flags))
            .wait(begun + CONFIG_DEADLINE)
            .unwrap_or_else(|| {
                let file = common.config.clone().map_or(Source::BuiltIn, Source::File);
                let data = common.data.clone().unwrap_or_else(data_dir_by_default);
                (data, None, examination::timeout_line(&file))
            });
        let (data, config_flag) = (absolute(&data), common.config.as_deref().map(absolute));
        let (folder, flag) = (data.clone(), config_flag.clone());
        let command = move |data: &Path, words: &str| match is_default {
            true => format!("edge-broker {words}"),
            false => doctor::command(words, data, flag.as_deref()),
        };
        let found =
            Task::start(move || state(&folder, is_default, &|words| command(&folder, words)));
        let found = found.wait(begun + STATUS_DEADLINE);
        let (state, line) = found.unwrap_or_else(|| silent("it hangs", &data));
        Target {
            data,
            config_flag,
            is_default,
            config: config.map(Arc::new),
            state,
            line,
            file,
        }
    }

    /// Records that the gateway answered the status request but did not return an examination.
    pub fn cannot_examine_itself(&mut self) {
        let State::Running(report) = &self.state else {
            return;
        };
        let (theirs, ours) = (&report.version, env!("CARGO_PKG_VERSION"));
        let detail = format!("version {theirs} runs and does not examine itself; this is {ours}");
        self.line = Line::warn(CHECK, detail, "restart the gateway");
        // The gateway's flags are unknown, so it may use different ports and files than its
        // configuration names.
        self.config = self.config.take().filter(|_| self.is_default);
    }
}

/// Reads the configuration. Returns the data folder, the settings, and the finding about the file.
fn read(common: &Common) -> (PathBuf, Option<Config>, Line) {
    let source = Source::find(common.config.as_deref());
    let read = Config::read(&common.flags());
    let line = examination::check_file(&source, &read, None);
    match read {
        Ok(config) => (config.storage.dir.clone(), Some(config), line),
        Err(_) => {
            let configured = || {
                data_dir_in(
                    &source.read_leniently().unwrap_or_default(),
                    &common.flags(),
                )
            };
            (common.data.clone().unwrap_or_else(configured), None, line)
        }
    }
}

/// Determines the gateway's state. `command` formats a command line that addresses this gateway,
/// for use in remedies.
fn state(data: &Path, is_default: bool, command: &dyn Fn(&str) -> String) -> (State, Line) {
    let gateway = Gateway::at(data.to_owned())
        .started_by(command("serve"))
        .in_default_folder(is_default);
    match gateway.get::<Report>(path::STATUS) {
        Ok(report) if report.node.is_empty() => {
            let fix = "wait, and run this again; a damaged log takes minutes to open";
            (State::Silent, Line::warn(CHECK, report.verdict.text, fix))
        }
        Ok(report) => {
            let line = examination::running_line(&report);
            (State::Running(Box::new(report)), line)
        }
        Err(_) if is_of_another_user(data, is_default) => {
            let fix = format!("sudo {}", command("doctor"));
            let line = Line::skipped(CHECK, "it belongs to another user");
            (State::Hidden, line.fix(fix))
        }
        Err(_) if is_locked(data) => silent("its folder is locked, and its socket is gone", data),
        Err(failure) => (State::Stopped, stopped(&failure, data)),
    }
}

fn stopped(failure: &Failure, data: &Path) -> Line {
    let fix = failure.fixes.first().map_or("start it", String::as_str);
    Line::warn(CHECK, format!("none runs in {}", data.display()), fix)
}

fn silent(why: &str, data: &Path) -> (State, Line) {
    let detail = format!("the gateway in {} cannot be asked: {why}", data.display());
    let fix = "restart it, which loses no acknowledged message; if it hangs again: sudo dmesg";
    (State::Silent, Line::fail(CHECK, detail, fix))
}

/// Whether the folder is inaccessible because another user owns it, or is missing while another
/// user's gateway is running.
fn is_of_another_user(data: &Path, is_default: bool) -> bool {
    let own_uid = rustix::process::geteuid().as_raw();
    let is_foreign = |path: &Path| fs::metadata(path).is_ok_and(|found| found.uid() != own_uid);
    match fs::read_dir(data).map_err(|error| error.kind()) {
        Err(ErrorKind::PermissionDenied) => is_foreign(data) || !data.exists(),
        Err(_) if own_uid != 0 && is_default => runs_as_another_user(),
        _ => false,
    }
}

/// Whether `/proc/locks` lists the folder's lock. Trying to take the lock instead could keep a
/// gateway from starting.
fn is_locked(data: &Path) -> bool {
    let lock = data.join("lock");
    let (Ok(pid), Ok(file)) = (fs::read_to_string(&lock), fs::metadata(&lock)) else {
        return false;
    };
    let (pid, inode) = (format!(" {} ", pid.trim()), format!(":{} ", file.ino()));
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    locks
        .lines()
        .any(|it| it.contains(&pid) && it.contains(&inode))
}
