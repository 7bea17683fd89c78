//! `--watch`: refreshes a command's output every two seconds, until Ctrl-C is pressed or stdout is
//! closed.

use std::process::ExitCode;
use std::time::Duration;

use base::{Syntax, escape_as};
use host::failure::{Exit, Failure};
use serde::Serialize;

use super::{on_write_error, write_out};

const INTERVAL: Duration = Duration::from_secs(2);

/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

/// Repeatedly fetches a result and prints it. Keeps retrying while the server is unavailable.
pub fn run<T: Serialize>(
    command: &str,
    json: bool,
    fetch: impl Fn() -> Result<T, Failure>,
    show: impl Fn(&T) -> String,
) -> Result<ExitCode, Failure> {
    loop {
        let text = match fetch() {
            Ok(answer) if json => json_line(&answer),
            Ok(answer) => escape_as(&show(&answer), Syntax::Page).into_owned(),
            Err(failure) if ![Exit::NO_GATEWAY, Exit::UNAVAILABLE].contains(&failure.code) => {
                return Err(failure);
            }
            // Report the error on stderr, so that stdout contains only the JSON results.
            Err(failure) if json => {
                let _ = failure.report();
                String::new()
            }
            Err(failure) => failure.to_string(),
        };
        let text = match terminal_lines().filter(|_| !json) {
            Some(lines) => format!("{CLEAR}{}", cut(&text, lines, command)),
            None => text,
        };
        if let Err(error) = write_out(&text) {
            return on_write_error(&error);
        }
        std::thread::sleep(INTERVAL);
    }
}

fn json_line(answer: &impl Serialize) -> String {
    let text = serde_json::to_string(answer).unwrap_or_default();
    format!("{}\n", escape_as(&text, Syntax::Json))
}

/// The height of the terminal, or `None` if stdout is not a terminal.
fn terminal_lines() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    Some(usize::from(size.ws_row)).filter(|lines| *lines > 0)
}

/// Truncates text to fit a terminal of `lines` lines. The end is dropped, because the verdict is at
/// the top.
pub(super) fn cut(text: &str, lines: usize, command: &str) -> String {
    if text.lines().count() < lines {
        return text.to_owned();
    }
    // Reserve one line for the truncation notice and one for the cursor.
    let shown = text.lines().take(lines.saturating_sub(2));
    let shown: String = shown.map(|line| format!("{line}\n")).collect();
    format!("{shown}… more: edge-broker {command}\n")
}
