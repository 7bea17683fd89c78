//! Checks the age of the last backup.

use host::units::{show_age, show_bytes};

use crate::line::Line;
use crate::subject::{State, Subject};

const CHECK: &str = "backup";

/// An older backup causes a warning. Two days allow a nightly backup to fail once.
const AGE_MS_MAX: i64 = 2 * 86_400_000;

/// Checks the note that `backup` leaves in the data folder.
pub fn check(subject: &Subject) -> Line {
    let last = backup::last::read(&subject.data).map(|last| (last.time_ms, last.bytes));
    let has_others = subject.report().is_some_and(|it| it.members.len() > 1);
    let command = subject.command("backup --state gateway.ebk");
    match subject.state {
        State::Hidden => Line::skipped(CHECK, "the gateway runs as another user"),
        _ if !subject.data.join("identity").exists() => Line::ok(CHECK, "nothing is stored yet"),
        _ if has_others => Line::ok(CHECK, "the other gateways of the site have a copy"),
        _ => judge(last, base::wall_ms(), &command),
    }
}

/// `last` is the time and the size of the last backup.
fn judge(last: Option<(i64, u64)>, now_ms: i64, command: &str) -> Line {
    let fix = format!("make one each night, and copy it to another machine: {command}");
    let Some((time_ms, bytes)) = last else {
        return Line::warn(
            CHECK,
            "no backup yet; if the SD card fails, you lose your users and keys",
            fix,
        );
    };
    let Ok(age_ms) = u64::try_from(now_ms - time_ms) else {
        return Line::skipped(CHECK, "the clock shows a time before the last one");
    };
    let detail = format!(
        "the last one is {} old, and has {}",
        show_age(age_ms),
        show_bytes(bytes)
    );
    match now_ms - time_ms > AGE_MS_MAX {
        true => Line::warn(CHECK, detail, fix),
        false => Line::ok(CHECK, detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::Outcome::{NotChecked, Ok, Warn};

    #[test]
    fn a_backup_is_due_after_two_days() {
        let outcome = |days: Option<i64>| {
            let last = days.map(|days| (-days * 86_400_000, 1000));
            judge(last, 0, "").outcome
        };
        let ages = [Some(1), Some(3), None, Some(-20_000)];
        assert_eq!(ages.map(outcome), [Ok, Warn, Warn, NotChecked]);
    }
}
