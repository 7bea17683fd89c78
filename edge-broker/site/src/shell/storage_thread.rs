//! The storage thread, which is the only writer of the store. It executes jobs and leaves all
//! decisions to the core.

use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_log::{Disk, OpenError, PersistError, Store, StoreConfig};

use crate::core::copy::Copier;
use crate::model::SiteConfig;
use crate::shell::inbox::Event;
use crate::shell::jobs::{Job, Jobs};
use crate::shell::shared::Shared;
use crate::shell::spool::Spool;

/// Maintenance runs within this time after a job, and immediately while it has more to do. An idle
/// store is maintained only when its report is due.
const MAINTAIN_MS: u64 = 50;
/// The maintenance interval during continuous writes. At full speed a slice fills up every 20 ms,
/// and each has to be created and sealed. Unsealed slices have to be read in full at the next
/// start.
const BUSY_MS: u64 = 8;

/// The store's usage is reported to the core at least this often.
const REPORT_MS: u64 = 1000;

/// The file that stores the remaining wear budget, as a decimal number of bytes.
const WEAR_FILE: &str = "wear";

/// Reads the wear budget that an earlier process saved. A missing or invalid file is harmless.
pub(crate) fn wear_left(disk: &impl Disk) -> Option<i64> {
    let bytes = disk.read_file(WEAR_FILE, 32).ok().flatten()?;
    std::str::from_utf8(&bytes).ok()?.trim().parse().ok()
}

/// The name of the spool's folder inside the store's folder.
const SPOOL: &str = "spool";

/// Opens the spool that an earlier process left, if there is one.
pub(crate) fn open_existing_spool<D: Disk>(
    store: &Store<D>,
    config: &SiteConfig,
) -> Result<Option<Spool<D>>, OpenError> {
    let disk = store.disk().inner(SPOOL, false)?;
    let opened = disk.map(|disk| Spool::open(disk, spool_config::<D>(config)));
    opened.transpose()
}

fn spool_config<D: Disk>(config: &SiteConfig) -> StoreConfig {
    let spool = Spool::<D>::config(&config.store);
    StoreConfig {
        bytes_max: config.spool_bytes_max.unwrap_or(spool.bytes_max),
        ..spool
    }
}

/// Executes jobs until `Job::Stop`, and then closes the store cleanly.
pub(crate) fn run<D: Disk>(
    mut store: Store<D>,
    mut spool: Option<Spool<D>>,
    jobs: &Jobs,
    shared: &Shared,
) {
    let mut maintained_at = Instant::now();
    let mut reported_at = Instant::now();
    let mut more = true;
    // Whether a job has run since the last maintenance.
    let mut needs_maintenance = false;
    post_report(&store, shared);
    loop {
        let left = |ms, since: Instant| Duration::from_millis(ms).saturating_sub(since.elapsed());
        let is_at_work = store.is_at_work() || spool.as_ref().is_some_and(Spool::is_at_work);
        let wait = if more {
            Duration::ZERO
        } else if needs_maintenance || is_at_work {
            left(MAINTAIN_MS, maintained_at)
        } else {
            left(REPORT_MS, reported_at)
        };
        let idle = match jobs.take(wait) {
            Some(Job::Stop) => break,
            Some(job) => {
                execute(&mut store, &mut spool, job, shared);
                false
            }
            None => true,
        };
        let overdue = maintained_at.elapsed() >= Duration::from_millis(BUSY_MS);
        needs_maintenance = !idle && !overdue;
        if !needs_maintenance {
            let spool_more = maintain_spool(spool.as_mut(), shared);
            more = maintain(&mut store, shared) || spool_more;
            maintained_at = Instant::now();
        }
        report(&store, &mut reported_at, shared);
    }
    spool.into_iter().for_each(Spool::close);
    store.close();
}

/// Reports the store's usage to the core if a report is due.
fn report<D: Disk>(store: &Store<D>, reported_at: &mut Instant, shared: &Shared) {
    if reported_at.elapsed() >= Duration::from_millis(REPORT_MS) {
        *reported_at = Instant::now();
        post_report(store, shared);
    }
}

fn post_report<D: Disk>(store: &Store<D>, shared: &Shared) {
    shared.inbox.post(Event::Report(Box::new(store.usage())));
}

/// Adds proposals to the spool, creating it on first use.
fn add_to_spool<D: Disk>(
    store: &Store<D>,
    spool: &mut Option<Spool<D>>,
    proposals: Vec<Bytes>,
    shared: &Shared,
) -> Result<u64, PersistError> {
    if spool.is_none() {
        let disk = store.disk().inner(SPOOL, true).map_err(OpenError::from);
        let config = spool_config::<D>(&shared.config);
        let opened = disk.and_then(|disk| match disk {
            Some(disk) => Spool::open(disk, config).map(Some),
            None => Ok(None),
        });
        *spool = opened.map_err(|error| PersistError::Full {
            cause: error.to_string(),
        })?;
    }
    match spool {
        Some(spool) => {
            spool.follow_format(store.disk());
            spool.add(proposals)
        }
        None => Err(PersistError::ReadOnly),
    }
}

