//! Internal to edge-broker: examines a gateway and its machine, and packs the findings for support.
//!
//! ```text
//!  Subject ─▶ checks, each on a thread: facts ─▶ judgement ─▶ lines ─▶ + alarms ─▶ Examination
//! ```
//! A running gateway examines itself, so its own user, sandbox and flags count. For one that does
//! not run, the command does it. No check opens the log or a serial port, or listens on a door's
//! port. Each file in `checks` gathers its facts in one function, and judges them in a pure one.
//!
//! For a stopped gateway, the unit's sandbox and ports below 1024 are not judged. A check logs in
//! at an MQTT uplink only for a single gateway that is stopped, because some brokers would drop the
//! gateway's own connection. Only one check writes: it measures the sync latency of a stopped
//! gateway's disk.

mod alarms;
pub mod bundle;
mod checks;
mod line;
mod seen;
mod subject;
mod task;
mod user;

use std::sync::Arc;
use std::time::{Duration, Instant};

pub use line::{Examination, Line, Outcome, quoted};
pub use seen::Seen;
pub use subject::{Configuration, FileFindings, Listener, Settings, State, Subject, command};
pub use task::Task;

/// The time that the checks get.
pub const TIME_MAX: Duration = Duration::from_secs(10);

/// Runs all checks side by side. One that has not ended by `until` gets a line that says so.
///
/// `first` are the lines about the gateway and its configuration, which the caller knows.
pub fn examine(subject: Subject, first: Vec<Line>, until: Instant) -> Examination {
    let subject = Arc::new(subject);
    let start = |job: checks::Job| {
        let subject = subject.clone();
        (Task::start(move || (job.work)(&subject)), job.late)
    };
    let jobs = checks::all(&subject, until);
    let tasks: Vec<_> = jobs.into_iter().map(start).collect();
    let mut lines = first;
    for (task, late) in tasks {
        lines.extend(task.wait(until).unwrap_or_else(|| vec![late]));
    }
    if let Some(report) = subject.report() {
        alarms::add(&mut lines, report);
    }
    Examination::of(lines)
}
