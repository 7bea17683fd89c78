//! Opens the log of a stopped gateway for a command, without doors and uplinks.

use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::{fs, io};

use edge_log::SledDisk;
use edge_site::{OpenError, Site, SiteConfig};
use host::failure::{Exit, Failure};
use membership::swap::STORE_NAMES;

use super::folder::{self, Folder};
use super::last_good;
use crate::cli::ServeArgs;
use crate::config::{Config, Source};

/// Opens an existing log, runs `work` on it and closes it. If there is no configuration file, the
/// log is opened with the settings that it last ran with.
pub fn with_log<T>(
    config: &Config,
    work: impl AsyncFnOnce(&Site) -> Result<T, Failure>,
) -> Result<T, Failure> {
    check_has_log(&config.storage.dir)?;
    let mut last = match config.source {
        Source::BuiltIn => last_good::previous(config, &ServeArgs::default()),
        _ => None,
    };
    if let Some(last) = &mut last {
        last.storage.dir.clone_from(&config.storage.dir);
    }
    with_any_log(last.as_ref().unwrap_or(config), work)
}

/// Runs `work` on the log, which is created if there is none. An existing one is opened with the
/// settings that it last ran with, since other limits could delete messages.
pub fn with_log_or_create<T>(
    config: Config,
    work: impl AsyncFnOnce(&Site) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let dir = folder::create(&config.storage.dir)?;
    folder::finish_restore(&dir)?;
    folder::finish_joining(&dir)?;
    let mut config = last_good::previous(&config, &ServeArgs::default()).unwrap_or(config);
    config.storage.dir = dir;
    with_any_log(&config, work)
}

fn with_any_log<T>(
    config: &Config,
    work: impl AsyncFnOnce(&Site) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let dir = &config.storage.dir;
    let opened = lock(config)?.open();
    let outcome = opened.and_then(|(site, _)| work_and_stop(&site, work));
    restore_owner(dir).map_err(|error| {
        let dir = settings::shell_word(dir.display());
        Failure::io(format!(
            "new files cannot be given to the owner of {dir}: {error}"
        ))
        .fix(format!("chown -R --reference={dir}/ {dir}/"))
    })?;
    outcome
}

/// Reads the log without changing a byte of the folder, which may be read-only.
///
/// No configuration is loaded, so the retention settings of another machine cannot delete anything.
pub fn read_log<T>(
    dir: &Path,
    work: impl AsyncFnOnce(&Site) -> Result<T, Failure>,
) -> Result<T, Failure> {
    check_has_log(dir)?;
    let disk = SledDisk::view(dir).map_err(|error| edge_log::OpenError::from(error).into());
    let opened = disk.and_then(|disk| Site::open_folder(disk, SiteConfig::default()));
    let (site, _) = opened.map_err(|error| match error {
        OpenError::Locked(_) => {
            let text = format!("another process holds {}", dir.display());
            Failure::new(Exit::LOCKED, text)
                .fix("if it is the gateway, run this as its user or root, once it has started")
        }
        OpenError::Denied { what, .. } => Failure::io(what).fix("run this as that user or root"),
        other => Failure::io(other),
    })?;
    work_and_stop(&site, work)
}

fn work_and_stop<T>(site: &Site, work: impl AsyncFnOnce(&Site) -> T) -> T {
    smol::block_on(async {
        let outcome = work(site).await;
        site.stop().await;
        outcome
    })
}

/// Fails if the folder has no log, because opening it would create one.
fn check_has_log(dir: &Path) -> Result<(), Failure> {
    if let Err(error) = fs::metadata(dir.join("identity")) {
        return Err(Failure::io(format!(
            "no log can be opened in {}: {error}",
            dir.display()
        ))
        .fix("name the gateway's data folder with --data DIR, and run this as its user or root"));
    }
    Ok(())
}

fn lock(config: &Config) -> Result<Folder, Failure> {
    let dir = &config.storage.dir;
    Folder::lock(config).map_err(|failure| match failure.code {
        Exit::LOCKED => Failure::new(
            Exit::LOCKED,
            format!("a gateway is running in {}", dir.display()),
        )
        .fix("stop it, run this command, and start it again"),
        _ => failure,
    })
}

/// Gives the files that root has just created to the user that runs the gateway.
fn restore_owner(dir: &Path) -> io::Result<()> {
    let owner = fs::metadata(dir)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    let names = STORE_NAMES.iter().chain(&["lock", "shortage"]);
    let mut pending: Vec<_> = names.map(|name| dir.join(name)).collect();
    while let Some(path) = pending.pop() {
        let found = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            found => found?,
        };
        if found.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
        // Skip hard links, which may refer to a file outside the data folder.
        if found.uid() == 0 && (found.is_dir() || found.nlink() == 1) {
            lchown(&path, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}
