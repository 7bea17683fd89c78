//! Runs the user's program that prints a token.

use std::os::unix::process::CommandExt;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use smol::io::{AsyncRead, AsyncReadExt};
use smol::process::{Command, Stdio};

use super::response::BYTES_MAX;
use crate::{plain_message, quote};

/// The time after which the program is killed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// Kills the program's process group when dropped, unless the program has already exited.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// The standard output of a program that succeeds. No shell is involved.
pub(super) async fn output(argv: &[String], timeout: Duration) -> Result<String, String> {
    let (program, arguments) = argv.split_first().ok_or("it is empty")?;
    let mut command = std::process::Command::new(program);
    command.args(arguments).process_group(0);
    let mut command = Command::from(command);
    let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
    let child = command.stderr(Stdio::piped()).spawn();
    let failed = |error| {
        format!(
            "{} cannot be run: {}",
            quote(program),
            plain_message(&error)
        )
    };
    let mut child = child.map_err(failed)?;
    let mut group = Group(Pid::from_raw(child.id() as i32));
    let texts = smol::future::zip(text(child.stdout.take()), text(child.stderr.take()));
    let ended = base::within(timeout, async { (texts.await, child.status().await) }).await;
    let timed_out = || format!("it has not ended within {} s", timeout.as_secs());
    let ((output, errors), status) = ended.ok_or_else(timed_out)?;
    group.0 = None;
    match status.map_err(failed)? {
        _ if output.len() > BYTES_MAX => Err(format!("it prints more than {BYTES_MAX} bytes")),
        status if status.success() => Ok(output),
        status => {
            let last = errors.trim().lines().last().unwrap_or("it says nothing");
            Err(format!("{status}: {}", quote(last)))
        }
    }
}

/// Reads up to one byte more than `BYTES_MAX`, so that excess output can be detected, and closes
/// the pipe.
async fn text(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        let _ = pipe
            .take(BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)
            .await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
