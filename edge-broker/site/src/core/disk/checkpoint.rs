//! Decides when to save a checkpoint. One is due when replaying the log since the last one would
//! take too long, and soon after a topic or a cursor has changed. All later records depend on such
//! a change, so its log entry must not remain the only copy.

use edge_log::Checkpoint;

use super::Disk;
use crate::core::{Outbox, Output, Replica};
use crate::model::{Applied, Now};

/// Checkpoints for changes are at least a second apart, plus one millisecond per this many bytes of
/// the checkpoint.
const BYTES_PER_PAUSE_MS: u64 = 8;

/// The newest checkpoint, and the log since then.
#[derive(Default)]
pub(super) struct Checkpoints {
    pub(super) index: u64,
    pub(super) bytes: u64,
    pub(super) log_bytes: u64,
    pub(super) log_bytes_at_save: u64,
    pub(super) saving: bool,
    pub(super) saving_bytes: u64,
    /// Whether a checkpoint may be attempted. After a failure, this is false until the next usage
    /// report.
    pub(super) may_save: bool,
    /// The index of the last entry that changed a topic or a cursor.
    changed_index: u64,
    /// The index of the newest such entry for which a checkpoint is due.
    due_index: u64,
    /// When `due_index` was last advanced.
    due_since_ms: Option<u64>,
}

impl Checkpoints {
    /// Creates the state from the index and size of the newest checkpoint.
    pub(super) fn at(index: u64, bytes: usize) -> Checkpoints {
        Checkpoints {
            index,
            bytes: bytes as u64,
            may_save: true,
            ..Checkpoints::default()
        }
    }
}

impl Disk {
    /// Starts saving a checkpoint if one is due, or if `force` is set.
    pub fn save_checkpoint<T>(&mut self, force: bool, replica: &Replica, out: &mut Outbox<T>) {
        let checkpoints = &self.checkpoints;
        let slice_bytes = replica.config.site.store.slice_bytes;
        let is_long = checkpoints.log_bytes > slice_bytes.max(8 * checkpoints.bytes);
        let due = (is_long || checkpoints.due_index > checkpoints.index) && checkpoints.may_save;
        let fresh = replica.state.applied_index > checkpoints.index;
        let durable = replica.state.applied_index <= self.durable_index;
        let cannot_write = replica.halted.is_some() || self.read_only;
        if checkpoints.saving || !fresh || !durable || !(due || force) || cannot_write {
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

    /// Saves the final checkpoint at shutdown, unless a checkpoint has just failed.
    pub fn save_last_checkpoint<T>(&mut self, replica: &Replica, out: &mut Outbox<T>) {
        if self.checkpoints.may_save {
            self.save_checkpoint(true, replica, out);
        }
    }

    /// Notes an entry that was applied, in case it needs a checkpoint.
    pub fn note_applied(&mut self, index: u64, applied: &Applied) {
        if applied.topics_changed || applied.cursors_changed {
            self.checkpoints.changed_index = index;
        }
    }

    /// Schedules a checkpoint for changed topics or cursors, unless one was scheduled for that
    /// reason too recently.
    pub(super) fn schedule_checkpoint(&mut self, now: Now) {
        let checkpoints = &mut self.checkpoints;
        let pause_ms = 1000 + checkpoints.bytes / BYTES_PER_PAUSE_MS;
        let has_paused = |since_ms| now.mono_ms >= since_ms + pause_ms;
        if checkpoints.changed_index > checkpoints.due_index
            && checkpoints.due_since_ms.is_none_or(has_paused)
        {
            checkpoints.due_index = checkpoints.changed_index;
            checkpoints.due_since_ms = Some(now.mono_ms);
        }
    }

    /// Counts the size of an entry that a restart would have to replay.
    pub fn note_log_bytes(&mut self, bytes: usize) {
        self.checkpoints.log_bytes += bytes as u64;
    }

    /// Handles the outcome of saving a checkpoint. Returns false if none was being saved.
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
        // After a failure, the next usage report allows a retry a second later.
        checkpoints.may_save = is_saved;
        true
    }
}
