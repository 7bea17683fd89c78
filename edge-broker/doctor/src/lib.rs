//! Internal to edge-broker: examines a gateway and its machine, and packs the findings for support.
//!
//! ```text
//!  Subject ─▶ checks, each on a thread: facts ─▶ judgement ─▶ lines ─▶ + alarms ─▶ Examination
//! ```
//! A running gateway examines itself, so the checks see its own user, sandbox and flags. A stopped
//! gateway is examined by the `doctor` command. No check opens the log or a serial port, or listens
//! on a door's port. Each file in `checks` gathers its facts in one function, and evaluates them in
//! a pure one.
//!
//! For a stopped gateway, the systemd unit's sandbox and ports below 1024 are not checked. The
//! doctor logs in at an MQTT uplink only if the site's sole gateway is stopped, because some
//! brokers would drop the gateway's own connection. The only check that writes is the one that
//! measures the sync latency of a stopped gateway's disk.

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

pub use line::{Examination, Line, Outcome};
pub use seen::Seen;
pub use subject::{Configuration, FileFindings, Listener, Settings, State, Subject, command};
pub use task::Task;

/// The time limit for the checks.
pub const TIME_MAX: Duration = Duration::from_secs(10);

/// Runs all checks in parallel. A check that has not finished by `until` is reported as timed out.
///
/// `first` holds the caller's own findings about the gateway and its configuration, which are
/// listed first.
pub fn examine(subject: Subject, first: Vec<Line>, until: Instant) -> Examination {
    let subject = Arc::new(subject);
    let start = |job: checks::Job| {
        let subject = subject.clone();
        (Task::start(move || (job.work)(&subject)), job.timed_out)
    };
    let jobs = checks::all(&subject, until);
    let tasks: Vec<_> = jobs.into_iter().map(start).collect();
    let mut lines = first;
    for (task, timed_out) in tasks {
        lines.extend(task.wait(until).unwrap_or_else(|| vec![timed_out]));
    }
    if let Some(report) = subject.report() {
        alarms::add(&mut lines, report);
    }
    Examination::of(lines)
}
