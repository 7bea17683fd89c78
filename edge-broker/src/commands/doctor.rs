//! `doctor`: lets the gateway examine itself, or examines it from outside if it does not answer.
//!
//! Every step that could hang runs as a [`Task`], and the steps share one time limit.

mod bundle;
mod target;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use admin::api::{Setting, path};
use admin::client::Gateway;
use doctor::bundle::Material;
use doctor::{Examination, Line, Outcome, Seen, State, Subject, Task};
use host::failure::Failure;

use self::target::Target;
use crate::cli::doctor::DoctorArgs;
use crate::examination;

/// The deadline for the checks, counted from the start of the command.
const CHECKS_DEADLINE: Duration = Duration::from_secs(16);
/// The deadline for writing the bundle, counted from the start of the command.
const BUNDLE_DEADLINE: Duration = Duration::from_secs(19);

/// How long to wait for the gateway's examination, which is the time limit of its checks plus a
/// margin.
const ANSWER_MAX: Duration = doctor::TIME_MAX.saturating_add(Duration::from_secs(2));

/// Runs the command.
pub fn run(args: &DoctorArgs) -> Result<ExitCode, Failure> {
    let begun = Instant::now();
    // Looks at the kernel's log and at other processes.
    let seen = Task::start(Seen::gather);
    let target = Target::find(&args.common, begun);
    let seen = seen
        .wait(begun + target::STATUS_DEADLINE)
        .unwrap_or_default();
    let settings = target.config.as_ref().map(|config| config.settings());
    let settings = settings.unwrap_or_default();
    let material = args
        .bundle
        .as_ref()
        .map(|file| (file, gather(&target, settings.clone())));
    let found = examine(target, seen, begun + CHECKS_DEADLINE);
    let _ = match material {
        Some((file, material)) => {
            let material = material.wait(begun + CHECKS_DEADLINE);
            let material = material.unwrap_or_else(|| Material::of(settings));
            bundle::write(args, file, &found, material, begun + BUNDLE_DEADLINE)?
        }
        None => args.common.answer(&found, Examination::to_string)?,
    };
    Ok(found.exit_code().into())
}

fn gather(target: &Target, settings: Vec<Setting>) -> Task<Material> {
    let (data, is_default) = (target.data.clone(), target.is_default);
    let report = match &target.state {
        State::Running(report) => Some(report.clone()),
        _ => None,
    };
    Task::start(move || Material::gather(&data, report.as_deref(), settings, is_default))
}

fn examine(mut target: Target, seen: Seen, until: Instant) -> Examination {
    if matches!(target.state, State::Running(_)) {
        let (gateway, seen) = (Gateway::at(target.data.clone()), seen.clone());
        let request = Task::start(move || gateway.ask::<_, Examination>(path::DOCTOR, &seen));
        match request.wait(until.min(Instant::now() + ANSWER_MAX)) {
            Some(Ok(found)) => return with_own_file(found, target.file),
            _ => target.cannot_examine_itself(),
        }
    }
    let is_running = matches!(target.state, State::Running(_));
    let subject = Subject {
        settings: (target.config.as_ref()).map(|it| examination::settings(it, is_running)),
        data: target.data,
        config_flag: target.config_flag,
        state: target.state,
        is_default: target.is_default,
        seen,
    };
    let until = until.min(Instant::now() + doctor::TIME_MAX);
    doctor::examine(subject, vec![target.line, target.file], until)
}

/// Adds the finding about the configuration file that this command read, if the gateway runs with a
/// different file.
fn with_own_file(found: Examination, mut own: Line) -> Examination {
    let real_path =
        |line: &Line| std::fs::canonicalize(&line.about).unwrap_or((&line.about).into());
    let mut lines = found.lines;
    let gateway_line = lines.iter().position(|line| line.check == own.check);
    if let Some(at) =
        gateway_line.filter(|at| !own.about.is_empty() && real_path(&lines[*at]) != real_path(&own))
    {
        if own.outcome == Outcome::Ok {
            own.detail += ", but the gateway does not run with this file";
        }
        lines.insert(at + 1, own);
    }
    Examination::of(lines)
}
