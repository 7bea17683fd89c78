//! When a checkpoint is due: once replaying the log since the last one would take too long.

use edge_log::{Checkpoint, PersistError};

use super::{Output, SiteCore};
use crate::model::Now;

/// The newest checkpoint, and the log since then.
#[derive(Default)]
pub(super) struct Checkpoints {
    pub(super) index: u64,
    pub(super) bytes: u64,
    pub(super) log_bytes: u64,
    pub(super) log_bytes_at_save: u64,
    pub(super) saving: bool,
    pub(super) saving_bytes: u64,
    /// The last one did not fail, or some time has passed since.
    pub(super) cooled: bool,
}

impl Checkpoints {
    /// The newest one is of this index and size.
    pub(super) fn at(index: u64, bytes: usize) -> Checkpoints {
        Checkpoints {
            index,
            bytes: bytes as u64,
            cooled: true,
            ..Checkpoints::default()
        }
    }
}

impl<T> SiteCore<T> {
    /// A checkpoint, when replaying the log since the last one would take longer than it is worth.
    pub(super) fn save_checkpoint(&mut self, force: bool) {
        let checkpoints = &self.checkpoints;
        let due_bytes = self
            .config
            .site
            .store
            .slice_bytes
            .max(8 * checkpoints.bytes);
        let due = checkpoints.log_bytes > due_bytes && checkpoints.cooled;
        let fresh = self.state.applied_index > checkpoints.index;
        let durable = self.state.applied_index <= self.durable_index;
        let in_vain = self.halted.is_some() || self.disk.read_only;
        if checkpoints.saving || !fresh || !durable || !(due || force) || in_vain {
            return;
        }
        let data = self.state.encode();
        self.checkpoints.saving = true;
        self.checkpoints.log_bytes_at_save = self.checkpoints.log_bytes;
        self.checkpoints.saving_bytes = data.len() as u64;
        self.out.push_back(Output::SaveCheckpoint(Checkpoint {
            index: self.state.applied_index,
            term: self.state.applied_term,
            data,
        }));
    }

    /// The outcome of [`Output::SaveCheckpoint`]; a failed one is tried again after a while.
    pub fn handle_checkpoint_saved(
        &mut self,
        now: Now,
        index: u64,
        outcome: &Result<(), PersistError>,
    ) {
        let checkpoints = &mut self.checkpoints;
        if !std::mem::take(&mut checkpoints.saving) {
            return;
        }
        match outcome {
            Ok(()) => {
                checkpoints.index = index;
                checkpoints.bytes = checkpoints.saving_bytes;
                checkpoints.log_bytes -= checkpoints.log_bytes_at_save;
                checkpoints.cooled = true;
            }
            // The next report (a second later) lets it try again.
            Err(_) => checkpoints.cooled = false,
        }
        self.advance(now);
    }
}
