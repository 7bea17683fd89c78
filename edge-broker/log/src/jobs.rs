//! The store's slow background jobs, and the code that runs one of them.
//!
//! With a real disk, jobs run on a thread of their own. With the simulated disk, they run inline.
//! Jobs never add slices to the catalogue or remove them: `upkeep` chooses the jobs and applies
//! their outcomes.

mod rescue;
mod rewrite;

use std::collections::BTreeMap;
use std::sync::Arc;

use rescue::rescue;
pub use rewrite::Removed;
use rewrite::rewrite;

use crate::compaction::filter::Filter;
use crate::compaction::pass::Pass;
use crate::journal::{self, Journal};
use crate::shared::{Held, Shared};
use crate::slice_index::{self, Locations, SliceIndex, Summary};
use crate::{
    Checkpoint, Disk, DiskError, KeptBatches, LostRange, TopicPartition, checkpoint, identity,
};

/// A piece of work. Numbers of new slices are given by the store.
pub enum Job {
    /// Creates the next slice ahead of need.
    Prepare { number: u64 },
    /// Creates the journal of the newest slice.
    CreateJournal { number: u64, blocks: usize },
    /// Closes a slice for good.
    Seal {
        number: u64,
        summary: Box<Summary>,
        index: Box<SliceIndex>,
    },
    /// Removes a slice that has left the catalogue. First it stores the updated summaries of the
    /// older slices whose entries that slice overwrote.
    Remove {
        number: u64,
        voided: Vec<(u64, Summary)>,
    },
    /// Quarantines a slice that has left the catalogue.
    Quarantine { number: u64 },
    /// Copies what can be read of a slice that is not to be trusted.
    Rescue { source: Source, number: u64 },
    /// Copies the live records of adjacent slices into one new slice.
    Rewrite {
        sources: Vec<Source>,
        number: u64,
        starts: Arc<BTreeMap<TopicPartition, i64>>,
        kept: Arc<KeptBatches>,
        /// Set for compaction, which also removes superseded records.
        filter: Option<Arc<Filter>>,
    },
    /// Reads a slice for compaction.
    Compact(Box<Pass>),
    /// Writes a plain file.
    SaveFile { name: &'static str, bytes: Vec<u8> },
    /// Writes a checkpoint.
    Checkpoint(Checkpoint),
    /// Writes the second copy of a saved checkpoint.
    CopyCheckpoint(Checkpoint),
    /// Makes what was written to the identity file durable.
    SyncIdentity,
    /// Syncs the directory entries that an earlier process created.
    SyncNames { slices: Vec<u64> },
}

/// A slice to copy, as the catalog knows it.
pub struct Source {
    pub number: u64,
    pub summary: Summary,
    pub live: Option<Box<SliceIndex>>,
}

/// The result of a job.
pub enum Outcome<D: Disk> {
    Prepared {
        number: u64,
        slice: Held<D>,
    },
    JournalCreated {
        number: u64,
        journal: Journal,
    },
    Sealed {
        number: u64,
        summary: Box<Summary>,
        file_bytes: u64,
    },
    Removed {
        number: u64,
    },
    Saved,
    Compacted(Box<Pass>),
    Quarantined {
        number: u64,
        name: String,
    },
    Rescued {
        old: u64,
        copied: Option<(u64, Box<Summary>)>,
        lost: Option<LostRange>,
    },
    Rewritten {
        old: Vec<u64>,
        copied: Option<(u64, Box<Summary>)>,
        removed: Removed,
    },
    Checkpoint {
        checkpoint: Checkpoint,
        saved: Result<u64, DiskError>,
    },
    IdentitySynced {
        synced: Result<(), DiskError>,
        took_us: u64,
    },
    CheckpointCopied {
        index: u64,
    },
    NamesSynced {
        slices: Vec<u64>,
    },
    Failed {
        job: Job,
        error: DiskError,
    },
}

/// The kind of a job. Each kind backs off separately after failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Prepare,
    CreateJournal,
    Seal,
    /// Removing or quarantining a slice. For this kind and for `Rescue`, each slice has its own
    /// back-off.
    Dispose,
    Rescue,
    Rewrite,
    Compact,
    SaveFile,
    Checkpoint,
    SyncIdentity,
    SyncNames,
    /// This kind and the next are not jobs, and run inline.
    SaveTail,
    WriteBarrier,
}

impl Job {
    /// The job's kind.
    pub fn kind(&self) -> Kind {
        match self {
            Job::Prepare { .. } => Kind::Prepare,
            Job::CreateJournal { .. } => Kind::CreateJournal,
            Job::Seal { .. } => Kind::Seal,
            Job::Remove { .. } | Job::Quarantine { .. } => Kind::Dispose,
            Job::Rescue { .. } => Kind::Rescue,
            Job::Rewrite { .. } => Kind::Rewrite,
            Job::Compact(_) => Kind::Compact,
            Job::SaveFile { .. } => Kind::SaveFile,
            Job::Checkpoint(_) | Job::CopyCheckpoint(_) => Kind::Checkpoint,
            Job::SyncIdentity => Kind::SyncIdentity,
            Job::SyncNames { .. } => Kind::SyncNames,
        }
    }

