//! Creates and locks the data folder, and opens the log in it.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use edge_log::SledDisk;
use edge_site::{OpenError, OpenReport, Site, SiteConfig, StoreConfig};
use host::failure::{Exit, Failure};
use host::machine;
use host::units::show_bytes;
use membership::swap;
use rustix::fs::Access;

use crate::config::{Config, Disk, site_config, wear_budget};
use crate::container;

/// An environment variable that makes the program act as an earlier version, for testing upgrades.
/// Its value is the number of format levels to go back.
const ONE_LEVEL_LESS: &str = "EDGE_BROKER_ONE_LEVEL_LESS";

/// Completes a restore that a power cut has interrupted, or removes its leftovers.
pub fn finish_restore(data: &Path) -> Result<(), Failure> {
    let is_restored = backup::finish_restore(data).map_err(|error| {
        let data = data.display();
        Failure::io(format!(
            "the restored log cannot take its place in {data}: {error}"
        ))
        .fix("check the disk; the next start goes on, nothing is lost")
    })?;
    if is_restored {
        log::info!("a restore that was interrupted is complete now");
    }
    Ok(())
}

/// Completes a join by swapping the gateway's own log with the copy of the site's log.
pub fn finish_joining(data: &Path) -> Result<(), Failure> {
    let joined = swap::finish(data).map_err(|error| {
        let text = format!(
            "the site's log cannot take its place in {}: {error}",
            data.display()
        );
        Failure::io(text).fix("check the disk; the next start goes on, nothing is lost")
    })?;
    if joined {
        log::info!("the site's log has taken the place of this gateway's own");
    }
    Ok(())
}

/// Creates the data folder, accessible only to this user. Returns its canonical path, which other
/// programs can use to find the socket in it.
pub fn create(dir: &Path) -> Result<PathBuf, Failure> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| dir.canonicalize());
    made.map_err(|error| {
        let text = format!("data folder cannot be made: {}: {error}", dir.display());
        let fix = "name another one: --data DIR, or storage.dir in the configuration";
        with_sandbox_fix(Failure::io(text).fix(fix), dir)
    })
}

/// Returns a hint if a sandbox may be denying access to `dir`. The packaged systemd unit hides home
/// folders and makes everything but the service's own folders read-only. In a container, the
/// mounted folder often belongs to root.
fn sandbox_fix(dir: &Path) -> Option<String> {
    if let Some(fix) = container::owner_fix(dir) {
        return Some(fix);
    }
    std::env::var_os("INVOCATION_ID")?;
    let state_dir = machine::first_folder_in("STATE_DIRECTORY")
        .and_then(|state_dir| state_dir.canonicalize().ok());
    let nearest = dir.ancestors().find(|folder| folder.exists())?;
    let is_denied = rustix::fs::access(nearest, Access::WRITE_OK).is_err();
    (is_denied && state_dir.is_none_or(|state_dir| !dir.starts_with(state_dir))).then(|| {
        format!(
            "the service may write only where its unit allows it: give the folder to its user, \
             run sudo systemctl edit edge-broker, and enter ReadWritePaths={} below [Service]; \
             see \"Keep the data on another disk\" in /usr/share/doc/edge-broker/docs/install.md",
            dir.display()
        )
    })
}

fn with_sandbox_fix(failure: Failure, dir: &Path) -> Failure {
    sandbox_fix(dir).into_iter().fold(failure, Failure::fix)
}

/// A locked data folder whose log has not been opened yet.
pub struct Folder {
    disk: SledDisk,
    pub site: SiteConfig,
    /// A description of the storage limit, for the banner.
    pub space_budget: String,
    /// A description of the daily write budget.
    pub wear_budget: String,
    pub memory_budget: String,
}

impl Folder {
    pub fn lock(config: &Config) -> Result<Folder, Failure> {
        let dir = &config.storage.dir;
        if let Some(warning) = container::volume_warning(dir) {
            log::warn!("{warning}");
        }
        let (bytes, _) = machine::filesystem(dir).unwrap_or_default();
        let medium = machine::medium(dir);
        let wear_budget = wear_budget(&config.storage, &medium).description;
        let mut site = site_config(config, &Disk { bytes, medium });
        let memory_budget = config.fit_memory(&mut site, machine::memory_limit());
        let levels_back =
            std::env::var(ONE_LEVEL_LESS).map_or(0, |levels| levels.parse().unwrap_or(1));
        site.level.0 = site.level.0.saturating_sub(levels_back).max(1);
        let space_budget = space_budget(config, &site.store, bytes);
        let disk = SledDisk::open(dir, &site.store);
        let disk =
            disk.map_err(|error| open_failure(dir, &edge_log::OpenError::from(error).into()))?;
        // A read-only log is still served, but its alarm blames the disk, so log the likelier
        // cause.
        if let Some(fix) = sandbox_fix(dir) {
            log::warn!("the data folder cannot be written; {fix}");
        }
        Ok(Folder {
            disk,
            site,
            space_budget,
            wear_budget,
            memory_budget,
        })
    }

    /// Opens the log, and reports the state in which it was found.
    pub fn open(self) -> Result<(Site, OpenReport), Failure> {
        let dir = self.disk.dir().to_owned();
        let opened = Site::open_folder(self.disk, self.site);
        opened.map_err(|error| open_failure(&dir, &error))
    }
}

/// Describes the storage limit. If it was chosen automatically, it appears in no configuration
/// file.
fn space_budget(config: &Config, store: &StoreConfig, filesystem_bytes: u64) -> String {
    let why = match config.storage.bytes_max {
        Some(_) => "storage.bytes_max".to_owned(),
        None => format!("chosen for a disk of {}", show_bytes(filesystem_bytes)),
    };
    format!(
        "up to {} ({why}); {} stay free for other programs",
        show_bytes(store.bytes_max),
        show_bytes(store.free_bytes_min)
    )
}

fn open_failure(dir: &Path, error: &OpenError) -> Failure {
    let (code, fix) = match error {
        OpenError::Denied { what, remedy } => {
            return with_sandbox_fix(Failure::io(what).fix(remedy), dir);
        }
        OpenError::Locked(_) => (
            Exit::LOCKED,
            format!(
                "ask that one: edge-broker status --data {}; or use another folder: --data DIR",
                settings::shell_word(dir.display())
            ),
        ),
        OpenError::Storage(_) => (
            Exit::IO,
            "check that the disk is mounted and this user may write there, or use --data DIR"
                .into(),
        ),
        OpenError::Config(_) => (Exit::CONFIG, "edge-broker check-config --effective".into()),
    };
    with_sandbox_fix(Failure::new(code, error.to_string()).fix(fix), dir)
}
