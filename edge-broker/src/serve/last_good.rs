//! Chooses the configuration that a gateway starts with, and maintains the fallback copy
//! `last-good.toml`. A file is on trial from `reload --try` until it is confirmed or rolled back.
//!
//! | The file | The gateway runs |
//! |---|---|
//! | is on trial, or was and has not changed since | the configuration from before the trial |
//! | is wrong, empty or missing, with `--last-good` | the last good one |
//! | names an unusable port or certificate, with `--last-good` | the last good one, if possible |
//! | adds a mistake that prevents no start, with `--last-good` | the last good one, if possible |
//! | any other | the file |
//!
//! A missing file for an uplink does not cause a fallback, because messages would then go to a
//! server that the operator has replaced. Nor does a missing password or ACL file.
//!
//! Even with an invalid file, the data folder is found from `--data`, its environment variable or
//! the `dir` line of `[storage]`. In case that line itself breaks, the gateway records the folder
//! in `data-folder.json` in the default data folder, if that exists.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use door::Endpoint;
use host::failure::{Exit, Failure};

use super::switch::cannot_open;
use super::trial::{Trial, not_kept};
use crate::cli::ServeArgs;
use crate::config::{Cause, Config, Refused, Rejection, SYSTEM_FILE, Source, Texts, data_dir_in};

const FILE: &str = "last-good.toml";

/// The configuration chosen at start-up.
pub struct Choice {
    pub config: Config,
    /// The file that a reload reads.
    pub source: Source,
    /// Why `source` was rejected, if `config` is a fallback.
    pub rejected: Option<Rejection>,
    /// The unconfirmed trial that caused the rejection, if any.
    pub trial: Option<Trial>,
}

/// Reads the configuration file, and falls back to an earlier configuration if necessary.
pub fn choose(args: &ServeArgs) -> Result<Choice, Failure> {
    let with_missing_file = name_missing_file(args);
    let args = with_missing_file.as_ref().unwrap_or(args);
    let source = Source::find(args.common.config.as_deref());
    let file = load(&source, args);
    let (text, data) = match &file {
        Ok(config) => (config.texts.file.clone(), config.storage.dir.clone()),
        Err(_) => salvage_text_and_dir(&source, args),
    };
    let earlier = |texts| earlier(texts, &source, &data, args);
    let trial = Trial::read(&data).filter(|it| !it.is_over || it.tried == text);
    let on_trial = trial.and_then(|it| Some((earlier(it.before.clone())?, it)));
    let (config, rejected, trial) = match on_trial {
        Some((config, mut trial)) => {
            trial.tried = text;
            (config, Some(not_kept(&source)), Some(trial))
        }
        None => {
            let copy = fs::read_to_string(data.join(FILE)).ok();
            let (copy, rejected) = (copy.filter(|it| *it != text), Some(text));
            let could_fall_back = !args.last_good && copy.as_ref().is_some_and(|it| !it.is_empty());
            let copy = copy.filter(|_| args.last_good);
            let copy = copy.and_then(|file| earlier(Texts { file, rejected }));
            let advise = |failure: Failure| match could_fall_back && failure.code == Exit::CONFIG {
                true => failure.fix("to start with the last file that worked, add --last-good"),
                false => failure,
            };
            let (config, rejected) = file_or_copy(file, copy).map_err(advise)?;
            (config, rejected, None)
        }
    };
    Ok(Choice {
        config,
        source,
        rejected,
        trial,
    })
}

/// Returns the flags with the system-wide file as `--config`, if that file is missing although the
/// gateway had settings. The defaults would drop its access rules, and could shrink its log.
fn name_missing_file(args: &ServeArgs) -> Option<ServeArgs> {
    if !args.last_good || Source::find(args.common.config.as_deref()) != Source::BuiltIn {
        return None;
    }
    let mut named = args.clone();
    named.common.config = Some(SYSTEM_FILE.into());
    let (_, data) = salvage_text_and_dir(&Source::BuiltIn, &named);
    let copy = fs::read_to_string(data.join(FILE)).ok()?;
    let is_setting = |line: &str| !line.is_empty() && !line.starts_with('#');
    copy.lines().map(str::trim).any(is_setting).then_some(named)
}

/// Rebuilds an earlier configuration from `texts`, with the current data folder.
fn earlier(texts: Texts, source: &Source, data: &Path, args: &ServeArgs) -> Option<Config> {
    let source = source_of(&texts, source, data);
    let mut config = Config::from_texts(texts, &source, args).ok()?;
    data.clone_into(&mut config.storage.dir);
    Some(config)
}

