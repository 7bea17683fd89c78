//! Produces the backup stream from an open log, on a dedicated thread.
//!
//! The thread reads only as fast as the stream is consumed, and buffers a few chunks. It stops when
//! the receiver is dropped. On failure, the stream ends with an error part instead of the end mark.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base::within;
use bytes::Bytes;
use edge_log::{DiskError, ReadError, Snapshot, SnapshotError};
use edge_site::{Site, SiteConfig, node_id};
use host::failure::{Exit, Failure, Refusal};
use serde::{Deserialize, Serialize};
use smol::channel::{Receiver, Sender, bounded};
use smol::lock::Semaphore;

use crate::capture::{Captured, capture, stopping};
use crate::files::{self, CONFIGURATION, Configuration, SelectedFiles};
use crate::format::{self, Kind, PIECE_BYTES, PartWriter};
use crate::manifest::{About, Count, Manifest};
use crate::spool::{self, SpoolFault, SpoolReader};
use crate::trial::text_before_trial;

const CHUNK_BYTES: usize = 64 << 10;
const CHUNKS_MAX: usize = 16;
/// A part is written once its frames have this size.
const FRAMES_BYTES: usize = 256 << 10;

/// A backup is aborted if its stream is not read for this long.
const STALL_MAX: Duration = Duration::from_secs(15 * 60);
/// How long to wait for a previous, just interrupted backup to end.
const TURN_WAIT_MAX: Duration = Duration::from_secs(2);
/// The longest wait for the store to finish rewriting a slice. A failing card may never do so.
const HOLD_WAIT_MAX: Duration = Duration::from_secs(60);

/// Allows one backup at a time, to bound memory use.
static RUNNING: Semaphore = Semaphore::new(1);

/// The options of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    /// Leave out the messages of non-internal topics.
    pub state_only: bool,
    /// Leave out messages that cannot be read from disk, instead of failing.
    pub skip_damaged: bool,
}

/// The CLI's backup request to a running gateway. The response is the backup stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupRequest {
    /// The kind of backup.
    pub order: Order,
    /// The gateway's configuration, which the CLI derives from the settings that the gateway
    /// reported.
    pub configuration: Configuration,
}

impl BackupRequest {
    /// The request's path on the admin socket.
    pub const PATH: &str = "/backup";
}

/// The gateway to back up.
pub struct Origin {
    /// The gateway's log.
    pub site: Site,
    /// The gateway's data folder.
    pub data: PathBuf,
    /// The configured settings of the log. A stopped gateway's log may have been opened with
    /// different ones.
    pub settings: SiteConfig,
    /// The gateway's configuration.
    pub configuration: Configuration,
}

/// Begins a backup, and returns the chunks of its stream for [`save`](crate::save()).
pub fn start(mut origin: Origin, options: Order) -> Result<Receiver<Bytes>, Failure> {
    let (sender, chunks) = bounded(CHUNKS_MAX);
    let run = move || {
        let Ok(mut parts) = PartWriter::begin(Chunks(sender)) else {
            return;
        };
        let file = origin.configuration.path.as_deref();
        origin.configuration.before_trial = file.and_then(|it| text_before_trial(&origin.data, it));
        if let Err(failure) = write(&origin, options, &mut parts) {
            log::warn!("a backup has failed: {}", failure.message);
            // The command may be gone already.
            let _ = parts.write_json(Kind::Failure, &(failure.code, Refusal::from(failure)));
        }
    };
    match std::thread::Builder::new().name("backup".into()).spawn(run) {
        Ok(_) => Ok(chunks),
        Err(error) => {
            let text = format!("no thread can be started for the backup: {error}");
            Err(Failure::new(Exit::UNAVAILABLE, text).fix("free memory, and run it again"))
        }
    }
}

/// The sending end of the stream.
struct Chunks(Sender<Bytes>);

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        let sent = self.0.send(Bytes::copy_from_slice(chunk));
        if matches!(smol::block_on(within(STALL_MAX, sent)), Some(Ok(()))) {
            return Ok(chunk.len());
        }
        self.0.close();
        Err(io::Error::other("the command has stopped reading"))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(origin: &Origin, options: Order, parts: &mut PartWriter<Chunks>) -> Result<(), Failure> {
    let _permit = smol::block_on(within(TURN_WAIT_MAX, RUNNING.acquire())).ok_or_else(|| {
        Failure::refused("another backup is running").fix("wait until it ends, or stop it")
    })?;
    let mut snapshot = begin_snapshot(&origin.site)?;
    let time_ms = base::wall_ms();
    let spool = SpoolReader::begin(&origin.site);
    let mut captured = capture(&origin.site, options.state_only)?;
    let log_bytes = snapshot.select(captured.index, captured.coverage.starts());
    let files = SelectedFiles::of(&origin.data, &origin.configuration, captured.is_sole_member)?;
    let mut manifest = manifest(origin, &captured, &files);
    manifest.estimated_bytes += log_bytes;
    (manifest.about.time_ms, manifest.about.state_only) = (time_ms, options.state_only);
    parts
        .write_json(Kind::Manifest, &manifest)
        .map_err(Failure::io)?;
    for piece in std::mem::take(&mut captured.state).chunks(PIECE_BYTES) {
        parts.write(Kind::State, piece).map_err(Failure::io)?;
    }
    for (name, path) in &files.paths {
        let content = match &origin.configuration.before_trial {
            Some(text) if name == CONFIGURATION => format::encode_file(name, text.as_bytes()),
            _ => format::encode_file(name, &files::read(path)?),
        };
        parts.write(Kind::File, &content).map_err(Failure::io)?;
    }
    write_spool(spool, &mut captured, options, parts)?;
    let mut count = write_frames(&mut snapshot, &mut captured, options, parts)?;
    count.spooled_messages = captured.spool.messages;
    parts.write_json(Kind::End, &count).map_err(Failure::io)
}

