//! Progress on standard error: one line that is overwritten on a terminal, and else a few lines.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use host::units::show_bytes;

use crate::commands::tell;

const SHOWN_EVERY: Duration = Duration::from_millis(200);
/// A file or a pipe gets a line so often.
const LOGGED_EVERY: Duration = Duration::from_secs(10);
const CLEAR: &str = "\r\x1b[K";

/// The progress of one piece of work. Its line on a terminal goes with it.
pub struct Progress {
    verb: &'static str,
    is_terminal: bool,
    shown_at: Option<Instant>,
}

impl Progress {
    pub fn new(verb: &'static str) -> Progress {
        Progress {
            verb,
            is_terminal: io::stderr().is_terminal(),
            shown_at: None,
        }
    }

    /// Shows the bytes that are done, if it is time to. `of` is an estimate.
    pub fn show(&mut self, done: u64, of: u64) {
        let (every, before, after) = match self.is_terminal {
            true => (SHOWN_EVERY, CLEAR, ""),
            false => (LOGGED_EVERY, "", "\n"),
        };
        if self.shown_at.is_none_or(|at| at.elapsed() >= every) {
            self.shown_at = Some(Instant::now());
            let (verb, done, of) = (self.verb, show_bytes(done), show_bytes(of.max(done)));
            tell(&format!("{before}{verb}: {done} of about {of}{after}"));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            tell(CLEAR);
        }
    }
}
