//! Questions on the terminal, such as that before something that cannot be undone.

use std::io::{IsTerminal, Write};

use host::failure::Failure;

/// Whether a command that scripts call without `--yes` has somebody to ask.
pub fn has_terminal() -> bool {
    std::io::stdin().is_terminal()
}

/// Asks on the terminal. False means that the user declined. Without a terminal `--yes` is the
/// answer.
pub fn confirm(question: &str) -> Result<bool, Failure> {
    if !has_terminal() {
        let text = format!("nobody is there to answer: {question}");
        return Err(Failure::usage(text).fix("if you are sure, add --yes"));
    }
    let answer = ask(question, "y/N")?.unwrap_or_default();
    Ok(matches!(&*answer.to_lowercase(), "y" | "yes"))
}

/// Asks for one line. None stands for the default, which is shown in brackets.
pub fn ask(question: &str, default: &str) -> Result<Option<String>, Failure> {
    let cannot = |error| Failure::io(format!("cannot ask: {error}"));
    let mut terminal = std::io::stderr();
    write!(terminal, "{} [{default}] ", door::escape(question)).map_err(cannot)?;
    terminal.flush().map_err(cannot)?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(cannot)?;
    Ok(Some(answer.trim().to_owned()).filter(|it| !it.is_empty()))
}
