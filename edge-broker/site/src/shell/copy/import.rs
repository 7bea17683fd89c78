//! Copies another gateway's log into an empty store, or into the store of a running gateway.
//!
//! ```text
//! new gateway     new_store ─▶ the site lets it join ─▶ copy_into ─▶ Site::open
//! was away long   Site::lacks ─▶ Site::copy_missing ─▶ stop ─▶ Site::open
//! ```
//! A returning gateway keeps its folder and its id, because it has lost nothing. Only the missing
//! part is transferred, and its spool is submitted afterwards. It keeps serving its devices
//! meanwhile.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use edge_log::{Checkpoint, DiskError, PersistError, SledDisk, Store, StoreConfig, TopicPartition};

use super::{Copied, Copier, CopyAnswer, CopyError, CopyRequest, Todo};
use crate::core::Lack;
use crate::model::OpenError;
use crate::shell::inbox::Event;
use crate::shell::jobs::{Job, LogImport};
use crate::shell::shared::Shared;
use crate::shell::site::Site;

/// The first delay before an unsuccessful request is retried. It doubles up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// Creates an empty store in a folder and returns its id, so that it can join the site before it
/// copies the log. An existing store is left unchanged. This function blocks.
///
/// If the store were opened before it is filled, it would start a site of its own.
pub fn new_store(dir: &Path, config: &StoreConfig) -> Result<u64, OpenError> {
    let disk = SledDisk::open(dir, config).map_err(edge_log::OpenError::from)?;
    let (store, recovery) = Store::open(disk, config.clone())?;
    store.close();
    Ok(recovery.store_id)
}

/// Fills a new store with the log of its site. Afterwards the folder opens like any other.
///
/// `ask` sends a request to any other gateway and returns `None` if there is no response, in which
/// case it is retried indefinitely. `progress` is called with the bytes received and the estimated
/// total. After an error, a restart or cancellation, the next call resumes where this one stopped.
pub async fn copy_into(
    dir: &Path,
    config: &StoreConfig,
    ask: impl AsyncFn(CopyRequest) -> Option<CopyAnswer>,
    progress: impl Fn(u64, u64),
) -> Result<Copied, CopyError> {
    let (dir, config) = (dir.to_owned(), config.clone());
    let opened = smol::unblock(move || open_empty(&dir, config)).await?;
    let (mut store, copier, import) = opened;
    let filled = fill(copier, import, ask, progress, |_| {}).await;
    let save = move || {
        let saved = filled.and_then(|(checkpoint, copied)| {
            store.end_import(&checkpoint).map_err(save_error)?;
            Ok(copied)
        });
        store.close();
        saved
    };
    smol::unblock(save).await
}

type Opened = (Store<SledDisk>, Copier, Box<dyn LogImport>);

fn open_empty(dir: &Path, config: StoreConfig) -> Result<Opened, CopyError> {
    let window_bytes = config.raft_window_bytes;
    let disk = SledDisk::open(dir, &config).map_err(edge_log::OpenError::from);
    let opened = disk.and_then(|disk| Store::open(disk, config));
    let (mut store, recovery) = opened.map_err(OpenError::from)?;
    let copied = recovery.checkpoint.map_or(0, |checkpoint| checkpoint.index);
    if recovery.last_index > copied {
        return Err(CopyError::HasLog);
    }
    let import = store.import(copied);
    let next_index = import.next_index();
    let copier = Copier::new(recovery.store_id, copied, next_index, window_bytes);
    Ok((store, copier, Box::new(import)))
}

fn save_error(error: PersistError) -> CopyError {
    CopyError::Disk(match error {
        PersistError::Full { .. } => DiskError::Full,
        PersistError::ReadOnly => DiskError::ReadOnly,
        PersistError::Poisoned { cause, .. } => DiskError::Io(cause),
    })
}

