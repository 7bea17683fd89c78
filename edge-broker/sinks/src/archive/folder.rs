//! Stores an archive in a folder, for example on a USB disk or a NAS.
//!
//! Every read and write requires the marker file. So if the disk is not mounted, the gateway
//! neither fills its SD card nor takes the archive for empty. Operations run one at a time, each on
//! its own thread, so a hung mount costs one thread and delays neither clients nor shutdown.
//!
//! An empty object counts as absent, because on FAT a power cut during the rename leaves an empty
//! file.

mod limit;

use std::collections::HashSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use alarm_codes::AlarmCode;
use base::background::BoxFuture;
use bytes::Bytes;
use smol::lock::Mutex;
use uplink::{Label, Problem, plain_message};

use self::limit::Limit;
use super::config::ArchiveSettings;
use super::name::{FileName, Name};
use super::object::STORED_BYTES_MAX;
use super::target::{LISTED_MAX, Listing, Presence, Target};
use crate::schedule::{Fault, FaultKind};

const MARKER: &str = ".edge-archive";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The age at which another object's temporary file is removed. Until then, another gateway may
/// still be writing it.
const TEMPORARY_AGE_MAX: Duration = Duration::from_secs(3600);
const TIDIED_MAX: usize = 4096;

pub(super) struct Folder {
    root: PathBuf,
    label: Label,
    /// The archive id that was last read from the marker file.
    id: Arc<AtomicU64>,
    disk: Arc<Mutex<Disk>>,
}

/// The state that an operation's thread locks while it runs.
struct Disk {
    root: PathBuf,
    limit: Limit,
    /// The folders from which old temporary files were removed.
    tidied: HashSet<PathBuf>,
}

/// The result of `uplink init`.
#[derive(Debug, PartialEq, Eq)]
pub struct Initialised {
    /// The id in the marker file.
    pub id: String,
    /// Whether that file was there before.
    pub existed: bool,
}

/// Makes a folder an archive. The folder is created if its parent exists.
pub fn init(root: &Path) -> io::Result<Initialised> {
    let done = |id: u64, existed| Initialised {
        id: format!("{id:016x}"),
        existed,
    };
    match read_marker(root) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        found => return Ok(done(found?, true)),
    }
    if !root.is_dir() {
        fs::create_dir(root)?;
    }
    let id = fastrand::u64(1..);
    let readable = |file: &File| {
        let _ = file.set_permissions(Permissions::from_mode(0o644));
        Ok(())
    };
    let text = format!("{id:016x}\n");
    durable::replace(&root.join(MARKER), text.as_bytes(), readable)?;
    durable::sync_parent(root)?;
    Ok(done(id, false))
}

fn read_marker(root: &Path) -> io::Result<u64> {
    let mut text = String::new();
    base::text_reader(File::open(root.join(MARKER))?)?
        .take(100)
        .read_to_string(&mut text)?;
    let id = u64::from_str_radix(text.trim(), 16);
    id.map_err(|_| io::Error::new(ErrorKind::InvalidData, format!("{MARKER} is damaged")))
}

/// Converts a `NotFound` error into `None`.
fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn list(folder: &Path, prefix: &str) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for entry in if_found(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.starts_with(prefix) {
            continue;
        }
        match (FileName::parse(&name), if_found(entry.path().metadata())?) {
            (Some(file), Some(found)) if found.len() > 0 => listing.files.push((file, found.len())),
            (None, Some(found)) if found.is_dir() => listing.folders.push(name),
            _ => {}
        }
        if listing.len() > LISTED_MAX {
            return Err(io::Error::other("a folder has over a million entries"));
        }
    }
    Ok(listing)
}

impl Disk {
    fn stat(&mut self, name: &Name) -> io::Result<Presence> {
        let path = self.root.join(name.path());
        self.tidy(&path);
        if if_found(path.metadata())?.is_none_or(|found| found.len() == 0) {
            return Ok(Presence::Absent);
        }
        // Whoever wrote the object may have crashed after the rename but before syncing.
        self.sync_folders(&path)?;
        durable::sync(&path).map(|()| Presence::Present)
    }