    /// The job's name, for the log.
    pub fn what(&self) -> String {
        match self {
            Job::Prepare { .. } => "creating the next file of the log".into(),
            Job::CreateJournal { number, .. } => format!("creating slices/{number}/journal"),
            Job::Seal { number, .. } => format!("closing slices/{number}"),
            Job::Remove { number, .. } => format!("removing slices/{number}"),
            Job::Quarantine { number } => format!("moving slices/{number} to quarantine/"),
            Job::Rescue { source, .. } => format!("copying slices/{}", source.number),
            Job::Rewrite { sources, .. } => format!("rewriting {} files of the log", sources.len()),
            Job::Compact(_) => "reading for compaction".into(),
            Job::SaveFile { name, .. } => format!("writing {name}"),
            Job::Checkpoint(_) => "writing a checkpoint".into(),
            Job::CopyCheckpoint(_) => "writing a checkpoint a second time".into(),
            Job::SyncIdentity => "syncing the identity file".into(),
            Job::SyncNames { .. } => "syncing the folders".into(),
        }
    }
}

/// Runs a job, and returns its outcome.
pub fn run<D: Disk>(shared: &Shared<D>, job: Job) -> Outcome<D> {
    if let Job::Compact(mut pass) = job {
        return match pass.step(shared) {
            Ok(()) => Outcome::Compacted(pass),
            Err(error) => Outcome::Failed {
                job: Job::Compact(pass),
                error,
            },
        };
    }
    let result = match &job {
        Job::Prepare { number } => prepare(shared, *number),
        &Job::CreateJournal { number, blocks } => {
            let created = Journal::create(&shared.disk, shared.secret, number, blocks);
            created.map(|journal| Outcome::JournalCreated { number, journal })
        }
        Job::Seal {
            number,
            summary,
            index,
        } => seal(shared, *number, summary, index),
        Job::Remove { number, voided } => remove(shared, *number, voided),
        Job::Quarantine { number } => quarantine(shared, *number),
        Job::Rescue { source, number } => rescue(shared, source, *number),
        Job::Rewrite {
            sources,
            number,
            starts,
            kept,
            filter,
        } => rewrite(shared, sources, *number, (starts, kept), filter.as_deref()),
        Job::SaveFile { name, bytes } => {
            let saved = shared.disk.replace_file(name, bytes);
            saved.map(|()| Outcome::Saved)
        }
        Job::Compact(_) => unreachable!("done above"),
        Job::Checkpoint(checkpoint) => Ok(save(shared, checkpoint)),
        Job::CopyCheckpoint(checkpoint) => {
            let index = checkpoint.index;
            let copied = checkpoint::copy(&shared.disk, checkpoint);
            copied.map(|()| Outcome::CheckpointCopied { index })
        }
        Job::SyncIdentity => Ok(sync_identity(shared)),
        Job::SyncNames { slices } => {
            let synced = shared.disk.sync_names(slices);
            let slices = slices.clone();
            synced.map(|()| Outcome::NamesSynced { slices })
        }
    };
    result.unwrap_or_else(|error| Outcome::Failed { job, error })
}

fn prepare<D: Disk>(shared: &Shared<D>, number: u64) -> Result<Outcome<D>, DiskError> {
    let slice = shared.create_slice(number)?;
    Ok(Outcome::Prepared { number, slice })
}

fn save<D: Disk>(shared: &Shared<D>, checkpoint: &Checkpoint) -> Outcome<D> {
    let saved = checkpoint::save(&shared.disk, checkpoint);
    Outcome::Checkpoint {
        checkpoint: checkpoint.clone(),
        saved: saved.map(|()| checkpoint.data.len() as u64),
    }
}

fn sync_identity<D: Disk>(shared: &Shared<D>) -> Outcome<D> {
    let before_us = shared.disk.now_us();
    let synced = identity::sync(&shared.disk);
    let took_us = shared.disk.now_us() - before_us;
    Outcome::IdentitySynced { synced, took_us }
}

fn busy(number: u64) -> DiskError {
    DiskError::Io(format!("slice {number} is being read"))
}

fn seal<D: Disk>(
    shared: &Shared<D>,
    number: u64,
    summary: &Summary,
    index: &SliceIndex,
) -> Result<Outcome<D>, DiskError> {
    let mut summary = summary.clone();
    summary.partitions = index.spans().collect();
    shared.let_go(number);
    shared.disk.seal_slice(number)?;
    let slice = shared.disk.read_slice(number)?;
    let locations = Locations::find(&slice, shared.secret, &index.frames)?;
    slice_index::store(&shared.disk, number, &summary, index, &locations)?;
    // Only a folder with the version barrier can have journals.
    if shared.disk.has_barrier() {
        journal::remove(&shared.disk, number);
    }
    let file_bytes = shared.disk.slice_bytes(number);
    Ok(Outcome::Sealed {
        number,
        summary: Box::new(summary),
        file_bytes,
    })
}

fn remove<D: Disk>(
    shared: &Shared<D>,
    number: u64,
    voided: &[(u64, Summary)],
) -> Result<Outcome<D>, DiskError> {
    for (older, summary) in voided {
        let index = shared.index(*older)?;
        slice_index::store(&shared.disk, *older, summary, &index, &index.locations)?;
    }
    if !shared.close(number) {
        return Err(busy(number));
    }
    shared.disk.remove_slice(number)?;
    Ok(Outcome::Removed { number })
}

fn quarantine<D: Disk>(shared: &Shared<D>, number: u64) -> Result<Outcome<D>, DiskError> {
    if !shared.close(number) {
        return Err(busy(number));
    }
    let name = shared.disk.quarantine_slice(number)?;
    Ok(Outcome::Quarantined { number, name })
}
