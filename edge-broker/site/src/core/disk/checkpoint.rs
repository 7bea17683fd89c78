//! When a checkpoint is due: once replaying the log since the last one would take too long.

use edge_log::Checkpoint;

use super::Disk;
use crate::core::{Outbox, Output, Replica};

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

impl Disk {
    /// A checkpoint, when replaying the log since the last one would take longer than it is worth.
    pub fn save_checkpoint<T>(&mut self, force: bool, replica: &Replica, out: &mut Outbox<T>) {
        let checkpoints = &self.checkpoints;
        let slice_bytes = replica.config.site.store.slice_bytes;
        let due =
            checkpoints.log_bytes > slice_bytes.max(8 * checkpoints.bytes) && checkpoints.cooled;
        let fresh = replica.state.applied_index > checkpoints.index;
        let durable = replica.state.applied_index <= self.durable_index;
        let in_vain = replica.halted.is_some() || self.read_only;
        if checkpoints.saving || !fresh || !durable || !(due || force) || in_vain {
            return;
        }
        let data = replica.state.encode();
        self.checkpoints.saving = true;
        self.checkpoints.log_bytes_at_save = self.checkpoints.log_bytes;
        self.checkpoints.saving_bytes = data.len() as u64;
        out.push(Output::SaveCheckpoint(Checkpoint {
            index: replica.state.applied_index,
            term: replica.state.applied_term,
            data,
        }));
    }

    /// Saves the checkpoint of a stop. One that has just failed is not repeated.
    pub fn save_last_checkpoint<T>(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        if self.checkpoints.cooled {
            self.save_checkpoint(true, replica, out);
        }
    }

    /// Counts an entry that a start would have to replay.
    pub fn note_log_bytes(&mut self, bytes: usize) {
        self.checkpoints.log_bytes += bytes as u64;
    }

    /// Takes the outcome of a checkpoint. Returns false if none was being saved.
    pub fn handle_checkpoint_saved(&mut self, index: u64, is_saved: bool) -> bool {
        let checkpoints = &mut self.checkpoints;
        if !std::mem::take(&mut checkpoints.saving) {
            return false;
        }
        if is_saved {
            checkpoints.index = index;
            checkpoints.bytes = checkpoints.saving_bytes;
            checkpoints.log_bytes -= checkpoints.log_bytes_at_save;
        }
        // After a failure the next report, a second later, lets it try again.
        checkpoints.cooled = is_saved;
        true
    }
}
