//! Runs the gateway under test, which is this program's `serve` command in a child process.
//!
//! The demo starts the child, waits until it responds, and queries it through the admin socket. The
//! child has its own process group, so that Ctrl-C reaches only the demo, which then stops the
//! child.

use std::fs::{self, OpenOptions};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use admin::api::path;
use admin::client;
use admin::report::Report;
use base::{background, within};
use host::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use smol::Timer;

const START_TIMEOUT: Duration = Duration::from_secs(20);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How much of the end of the child's log is shown if it fails to start.
const LOG_TAIL_BYTES: usize = 2_000;
/// Any free port of this machine.
pub const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// How to start a gateway.
#[derive(Debug, Clone)]
pub struct GatewaySpec {
    /// The folder that holds the gateway's data, configuration and log file.
    pub folder: PathBuf,
    /// The address of central, if the gateway forwards to Kafka.
    pub central: Option<SocketAddr>,
    /// The gateway's MQTT address. Port 0 is replaced by the assigned port after the first start.
    pub mqtt: SocketAddr,
    /// The Kafka listener's address, if this gateway acts as central. The others have no such
    /// listener, so that the demo does not occupy port 9092.
    pub kafka: Option<SocketAddr>,
}

impl GatewaySpec {
    /// Data folder of the gateway.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// The path of the gateway's configuration file.
    pub fn config(&self) -> PathBuf {
        self.folder.join("edge-broker.toml")
    }

    /// The file that captures the gateway's output.
    fn log(&self) -> PathBuf {
        self.folder.join("gateway.log")
    }

    /// A client for the gateway's admin socket.
    pub fn admin(&self) -> client::Gateway {
        client::Gateway::at(self.data())
    }

    /// Requests the gateway's status report.
    pub async fn ask(&self) -> Result<Report, Failure> {
        let gateway = self.admin();
        background::unblock(move || gateway.get(path::STATUS)).await
    }

    /// Returns the gateway's report, if it answers soon.
    pub async fn answer(&self) -> Option<Report> {
        within(STATUS_TIMEOUT, self.ask()).await?.ok()
    }

    /// Starts the gateway for the first time, and remembers its MQTT address for restarts.
    pub async fn start_first(&mut self) -> io::Result<Process> {
        let (gateway, report) = self.start().await?;
        let door = report.doors.mqtt.first().and_then(|at| at.parse().ok());
        let unknown = || io::Error::other("the gateway does not say where its MQTT door is");
        self.mqtt = door.ok_or_else(unknown)?;
        Ok(gateway)
    }

    /// Starts the gateway and waits until it answers on its admin socket.
    pub async fn start(&self) -> io::Result<(Process, Report)> {
        self.start_with_http("").await
    }

    /// Like `start`, but with an address for `admin.http`.
    pub async fn start_with_http(&self, http: &str) -> io::Result<(Process, Report)> {
        let begun = Instant::now();
        let mut gateway = self.spawn(http)?;
        loop {
            // Requests fail at first, even if a killed predecessor has left its socket file.
            if let Ok(report) = self.ask().await
                && !report.doors.mqtt.is_empty()
            {
                return Ok((gateway, report));
            }
            if let Some(code) = gateway.child.try_wait()? {
                return Err(self.failure(&format!("the gateway ended at once, {code}")));
            }
            if begun.elapsed() > START_TIMEOUT {
                let seconds = START_TIMEOUT.as_secs();
                return Err(self.failure(&format!("the gateway did not answer in {seconds} s")));
            }
            Timer::after(POLL_INTERVAL).await;
        }
    }

    fn spawn(&self, http: &str) -> io::Result<Process> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["serve", "--admin", http, "--mqtt", &self.mqtt.to_string()])
            .arg("--config")
            .arg(self.config())
            .arg("--data")
            .arg(self.data());
        let kafka = self.kafka.map(|address| address.to_string());
        command.args(["--kafka", &kafka.unwrap_or_default()]);
        if let Some(central) = &self.central {
            command.args(["--central", &central.to_string()]);
        }
        Process::spawn(command, &self.log())
    }

    fn failure(&self, what: &str) -> io::Error {
        let log = fs::read(self.log()).unwrap_or_default();
        let tail = &log[log.len().saturating_sub(LOG_TAIL_BYTES)..];
        let tail = String::from_utf8_lossy(tail);
        io::Error::other(format!("{what}\n{}", tail.trim_end()))
    }
}

/// A running gateway or referee. Dropping it sends SIGKILL and waits for the process to exit.
#[derive(Debug)]
pub struct Process {
    child: Child,
}

impl Process {
    /// Starts a command, and appends its output to the file `log`.
    pub fn spawn(mut command: Command, log: &Path) -> io::Result<Process> {
        let log = OpenOptions::new().create(true).append(true).open(log)?;
        // The settings of the machine's own gateway would send the demo's messages to its uplinks.
        let names = std::env::vars_os().map(|(name, _)| name);
        for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"EDGE_BROKER_")) {
            command.env_remove(name);
        }
        command
            // The folder for temporary files is in memory on many machines.
            .env("EDGE_BROKER_STORAGE__ALLOW_VOLATILE", "true")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0);
        let child = command.spawn()?;
        Ok(Process { child })
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM and waits for the process to exit. After `STOP_TIMEOUT`, kills it and returns
    /// an error.
    pub async fn stop(mut self) -> io::Result<()> {
        if let Some(pid) = Pid::from_raw(self.pid().cast_signed()) {
            kill_process(pid, Signal::TERM)?;
        }
        let begun = Instant::now();
        while self.child.try_wait()?.is_none() {
            if begun.elapsed() > STOP_TIMEOUT {
                let text = format!("the gateway did not end in {} s", STOP_TIMEOUT.as_secs());
                return Err(io::Error::other(text));
            }
            Timer::after(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
