//! The list of the doctor's checks, in the order in which they are reported.

mod backup;
mod board;
mod certificates;
mod clock;
mod files;
mod folder;
mod limits;
mod mounts;
mod ports;
mod serial;
mod site;
mod uplinks;
mod wear;

use std::path::Path;
use std::time::Instant;

use crate::line::Line;
use crate::subject::{Settings, Subject};

type Work = Box<dyn FnOnce(&Subject) -> Vec<Line> + Send>;

/// Checks that share a thread.
pub struct Job {
    pub work: Work,
    /// The line to report if the checks time out.
    pub late: Line,
}

const HUNG_DISK_FIX: &str = "check the disk or the mount that holds it: sudo dmesg";

/// All checks of a gateway.
pub fn all(subject: &Subject, until: Instant) -> Vec<Job> {
    let hung = |check, what: &str| Line::fail(check, format!("{what} hangs"), HUNG_DISK_FIX);
    let late = |check| Line::skipped(check, "the system did not answer in time");
    let mut jobs = vec![
        job(hung("data folder", "a look at the data folder"), of_disk),
        job(late("machine"), of_machine),
        with_settings(late("ports"), ports::check),
        with_settings(hung("files", "reading a file of the settings"), of_files),
        with_settings(late("serial"), serial::check),
    ];
    match subject.settings.as_ref().map(|it| it.uplinks.as_slice()) {
        None => jobs.push(with_settings(late("uplink"), |_, _| Vec::new())),
        Some([]) => jobs.push(job(late("uplink"), |_| {
            vec![Line::ok(
                "uplink",
                "none is set up, so messages are only stored here",
            )]
        })),
        Some(all) => jobs.extend(all.iter().cloned().map(|uplink| {
            with_settings(uplinks::late(&uplink, subject), move |subject, settings| {
                vec![uplinks::check(&uplink, subject, settings, until)]
            })
        })),
    }
    jobs.push(job(late("site"), site::check));
    jobs.push(job(late("limits"), limits::check));
    jobs.push(job(late("backup"), |subject| vec![backup::check(subject)]));
    jobs
}

fn job(late: Line, work: impl FnOnce(&Subject) -> Vec<Line> + Send + 'static) -> Job {
    let work = Box::new(work);
    Job { work, late }
}

/// Creates a job that is skipped if the configuration could not be loaded.
fn with_settings(
    late: Line,
    work: impl FnOnce(&Subject, &Settings) -> Vec<Line> + Send + 'static,
) -> Job {
    let unknown = Line::skipped(&late.check, "the configuration has to be corrected first");
    job(late, move |subject| match &subject.settings {
        Some(settings) => work(subject, settings),
        None => vec![unknown],
    })
}

fn of_disk(subject: &Subject) -> Vec<Line> {
    // A folder that does not exist yet will be on the disk of its nearest existing ancestor.
    let nearest = subject
        .data
        .ancestors()
        .find_map(|it| it.canonicalize().ok());
    let nearest = nearest.unwrap_or_else(|| "/".into());
    let mut lines = folder::check(subject, &nearest);
    let settings = subject.settings.as_ref();
    let volume = settings.and_then(|it| it.configuration.volume_warning(&nearest));
    let allows_volatile = settings.is_some_and(|it| it.allows_volatile);
    lines.push(mounts::check(&nearest, volume.as_deref(), allows_volatile));
    lines.extend(wear::check(subject, &nearest));
    lines
}

fn of_machine(subject: &Subject) -> Vec<Line> {
    let mut lines = board::check(Path::new("/"), subject.seen.voltage_drops);
    lines.push(clock::check());
    lines
}

fn of_files(subject: &Subject, settings: &Settings) -> Vec<Line> {
    let dated = certificates::check(subject, settings);
    let mut lines = files::check(subject, settings, &dated);
    lines.extend(dated);
    lines
}
