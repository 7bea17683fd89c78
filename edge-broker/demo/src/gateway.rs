//! The gateway under test: this very program as `serve` in a child process.
//!
//! Starts it, waits until it answers, and asks it as any program would. The child is in a
//! process group of its own, so that Ctrl-C on the terminal ends the demo first, which then ends
//! the child.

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
use door::{background, within};
use host::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use smol::Timer;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Of the child's log, shown when it does not come up.
const LOG_TAIL_BYTES: usize = 2_000;
/// Any free port of this machine.
pub const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// How to start a gateway.
#[derive(Debug, Clone)]
pub struct GatewaySpec {
    /// Folder of the demo; data, configuration and log of the gateway are in it.
    pub folder: PathBuf,
    /// Central, if it forwards.
    pub central: Option<SocketAddr>,
    /// The gateway's MQTT address: port 0 the first time, then the one it got.
    pub mqtt: SocketAddr,
    /// The gateway's Kafka door, if it is central. The others have none: port 9092 is not the
    /// demo's.
    pub kafka: Option<SocketAddr>,
}

impl GatewaySpec {
    /// Data folder of the gateway.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Returns the gateway's configuration.
    pub fn config(&self) -> PathBuf {
        self.folder.join("edge-broker.toml")
    }

    /// The file with everything that it prints.
    fn log(&self) -> PathBuf {
        self.folder.join("gateway.log")
    }

    /// The gateway as commands reach it.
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
        within(ASK_TIMEOUT, self.ask()).await?.ok()
    }

    /// Starts the gateway for the first time; from then on it has this MQTT address.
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
            // The socket of a killed predecessor may still be there; nobody answers on it.
            if let Ok(report) = self.ask().await
                && !report.doors.mqtt.is_empty()
            {
                return Ok((gateway, report));
            }
            if let Some(code) = gateway.child.try_wait()? {
                return Err(self.failure(&format!("the gateway ended at once, {code}")));
            }
            if begun.elapsed() > ANSWER_TIMEOUT {
                let seconds = ANSWER_TIMEOUT.as_secs();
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

/// A running gateway, or a referee. Dropping it is SIGKILL, and waits until it is gone.
#[derive(Debug)]
pub struct Process {
    child: Child,
}

impl Process {
    /// Starts a command. All that it prints goes to the end of a file.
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

    /// SIGTERM. One that does not end is an error, and is killed.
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
        // Already gone is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
