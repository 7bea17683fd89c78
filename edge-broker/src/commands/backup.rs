//! The `backup` and `restore` commands, which open the files, find the gateway and print the
//! outcome.

mod interrupt;
mod text;

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read};
use std::path::Path;
use std::process::ExitCode;

use admin::api::{Setting, SettingSource, path};
use admin::client::Gateway;
use admin::report::Report;
use backup::{
    BackupRequest, Configuration, Named, Order, Origin, Output, RestoreAs, Restored, Summary,
    Target,
};
use base::{Syntax, escape_as};
use host::failure::{Exit, Failure};
use host::machine;

use self::interrupt::Interrupt;
use super::progress::Progress;
use super::tell;
use crate::cli::backup::{BackupArgs, RestoreArgs};
use crate::cli::{Common, ServeArgs};
use crate::config::{Config, Disk, Source, site_config};
use crate::serve::offline;

/// Writes a backup, or checks one.
pub fn run(args: &BackupArgs) -> Result<ExitCode, Failure> {
    if args.check {
        return check(args);
    }
    let (data, mut output) = (args.common.data_folder()?, create(args)?);
    let interrupt = Interrupt::removes(output.partial());
    let summary = write(args, &data, &mut output)?;
    interrupt.disarm();
    output.finish()?;
    tell("warning: the backup holds keys and passwords, so keep it secret\n");
    if summary.count.is_whole()
        && let Err(error) = backup::last::write(&data, &summary)
    {
        let why = error.kind();
        tell(&format!(
            "note: status will not show this backup, its time cannot be saved: {why}\n"
        ));
    }
    if !is_stdio(&args.file) {
        return args.common.answer(&summary, text::summary);
    }
    tell(&match args.common.json {
        true => {
            escape_as(&serde_json::json!(summary).to_string(), Syntax::Json).into_owned() + "\n"
        }
        false => text::summary(&summary),
    });
    Ok(ExitCode::SUCCESS)
}

fn check(args: &BackupArgs) -> Result<ExitCode, Failure> {
    let input = open(&args.file)?;
    let progress = Progress::new();
    let contents = backup::check(input, &mut |done, total| {
        progress.show_bytes("checking", done, total)
    })?;
    drop(progress);
    args.common.answer(&contents, text::checked)
}

/// Restores a backup, and prints the remaining manual steps.
pub fn restore(args: &RestoreArgs) -> Result<ExitCode, Failure> {
    let (input, data) = (open(&args.file)?, args.common.data_folder()?);
    let mut target = Target::prepare(&data, || is_unused(&data))?;
    let interrupt = Interrupt::removes(Some(target.partial()));
    let progress = Progress::new();
    let show = &mut |done, total| progress.show_bytes("restoring", done, total);
    let kind = match (args.as_new, args.new_site) {
        (true, _) => RestoreAs::NewGateway,
        (_, true) => RestoreAs::NewSite,
        _ => RestoreAs::Same,
    };
    let restored = backup::restore(input, &mut target, kind, show)?;
    interrupt.disarm();
    target.commit()?;
    drop(progress);
    let config = restored_config(&restored, &args.common);
    warn_if_too_large(&restored, config.as_ref());
    let config_source = Source::find(args.common.config.as_deref());
    let describe = |it: &Restored| text::restored(it, config.as_ref(), &config_source);
    args.common.answer(&restored, describe)
}

/// Whether the path is `-`, which stands for standard input or output.
fn is_stdio(file: &Path) -> bool {
    file.as_os_str() == "-"
}

fn open(file: &Path) -> Result<Box<dyn Read>, Failure> {
    if !is_stdio(file) {
        let opened = File::open(file).map_err(|error| {
            let (why, file) = (base::why_unreadable(&error), file.display());
            Failure::io(format!("the backup cannot be read, {why}: {file}"))
                .fix("name a file that edge-broker backup has written, and that you may read")
        })?;
        return Ok(Box::new(BufReader::new(opened)));
    }
    if io::stdin().is_terminal() {
        return Err(
            Failure::usage("standard input is a terminal, and no backup")
                .fix("name the file, or add: < FILE"),
        );
    }
    Ok(Box::new(io::stdin().lock()))
}

fn create(args: &BackupArgs) -> Result<Output, Failure> {
    let mut output = match is_stdio(&args.file) {
        true if io::stdout().is_terminal() => {
            return Err(Failure::usage("a backup is not written to a terminal")
                .fix("name a file, or add: > FILE")
                .fix("with ssh or docker exec, leave out -t"));
        }
        true => Output::standard()?,
        false => Output::file(&args.file)?,
    };
    if let Some(mbit) = args.mbit {
        output.limit(mbit);
    }
    Ok(output)
}

