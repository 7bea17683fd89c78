//! Fills a folder with the log and the files of a backup.

use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use edge_log::{Checkpoint, Disk, DiskError, Import, PersistError, SledDisk, Store, StoreConfig};
use edge_site::node_id;
use edge_site::proposal::BOOT_SHIFT;
use edge_site::spool::Spool;
use edge_site::state::INCARNATION_JUMP;
use host::failure::Failure;
use serde::Serialize;

use crate::archive::{Archive, Contents, Piece};
use crate::files::{CONFIGURATION, LAST_GOOD, error_text};
use crate::format::entry;
use crate::target::Target;
use crate::{Progress, last};

/// Added to the restored Raft term. The old gateway began a new term at each start, and Kafka
/// clients ignore a leader with an older term.
const TERM_JUMP: u64 = 1 << 16;
/// The maximum number of offset jumps in one restore. Each advances all offsets by
/// `INCARNATION_JUMP`, and the limit keeps them exactly representable in JavaScript.
const JUMPS_MAX: i64 = 1 << 20;
/// 2025-01-01. A clock that shows an earlier time has never been set.
const CLOCK_SET_MS: i64 = 1_735_689_600_000;

/// The spool is synced after so many bytes.
const SPOOL_SYNC_BYTES: usize = 1 << 20;

/// The identity that the restored gateway gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreAs {
    /// The same gateway as in the backup, which must have been the only one in its site.
    Same,
    /// A different gateway. It does not forward the backlog, which is left to the original.
    NewGateway,
    /// The gateway of the backup, as the only member of a new site.
    NewSite,
}

/// The outcome of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Restored {
    /// The data folder.
    pub data: PathBuf,
    /// The node id of the restored gateway.
    pub node: String,
    /// Whether the restored gateway has a new identity.
    pub as_new: bool,
    /// The restored gateway is the only gateway of a new site.
    pub new_site: bool,
    /// The user that owns the folder.
    pub owner: u32,
    /// How far each partition's offsets jump ahead after the restored records.
    pub offset_jump: i64,
    /// The configuration of the backup, in the data folder.
    pub configuration: Option<PathBuf>,
    /// The cursor names of rules that may repeat output which the old gateway has already written.
    pub unfinished_rules: Vec<String>,
    /// Whether an uplink writes an archive, which may contain records that are newer than the
    /// backup.
    pub has_archive: bool,
    /// The backup.
    pub backup: Contents,
}

/// Restores a backup into the target's staging folder. [`Target::commit`] then moves it into place.
pub fn restore(
    input: impl Read,
    target: &mut Target,
    kind: RestoreAs,
    progress: Progress<'_>,
) -> Result<Restored, Failure> {
    let mut archive = Archive::open(input)?;
    let as_new = kind == RestoreAs::NewGateway;
    let new_site = kind == RestoreAs::NewSite && archive.state.members.site_id != 0;
    if !new_site {
        refuse_member(&archive, as_new)?;
    }
    let owner = target.choose_owner(archive.manifest.owner);
    let jumps = jumps(archive.manifest.about.time_ms, base::wall_ms());
    let folder = target.partial();
    let has_archive = archive.state.has_archive();
    let unfinished_rules = match as_new {
        true => Vec::new(),
        false => archive.state.unfinished_rules(),
    };
    let (mut store, store_id) = new_store(folder, &archive, as_new, jumps)?;
    let backup = fill(&mut archive, &mut store.import(0), folder, as_new, progress)?;
    if new_site {
        let key = membership::key_in(folder)?;
        archive
            .state
            .become_new_site(store_id, membership::new_site_id()?, key);
    }
    // New proposals need higher numbers than those in the log and in the spool.
    let assumed = store.assume_boot_count(archive.spool.last >> BOOT_SHIFT);
    assumed.map_err(|error| write_failure(folder, &error))?;
    let checkpoint = checkpoint(archive, as_new.then_some(store_id), jumps);
    let saved = store.end_import(&checkpoint);
    store.close();
    saved.map_err(|error| write_failure(folder, &disk_error(error)))?;
    if !as_new && backup.summary.count.is_whole() {
        last::write(folder, &backup.summary).map_err(|error| file_failure(folder, &error))?;
    }
    let has_configuration = backup.files.iter().any(|name| name == CONFIGURATION);
    Ok(Restored {
        data: target.folder().to_owned(),
        node: node_id(store_id),
        as_new,
        new_site,
        owner,
        offset_jump: i64::from(jumps) * INCARNATION_JUMP,
        configuration: has_configuration.then(|| target.folder().join(CONFIGURATION)),
        unfinished_rules,
        has_archive,
        backup,
    })
}