/// Does one step of the store's maintenance, and returns whether there is more to do.
fn maintain<D: Disk>(store: &mut Store<D>, shared: &Shared) -> bool {
    let mut maintained = store.maintain();
    for (index, outcome) in maintained.checkpoints.drain(..) {
        if let Err(error) = &outcome {
            log::warn!("a checkpoint has failed, and will be tried again later: {error}");
        }
        shared.inbox.post(Event::CheckpointSaved(index, outcome));
    }
    let more = maintained.more;
    if !maintained.lost.is_empty() || !maintained.quarantined.is_empty() {
        shared.inbox.post(Event::Maintained(Box::new(maintained)));
    }
    more
}

/// Does one step of the spool's maintenance.
fn maintain_spool<D: Disk>(spool: Option<&mut Spool<D>>, shared: &Shared) -> bool {
    let Some(spool) = spool else { return false };
    let more = spool.maintain();
    if let lost @ 1.. = spool.take_lost() {
        shared.inbox.post(Event::SpoolLost(lost));
    }
    more
}

fn execute<D: Disk>(store: &mut Store<D>, spool: &mut Option<Spool<D>>, job: Job, shared: &Shared) {
    match job {
        Job::Persist {
            job,
            is_limit_enforced,
        } => {
            store.enable_journal();
            store.enforce_limit(is_limit_enforced);
            let begun = Instant::now();
            let synced = job.must_sync_hard_state;
            let outcome = store.persist(&job.entries, job.hard_state, synced);
            let us = begun.elapsed().as_micros() as u64;
            match &outcome {
                // `ReadOnly` is not logged, because it recurs every second and an alarm already
                // reports it.
                Ok(_) | Err(PersistError::ReadOnly) => {}
                Err(error) => log::warn!("a commit has failed, and is tried again: {error}"),
            }
            shared.inbox.post(Event::Persisted(job.number, outcome, us));
        }
        Job::Checkpoint(checkpoint) => store.save_checkpoint_later(checkpoint),
        Job::Starts(starts) => store.set_starts(&starts),
        Job::Kept(kept) => store.set_kept(kept),
        Job::Compaction(to) => store.set_compaction(&to),
        Job::Sweep(step) => store.sweep(step),
        Job::Fetch(fetch) => {
            let (from, to) = (fetch.from_index, fetch.to_index);
            let read = store.reader().entries(from, to, fetch.bytes_max);
            let entries = read.unwrap_or_default();
            shared.inbox.post(Event::Fetched(entries));
        }
        Job::Spool(proposals) => {
            let outcome = add_to_spool(store, spool, proposals, shared);
            shared.inbox.post(Event::Spooled(outcome));
        }
        Job::ReadSpool(after) => {
            let read = spool.as_ref().map(|spool| spool.read(after));
            let proposals = read.unwrap_or(Ok(Vec::new()));
            shared.inbox.post(Event::SpoolRead(after, proposals));
        }
        Job::ReadSpoolFor(after, bytes_max, reader) => {
            let read = spool
                .as_mut()
                .map(|spool| spool.read_sequential(after, bytes_max));
            let _ = reader.try_send(read.unwrap_or(Ok(Vec::new())));
        }
        Job::ForgetSpool(number) => spool.iter_mut().for_each(|spool| spool.forget(number)),
        Job::WearNote(left) => {
            store.save_file_later(WEAR_FILE, left.to_string().into_bytes());
        }
        Job::KeepWhole(bytes) => store.keep_whole(bytes),
        Job::SiteLimit(bytes_max) => store.set_site_bytes_max(bytes_max),
        Job::Reuse(may_reuse) => store.allow_reuse(may_reuse),
        Job::Limit(bytes_max) => store.set_bytes_max(bytes_max),
        Job::Import(committed_index, reach_index, requester) => {
            let import = store.import(committed_index);
            let (id, next_index) = (shared.open.store_id, import.next_index());
            let window_bytes = shared.config.store.raft_window_bytes;
            let copier = Copier::new(id, reach_index, next_index, window_bytes);
            // Sending fails if the copy was cancelled, which is harmless.
            let _ = requester.try_send((copier, Box::new(import)));
        }
        Job::EndImport(checkpoint, reply) => {
            let _ = reply.try_send(store.end_import(&checkpoint));
        }
        Job::Report => post_report(store, shared),
        Job::Stop => {}
    }
}
