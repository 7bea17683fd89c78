//! Checks this process's limits on open files and memory, which would equally apply to a gateway
//! started here.

use host::machine::{self, MemoryLimit};
use host::units::{show_bytes, show_count};
use rustix::process::{Resource, getrlimit};

use crate::line::Line;
use crate::subject::{State, Subject};
use crate::user::User;

const FILES: &str = "open files";
const MEMORY: &str = "memory";

/// The file descriptors set aside for the log, the listeners and the uplinks.
const OTHER_FILES: u64 = 200;

/// Less memory causes a warning. With the default settings, the log's buffers take half of this.
const MEMORY_BYTES_MIN: u64 = 128 << 20;

/// Checks the open-file limit and the memory limit.
pub fn check(subject: &Subject) -> Vec<Line> {
    let settings = subject.settings.as_ref();
    let has_same_limit = match subject.state {
        State::Running(_) => true,
        State::Stopped => User::of(subject).groups.is_none(),
        State::Silent | State::Hidden => false,
    };
    // A gateway raises its limit to the maximum when it starts.
    let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    let files = match settings.filter(|_| has_same_limit) {
        Some(settings) => judge_files(files, settings.connections_max),
        None => Line::skipped(FILES, "only the running gateway knows its limit"),
    };
    let budget = settings.and_then(|settings| settings.memory_bytes_max);
    let resident = subject.report().and_then(|it| it.memory.resident_bytes);
    vec![
        files,
        judge_memory(machine::memory_limit(), budget, resident),
    ]
}

fn judge_files(files: u64, connections_max: u64) -> Line {
    let (clients, needed) = (
        files.saturating_sub(OTHER_FILES),
        connections_max + OTHER_FILES,
    );
    let wanted = show_count(connections_max);
    match files < needed {
        true => Line::warn(
            FILES,
            format!(
                "the limit lets {} of {wanted} clients connect",
                show_count(clients)
            ),
            format!(
                "lower mqtt.connections_max, or raise the limit: LimitNOFILE={needed} in the \
                 unit, or --ulimit nofile={needed} for a container"
            ),
        ),
        false => Line::ok(FILES, format!("the limit is enough for {wanted} clients")),
    }
}

fn judge_memory(limit: Option<MemoryLimit>, budget: Option<u64>, resident: Option<u64>) -> Line {
    let Some(MemoryLimit { bytes, source }) = limit else {
        return Line::skipped(MEMORY, "the machine does not report its size");
    };
    let allows = format!("{source} allows {}", show_bytes(bytes));
    let used = resident.map(|it| format!(", and the gateway uses {}", show_bytes(it)));
    let detail = format!("{allows}{}", used.unwrap_or_default());
    let is_near_limit = |part: &u64| *part > bytes / 10 * 9;
    if let Some(budget) = budget.filter(is_near_limit) {
        let detail = format!("memory.bytes_max is {}, but {allows}", show_bytes(budget));
        Line::warn(MEMORY, detail, "set memory.bytes_max to \"auto\"")
    } else if bytes < MEMORY_BYTES_MIN || resident.filter(is_near_limit).is_some() {
        Line::warn(
            MEMORY,
            detail,
            "give the gateway more memory, and at least 128 MiB",
        )
    } else {
        Line::ok(MEMORY, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{Ok, Warn};

    #[test]
    fn a_limit_below_the_settings_is_a_warning() {
        assert_eq!(judge_files(10_200, 10_000).outcome, Ok);
        assert!(judge_files(1024, 10_000).detail.contains("824 of 10 000"));
        let outcome = |mib: u64, budget: Option<u64>, resident: u64| {
            let (bytes, source) = (mib << 20, "the control group");
            let (budget, resident) = (budget.map(|mib| mib << 20), Some(resident << 20));
            judge_memory(Some(MemoryLimit { bytes, source }), budget, resident).outcome
        };
        assert_eq!(outcome(512, Some(256), 40), Ok);
        assert_eq!(outcome(512, Some(1024), 40), Warn);
        assert_eq!(outcome(512, None, 500), Warn);
        assert_eq!(outcome(64, None, 20), Warn);
    }
}