fn refuse_member<R>(archive: &Archive<R>, as_new: bool) -> Result<(), Failure> {
    let (members, store_id) = (&archive.state.members, archive.manifest.store_id);
    let site = &members.site_name;
    if members.list.len() > 1 || archive.state.voters.iter().any(|id| *id != store_id) {
        let name = members.list.get(&store_id).map_or("NAME", |it| &it.name);
        let text = format!("a member of a site is not restored, and this is {name} of {site}");
        return Err(Failure::refused(text)
            .fix("the other gateways have the current log; at one of them: edge-broker site invite")
            .fix(format!(
                "then start this gateway, and run: edge-broker site join TOKEN --replaces {name}"
            ))
            .fix("only if all gateways of the site are gone for good, add --new-site"));
    }
    if as_new && members.site_id != 0 {
        let text = format!("--as-new cannot copy a gateway that has founded a site: {site}");
        let fix = "restore it without --as-new, or use a gateway that never ran site invite";
        return Err(Failure::refused(text).fix(fix));
    }
    Ok(())
}

/// The number of offset jumps: one, plus one for each minute of the backup's age. New offsets thus
/// exceed those of a gateway that was restored from the same backup earlier, or that has lost data
/// since.
pub fn jumps(backup_ms: i64, now_ms: i64) -> u32 {
    let minutes = match backup_ms >= CLOCK_SET_MS {
        true => now_ms.saturating_sub(backup_ms) / 60_000,
        false => 0,
    };
    (1 + minutes).clamp(1, JUMPS_MAX) as u32
}

/// The settings for a store without size limits, so that any backup fits.
fn store_config(slice_bytes: u64) -> StoreConfig {
    StoreConfig {
        slice_bytes: slice_bytes.clamp(1 << 20, 64 << 20),
        bytes_max: 1 << 50,
        free_bytes_min: 0,
        ballast_bytes: 0,
        ..StoreConfig::default()
    }
}

/// Makes an empty store, and returns it with its id.
fn new_store<R>(
    folder: &Path,
    archive: &Archive<R>,
    as_new: bool,
    jumps: u32,
) -> Result<(Store<SledDisk>, u64), Failure> {
    let config = store_config(archive.manifest.slice_bytes);
    let disk = SledDisk::open(folder, &config).map_err(|error| write_failure(folder, &error))?;
    // The barrier keeps older versions from opening the store, which allows packed slices. The
    // original log may be packed, and the copy has to fit into the same space.
    disk.write_barrier()
        .map_err(|error| write_failure(folder, &error))?;
    let (mut store, recovery) = Store::open(disk, config).map_err(Failure::io)?;
    let store_id = match as_new {
        true => recovery.store_id,
        false => archive.manifest.store_id,
    };
    let term = archive.state.applied_term + TERM_JUMP + u64::from(jumps);
    let assumed = store.assume_identity(store_id, term);
    assumed.map_err(|error| write_failure(folder, &error))?;
    Ok((store, store_id))
}

