//! Prints the demo's output, as a display that is redrawn in place on a terminal, or as plain lines
//! otherwise.

use std::io::{self, IsTerminal, Write};

/// Standard output.
#[derive(Debug)]
pub struct Screen {
    terminal: bool,
    /// Whether to print only the result, as JSON.
    json: bool,
    /// The number of lines that the next redraw has to replace.
    drawn: usize,
    /// The event lines shown below the display.
    events: Vec<String>,
}

impl Screen {
    /// Creates the screen, and detects whether standard output is a terminal.
    pub fn new(json: bool) -> Screen {
        Screen {
            terminal: !json && io::stdout().is_terminal(),
            json,
            drawn: 0,
            events: Vec::new(),
        }
    }

    /// Whether the display can be redrawn in place.
    pub fn terminal(&self) -> bool {
        self.terminal
    }

    /// Replaces the previous display with `picture`. Only for terminals.
    pub fn draw(&mut self, picture: &str) {
        let mut text = String::new();
        if self.drawn > 0 {
            text.push_str(&format!("\x1b[{}A", self.drawn));
        }
        text.push_str("\x1b[J");
        text.push_str(picture);
        if !self.events.is_empty() {
            text.push('\n');
        }
        for event in &self.events {
            text.push_str(event);
            text.push('\n');
        }
        self.drawn = text.lines().count();
        put(&text);
    }

    /// Adds an event line below the display, or prints it at once if the output is not a terminal.
    pub fn print_event(&mut self, line: &str) {
        self.events.push(line.to_owned());
        if !self.terminal && !self.json {
            put(&format!("{line}\n"));
        }
    }

    /// Prints text that later redraws do not overwrite.
    pub fn print_text(&mut self, text: &str) {
        self.drawn = 0;
        if !self.json {
            put(text);
        }
    }

    /// Prints the result if JSON output was requested.
    pub fn print_json(&self, result: &serde_json::Value) {
        if self.json {
            put(&format!("{result}\n"));
        }
    }
}

/// Writes to standard output and ignores errors, so that a closed pipe cannot abort the demo and
/// leave a gateway running.
fn put(text: &str) {
    let mut out = io::stdout().lock();
    let _ = out.write_all(text.as_bytes());
    let _ = out.flush();
}
