//! Shows progress on standard error. A terminal gets a single line that is overwritten, and a file
//! or pipe gets a new line at intervals.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use base::lock;
use host::units::show_bytes;
use indicatif::{ProgressBar, ProgressStyle};

use super::tell;

/// The interval between progress lines when stderr is not a terminal.
const LOGGED_EVERY: Duration = Duration::from_secs(10);

/// A command's progress line. Callers must escape the text that they pass in.
pub struct Progress {
    /// It is hidden unless stderr is a terminal.
    line: ProgressBar,
    logged_at: Mutex<Instant>,
}

impl Progress {
    pub fn new() -> Progress {
        let style = ProgressStyle::with_template("{wide_msg}").expect("the template is valid");
        Progress {
            line: ProgressBar::no_length().with_style(style),
            logged_at: Mutex::new(Instant::now()),
        }
    }

    /// Replaces the line.
    pub fn show(&self, text: &str) {
        self.line.set_message(text.to_owned());
        let mut logged_at = lock(&self.logged_at);
        if self.line.is_hidden() && logged_at.elapsed() >= LOGGED_EVERY {
            *logged_at = Instant::now();
            self.println(text);
        }
    }

    /// Shows that `done` bytes of an estimated total are complete. A log gets the first such line.
    pub fn show_bytes(&self, verb: &str, done: u64, estimate: u64) {
        let (done, total) = (show_bytes(done), show_bytes(estimate.max(done)));
        let text = format!("{verb}: {done} of about {total}");
        if self.line.is_hidden() && self.line.message().is_empty() {
            self.println(&text);
        }
        self.show(&text);
    }

    /// Prints a message that later progress updates do not overwrite.
    pub fn println(&self, text: &str) {
        self.line.suspend(|| tell(&format!("{text}\n")));
    }

    /// Removes the line for good. Dropping the progress does that too.
    pub fn clear(&self) {
        self.line.finish_and_clear();
    }
}