/// Asks the running gateway for the backup, or reads its data folder if it is stopped.
fn write(args: &BackupArgs, data: &Path, output: &mut Output) -> Result<Summary, Failure> {
    let order = Order {
        state_only: args.state,
        skip_damaged: args.skip_damaged,
    };
    let progress = Progress::new();
    let show = &mut |done, total| progress.show_bytes("backing up", done, total);
    let gateway = Gateway::at(data.to_owned());
    match gateway.ask::<_, Vec<Setting>>(path::SETTINGS, &()) {
        Ok(settings) => {
            let mut configuration = configuration(&settings);
            // The status only adds details about the configuration, so continue without it on
            // failure.
            let report = gateway.get::<Report>(path::STATUS).ok();
            if let Some(state) = report.and_then(|it| it.config) {
                configuration.is_not_applied = !state.is_current;
                add_files_before_trial(&mut configuration, data, Path::new(&state.source));
            }
            let request = BackupRequest {
                order,
                configuration,
            };
            let mut answer = smol::block_on(gateway.lines(BackupRequest::PATH, &request))?;
            backup::save(|| smol::block_on(answer.next_chunk()), output, show)
        }
        Err(failure) if failure.code == Exit::NO_GATEWAY => offline::read_log(data, async |site| {
            let chunks = backup::start(origin(&args.common, data, site)?, order)?;
            backup::save(|| chunks.recv_blocking().ok(), output, show)
        }),
        Err(failure) => Err(failure),
    }
}

/// Describes a stopped gateway as the source of a backup, with the configuration that it would
/// start with.
fn origin(common: &Common, data: &Path, site: &edge_site::Site) -> Result<Origin, Failure> {
    let source = Source::find(common.config.as_deref());
    let loaded = common.load();
    let has_mistakes = loaded.is_err();
    let config = loaded.or_else(|failure| {
        // An invalid configuration file is saved as it is, and must not prevent the backup of the
        // messages.
        source.read_leniently().ok_or(failure)?;
        tell("warning: the configuration has mistakes, so the files that it names are not known\n");
        let defaults = Config::from_text("", &Source::BuiltIn, &ServeArgs::default());
        defaults.map_err(Failure::from)
    })?;
    let mut configuration = configuration(&config.settings());
    configuration.is_not_applied = has_mistakes;
    if let Some(file) = source.path() {
        configuration.path = Some(file.to_owned());
        add_files_before_trial(&mut configuration, data, file);
    }
    Ok(Origin {
        site: site.clone(),
        data: data.to_owned(),
        settings: site_config(&config, &disk(data)),
        configuration,
    })
}

/// Adds the files named by the configuration from before a trial (`reload --try`), because that is
/// the configuration that the backup stores.
fn add_files_before_trial(to: &mut Configuration, data: &Path, file: &Path) {
    let source = Source::File(file.to_owned());
    if let Some(text) = backup::text_before_trial(data, file)
        && let Ok(before) = Config::from_text(&text, &source, &ServeArgs::default())
    {
        let mut files = configuration(&before.settings()).files;
        files.retain(|it| !to.files.contains(it));
        to.files.append(&mut files);
    }
}

/// Collects the settings that name a file, and those that a flag or variable overrides.
fn configuration(settings: &[Setting]) -> Configuration {
    let named = |setting: &Setting| Named {
        key: setting.key.clone(),
        value: (setting.value.as_str()).map_or_else(|| setting.value.to_string(), str::to_owned),
    };
    let has_path = |it: &&Setting| it.value.as_str().is_some_and(|path| !path.is_empty());
    let files = settings.iter().filter(|it| it.key.ends_with("_file"));
    let overrides = settings.iter().filter(|it| {
        let is_file_or_default = matches!(
            it.source,
            SettingSource::Default | SettingSource::File { .. }
        );
        !is_file_or_default && it.key != "storage.dir"
    });
    Configuration {
        files: files.filter(has_path).map(named).collect(),
        overrides: overrides.map(named).collect(),
        ..Configuration::default()
    }
}

fn disk(data: &Path) -> Disk {
    Disk {
        bytes: machine::filesystem(data).unwrap_or_default().0,
        medium: machine::medium(data),
    }
}

fn is_unused(data: &Path) -> Result<bool, Failure> {
    let read = offline::read_log(data, async |site| Ok(backup::is_unused(site)));
    read.map_err(|failure| match failure.code {
        Exit::LOCKED => {
            let text = format!("a gateway is running in {}", data.display());
            Failure::new(Exit::LOCKED, text).fix("stop it first: sudo systemctl stop edge-broker")
        }
        _ => failure,
    })
}

/// The backup's configuration as this machine would read it, or `None` if it is invalid here.
fn restored_config(restored: &Restored, common: &Common) -> Option<Config> {
    let path = restored.configuration.clone();
    let source = path.map_or(Source::BuiltIn, Source::File);
    let flags = ServeArgs {
        common: Common::default(),
        ..common.flags()
    };
    Config::from_text(&source.read().ok()?, &source, &flags).ok()
}

/// Warns if the backup nearly fills the log. On a smaller card the default limit is lower, and the
/// first start would delete messages.
fn warn_if_too_large(restored: &Restored, config: Option<&Config>) {
    let limit = config.map(|it| site_config(it, &disk(&restored.data)).store.bytes_max);
    if let Some(limit) = limit.filter(|limit| restored.backup.summary.bytes > limit / 4 * 3) {
        tell(&text::too_large(restored.backup.summary.bytes, limit));
    }
}