/// Returns the last good configuration if it differs from the running one.
pub fn previous(running: &Config, args: &ServeArgs) -> Option<Config> {
    let text = fs::read_to_string(running.storage.dir.join(FILE)).ok();
    let text = text.filter(|text| *text != running.texts.file)?;
    Config::from_text(&text, &running.source, args).ok()
}

/// Returns the text and the data folder of an invalid configuration file.
fn salvage_text_and_dir(source: &Source, args: &ServeArgs) -> (String, PathBuf) {
    let text = source.path().filter(|it| it.is_file());
    let text = text
        .and_then(|_| source.read_leniently())
        .unwrap_or_default();
    let data = args.common.data.clone();
    let data = data.unwrap_or_else(|| data_dir_in(&text, args));
    (text, data)
}

/// Returns the file that `texts` came from, which is `last-good.toml` for a fallback.
pub fn source_of(texts: &Texts, file: &Source, data: &Path) -> Source {
    match texts.rejected {
        Some(_) => Source::File(data.join(FILE)),
        None => file.clone(),
    }
}

/// Chooses between the file and the last good copy. If it chooses the copy, it also returns why the
/// file was rejected.
fn file_or_copy(
    file: Result<Config, Rejection>,
    copy: Option<Config>,
) -> Result<(Config, Option<Rejection>), Failure> {
    match (file, copy) {
        (Err(failure), Some(copy)) => Ok((copy, Some(failure))),
        (Ok(file), Some(copy))
            if !file.new_mistakes(&copy).is_empty() && listener_failure(&copy).is_none() =>
        {
            let problems = file.new_mistakes(&copy);
            Ok((copy, Some(Refused { problems }.into())))
        }
        (Ok(file), Some(copy)) => Ok(match listener_failure(&file) {
            Some(failure) if listener_failure(&copy).is_none() => (copy, Some(failure)),
            _ => (file, None),
        }),
        (file, None) => Ok((file?, None)),
    }
}

/// The first thing that keeps a valid configuration from opening its doors.
fn listener_failure(config: &Config) -> Option<Rejection> {
    let mqtt = config.mqtt.listener.iter();
    let mqtt = mqtt.filter(|it| it.socket.is_empty());
    let others = [
        ("device.listener", &config.device.listener),
        ("admin.http", &config.admin.http),
    ];
    let addresses = mqtt.map(|it| ("mqtt.listener", &it.address)).chain(others);
    for (key, address) in addresses.filter(|(_, address)| !address.is_empty()) {
        if let Err(error) = door::bind(key, address) {
            return Some(cannot_open(config, &Endpoint::Tcp(address.clone()), &error));
        }
    }
    let problems = config.certificate_problems();
    (!problems.is_empty()).then(|| Refused { problems }.into())
}

/// Rejects a file that is missing or empty. An empty file is valid TOML, but may have been
/// truncated by an editor or a power cut.
pub fn check_present(source: &Source) -> Result<(), Rejection> {
    let state = match source.path().map(fs::metadata) {
        Some(Ok(found)) if found.is_file() && found.len() == 0 => "empty",
        Some(Err(error)) if error.kind() == ErrorKind::NotFound => "missing",
        _ => return Ok(()),
    };
    let failure = Failure::new(Exit::CONFIG, format!("{source} is {state}"))
        .fix("put it back, or mount its folder, and run edge-broker reload")
        .fix("to return to the defaults, write only a comment into it instead");
    let cause = Cause::Absent;
    Err(Rejection { failure, cause })
}

/// Reads the file, which must be present if there is a last good one to take its place.
fn load(source: &Source, args: &ServeArgs) -> Result<Config, Rejection> {
    let has_copy = || {
        let copy = salvage_text_and_dir(source, args).1.join(FILE);
        fs::metadata(copy).is_ok_and(|found| found.len() > 0)
    };
    if args.last_good && has_copy() {
        check_present(source)?;
    }
    Config::read(args)
}

/// Saves a configuration as the last good one, unless it is itself a fallback or one of its
/// listeners has an unusable certificate.
pub fn save(config: &Config) {
    let (data, text) = (&config.storage.dir, &config.texts.file);
    let is_saved = fs::read_to_string(data.join(FILE)).is_ok_and(|copy| copy == *text);
    if is_saved || config.texts.rejected.is_some() || !config.certificate_problems().is_empty() {
        return;
    }
    if let Err(error) = durable::replace(&data.join(FILE), text.as_bytes(), |_| Ok(())) {
        let file = data.join(FILE);
        log::warn!("{} cannot be written: {error}", file.display());
    }
}
