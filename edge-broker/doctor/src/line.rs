//! The result of an examination, as plain data for `--json` and the dashboard, and formatted as
//! text.

use std::fmt;

use alarm_codes::AlarmCode;
use base::escape;
use host::table::counted;
use serde::{Deserialize, Serialize};

/// The outcome of a check, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The check could not be run on this machine or at this time.
    NotChecked,
    /// Nothing has to be done.
    Ok,
    /// What was checked works now, but may fail later.
    Warn,
    /// Something does not work, or a guarantee is not met.
    Fail,
}

/// One finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The name of the check, such as `room`.
    pub check: String,
    /// The file, port, uplink or gateway concerned. Empty if the check has only one subject.
    pub about: String,
    /// The outcome of the check.
    pub outcome: Outcome,
    /// A description of the finding.
    pub detail: String,
    /// The remedy, or an empty string if there is nothing to do.
    pub fix: String,
    /// The codes of the active alarms that this line covers.
    pub alarms: Vec<String>,
    /// An alarm that this fault causes, although it is normally listed under another check.
    #[serde(skip)]
    pub(crate) raises: Option<AlarmCode>,
}

impl Line {
    /// A line without a remedy.
    pub fn new(outcome: Outcome, check: &str, detail: impl Into<String>) -> Line {
        Line {
            check: check.to_owned(),
            about: String::new(),
            outcome,
            detail: detail.into(),
            fix: String::new(),
            alarms: Vec::new(),
            raises: None,
        }
    }

    /// A check that found nothing to do.
    pub fn ok(check: &str, detail: impl Into<String>) -> Line {
        Line::new(Outcome::Ok, check, detail)
    }

    /// A check that could not be made, and the reason.
    pub fn skipped(check: &str, why: impl Into<String>) -> Line {
        Line::new(Outcome::NotChecked, check, why)
    }

    /// A warning with its remedy.
    pub fn warn(check: &str, detail: impl Into<String>, fix: impl Into<String>) -> Line {
        Line::new(Outcome::Warn, check, detail).fix(fix)
    }

    /// A failure with its remedy.
    pub fn fail(check: &str, detail: impl Into<String>, fix: impl Into<String>) -> Line {
        Line::new(Outcome::Fail, check, detail).fix(fix)
    }

    /// Sets the remedy.
    #[must_use]
    pub fn fix(mut self, fix: impl Into<String>) -> Line {
        self.fix = fix.into();
        self
    }

    /// Sets the subject.
    #[must_use]
    pub fn about(mut self, subject: &str) -> Line {
        subject.clone_into(&mut self.about);
        self
    }
}

impl fmt::Display for Line {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            Outcome::NotChecked => "not checked",
            Outcome::Ok => "ok",
            Outcome::Warn => "warn",
            Outcome::Fail => "FAIL",
        };
        // Two checks are displayed under clearer names. Their JSON names stay, because scripts rely
        // on them.
        let check = match &*self.check {
            "room" => "space",
            "doors" => "access",
            check => check,
        };
        let (check, detail) = (escape(check), escape(&self.detail));
        writeln!(out, "{outcome:<12}{check:<14} {detail}")?;
        match self.fix.is_empty() {
            true => Ok(()),
            false => writeln!(out, "{:27}fix: {}", "", escape(&self.fix)),
        }
    }
}

/// All findings, as `doctor --json` prints them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Examination {
    /// The worst outcome of any line, ignoring skipped checks.
    pub outcome: Outcome,
    /// The findings.
    pub lines: Vec<Line>,
}

impl Examination {
    /// Creates an examination from these lines, and computes its overall outcome.
    pub fn of(lines: Vec<Line>) -> Examination {
        let outcomes = lines.iter().map(|line| line.outcome);
        let outcome = outcomes.fold(Outcome::Ok, Ord::max);
        Examination { outcome, lines }
    }

    /// 0 if all is well, 1 after a warning, and 2 after a failure.
    pub fn exit_code(&self) -> u8 {
        match self.outcome {
            Outcome::NotChecked | Outcome::Ok => 0,
            Outcome::Warn => 1,
            Outcome::Fail => 2,
        }
    }
}

impl fmt::Display for Examination {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| line.fmt(out))?;
        let count = |outcome| self.lines.iter().filter(|it| it.outcome == outcome).count() as u64;
        writeln!(
            out,
            "\n{}, {}, {} passed, {} skipped",
            counted(count(Outcome::Fail), "failure"),
            counted(count(Outcome::Warn), "warning"),
            counted(count(Outcome::Ok), "check"),
            count(Outcome::NotChecked)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_line_gives_the_exit_code() {
        let mut lines = vec![Line::skipped("heat", "no sensor")];
        let mut codes = vec![Examination::of(lines.clone()).exit_code()];
        for line in [Line::warn("a", "", ""), Line::fail("b", "", "")] {
            lines.insert(0, line);
            codes.push(Examination::of(lines.clone()).exit_code());
        }
        assert_eq!(codes, [0, 1, 2]);
    }

    #[test]
    fn a_path_cannot_inject_a_line_or_a_shell_command() {
        let line = Line::fail(
            "serial",
            "/dev/a\nok \x1b[2J",
            settings::shell_word("/it's; here"),
        );
        let text = line.to_string();
        assert_eq!(text.lines().count(), 2, "{text}");
        assert!(!text.contains('\x1b'));
        assert_eq!(line.fix, r#""/it's; here""#);
    }
}
