//! Starts the program anew in its own process: same id, same flags, same terminal.
//!
//! Nobody who watches the gateway sees it end: neither systemd nor a shell.

use std::os::unix::process::CommandExt;
use std::process::Command;

use host::failure::{Exit, Failure};

/// Does not return, unless the program cannot be started.
pub fn restart() -> Failure {
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    // An update may have removed the file; the kernel still has it.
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
