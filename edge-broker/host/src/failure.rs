//! The error type of commands, with a one-sentence message, suggested remedies and an exit code.
//!
//! Every command uses it, so this module alone decides how an error looks on the terminal.

use std::fmt;
use std::io::Write;
use std::process::ExitCode;

use base::escape;
use serde::{Deserialize, Serialize};

/// Exit codes, following sysexits.h where it has a suitable one. Each code from 64 on calls for a
/// different remedy.
pub struct Exit;

impl Exit {
    /// `status` found a problem, but devices are still being served.
    pub const DEGRADED: u8 = 1;
    /// A command was refused by the gateway.
    pub const REFUSED: u8 = 1;
    /// `status` found that messages are not being stored.
    pub const NOT_STORING: u8 = 2;
    /// No gateway answers at this data folder.
    pub const NO_GATEWAY: u8 = 3;
    /// Wrong usage of the command line.
    pub const USAGE: u8 = 64;
    /// A port is in use, or another system resource is unavailable.
    pub const UNAVAILABLE: u8 = 69;
    /// An internal error.
    pub const SOFTWARE: u8 = 70;
    /// Files or folders cannot be read or written.
    pub const IO: u8 = 74;
    /// Another process holds the data folder.
    pub const LOCKED: u8 = 75;
    /// The configuration is wrong.
    pub const CONFIG: u8 = 78;
}

/// The error of a failed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The exit code of the process.
    pub code: u8,
    /// What went wrong, in lower case and without a full stop. Any offending value comes last.
    pub message: String,
    /// Suggested remedies, one per line.
    pub fixes: Vec<String>,
}

impl Failure {
    /// A failure without advice. The message is escaped, so it takes one line.
    pub fn new(code: u8, message: impl Into<String>) -> Failure {
        Failure {
            code,
            message: escape(&message.into()).into_owned(),
            fixes: Vec::new(),
        }
    }

    /// Creates a failure for an I/O error.
    pub fn io(message: impl fmt::Display) -> Failure {
        Failure::new(Exit::IO, message.to_string())
    }

    /// Creates a failure for a request that the gateway refused.
    pub fn refused(message: impl fmt::Display) -> Failure {
        Failure::new(Exit::REFUSED, message.to_string())
    }

    /// Creates a failure for an invalid command line.
    pub fn usage(message: impl fmt::Display) -> Failure {
        Failure::new(Exit::USAGE, message.to_string())
    }

    /// Adds a suggested remedy.
    pub fn fix(mut self, line: impl Into<String>) -> Failure {
        self.fixes.push(line.into());
        self
    }

    /// Prints the failure to stderr and gives its exit code.
    pub fn report(&self) -> ExitCode {
        // If stderr is closed, there is nowhere to report that.
        let _ = write!(std::io::stderr(), "{self}");
        ExitCode::from(self.code)
    }
}

/// A failure as the gateway sends it to a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// What went wrong, as one lower-case sentence. Any offending value comes last.
    pub error: String,
    /// Remedies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fix: Vec<String>,
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Refusal {
        Refusal {
            error: failure.message,
            fix: failure.fixes,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "error: {}", self.message)?;
        self.fixes
            .iter()
            .try_for_each(|line| writeln!(out, "  {}", escape(line)))
    }
}
