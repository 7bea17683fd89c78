//! Restarts the program with `exec`, keeping its process id, arguments and terminal.
//!
//! Neither systemd nor a shell sees the gateway exit.

use std::os::unix::process::CommandExt;
use std::process::Command;

use host::failure::{Exit, Failure};

/// Does not return, unless the program cannot be started.
pub fn restart() -> Failure {
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    // An upgrade may have deleted the binary, but it is still reachable through `/proc`.
    let program = program.unwrap_or_else(|| "/proc/self/exe".into());
    let error = Command::new(&program)
        .args(std::env::args_os().skip(1))
        .exec();
    let text = format!(
        "the gateway cannot start again: {}: {error}",
        program.display()
    );
    Failure::new(Exit::SOFTWARE, text).fix("start it: edge-broker serve")
}
