//! How far central has the log, noted outside of a data folder that takes no writes.
//!
//! Progress of the forwarder is part of the log. Where the log cannot be written, each new start
//! would send everything again that waited when the card failed: with a service manager that
//! restarts the gateway, and a link that is paid by the byte, that is dear. So meanwhile it stands
//! outside, in a folder that outlives the process. A reboot empties that folder, and then those
//! records are sent once more. The note:
//!
//! ```text
//! store 1311768467294899695
//! 0192d7e2-… 0 9000029          topic, partition, first offset that central does not have
//! ```
//! Called by `serve`: once before the forwarder starts, then beside it.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use admin::Part;
use edge_site::{Site, TopicPartition};
use host::runtime_file::RuntimeFile;
use smol::Timer;
use smol::future::Boxed;

/// A process that is killed forgets at most this much.
const INTERVAL: Duration = Duration::from_secs(2);

/// A log that can be written again has taken the progress over after about a second.
const TAKEN_MAX: Duration = Duration::from_secs(3);

type Progress = Vec<(TopicPartition, i64)>;

/// The note for one data folder.
#[derive(Debug, Clone)]
pub struct Note {
    file: RuntimeFile,
}

impl Note {
    /// The place follows from the folder's absolute path.
    pub fn of(data: &Path) -> Note {
        Note {
            file: RuntimeFile::own(data, "progress"),
        }
    }

    /// Gives the site what an earlier process noted. Returns once its marks say so.
    pub async fn recall(&self, site: &Site) {
        let status = site.status().await;
        let texts = self.file.read();
        let noted = texts.iter().filter_map(|text| parse(text, status.store_id));
        let noted: Progress = noted.flatten().collect();
        if noted.is_empty() {
            return;
        }
        site.record_progress(noted.clone()).await;
        let begun = Instant::now();
        let is_taken = |(tp, offset): &(TopicPartition, i64)| {
            let marks = site.marks(*tp);
            let forwarded = |marks: edge_site::Marks| Some((marks.forwarded?, marks.committed_end));
            let forwarded = marks.and_then(forwarded);
            forwarded.is_none_or(|(forwarded, end)| forwarded >= *offset.min(&end))
        };
        while !noted.iter().all(is_taken) && begun.elapsed() < TAKEN_MAX {
            Timer::after(Duration::from_millis(20)).await;
        }
        if !status.read_only {
            // It is in the log now.
            self.file.remove();
        }
    }

    /// Recalls the note, and keeps it up to date from then on.
    pub async fn start(self, site: &Site) -> NoteWriter {
        self.recall(site).await;
        let task = site.spawn("note of progress", self.clone().keep(site.clone()));
        NoteWriter {
            note: self,
            site: site.clone(),
            task: Mutex::new(Some(task)),
        }
    }

    /// Notes progress again and again, for as long as the log cannot.
    async fn keep(self, site: Site) {
        loop {
            Timer::after(INTERVAL).await;
            self.save(&site).await;
        }
    }

    /// Notes progress where the log cannot.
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
            log::warn!("what central has is not noted, a restart sends it again: {error}");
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
        let task = door::lock(&self.task).take();
        Box::pin(async move {
            if let Some(task) = task {
                task.cancel().await;
            }
            self.note.save(&self.site).await;
        })
    }
}

fn progress_of(site: &Site) -> Progress {
    let table = site.topics();
    let partitions = table
        .iter()
        .flat_map(|topic| (0..topic.partitions).map(move |number| topic.partition(number)));
    let forwarded = partitions.filter_map(|tp| Some((tp, site.marks(tp)?.forwarded?)));
    let mut progress: Progress = forwarded.filter(|(_, offset)| *offset > 0).collect();
    progress.sort_unstable();
    progress
}

fn text_of(store_id: u64, progress: &[(TopicPartition, i64)]) -> String {
    let mut text = format!("store {store_id}\n");
    for (tp, offset) in progress {
        text.push_str(&format!("{} {} {offset}\n", tp.topic, tp.partition));
    }
    text
}

/// Reads a text, if it is about this store: the offsets of another one mean other records.
fn parse(text: &str, store_id: u64) -> Option<Progress> {
    let lines = text.strip_prefix(&format!("store {store_id}\n"))?;
    let line = |line: &str| {
        let mut words = line.split(' ');
        let topic = words.next()?.parse().ok()?;
        let partition = words.next()?.parse().ok()?;
        Some((
            TopicPartition { topic, partition },
            words.next()?.parse().ok()?,
        ))
    };
    lines.lines().map(line).collect()
}

#[cfg(test)]
mod tests;
