//! Queues notes, which are control entries that no sender waits for, such as an uplink's progress
//! or its traffic counters.
//!
//! Notes are included in the next frame, and trigger a frame of their own after a second. They are
//! never refused. While the log accepts no writes they stay queued, and notes that can be summed
//! are merged into one entry.

use alarm_codes::AlarmCode;

use super::Appender;
use crate::core::{Outbox, Replica};
use crate::model::clients::SpoolReceipt;
use crate::model::notes::NoteQueue;
use crate::model::{Control, Now};

const ALARM: AlarmCode = AlarmCode::MessagesDropped;

const FIX: &str = "edge-broker ledger shows each cause and its fix; the alarm clears 15 minutes \
                   after the last drop";

/// The notes that are not in a frame yet.
#[derive(Default)]
pub(super) struct Notes {
    queue: NoteQueue,
    /// Since when the notes have been waiting for a frame.
    pub(super) since_ms: Option<u64>,
}

impl Notes {
    pub(super) fn push(&mut self, now: Now, entry: Control) {
        self.queue.push(entry);
        self.since_ms.get_or_insert(now.mono_ms);
    }
}

impl<T> Appender<T> {
    /// Queues a note.
    pub fn add_note(&mut self, now: Now, entry: Control) {
        self.notes.push(now, entry);
    }

    /// Queues a receipt, which overtakes the spool.
    pub fn add_receipt(&mut self, client: String, receipt: SpoolReceipt, received_ms: u64) {
        self.receipts.add(client, receipt, received_ms);
    }

    /// Queues notes from other parts of the core.
    pub fn add_notes(&mut self, now: Now, entries: impl IntoIterator<Item = Control>) {
        entries
            .into_iter()
            .for_each(|entry| self.notes.push(now, entry));
    }

    pub fn has_notes(&self) -> bool {
        self.notes.since_ms.is_some()
    }

    pub(super) fn take_notes(&mut self, replica: &Replica) -> Vec<Control> {
        let queue = std::mem::take(&mut self.notes).queue;
        let level = replica.state.level;
        let mut taken = Vec::new();
        for entry in queue.into_entries() {
            if entry.is_count_beyond(level) {
                // It asks for no frame, and goes with the first one that has its level.
                self.notes.queue.push(entry);
            } else {
                taken.extend(entry.downgraded_to(level));
            }
        }
        taken
    }

    /// Raises or clears the alarm about recent drops of acknowledged messages.
    pub fn drop_alarm(&self, now: Now, replica: &Replica, out: &mut Outbox<T>) {
        let ran_ms = replica.state.ages.ran_ms(replica.moment(now));
        let drops: Vec<_> = replica.state.ledger.recent.drops(ran_ms).collect();
        let Some(since_ms) = drops.iter().map(|(_, drops)| drops.first_ms).min() else {
            return out.clear(ALARM);
        };
        let counts = drops
            .iter()
            .map(|(cause, drops)| format!("{} by {cause}", drops.count));
        let counts = counts.collect::<Vec<_>>().join(", ");
        let since = Now {
            wall_ms: since_ms.min(now.wall_ms),
            ..now
        };
        let text = format!("acknowledged messages were dropped: {counts}");
        out.raise(since, ALARM, text, FIX);
    }
}
