//! `dashboard`: prints a link that logs a browser in, and the SSH tunnel that leads to it.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;

use admin::api::{Setting, Ticket, path};
use admin::client::Gateway;
use host::failure::{Exit, Failure};
use host::machine::is_image;
use serde::Serialize;

use super::hosts;
use crate::cli::dashboard::DashboardArgs;
use crate::container;

/// The output of `--json`.
#[derive(Serialize)]
struct Links {
    /// The link for a browser on this machine, or at the other end of the tunnel.
    link: String,
    ssh: String,
    /// A link with the same ticket that works without a tunnel, if the port is open to the network
    /// and has a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    network_link: Option<String>,
    /// Whether `link` needs the tunnel even on this machine.
    #[serde(skip)]
    needs_tunnel: bool,
    valid_s: u64,
    actions: bool,
}

/// Runs the command.
pub fn run(args: &DashboardArgs) -> Result<ExitCode, Failure> {
    let gateway = args.common.gateway()?;
    let ticket: Ticket = gateway.ask(path::TICKET, &())?;
    let unknown = |_| Failure::new(Exit::SOFTWARE, "the gateway names no address of admin.http");
    let address = ticket.address.parse().map_err(unknown)?;
    let machine = machine_name(&gateway)?;
    let mut names = ["SUDO_USER", "USER"].into_iter();
    let user = names.find_map(|name| std::env::var(name).ok());
    let links = links(&ticket, address, &machine, user.as_deref());
    args.common.answer(&links, text)
}

/// The name of the machine to which the tunnel leads. A container does not know the name of its
/// host, unless the configuration has it.
fn machine_name(gateway: &Gateway) -> Result<String, Failure> {
    if is_image() {
        let settings: Vec<Setting> = gateway.ask(path::SETTINGS, &())?;
        if let Some(host) = hosts::first_public(&settings) {
            return Ok(host);
        }
    }
    let machine = rustix::system::uname();
    let name = machine.nodename().to_string_lossy();
    Ok(match container::is_own_id(&name) {
        true => "HOST".to_owned(),
        false => name.into_owned(),
    })
}

fn links(ticket: &Ticket, address: SocketAddr, machine: &str, user: Option<&str>) -> Links {
    let (ip, port) = (address.ip(), address.port());
    let localhost_ips: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let needs_tunnel = !ip.is_unspecified() && !localhost_ips.contains(&ip);
    let [inside, outside] = match needs_tunnel {
        true => [address.to_string(), address.to_string()],
        false if machine.contains(':') => {
            [format!("localhost:{port}"), format!("[{machine}]:{port}")]
        }
        false => ["localhost", machine].map(|host| format!("{host}:{port}")),
    };
    let needs_tls = ticket.tls && !ip.is_loopback();
    let scheme = if needs_tls { "https" } else { "http" };
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    Links {
        link: ticket.link(&format!("{scheme}://localhost:{port}")),
        ssh: format!(
            "ssh -N -L {} {}",
            settings::shell_word(format!("{port}:{inside}")),
            settings::shell_word(format!("{user}{machine}"))
        ),
        network_link: needs_tls.then(|| ticket.link(&format!("https://{outside}"))),
        needs_tunnel,
        valid_s: ticket.valid_s,
        actions: ticket.actions,
    }
}

fn text(links: &Links) -> String {
    let (link, seconds, ssh) = (&links.link, links.valid_s, &links.ssh);
    let tunnel = match links.needs_tunnel {
        true => "admin.http is not open on localhost, so first open a tunnel from your computer",
        false => "From another computer, first open a tunnel there",
    };
    let mut text = format!(
        "Open this link within {seconds} seconds. It works once, and gives all rights:\n\n  \
         {link}\n\n{tunnel}:\n\n  {ssh}\n"
    );
    if let Some(link) = &links.network_link {
        let _ = write!(text, "\nOr, without a tunnel:\n\n  {link}\n");
    }
    if !links.actions {
        text += "\nThe dashboard is read-only. To allow actions, set admin.actions = true.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(address: &str, tls: bool) -> String {
        let ticket = Ticket {
            ticket: "T".into(),
            tls,
            ..Ticket::default()
        };
        let links = links(&ticket, address.parse().unwrap(), "gw7", Some("pi"));
        let all = [Some(links.link), Some(links.ssh), links.network_link];
        Vec::from_iter(all.into_iter().flatten()).join(" | ")
    }

    #[test]
    fn the_ticket_never_crosses_a_network_in_the_clear() {
        let local = "http://localhost:9883/#ticket=T | ssh -N -L 9883:localhost:9883 pi@gw7";
        assert_eq!(printed("127.0.0.1:9883", false), local);
        assert_eq!(printed("127.0.0.1:9883", true), local);
        assert_eq!(printed("[::]:9883", false), local);
        assert_eq!(
            printed("10.0.0.7:80", false),
            "http://localhost:80/#ticket=T | ssh -N -L 80:10.0.0.7:80 pi@gw7"
        );
        let open = local.replace("http:", "https:") + " | https://gw7:9883/#ticket=T";
        assert_eq!(printed("[::]:9883", true), open);
    }
}