/// Runs the copy until only the checkpoint remains to be saved.
async fn fill(
    mut copier: Copier,
    mut import: Box<dyn LogImport>,
    ask: impl AsyncFn(CopyRequest) -> Option<CopyAnswer>,
    progress: impl Fn(u64, u64),
    free: impl Fn(BTreeMap<TopicPartition, i64>),
) -> Result<(Checkpoint, Copied), CopyError> {
    let mut pause = PAUSE_MIN;
    loop {
        match copier.poll() {
            Todo::Ask(request) => {
                let answer = ask(request).await.unwrap_or(CopyAnswer::NotNow);
                if copier.handle_answer(answer)? {
                    pause = PAUSE_MIN;
                    let (done, total) = copier.progress();
                    progress(done, total);
                    continue;
                }
                import = back_off(import, &mut pause).await?;
            }
            Todo::Free(starts) => {
                import = set_starts(import, starts, &free).await;
                // The source is packed, so an unpacked copy might not fit on the disk.
                import = run_blocking(import, |import| import.enable_packs()).await?;
            }
            Todo::Store(entries) => {
                import = run_blocking(import, move |import| import.add(entries)).await?;
            }
            Todo::Close => import = run_blocking(import, |import| import.close()).await?,
            Todo::Save(checkpoint) => {
                run_blocking(import, |import| import.close()).await?;
                return Ok((checkpoint, copier.copied()));
            }
        }
    }
}

/// Passes the site's start offsets to the store and to the import. The import reads the disk for
/// this, so it runs on a blocking thread.
async fn set_starts(
    mut import: Box<dyn LogImport>,
    starts: BTreeMap<TopicPartition, i64>,
    free: impl Fn(BTreeMap<TopicPartition, i64>),
) -> Box<dyn LogImport> {
    free(starts.clone());
    smol::unblock(move || {
        import.set_starts(&starts);
        import
    })
    .await
}

/// Waits before the next request, each time for longer.
async fn back_off(
    mut import: Box<dyn LogImport>,
    pause: &mut Duration,
) -> Result<Box<dyn LogImport>, CopyError> {
    if *pause == PAUSE_MAX {
        // The wait may be long, so save what has arrived to avoid copying it again.
        import = run_blocking(import, |import| import.close()).await?;
    }
    smol::Timer::after(*pause).await;
    *pause = PAUSE_MAX.min(2 * *pause);
    Ok(import)
}

/// Runs `work` on a blocking thread, and hands the import back.
async fn run_blocking(
    mut import: Box<dyn LogImport>,
    work: impl FnOnce(&mut dyn LogImport) -> Result<(), DiskError> + Send + 'static,
) -> Result<Box<dyn LogImport>, CopyError> {
    let result = smol::unblock(move || work(&mut *import).map(|()| import)).await;
    Ok(result?)
}

impl Site {
    /// Waits until this gateway lacks something that Raft cannot supply. That is either part of the
    /// log, which calls for [`copy_missing`](Site::copy_missing), or its membership in the site.
    /// This method is cancel-safe.
    pub async fn lacks(&self) -> Lack {
        let shared = self.shared();
        let mut changed = shared.lack_changed.listen();
        loop {
            let lack = shared.life().lack;
            if lack != Lack::Nothing {
                return lack;
            }
            changed.heard().await;
        }
    }

    /// Copies the missing part of the log while the site keeps running. Afterwards, stop and reopen
    /// the `Site` to continue from the copy. Until then, devices are served as if the gateway were
    /// cut off.
    ///
    /// `ask`, `progress`, errors and cancellation work as in [`copy_into`].
    pub async fn copy_missing(
        &self,
        ask: impl AsyncFn(CopyRequest) -> Option<CopyAnswer>,
        progress: impl Fn(u64, u64),
    ) -> Result<Copied, CopyError> {
        let shared = self.shared();
        let (start_sender, started) = smol::channel::bounded(1);
        shared.inbox.post(Event::CopyWanted(start_sender));
        let mut standstill = PauseGuard {
            shared,
            resumes: true,
        };
        let started = started.recv().await;
        let (copier, import) = started.map_err(|_| CopyError::NotBehind)?;
        let free = |starts| shared.jobs.post(Job::Starts(starts));
        let (checkpoint, copied) = fill(copier, import, ask, progress, free).await?;
        // From here on, the log must not change until the next start.
        standstill.resumes = false;
        let (save_sender, saved) = smol::channel::bounded(1);
        shared.jobs.post(Job::EndImport(checkpoint, save_sender));
        match saved.recv().await {
            Ok(saved) => saved.map_err(save_error)?,
            Err(_) => return Err(CopyError::NotBehind),
        }
        Ok(copied)
    }
}

/// A guard for the time in which the local Raft log is paused because a copy is replacing it.
struct PauseGuard<'a> {
    shared: &'a Shared,
    /// Whether dropping the guard resumes the log.
    resumes: bool,
}

impl Drop for PauseGuard<'_> {
    fn drop(&mut self) {
        if self.resumes {
            self.shared.inbox.post(Event::CopyOver);
        }
    }
}
