//! Slow or counted syncs for any server, by strace.

use std::path::PathBuf;
use std::time::Duration;

/// How a server's syncs are treated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Syncs {
    /// As they are.
    Plain,
    /// Each takes that much longer.
    Slowed(Duration),
    /// Counted: every one is a line of that file.
    Counted(PathBuf),
}

impl Syncs {
    /// The words before the server's command. strace touches no other system call than the syncs.
    pub fn wrapper(&self) -> Vec<String> {
        let (flags, value) = match self {
            Syncs::Plain => return Vec::new(),
            Syncs::Slowed(by) => (
                "-o /dev/null -e",
                format!("inject=fsync,fdatasync:delay_exit={}", by.as_micros()),
            ),
            Syncs::Counted(to) => ("-y -ttt -o", to.display().to_string()),
        };
        let words = format!("strace -f -qq --seccomp-bpf -e trace=fsync,fdatasync {flags}");
        words
            .split(' ')
            .chain([&value, "--"])
            .map(str::to_owned)
            .collect()
    }
}
