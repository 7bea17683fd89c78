//! `--watch`: shows an answer anew every two seconds, until Ctrl-C or until nobody reads any more.

use std::process::ExitCode;
use std::time::Duration;

use door::{Syntax, escape_as};
use host::failure::{Exit, Failure};
use serde::Serialize;

use super::{ended, write_out};

const INTERVAL: Duration = Duration::from_secs(2);

/// A watched terminal starts anew at its top.
const CLEAR: &str = "\u{1b}[H\u{1b}[2J";

/// Watches the answer of a command. A server that is away for the moment is waited for.
pub fn run<T: Serialize>(
    command: &str,
    json: bool,
    ask: impl Fn() -> Result<T, Failure>,
    show: impl Fn(&T) -> String,
) -> Result<ExitCode, Failure> {
    loop {
        let text = match ask() {
            Ok(answer) if json => json_line(&answer),
            Ok(answer) => escape_as(&show(&answer), Syntax::Page).into_owned(),
            Err(failure) if ![Exit::NO_GATEWAY, Exit::UNAVAILABLE].contains(&failure.code) => {
                return Err(failure);
            }
            // On standard error, where programs that read the figures do not look.
            Err(failure) if json => {
                failure.report();
                String::new()
            }
            Err(failure) => failure.to_string(),
        };
        let text = match terminal_lines().filter(|_| !json) {
            Some(lines) => format!("{CLEAR}{}", cut(&text, lines, command)),
            None => text,
        };
        if let Err(error) = write_out(&text) {
            return ended(&error);
        }
        std::thread::sleep(INTERVAL);
    }
}

fn json_line(answer: &impl Serialize) -> String {
    let text = serde_json::to_string(answer).unwrap_or_default();
    format!("{}\n", escape_as(&text, Syntax::Json))
}

/// How many lines the terminal has; none where the output is no terminal.
fn terminal_lines() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    Some(usize::from(size.ws_row)).filter(|lines| *lines > 0)
}

/// The verdict stands at the top: what does not fit goes at the end.
pub(super) fn cut(text: &str, lines: usize, command: &str) -> String {
    if text.lines().count() < lines {
        return text.to_owned();
    }
    // One for what is left out, one for the cursor.
    let shown = text.lines().take(lines.saturating_sub(2));
    let shown: String = shown.map(|line| format!("{line}\n")).collect();
    format!("{shown}… more: edge-broker {command}\n")
}