/// Begins a snapshot, and waits up to `HOLD_WAIT_MAX` for it to take effect in the store.
fn begin_snapshot(site: &Site) -> Result<Snapshot, Failure> {
    let (snapshot, begun) = (site.snapshot().map_err(|_| stopping())?, Instant::now());
    while !snapshot.is_in_force() && begun.elapsed() < HOLD_WAIT_MAX {
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(snapshot)
}

fn manifest(origin: &Origin, captured: &Captured, files: &SelectedFiles) -> Manifest {
    let (config, configuration) = (&origin.settings, &origin.configuration);
    let node = node_id(captured.store_id);
    let names = [&origin.site.members().site_name, &config.name, &node].map(String::clone);
    let path = configuration.path.as_deref();
    let path = path.filter(|_| files.paths.contains_key(CONFIGURATION));
    let is_before_trial = path.is_some() && configuration.before_trial.is_some();
    let state_bytes = captured.state.len() as u64;
    Manifest {
        about: About {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            site: names
                .into_iter()
                .find(|it| !it.is_empty())
                .unwrap_or_default(),
            node,
            member: captured.member.clone(),
            sessions: captured.sessions,
            consumer_groups: captured.consumer_groups,
            configuration: path.map(|path| path.to_string_lossy().into_owned()),
            is_before_trial,
            is_not_applied: configuration.is_not_applied && !is_before_trial,
            is_merging: membership::swap::before(&origin.data).exists(),
            overrides: configuration.overrides.clone(),
            lacks: files.lacks.clone(),
            ..About::default()
        },
        store_id: captured.store_id,
        owner: fs::metadata(&origin.data).map_or((0, 0), |it| (it.uid(), it.gid())),
        slice_bytes: config.store.slice_bytes,
        has_central: config.forwarding || captured.has_sent_to_central,
        state_bytes,
        estimated_bytes: state_bytes + files.bytes,
    }
}

fn write_spool(
    mut spool: SpoolReader<'_>,
    captured: &mut Captured,
    options: Order,
    parts: &mut PartWriter<Chunks>,
) -> Result<(), Failure> {
    loop {
        let piece = match spool.next_piece() {
            Ok(piece) if piece.is_empty() => return Ok(()),
            Ok(piece) => piece,
            Err(SpoolFault::Unreadable(edge_site::ReadError::Stopping)) => return Err(stopping()),
            Err(_) if options.state_only => return Ok(()),
            Err(SpoolFault::Overtaken) => return Err(spool::overtaken()),
            Err(SpoolFault::Unreadable(why)) => {
                return note_damage(&why.to_string(), captured, options);
            }
        };
        for proposal in &piece {
            match captured.spool.handle_proposal(proposal) {
                _ if options.state_only => {}
                Some(true) => parts.write(Kind::Proposal, proposal).map_err(Failure::io)?,
                Some(false) => {}
                None => note_damage("a part of the spool is not valid", captured, options)?,
            }
        }
    }
}

fn write_frames(
    snapshot: &mut Snapshot,
    captured: &mut Captured,
    options: Order,
    parts: &mut PartWriter<Chunks>,
) -> Result<Count, Failure> {
    let (mut part, mut is_over) = (Vec::new(), false);
    while !is_over {
        match snapshot.next_frame() {
            Ok(Some(entry)) => {
                captured.coverage.handle_frame(&entry).map_err(damaged)?;
                format::encode_frame(&mut part, &entry);
            }
            Ok(None) => is_over = true,
            Err(error) => note_error(&error, captured, options)?,
        }
        if part.len() >= FRAMES_BYTES || is_over && !part.is_empty() {
            parts.write(Kind::Frames, &part).map_err(Failure::io)?;
            part.clear();
        }
    }
    let count = captured.coverage.finish(captured.damaged_regions);
    match count.is_whole() || options.skip_damaged {
        true => Ok(count),
        false => Err(damaged("messages are missing on the disk").fix(SKIP_FIX)),
    }
}

const SKIP_FIX: &str = "to save all that can still be read, add --skip-damaged";

/// Counts damage that the backup may pass over, and fails for everything else.
fn note_error(
    error: &SnapshotError,
    captured: &mut Captured,
    options: Order,
) -> Result<(), Failure> {
    match error {
        SnapshotError::Overtaken(tp) => {
            let topic = captured.topics.get(&tp.topic).map_or("", String::as_str);
            Err(Failure::refused(format!(
                "retention overtook the backup: the log needed the space of messages that were \
                 not read yet, in topic {topic}"
            ))
            .fix("run it again to a faster destination, or with a higher --mbit")
            .fix("or leave the messages out: --state; or raise storage.bytes_max"))
        }
        SnapshotError::Unreadable(ReadError::Disk(DiskError::Denied { what, remedy })) => {
            Err(Failure::io(what).fix(remedy))
        }
        other => note_damage(&other.to_string(), captured, options),
    }
}

fn note_damage(why: &str, captured: &mut Captured, options: Order) -> Result<(), Failure> {
    captured.damaged_regions += 1;
    match options.skip_damaged {
        true => Ok(()),
        false => Err(damaged(why).fix(SKIP_FIX)),
    }
}

fn damaged(why: &str) -> Failure {
    Failure::io(format!("the log is damaged: {why}"))
        .fix("a running gateway repairs it within a minute if the disk takes writes: try again")
}