    fn put(&mut self, name: &Name, body: &[u8]) -> io::Result<()> {
        (self.limit).ensure_space(&self.root, &name.site, body.len() as u64)?;
        let (path, root_meta) = (self.root.join(name.path()), self.root.metadata()?);
        // Other users read the archive, so files and folders get the group and mode of its root.
        // Errors are ignored, because FAT supports neither.
        let share = |file: &File, mask: u32| {
            let _ = fchown(file, None, Some(root_meta.gid()));
            let _ = file.set_permissions(Permissions::from_mode(root_meta.mode() & mask));
        };
        for folder in self.folders_of(&path).into_iter().rev() {
            match fs::create_dir(folder) {
                Ok(()) => {
                    share(&File::open(folder)?, 0o777);
                    self.limit.add(folder);
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        if !self.tidied.contains(path.parent().unwrap_or(&path)) {
            self.tidy(&path);
        }
        let hidden = format!(".{}.{:08x}.tmp", name.file.text(), fastrand::u32(..));
        let temporary = path.with_file_name(hidden);
        let written = File::create_new(&temporary).and_then(|mut file| {
            share(&file, 0o666);
            file.write_all(body)?;
            file.sync_all()?;
            durable::rename(&temporary, &path)
        });
        written.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.limit.add(&path);
        self.sync_folders(&path)
    }

    /// The folders between an object and the root, starting with the object's parent.
    fn folders_of<'p>(&self, path: &'p Path) -> Vec<&'p Path> {
        let above = path.ancestors().skip(1);
        above.take_while(|folder| *folder != self.root).collect()
    }

    fn sync_folders(&self, path: &Path) -> io::Result<()> {
        let mut folders = self.folders_of(path).into_iter().chain([&*self.root]);
        folders.try_for_each(durable::sync)
    }

    /// Removes an object's temporary files, and stale temporary files of other objects in its
    /// folder.
    fn tidy(&mut self, path: &Path) {
        let (Some(folder), Some(file_name)) = (path.parent(), path.file_name()) else {
            return;
        };
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let inner = name
                .strip_prefix('.')
                .and_then(|it| it.strip_suffix(".tmp"));
            let Some((object, _)) = inner.and_then(|it| it.rsplit_once('.')) else {
                continue;
            };
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if file_name == object
                || FileName::parse(object).is_some() && age() > Some(TEMPORARY_AGE_MAX)
            {
                let _ = fs::remove_file(entry.path());
            }
        }
        if self.tidied.len() >= TIDIED_MAX {
            self.tidied.clear();
        }
        self.tidied.insert(folder.to_owned());
    }

    fn get(&self, name: &Name) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = if_found(File::open(self.root.join(name.path())))? else {
            return Ok(None);
        };
        let mut body = Vec::new();
        file.take(STORED_BYTES_MAX as u64).read_to_end(&mut body)?;
        Ok(Some(body).filter(|body| !body.is_empty()))
    }
}

impl Folder {
    pub fn new(settings: &ArchiveSettings, label: &Label) -> Folder {
        let root = PathBuf::from(&settings.folder);
        Folder {
            label: label.clone(),
            id: Arc::default(),
            disk: Arc::new(Mutex::new(Disk {
                root: root.clone(),
                limit: Limit::new(settings.folder_bytes_max),
                tidied: HashSet::new(),
            })),
            root,
        }
    }

