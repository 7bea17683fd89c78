//! Facts that only root sees in full: the kernel's log, and the open files of other programs.
//!
//! The `doctor` command gathers these facts and passes them to the running gateway, which does the
//! examination.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};

const HOLDERS_MAX: usize = 1000;
const KERNEL_LINES_MAX: usize = 100_000;

/// The path prefixes of terminal devices.
const TERMINALS: [&str; 3] = ["/dev/tty", "/dev/pts/", "/dev/rfcomm"];

/// What the `doctor` command found in the kernel's log and in other processes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Seen {
    /// The number of under-voltage events in the kernel's log, or `None` if it was not read.
    pub(crate) voltage_drops: Option<u64>,
    /// The terminals that are open.
    pub(crate) holders: Vec<Holder>,
}

/// A program that has a terminal open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holder {
    pub terminal: PathBuf,
    pub pid: u32,
    pub name: String,
}

impl Seen {
    /// Gathers as many of the facts as this process has permission to read.
    pub fn gather() -> Seen {
        let root = Path::new("/");
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let holders = processes.filter_map(|process| terminals_of(&process.path()));
        Seen {
            voltage_drops: is_raspberry_pi(root).then(|| voltage_drops(root)).flatten(),
            holders: holders.flatten().take(HOLDERS_MAX).collect(),
        }
    }
}

/// Whether the device tree below `root` names a Raspberry Pi.
pub(crate) fn is_raspberry_pi(root: &Path) -> bool {
    let model = fs::read(root.join("sys/firmware/devicetree/base/model"));
    model.is_ok_and(|model| model.starts_with(b"Raspberry Pi"))
}

/// Counts the lines that the kernel writes when the supply of a Raspberry Pi fails.
pub(crate) fn voltage_drops(root: &Path) -> Option<u64> {
    let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
    let mut options = File::options();
    let log = options.read(true).custom_flags(nonblocking);
    let mut log = log.open(root.join("dev/kmsg")).ok()?;
    let (mut buffer, mut count) = (vec![0; 8192], 0);
    for _ in 0..KERNEL_LINES_MAX {
        let line = match log.read(&mut buffer) {
            // The kernel has overwritten the line meanwhile, and goes on with the oldest one.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => continue,
            Ok(0) | Err(_) => break,
            Ok(bytes) => String::from_utf8_lossy(&buffer[..bytes]),
        };
        // Older kernels write the word with a hyphen.
        for phrase in ["Undervoltage detected!", "Under-voltage detected!"] {
            count += line.matches(phrase).count() as u64;
        }
    }
    Some(count)
}

/// The terminals that a process has open. Pseudo-terminals are ignored if the process creates them,
/// as socat does, because it then keeps them open without reading.
fn terminals_of(process: &Path) -> Option<Vec<Holder>> {
    let pid = process.file_name()?.to_str()?.parse().ok()?;
    let files = fs::read_dir(process.join("fd")).ok()?.flatten();
    let files = files.filter_map(|file| fs::read_link(file.path()).ok());
    let mut files: Vec<PathBuf> = files.filter(|file| file.starts_with("/dev")).collect();
    let makes_terminals = files.iter().any(|file| file.ends_with("ptmx"));
    files.retain(|file| {
        let is_terminal = |start: &&str| file.to_string_lossy().starts_with(start);
        TERMINALS.iter().any(is_terminal) && !(makes_terminals && file.starts_with("/dev/pts"))
    });
    files.dedup();
    let name = fs::read_to_string(process.join("comm")).ok()?;
    let holder = |terminal| Holder {
        terminal,
        pid,
        name: name.trim().to_owned(),
    };
    Some(files.into_iter().map(holder).collect())
}
