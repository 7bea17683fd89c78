//! The board: QEMU with the firmware, its UART on a TCP port, and a reset button.

use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use crate::trial::until;

/// A running board. It is switched off when it is dropped.
pub struct Board {
    qemu: Child,
    button: UnixStream,
    own_resets: Arc<AtomicU32>,
}

impl Board {
    /// Starts QEMU with the firmware, and connects the board's UART to the TCP address `line`.
    pub fn start(machine: &str, firmware: &Path, line: SocketAddr, dir: &Path) -> io::Result<Self> {
        let socket = dir.join("board.sock");
        let uart = format!(
            "socket,id=line,host={},port={},nodelay=on",
            line.ip(),
            line.port()
        );
        let mut qemu = Command::new("qemu-system-arm")
            .args(["-M", machine, "-display", "none", "-monitor", "none"])
            .args(["-chardev", &uart, "-serial", "chardev:line"])
            .arg("-qmp")
            .arg(format!("unix:{},server=on,wait=off", socket.display()))
            .arg("-kernel")
            .arg(firmware)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let mut button = until("QEMU answers", || UnixStream::connect(&socket).ok())
            .inspect_err(|_| drop(qemu.kill()))?;
        let own_resets = Arc::default();
        thread::spawn({
            let (events, own_resets) = (button.try_clone()?, Arc::clone(&own_resets));
            move || count_own_resets(events, &own_resets)
        });
        button.write_all(b"{\"execute\":\"qmp_capabilities\"}\n")?;
        Ok(Self {
            qemu,
            button,
            own_resets,
        })
    }

    /// Presses the reset button. The memory keeps what the firmware does not clear.
    pub fn reset(&mut self) -> io::Result<()> {
        self.button.write_all(b"{\"execute\":\"system_reset\"}\n")
    }

    /// How often the firmware restarted itself, because it panicked.
    pub fn own_resets(&self) -> u32 {
        self.own_resets.load(Ordering::Relaxed)
    }
}

fn count_own_resets(events: UnixStream, count: &AtomicU32) {
    for event in BufReader::new(events).lines().map_while(Result::ok) {
        if event.contains("\"RESET\"") && event.contains("\"guest\": true") {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Board {
    fn drop(&mut self) {
        // Errors are ignored, because QEMU may have exited already.
        let _ = self.qemu.kill();
        let _ = self.qemu.wait();
    }
}
