//! Shows progress on standard error. A terminal gets a single line that is overwritten, and a file
//! or pipe gets a new line at intervals.

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use door::lock;
use host::units::show_bytes;

use super::tell;

/// The interval between progress lines when stderr is not a terminal.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

/// The minimum interval between updates of a byte count, so that it stays readable.
const BYTES_SHOWN_EVERY: Duration = Duration::from_millis(200);

/// A command's progress line. Callers must escape the text that they pass in.
pub struct Progress {
    is_terminal: bool,
    logged_at: Mutex<Instant>,
}

impl Progress {
    pub fn new() -> Progress {
        Progress {
            is_terminal: std::io::stderr().is_terminal(),
            logged_at: Mutex::new(Instant::now()),
        }
    }

    /// Replaces the line.
    pub fn show(&self, text: &str) {
        let mut logged_at = lock(&self.logged_at);
        if self.is_terminal {
            tell(&format!("\r\x1b[K{text}"));
        } else if logged_at.elapsed() >= LOGGED_EVERY {
            *logged_at = Instant::now();
            tell(&format!("{text}\n"));
        }
    }

    /// Prints a message that later progress updates do not overwrite.
    pub fn println(&self, text: &str) {
        self.clear();
        tell(&format!("{text}\n"));
    }

    /// Removes the line.
    pub fn clear(&self) {
        if self.is_terminal {
            tell("\r\x1b[K");
        }
    }
}

/// Shows progress in bytes. Dropping it clears the line on a terminal.
pub struct ByteProgress {
    line: Progress,
    verb: &'static str,
    shown_at: Option<Instant>,
}

impl ByteProgress {
    pub fn new(verb: &'static str) -> ByteProgress {
        ByteProgress {
            line: Progress::new(),
            verb,
            shown_at: None,
        }
    }

    /// Shows that `done` bytes of an estimated total are complete. Updates are rate-limited.
    pub fn show(&mut self, done: u64, estimate: u64) {
        let text = || {
            let total = show_bytes(estimate.max(done));
            format!("{}: {} of about {total}", self.verb, show_bytes(done))
        };
        match self.shown_at {
            None if !self.line.is_terminal => self.line.println(&text()),
            Some(at) if at.elapsed() < BYTES_SHOWN_EVERY => return,
            _ => self.line.show(&text()),
        }
        self.shown_at = Some(Instant::now());
    }
}

impl Drop for ByteProgress {
    fn drop(&mut self) {
        self.line.clear();
    }
}
