//! Starts the demo site's two gateways and its referee, and joins the gateways into a site.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{fs, io};

use admin::api::Invited;
use base::background;

use crate::gateway::{GatewaySpec, Process};
use crate::metrics::Metrics;
use crate::screen::Screen;

/// Names of the gateways.
pub const NAMES: [&str; 2] = ["gw1", "gw2"];

/// One of the two gateways.
pub struct Gateway {
    /// The gateway's name in the site.
    pub name: &'static str,
    /// How the gateway is started.
    pub spec: GatewaySpec,
    /// `None` while the gateway is down.
    pub process: Option<Process>,
    /// The metrics from the gateway's status reports.
    pub metrics: Metrics,
}

impl Gateway {
    async fn start(name: &'static str, folder: &Path, referee: SocketAddr) -> io::Result<Gateway> {
        let spec = GatewaySpec {
            folder: folder.join(name),
            central: None,
            mqtt: free_address()?,
            kafka: None,
        };
        fs::create_dir(&spec.folder)?;
        fs::write(spec.config(), configuration(spec.mqtt, referee))?;
        let (process, _) = spec.start().await?;
        Ok(Gateway {
            name,
            spec,
            metrics: Metrics::of(process.pid()),
            process: Some(process),
        })
    }

    /// Kills the gateway.
    pub fn kill(&mut self) {
        self.process = None;
        self.metrics.handle_end();
    }

    /// Shuts the gateway down cleanly.
    pub async fn stop(&mut self) -> io::Result<()> {
        let stopped = match self.process.take() {
            Some(process) => process.stop().await,
            None => Ok(()),
        };
        self.metrics.handle_end();
        stopped
    }

    /// Restarts the gateway on the data that it left.
    pub async fn restart(&mut self) -> io::Result<()> {
        let (process, _) = self.spec.start().await?;
        self.metrics.pid = Some(process.pid());
        self.process = Some(process);
        Ok(())
    }

    /// Polls the gateway's status, if it runs. Without an answer, the previous report is kept.
    pub async fn poll(&mut self) {
        if self.process.is_some()
            && let Some(report) = self.spec.answer().await
        {
            self.metrics.handle_report(report);
        }
    }
}

/// Starts a referee and two gateways, which do not form a site yet.
pub async fn start(folder: &Path) -> io::Result<([Gateway; 2], Process)> {
    let referee = free_address()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["referee", "--listen", &referee.to_string(), "--data"]);
    command.arg(folder.join("referee"));
    let process = Process::spawn(command, &folder.join("referee.log"))?;
    let [first, second] = NAMES;
    let gateways = [
        Gateway::start(first, folder, referee).await?,
        Gateway::start(second, folder, referee).await?,
    ];
    Ok((gateways, process))
}

/// Joins the gateways into a site, using the same commands as an operator would.
pub async fn form_site(gateways: &[Gateway; 2], screen: &mut Screen) -> io::Result<()> {
    let [first, second] = gateways;
    let invite = ["invite", "--name", first.name, "--json"];
    let invited: Invited = serde_json::from_str(&first.command(&invite).await?)?;
    screen.print_text(&format!("  {}  edge-broker site invite\n", first.name));
    let token = &invited.token;
    screen.print_text(&format!(
        "  {}  edge-broker site join {token}\n",
        second.name
    ));
    let join = ["join", token, "--name", second.name];
    let joined = second.command(&join).await?;
    screen.print_text(&format!("       {joined}\n"));
    Ok(())
}

impl Gateway {
    /// Runs a subcommand of `edge-broker site`, and returns its output.
    async fn command(&self, arguments: &[&str]) -> io::Result<String> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("site").args(arguments);
        command.arg("--data").arg(self.spec.data());
        // Use a separate process group, so that Ctrl-C reaches only the demo.
        command.stdin(Stdio::null()).process_group(0);
        let output = background::unblock(move || command.output()).await?;
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            false => {
                let why = String::from_utf8_lossy(&output.stderr);
                Err(io::Error::other(format!("site {}: {why}", arguments[0])))
            }
        }
    }
}

/// The settings that differ from the defaults. Two gateways on one machine cannot both use the
/// default port.
fn configuration(listen: SocketAddr, referee: SocketAddr) -> String {
    format!("[site]\nname = \"demo\"\nlisten = \"{listen}\"\nreferee = \"{referee}\"\n")
}

/// Ports below the ephemeral range, so that no outgoing connection takes a gateway's port while it
/// is down.
const PORTS: std::ops::Range<u16> = 10_000..32_000;

/// An address of this machine whose port is free, for TCP and for UDP.
fn free_address() -> io::Result<SocketAddr> {
    let address = |_| SocketAddr::from((Ipv4Addr::LOCALHOST, fastrand::u16(PORTS)));
    let is_free = |at: &SocketAddr| TcpListener::bind(at).is_ok() && UdpSocket::bind(at).is_ok();
    let free = (0..100).map(address).find(is_free);
    free.ok_or_else(|| io::Error::other("this machine has no free port"))
}