    /// Runs `work` on its own thread. Fails unless the same marker file is present before and
    /// after.
    fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Disk) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, Fault>> {
        let (sender, outcome) = smol::channel::bounded(1);
        let id = self.id.clone();
        let checked_work = move |disk: &mut Disk| {
            let before = read_marker(&disk.root).map_err(|error| (error, true))?;
            let done = work(disk).map_err(|error| (error, false))?;
            match read_marker(&disk.root).map_err(|error| (error, true))? == before {
                true => id.store(before, Ordering::Relaxed),
                false => return Err((io::Error::other("the disk was changed"), false)),
            }
            Ok(done)
        };
        let label = self.label.clone();
        let job = Box::new(move |disk: &mut Disk| {
            let done = checked_work(disk)
                .map_err(|(error, in_marker)| fault(&disk.root, &label, &error, in_marker));
            let _ = sender.try_send(done);
        });
        Box::pin(async move {
            let done = async {
                self.spawn(job).await?;
                let ended = |_| io::Error::other("the thread has ended");
                outcome.recv().await.map_err(ended)
            };
            let timed_out = || ErrorKind::TimedOut.into();
            let done = base::within(TIMEOUT, done)
                .await
                .ok_or_else(timed_out)
                .flatten();
            done.map_err(|error| fault(&self.root, &self.label, &error, false))?
        })
    }

    async fn spawn(&self, job: Box<dyn FnOnce(&mut Disk) + Send>) -> io::Result<()> {
        let mut disk = self.disk.lock_arc().await;
        let thread = std::thread::Builder::new().name("archive".into());
        thread.spawn(move || job(&mut disk)).map(drop)
    }
}

/// The mount point of a folder's disk, or the folder itself if it is on the root filesystem.
fn mount_point(folder: &Path) -> &Path {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let mut pairs = folder.ancestors().zip(folder.ancestors().skip(1));
    let border =
        pairs.find(|(path, above)| device(path).is_some() && device(path) != device(above));
    border.map_or(folder, |(path, _)| path)
}

/// Converts an I/O error into a fault with a remedy. `in_marker` means that reading the marker file
/// failed.
fn fault(folder: &Path, label: &Label, error: &io::Error, in_marker: bool) -> Fault {
    let (root, name) = (folder.display(), label.name());
    // Without the minus sign, the service would not start while the disk is absent. With a path
    // below the mount point, the service would keep the disk mounted after `umount`.
    let systemd_hint = || {
        let path = mount_point(folder).display();
        format!("under systemd, add ReadWritePaths=-{path} to the service and restart it")
    };
    let mut cause = plain_message(error);
    let remedy = match error.kind() {
        ErrorKind::NotFound if in_marker => {
            cause = format!("it has no file {MARKER}, so its disk may not be mounted");
            format!("mount the disk; for a new archive: edge-broker uplink init {name}")
        }
        ErrorKind::InvalidData => format!("delete it, then: edge-broker uplink init {name}"),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            format!(
                "free up space there, or set {}",
                label.key("folder_bytes_max")
            )
        }
        ErrorKind::ReadOnlyFilesystem => format!("mount it for writing; {}", systemd_hint()),
        ErrorKind::PermissionDenied => format!(
            "let the gateway's user write there, on FAT with mount -o gid=GROUP,umask=002; {}",
            systemd_hint()
        ),
        ErrorKind::TimedOut => {
            cause = format!("it has not answered for {} s", TIMEOUT.as_secs());
            "check the disk, or the server that it is mounted from".into()
        }
        _ => "check the disk, and how it is mounted".into(),
    };
    let kind = match error.kind() {
        _ if in_marker => FaultKind::Early,
        ErrorKind::PermissionDenied | ErrorKind::NotADirectory => FaultKind::Refused,
        _ => FaultKind::Other,
    };
    let message = format!("the folder {root} cannot be used: {cause}");
    Fault {
        may_arrive: true,
        ..Fault::new(
            kind,
            Problem::new(AlarmCode::ArchiveFolder, message, remedy),
        )
    }
}

impl Target for Folder {
    fn id(&self) -> u64 {
        self.id.load(Ordering::Relaxed)
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), Fault>> {
        self.work(|_| Ok(()))
    }

    fn stat<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Presence, Fault>> {
        let name = name.clone();
        self.work(move |disk| disk.stat(&name))
    }

    fn put<'a>(&'a self, name: &'a Name, body: Bytes) -> BoxFuture<'a, Result<(), Fault>> {
        let name = name.clone();
        self.work(move |disk| disk.put(&name, &body))
    }

    fn get<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<Option<Vec<u8>>, Fault>> {
        let name = name.clone();
        self.work(move |disk| disk.get(&name))
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        prefix: &'a str,
    ) -> BoxFuture<'a, Result<Listing, Fault>> {
        let (folder, prefix) = (self.root.join(folder), prefix.to_owned());
        self.work(move |_| list(&folder, &prefix))
    }
}
