//! Notes: entries that nobody waits for, such as the progress of the forwarder or bytes on the
//! link.
//!
//! They ride with the next frame, and ask for one of their own after a second. Nothing refuses
//! them: while the log takes no writes they wait, and those that add up stay one entry.

use edge_log::{TopicId, TopicPartition};

use super::SiteCore;
use crate::model::{Control, LinkUse, LossCause, Now};

/// Notes that are in no frame yet.
#[derive(Default)]
pub(super) struct Notes {
    entries: Vec<Control>,
    /// Since when a frame is wanted for them.
    pub(super) since_ms: Option<u64>,
}

impl<T> SiteCore<T> {
    /// Takes an entry that nobody waits for.
    pub fn handle_note(&mut self, now: Now, entry: Control) {
        if let Control::Forwarded { progress } = &entry {
            self.show_progress(progress);
        }
        if let Control::Dropped { cause, count, .. } = entry {
            self.note_unmarked(now, cause, count);
        }
        entry.add_to(&mut self.notes.entries);
        self.notes.since_ms.get_or_insert(now.mono_ms);
    }

    /// Notes the first offset of each partition that central does not have.
    pub fn handle_progress(&mut self, now: Now, progress: Vec<(TopicPartition, i64)>) {
        self.handle_note(now, Control::Forwarded { progress });
    }

    /// Notes bytes that went over the link to central.
    pub fn handle_link(&mut self, now: Now, used: LinkUse) {
        self.handle_note(now, Control::Link { used });
    }

    /// Notes records that were shed before they got an offset.
    pub fn handle_shed(&mut self, now: Now, cause: LossCause, topic: Option<TopicId>, count: u64) {
        self.handle_note(
            now,
            Control::Shed {
                cause,
                topic,
                count,
            },
        );
    }

    /// Progress shows at once where the log cannot take it.
    fn show_progress(&mut self, progress: &[(TopicPartition, i64)]) {
        for &(tp, offset) in progress {
            let reported = self.reported.entry(tp).or_insert(offset);
            *reported = offset.max(*reported);
            if self.disk.read_only {
                self.touched.push(tp);
            }
        }
    }

    pub(super) fn take_notes(&mut self) -> Vec<Control> {
        let entries = std::mem::take(&mut self.notes).entries.into_iter();
        let level = self.state.level;
        entries.map(|entry| entry.counted_at(level)).collect()
    }
}
