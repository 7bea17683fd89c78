//! The end of a command that failed: one sentence, the lines that fix it, and an exit code.
//!
//! Called by every command; the only place that decides how an error looks on the terminal.

use std::fmt;
use std::io::Write;
use std::process::ExitCode;

use door::escape;
use serde::{Deserialize, Serialize};

/// Exit codes, after sysexits.h where it has one. From 64 on, each has another remedy.
pub struct Exit;

impl Exit {
    /// `status`: something is wrong, devices are served.
    pub const DEGRADED: u8 = 1;
    /// A command was refused by the gateway.
    pub const REFUSED: u8 = 1;
    /// `status`: messages are not being stored.
    pub const NOT_STORING: u8 = 2;
    /// No gateway answers at this data folder.
    pub const NO_GATEWAY: u8 = 3;
    /// Wrong usage of the command line.
    pub const USAGE: u8 = 64;
    /// A port is in use, or something else this machine should give is not there.
    pub const UNAVAILABLE: u8 = 69;
    /// Our own mistake.
    pub const SOFTWARE: u8 = 70;
    /// Files or folders cannot be read or written.
    pub const IO: u8 = 74;
    /// Another process holds the data folder.
    pub const LOCKED: u8 = 75;
    /// The configuration is wrong.
    pub const CONFIG: u8 = 78;
}

/// Why a command ends without having done its work.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The exit code of the process.
    pub code: u8,
    /// The event: lower case, no full stop, the value last.
    pub message: String,
    /// Remedies, one way per line.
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

    /// Something cannot be read or written.
    pub fn io(message: impl fmt::Display) -> Failure {
        Failure::new(Exit::IO, message.to_string())
    }

    /// The gateway does not do what a command asks for.
    pub fn refused(message: impl fmt::Display) -> Failure {
        Failure::new(Exit::REFUSED, message.to_string())
    }

    /// The command line is wrong.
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
        // A closed stderr leaves nobody to tell.
        let _ = write!(std::io::stderr(), "{self}");
        ExitCode::from(self.code)
    }
}

/// A failure as the gateway sends it to a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// One sentence, lower case, the value last.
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
