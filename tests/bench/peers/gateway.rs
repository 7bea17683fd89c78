//! This project's program under load, asked through its own `/status`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use test_support::process::Process;
use test_support::{gateway, reserved_address};

use crate::Options;
use crate::syncs::Syncs;

/// How to start one.
#[derive(Debug, Clone)]
pub struct Setup<'a> {
    /// Its configuration.
    pub config: &'a str,
    /// Central, if it forwards.
    pub central: Option<String>,
    /// Its Kafka door, if it has one.
    pub kafka: Option<SocketAddr>,
    /// How its syncs are treated.
    pub syncs: Syncs,
    /// Nothing is left of its wear budget.
    pub worn: bool,
    /// Of its doors.
    pub ip: Ipv4Addr,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Setup {
            config: "",
            central: None,
            kafka: None,
            syncs: Syncs::Plain,
            worn: false,
            ip: Ipv4Addr::LOCALHOST,
        }
    }
}

/// A running gateway.
pub struct Gateway {
    /// Its MQTT door.
    pub address: SocketAddr,
    /// From starting the process to the first PUBACK.
    pub ready_after: Duration,
    /// The process.
    pub server: Process,
    /// Its HTTP port.
    pub http: SocketAddr,
}

/// Starts one on a folder, which may hold data of an earlier one.
pub fn start(options: &Options, folder: &TempDir, setup: &Setup<'_>) -> io::Result<Gateway> {
    if setup.worn {
        std::fs::create_dir_all(data(folder.path()))?;
        std::fs::write(folder.path().join("data/wear"), "0")?;
    }
    let [address, http] = [(); 2].map(|()| SocketAddr::from((setup.ip, reserved_address().port())));
    let door = format!("[[mqtt.listener]]\naddress = \"{address}\"\nallow_anonymous = \"yes\"");
    let kafka = setup.kafka.map(|it| it.to_string()).unwrap_or_default();
    let mut starter = starter(options, folder)
        .config(setup.config)
        .listeners(&door);
    starter = starter.args(&["--admin", &http.to_string(), "--kafka", &kafka]);
    if let Some(central) = &setup.central {
        starter = starter.central(central);
    }
    let server = starter.under(&setup.syncs.wrapper()).spawn();
    let failed = |error| io::Error::other(format!("{error}\n{}", server.printed().join("\n")));
    let ready_after = super::ready(address).map_err(failed)?;
    Ok(Gateway {
        address,
        ready_after,
        server,
        http,
    })
}

/// The starter of the tests, for the program that is measured.
pub fn starter(options: &Options, folder: &TempDir) -> gateway::Setup {
    let mut setup = gateway::Setup::on(data(folder.path()).as_ref());
    setup.program = Some(options.program.clone());
    setup
}

/// Its data in a folder.
pub fn data(folder: &Path) -> String {
    folder.join("data").display().to_string()
}

impl Gateway {
    /// Its own report.
    pub fn status(&self) -> io::Result<Value> {
        Ok(serde_json::from_str(
            &gateway::get(self.http, "/status")?.1,
        )?)
    }

    /// A number of `/status` by its JSON pointer; 0 where it is not there.
    pub fn number(&self, pointer: &str) -> f64 {
        let status = self.status().unwrap_or_default();
        status
            .pointer(pointer)
            .and_then(Value::as_f64)
            .unwrap_or(0.0)
    }
}
