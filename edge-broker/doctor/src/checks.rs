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
    pub timed_out: Line,
}

const HUNG_DISK_FIX: &str = "check the disk or the mount that holds it: sudo dmesg";

/// All checks of a gateway.
pub fn all(subject: &Subject, until: Instant) -> Vec<Job> {
    let hung = |check, what: &str| Line::fail(check, format!("{what} hangs"), HUNG_DISK_FIX);
    let timed_out = |check| Line::skipped(check, "the system did not answer in time");
    let mut jobs = vec![
        job(hung("data folder", "a look at the data folder"), check_disk),
        job(timed_out("machine"), check_machine),
        with_settings(timed_out("ports"), ports::check),
        with_settings(hung("files", "reading a file of the settings"), check_files),
        with_settings(timed_out("serial"), serial::check),
    ];
    match subject.settings.as_ref().map(|it| it.uplinks.as_slice()) {
        None => jobs.push(with_settings(timed_out("uplink"), |_, _| Vec::new())),
        Some([]) => jobs.push(job(timed_out("uplink"), |_| {
            vec![Line::ok(
                "uplink",
                "none is set up, so messages are only stored here",
            )]
        })),
        Some(all) => jobs.extend(all.iter().cloned().map(|uplink| {
            with_settings(
                uplinks::timed_out(&uplink, subject),
                move |subject, settings| vec![uplinks::check(&uplink, subject, settings, until)],
            )
        })),
    }
    jobs.push(job(timed_out("site"), site::check));
    jobs.push(job(timed_out("limits"), limits::check));
    jobs.push(job(timed_out("backup"), |subject| {
        vec![backup::check(subject)]
    }));
    jobs
}

fn job(timed_out: Line, work: impl FnOnce(&Subject) -> Vec<Line> + Send + 'static) -> Job {
    let work = Box::new(work);
    Job { work, timed_out }
}

/// Creates a job that is skipped if the configuration could not be loaded.
fn with_settings(
    timed_out: Line,
    work: impl FnOnce(&Subject, &Settings) -> Vec<Line> + Send + 'static,
) -> Job {
    let unknown = Line::skipped(
        &timed_out.check,
        "the configuration has to be corrected first",
    );
    job(timed_out, move |subject| match &subject.settings {
        Some(settings) => work(subject, settings),
        None => vec![unknown],
    })
}

fn check_disk(subject: &Subject) -> Vec<Line> {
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

fn check_machine(subject: &Subject) -> Vec<Line> {
    let mut lines = board::check(Path::new("/"), subject.seen.voltage_drops);
    lines.push(clock::check());
    lines
}

fn check_files(subject: &Subject, settings: &Settings) -> Vec<Line> {
    let certificate_lines = certificates::check(subject, settings);
    let mut lines = files::check(subject, settings, &certificate_lines);
    lines.extend(certificate_lines);
    lines
}
