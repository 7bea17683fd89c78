//! Progress on standard error: one line that is overwritten on a terminal, and else a few lines.

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use door::lock;

use super::tell;

/// A file or a pipe gets a line of progress so often.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

/// The line of progress of a command. Its texts have to be escaped already.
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

    /// Prints a line that stays.
    pub fn say(&self, text: &str) {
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
