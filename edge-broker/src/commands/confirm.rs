//! Terminal prompts, such as the confirmation before an action that cannot be undone.

use std::io::{IsTerminal, Write};

use host::failure::Failure;

/// Whether standard input is a terminal, so that the user can be prompted.
pub fn has_terminal() -> bool {
    std::io::stdin().is_terminal()
}

/// Asks for confirmation, and returns false if the user declines. Without a terminal, it fails and
/// suggests `--yes`.
pub fn confirm(question: &str) -> Result<bool, Failure> {
    if !has_terminal() {
        let text = format!("nobody is there to answer: {question}");
        return Err(Failure::usage(text).fix("if you are sure, add --yes"));
    }
    let answer = ask(question, "y/N")?.unwrap_or_default();
    Ok(matches!(&*answer.to_lowercase(), "y" | "yes"))
}

/// Prompts for one line. Returns `None` if the user accepts the default, which is shown in
/// brackets.
pub fn ask(question: &str, default: &str) -> Result<Option<String>, Failure> {
    let io_failure = |error| Failure::io(format!("cannot ask: {error}"));
    let mut terminal = std::io::stderr();
    write!(terminal, "{} [{default}] ", base::escape(question)).map_err(io_failure)?;
    terminal.flush().map_err(io_failure)?;
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .map_err(io_failure)?;
    Ok(Some(answer.trim().to_owned()).filter(|it| !it.is_empty()))
}