/// Writes the files, the spool and the frames.
fn fill<R: Read>(
    archive: &mut Archive<R>,
    import: &mut Import<SledDisk>,
    folder: &Path,
    as_new: bool,
    progress: Progress<'_>,
) -> Result<Contents, Failure> {
    let write_failure = |error| write_failure(folder, &error);
    let mut spool = NewSpool::default();
    let contents = loop {
        match archive.next(progress)? {
            // A new gateway must not fall back to the name of the old one.
            Piece::File(name, _)
                if as_new && (name == LAST_GOOD || name == edge_site::NAME_FILE) => {}
            Piece::File(name, content) => {
                let path = folder.join(name);
                write_file(&path, &content).map_err(|error| file_failure(&path, &error))?;
            }
            Piece::Proposal(_) if as_new => {}
            Piece::Proposal(proposal) => spool.add(proposal, folder)?,
            Piece::Frames(entries) => import.add(entries).map_err(write_failure)?,
            Piece::End(contents) => break *contents,
        }
    };
    spool.close(folder)?;
    // An import's last entry defines its end index, so add an empty one if the frames end early.
    let (index, term) = (archive.state.applied_index, archive.state.applied_term);
    if import.next_index() <= index {
        let last = vec![entry(index, term, Bytes::new())];
        import.add(last).map_err(write_failure)?;
    }
    import.close().map_err(write_failure)?;
    Ok(contents)
}

/// The spool of the restored gateway, which adds these proposals to its log at its first start.
#[derive(Default)]
struct NewSpool {
    /// None until the first write.
    spool: Option<Spool<SledDisk>>,
    waiting: Vec<Bytes>,
    waiting_bytes: usize,
}

impl NewSpool {
    fn add(&mut self, proposal: Bytes, folder: &Path) -> Result<(), Failure> {
        if self.waiting_bytes >= SPOOL_SYNC_BYTES {
            self.write(folder)?;
        }
        self.waiting_bytes += proposal.len();
        self.waiting.push(proposal);
        Ok(())
    }

    fn write(&mut self, folder: &Path) -> Result<(), Failure> {
        let spool = match &mut self.spool {
            Some(spool) => spool,
            none => {
                let config = Spool::<SledDisk>::config(&store_config(u64::MAX));
                let disk = SledDisk::open(&folder.join("spool"), &config);
                let disk = disk.and_then(|disk| disk.write_barrier().map(|()| disk));
                let disk = disk.map_err(|error| write_failure(folder, &error))?;
                none.insert(Spool::open(disk, config).map_err(Failure::io)?)
            }
        };
        self.waiting_bytes = 0;
        let added = spool.add(std::mem::take(&mut self.waiting)).map(drop);
        added.map_err(|error| write_failure(folder, &disk_error(error)))
    }

    fn close(mut self, folder: &Path) -> Result<(), Failure> {
        if !self.waiting.is_empty() {
            self.write(folder)?;
        }
        self.spool.into_iter().for_each(Spool::close);
        Ok(())
    }
}

/// The state with which the restored gateway starts. `new_id` makes it another gateway.
fn checkpoint<R>(archive: Archive<R>, new_id: Option<u64>, jumps: u32) -> Checkpoint {
    let (mut state, manifest) = (archive.state, archive.manifest);
    state.count_missing(&archive.coverage.missing);
    if manifest.about.state_only {
        state.leave_out_messages(manifest.has_central);
    }
    if let Some(store_id) = new_id {
        state.become_new(store_id);
    }
    state.resume_after_backup(jumps);
    Checkpoint {
        index: state.applied_index,
        term: state.applied_term,
        data: state.encode(),
    }
}

/// Writes a restored file. The folder is new and has no links, so the file stays inside it.
fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)?;
    }
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(content)
}

fn disk_error(error: PersistError) -> DiskError {
    match error {
        PersistError::Full { .. } => DiskError::Full,
        PersistError::ReadOnly => DiskError::ReadOnly,
        PersistError::Poisoned { cause, .. } => DiskError::Io(cause),
    }
}

fn write_failure(folder: &Path, error: &DiskError) -> Failure {
    let folder = folder.parent().unwrap_or(folder).display();
    match error {
        DiskError::Full => Failure::io(format!("the disk has no space for the backup: {folder}"))
            .fix("free some, or name a folder on a larger disk: --data DIR"),
        other => Failure::io(format!("the log cannot be written in {folder}: {other}"))
            .fix("check the disk, and run the restore again"),
    }
}

fn file_failure(path: &Path, error: &io::Error) -> Failure {
    let text = format!(
        "a file cannot be written, {}: {}",
        error_text(error),
        path.display()
    );
    Failure::io(text).fix("check that the disk has space, and run the restore again")
}
