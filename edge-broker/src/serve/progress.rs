//! How far each uplink has the log, noted outside of a data folder that takes no writes.
//!
//! Progress of an uplink is part of the log. Where the log cannot be written, each new start
//! would send everything again that waited when the card failed: with a service manager that
//! restarts the gateway, and a link that is paid by the byte, that is dear. So meanwhile it stands
//! outside, in a folder that outlives the process. A reboot empties that folder, and then those
//! records are sent once more. The note:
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

/// A process that is killed forgets at most this much.
const INTERVAL_S: u32 = 2;

/// A log that can be written again has taken the progress over after about a second.
const TAKEN_MAX: Duration = Duration::from_secs(3);

/// The marks of each uplink, by its name.
type Progress = BTreeMap<String, Vec<(TopicPartition, i64)>>;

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
        let is_taken = || noted.iter().all(|(cursor, marks)| shows(cursor, marks));
        while !is_taken() && begun.elapsed() < TAKEN_MAX {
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
            door::tick::after(INTERVAL_S).await;
            // The admin server asks for the status every second.
            if site.was_read_only() {
                self.save(&site).await;
            }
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
            log::warn!("what the uplinks have is not noted, a restart sends it again: {error}");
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

/// Whether a cursor has come as far as these marks.
fn shows(cursor: &Cursor, noted: &[(TopicPartition, i64)]) -> bool {
    noted.iter().all(|&(tp, offset)| {
        let marks = cursor.marks(tp);
        marks.is_none_or(|marks| marks.forwarded >= Some(offset.min(marks.committed_end)))
    })
}

fn progress_of(site: &Site) -> Progress {
    let of_cursor = |name: &str| {
        let partitions = site.cursor(name).watch().take().partitions.into_iter();
        let marks = partitions.filter_map(|(tp, marks)| Some((tp, marks.forwarded?)));
        marks.filter(|(_, offset)| *offset > 0).collect::<Vec<_>>()
    };
    let names = site.cursors().into_iter().map(|cursor| cursor.name);
    let all = names.map(|name| (name.clone(), of_cursor(&name)));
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

/// Reads a text, if it is about this store: the offsets of another one mean other records.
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
