//! Records each uplink's progress outside the data folder while the log is read-only.
//!
//! An uplink's progress is normally stored in the log. If the log cannot be written, every restart
//! would resend the whole backlog from when the disk failed. That is expensive on a metered link if
//! a service manager keeps restarting the gateway. The progress is therefore written to a note in a
//! runtime folder that outlives the process. A reboot clears that folder, and the records are then
//! sent once more. The note has this format:
//!
//! ```text
//! store 1311768467294899695
//! 0192d7e2-… 0 9000029          topic, partition, first offset that central does not have
//! uplink aws                    the lines that follow are about this uplink
//! 0192d7e2-… 0 8700000
//! ```
//! Called by `serve`: once before the uplinks start, then beside them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use admin::Part;
use edge_site::{CENTRAL, Cursor, Site, TopicPartition};
use host::runtime_file::RuntimeFile;
use smol::Timer;
use smol::future::Boxed;

/// The interval between writes of the note, and so the most progress that a killed process loses.
const INTERVAL_S: u32 = 2;

/// How long to wait for the log to apply the restored progress. A log that is writable again takes
/// about a second.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(3);

/// The forwarded offset of each partition, by uplink name.
type Progress = BTreeMap<String, Vec<(TopicPartition, i64)>>;

/// The progress file for one data folder.
#[derive(Debug, Clone)]
pub struct Note {
    file: RuntimeFile,
}

impl Note {
    /// Returns the note for a data folder. Its location is derived from the folder's absolute path.
    pub fn of(data: &Path) -> Note {
        Note {
            file: RuntimeFile::own(data, "progress"),
        }
    }

    /// Restores the progress that an earlier process recorded. Returns once the cursors reflect it,
    /// or after `APPLY_WAIT_MAX`.
    pub async fn restore(&self, site: &Site) {
        let status = site.status().await;
        let texts = self.file.read();
        let noted = texts.iter().filter_map(|text| parse(text, status.store_id));
        let noted = noted
            .flatten()
            .map(|(name, marks)| (site.cursor(&name), marks));
        let noted: Vec<_> = noted.collect();
        if noted.is_empty() {
            return;
        }
        for (cursor, marks) in &noted {
            cursor.record_progress(marks.clone());
        }
        let begun = Instant::now();
        let is_applied = || {
            noted
                .iter()
                .all(|(cursor, marks)| has_reached(cursor, marks))
        };
        while !is_applied() && begun.elapsed() < APPLY_WAIT_MAX {
            Timer::after(Duration::from_millis(20)).await;
        }
        if !status.read_only {
            // The progress is stored in the log now.
            self.file.remove();
        }
    }

    /// Restores the recorded progress, and starts the task that keeps the note up to date.
    pub async fn start(self, site: &Site) -> NoteWriter {
        self.restore(site).await;
        let task = site.spawn(
            "note of progress",
            self.clone().save_periodically(site.clone()),
        );
        NoteWriter {
            note: self,
            site: site.clone(),
            task: Mutex::new(Some(task)),
        }
    }

    /// Saves the progress periodically while the log is read-only.
    async fn save_periodically(self, site: Site) {
        loop {
            base::tick::after(INTERVAL_S).await;
            // This cached flag is recent, because the admin server polls the status every second.
            if site.was_read_only() {
                self.save(&site).await;
            }
        }
    }

    /// Writes the current progress to the note, if the log is read-only.
    pub async fn save(&self, site: &Site) {
        let status = site.status().await;
        if !status.read_only {
            return;
        }
        let progress = progress_of(site);
        if progress.is_empty() {
            return;
        }
        if let Err(error) = self.file.write(&text_of(status.store_id, &progress)) {
            log::warn!(
                "the progress of the uplinks cannot be stored, so they will send some messages \
                 again after a restart: {error}"
            );
        }
    }
}

/// The task that writes the note.
pub struct NoteWriter {
    note: Note,
    site: Site,
    task: Mutex<Option<smol::Task<()>>>,
}

impl Part for NoteWriter {
    fn stop(self: Arc<Self>) -> Boxed<()> {
        let task = base::lock(&self.task).take();
        Box::pin(async move {
            if let Some(task) = task {
                task.cancel().await;
            }
            self.note.save(&self.site).await;
        })
    }
}

/// Whether a cursor has reached all offsets in `noted`.
fn has_reached(cursor: &Cursor, noted: &[(TopicPartition, i64)]) -> bool {
    noted.iter().all(|&(tp, offset)| {
        let marks = cursor.marks(tp);
        marks.is_none_or(|marks| marks.forwarded >= Some(offset.min(marks.committed_end)))
    })
}

fn progress_of(site: &Site) -> Progress {
    let offsets_of = |name: &str| {
        let partitions = site.cursor(name).watch().take().partitions.into_iter();
        let marks = partitions.filter_map(|(tp, marks)| Some((tp, marks.forwarded?)));
        marks.filter(|(_, offset)| *offset > 0).collect::<Vec<_>>()
    };
    let names = site.cursors().into_iter().map(|cursor| cursor.name);
    let all = names.map(|name| (name.clone(), offsets_of(&name)));
    all.filter(|(_, marks)| !marks.is_empty()).collect()
}

fn text_of(store_id: u64, progress: &Progress) -> String {
    let (mut text, mut current) = (format!("store {store_id}\n"), CENTRAL);
    for (name, marks) in progress {
        if std::mem::replace(&mut current, name) != name {
            text.push_str(&format!("uplink {name}\n"));
        }
        for (tp, offset) in marks {
            text.push_str(&format!("{} {} {offset}\n", tp.topic, tp.partition));
        }
    }
    text
}

/// Parses a note. A note from another store is ignored, because its offsets refer to different
/// records.
fn parse(text: &str, store_id: u64) -> Option<Progress> {
    let (mut progress, mut current) = (Progress::new(), CENTRAL);
    for line in text.strip_prefix(&format!("store {store_id}\n"))?.lines() {
        if let Some(name) = line.strip_prefix("uplink ") {
            current = name;
            continue;
        }
        let mut words = line.split(' ');
        let (topic, partition) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let marks = progress.entry(current.to_owned()).or_default();
        let offset = words.next()?.parse().ok()?;
        marks.push((TopicPartition { topic, partition }, offset));
    }
    Some(progress)
}

#[cfg(test)]
mod tests;
