//! A real Mosquitto in its own process. Used by the peer tests.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::mqtt::Client;
use super::{eventually, reserved_address};

/// Killed when it is dropped.
pub struct Mosquitto {
    child: Child,
    /// Its door.
    pub address: SocketAddr,
    /// Its configuration.
    pub config: PathBuf,
}

impl Mosquitto {
    /// Starts it with `passwd` and `acl` of a folder, and these lines of configuration.
    pub fn start(dir: &Path, lines: &str) -> Mosquitto {
        let address = reserved_address();
        let file = dir.join("mosquitto.conf");
        let (port, dir) = (address.port(), dir.display());
        let config = format!(
            "user root\nlistener {port} 127.0.0.1\n\
             password_file {dir}/passwd\nacl_file {dir}/acl\n{lines}"
        );
        std::fs::write(&file, config).unwrap();
        let mut command = Command::new("/usr/sbin/mosquitto");
        command.arg("-c").arg(&file).stdin(Stdio::null());
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let child = child.expect("mosquitto; tests/run installs it");
        let dial = || Client::dial(address).ok().map(drop);
        eventually("mosquitto listens", Duration::from_secs(10), dial);
        Mosquitto {
            child,
            address,
            config: file,
        }
    }

    /// Stops it as systemd does: it writes what it has.
    pub fn stop(mut self) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
