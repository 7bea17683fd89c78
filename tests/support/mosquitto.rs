//! A real Mosquitto in its own process. Used by the peer tests.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::mqtt::Client;
use super::process::Process;
use super::{eventually, reserved_address};

/// Killed when it is dropped.
pub struct Mosquitto {
    process: Process,
    /// Its door.
    pub address: SocketAddr,
    /// Its configuration.
    pub config: PathBuf,
}

impl Mosquitto {
    /// Starts it with `passwd` and `acl` of a folder, and these lines of configuration.
    pub fn start(dir: &Path, lines: &str) -> Mosquitto {
        let files = format!(
            "password_file {0}/passwd\nacl_file {0}/acl\n",
            dir.display()
        );
        Mosquitto::without_accounts(dir, &(files + lines))
    }

    /// Starts it with a listener and these lines only.
    pub fn without_accounts(dir: &Path, lines: &str) -> Mosquitto {
        let (address, config) = (reserved_address(), dir.join("mosquitto.conf"));
        let text = format!("user root\nlistener {} 127.0.0.1\n{lines}", address.port());
        std::fs::write(&config, text).unwrap();
        Mosquitto::try_start(config, address).expect("a configuration that mosquitto takes")
    }

    /// Starts it with a file whose last listener has this address. `None` if it refuses the file.
    pub fn try_start(config: PathBuf, address: SocketAddr) -> Option<Mosquitto> {
        let mut command = Command::new("/usr/sbin/mosquitto");
        let mut process = Process::start(command.arg("-c").arg(&config));
        let listens = eventually("mosquitto listens", Duration::from_secs(10), || {
            let listens = Client::dial(address).is_ok();
            (listens || process.has_ended()).then_some(listens)
        });
        listens.then_some(Mosquitto {
            process,
            address,
            config,
        })
    }

    /// Stops it as systemd does: it writes what it has.
    pub fn stop(self) {
        assert!(self.process.terminate().0.success());
    }
}
