//! The steps of opening a site: checking the configuration, replaying the log and starting the
//! threads.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::JoinHandle;

use edge_log::{Disk, Durations, Recovery, Store};

use crate::core::SiteCore;
use crate::model::cursor::{CURSOR_NAME_BYTES_MAX, CURSORS_MAX, CursorConfig};
use crate::model::memory::Memory;
use crate::model::{LinkMonth, OpenError, OpenReport, SiteConfig, State, node_id};
use crate::shell::jobs::{Job, Jobs};
use crate::shell::log_reader::LogReader;
use crate::shell::shared::Shared;
use crate::shell::site_thread::{SiteThread, read_clocks};
use crate::shell::spool::Spool;

/// How much of the log is replayed at a time.
const REPLAY_BYTES: usize = 4 << 20;

/// Validates the configuration, and creates the memory budget from it.
pub(super) fn check(config: &SiteConfig) -> Result<Memory, OpenError> {
    let positive = [
        ("queue_bytes_max", config.queue_bytes_max),
        ("queue_count_max", config.queue_count_max),
        ("commit_bytes_max", config.commit_bytes_max),
        ("raft_memory_bytes_max", config.raft_memory_bytes_max),
    ];
    if let Some((name, _)) = positive.iter().find(|(_, value)| *value == 0) {
        return Err(OpenError::Config(format!("{name} must be more than 0")));
    }
    check_uplinks(config).map_err(OpenError::Config)?;
    let shares = config.memory_shares();
    let shares = shares.map_err(|shortage| OpenError::Config(shortage.to_string()))?;
    Ok(Memory::new(config.memory_bytes_max, &shares))
}

pub(super) fn check_uplinks(config: &SiteConfig) -> Result<(), String> {
    let uplinks = [&config.uplinks[..], &config.local_cursors].concat();
    let count = config.uplinks.iter().filter(|it| !it.is_central()).count();
    if count > CURSORS_MAX {
        return Err(format!(
            "{count} uplinks: a gateway has at most {CURSORS_MAX}"
        ));
    }
    for (at, CursorConfig { name, .. }) in uplinks.iter().enumerate() {
        let is_taken = uplinks[..at].iter().any(|other| other.name == *name);
        if is_taken || !(1..=CURSOR_NAME_BYTES_MAX).contains(&name.len()) {
            let rule = format!("a name of its own, of 1 to {CURSOR_NAME_BYTES_MAX} bytes");
            return Err(format!("uplink {name:?}: give it {rule}"));
        }
    }
    Ok(())
}

/// The file that preserves the site's name if `site.name` is not set and the node id has changed.
pub const NAME_FILE: &str = "site-name";

/// The node id that a single gateway had before it first lost data and got a new id. It remains the
/// site's name, because upstream topics are named after it.
pub(super) fn former_name(disk: &impl Disk, state: &State, opened: &OpenReport) -> Option<String> {
    let saved_name = disk.read_file(NAME_FILE, 64).ok().flatten();
    let is_id = |it: &Vec<u8>| !it.is_empty() && it.iter().all(u8::is_ascii_alphanumeric);
    if let Some(saved_name) = saved_name.filter(is_id) {
        return String::from_utf8(saved_name).ok();
    }
    let mut ids = [state.incarnation]
        .into_iter()
        .chain(opened.previous_store_id);
    let name = node_id(ids.find(|id| ![0, opened.store_id].contains(id))?);
    if !disk.is_view()
        && let Err(error) = disk.replace_file(NAME_FILE, name.as_bytes())
    {
        log::warn!("the name of the site cannot be stored, so set site.name = {name:?}: {error}");
    }
    Some(name)
}

/// An id of this boot of the machine.
pub(super) fn boot_id() -> u64 {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let id = uuid::Uuid::parse_str(id.trim()).unwrap_or_else(|_| uuid::Uuid::new_v4());
    id.as_u64_pair().0
}

pub(super) fn report_of(recovery: &Recovery) -> OpenReport {
    let lost = recovery.lost.iter().map(|lost| {
        let (first, last) = (lost.first_index, lost.last_index);
        format!("log entries {first}..={last}: {}", lost.cause)
    });
    OpenReport {
        store_id: recovery.store_id,
        previous_store_id: recovery.previous_store_id,
        opened_in_ms: 0,
        clean: recovery.clean,
        slices: recovery.slices,
        checkpoint_index: recovery.checkpoint.as_ref().map_or(0, |c| c.index),
        last_index: recovery.last_index,
        frames_replayed: 0,
        lost: lost.collect(),
        quarantined: recovery.quarantined.clone(),
    }
}

pub(super) fn replay<T>(core: &mut SiteCore<T>, reader: &dyn LogReader) -> Result<(), OpenError> {
    while let Some((from, to)) = core.replay_wants() {
        let read = reader.entries(from, to, REPLAY_BYTES);
        let entries = match read {
            // The checkpoint covers the frames that retention deleted, so continue at the first
            // remaining one.
            Err(edge_log::ReadError::Compacted { first_index }) if first_index > from => {
                reader.entries(first_index, to.max(first_index), REPLAY_BYTES)
            }
            other => other,
        };
        let entries = entries.map_err(|error| OpenError::Storage(error.to_string()))?;
        core.replay(entries, read_clocks());
    }
    Ok(())
}

pub(super) fn spawn<D: Disk>(
    core: SiteCore<crate::shell::inbox::Waiter>,
    (mut store, spool): (Store<D>, Option<Spool<D>>),
    shared: &Arc<Shared>,
) -> Result<Vec<JoinHandle<()>>, OpenError> {
    store.allow_reuse(core.is_single());
    let jobs = shared.jobs.clone();
    let storage_shared = shared.clone();
    let storage = thread("storage", shared, move || {
        crate::shell::storage_thread::run(store, spool, &storage_shared.jobs, &storage_shared);
        storage_shared.stopped();
    })?;
    let mut site_loop = SiteThread {
        core,
        shared: shared.clone(),
        jobs: jobs.clone(),
        last_clock_check: None,
        copy_requester: None,
        plans_wanted: Vec::new(),
        queries: Vec::new(),
        persist_us: Durations::default(),
        burst: Default::default(),
        published_link: LinkMonth::default(),
        stopping_since: None,
        begun_ms: read_clocks().mono_ms,
    };
    site_loop.begin();
    let site = thread("site", shared, move || {
        // Whatever happens here, the storage thread must not wait for jobs for ever.
        let _stop = StopStorage(jobs);
        site_loop.run();
    })?;
    Ok(vec![storage, site])
}

struct StopStorage(Arc<Jobs>);

impl Drop for StopStorage {
    fn drop(&mut self) {
        self.0.post(Job::Stop);
    }
}

/// The text of a panic.
pub(super) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    text.unwrap_or("panic")
}

/// Spawns a thread whose panic is reported as a fatal error of the site.
fn thread(
    name: &'static str,
    shared: &Arc<Shared>,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, OpenError> {
    let shared = shared.clone();
    let body = move || {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(run)) {
            let why = panic_message(panic.as_ref());
            shared.fail(format!("the {name} thread ended: {why}"));
        }
    };
    let spawned = std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(body);
    spawned.map_err(|error| OpenError::Storage(format!("cannot start a thread: {error}")))
}
