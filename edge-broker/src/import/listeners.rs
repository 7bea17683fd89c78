//! Translates a Mosquitto listener to a `[[mqtt.listener]]` section.

use std::net::Ipv4Addr;

use super::access::Access;
use super::draft::{Section, quoted};
use super::source::Line;

/// A listener with its own options.
#[derive(Default)]
pub struct Listener {
    /// The listener's options, in file order.
    pub lines: Vec<Line>,
    /// A line that applies to this listener in some versions of Mosquitto, but not in others.
    pub ambiguous: Option<Line>,
}

impl Listener {
    /// The listener that a `listener` line opens.
    pub fn of(line: Line) -> Listener {
        Listener {
            lines: vec![line],
            ambiguous: None,
        }
    }

    /// Returns the last line that sets an option, which overrides any earlier ones.
    pub fn line(&self, key: &str) -> Option<&Line> {
        self.lines.iter().rfind(|line| line.key == key)
    }

    /// Returns the last line that sets an option, if its value is true.
    pub fn flag(&self, key: &str) -> Option<&Line> {
        self.line(key).filter(|line| line.flag() == Some(true))
    }

    /// Returns the line that sets the listener's port or address.
    pub fn endpoint_line(&self) -> Option<&Line> {
        let mut keys = ["listener", "port", "bind_address"].into_iter();
        keys.find_map(|key| self.line(key))
    }

    /// Returns the listener's settings. With `is_local`, it binds only to localhost.
    pub fn section(&self, access: &Access, is_local: bool) -> Section {
        let mut section = Section::default();
        let (key, endpoint) = self.endpoint(is_local);
        section.add(key, quoted(&endpoint), self.endpoint_line());
        if let Some(line) = self.websockets() {
            section.add("websocket", "true".into(), Some(line));
        }
        let ca_option = self.line("cafile").map_or("capath", |_| "cafile");
        let authority = access
            .needs_certificate
            .then_some(("client_ca_file", ca_option));
        let files = [("cert_file", "certfile"), ("key_file", "keyfile")];
        for (key, option) in files.into_iter().chain(authority) {
            if let Some(line) = self.line(option) {
                section.add(key, quoted(&line.value), Some(line));
            }
        }
        let anonymous = quoted(access.anonymous.as_str());
        section.add("allow_anonymous", anonymous, access.anonymous_line);
        section
    }

    /// Whether the listener is a Unix socket, which only some users of this machine may reach.
    pub fn is_socket(&self) -> bool {
        self.port_and_host().0 == "0"
    }

    /// Returns the line that makes the listener bind all IPv6 addresses but no IPv4 address, if
    /// any.
    pub fn ipv6_only(&self) -> Option<&Line> {
        match self.port_and_host() {
            (_, "::" | "[::]" | "::0") => self.endpoint_line(),
            (_, "") if self.endpoint_line().is_some() => {
                self.line("socket_domain").filter(|l| l.word() == "ipv6")
            }
            _ => None,
        }
    }

    /// Returns the line that binds the listener to an interface other than `lo`, if any. For
    /// WebSocket, Mosquitto passes the host to libwebsockets, which takes a name for an interface.
    pub fn interface(&self) -> Option<&Line> {
        let host = self.port_and_host().1;
        let is_ipv6 = host.matches(':').count() > 1;
        let is_address = is_ipv6 || host.parse::<Ipv4Addr>().is_ok();
        // The interface of a VLAN has a dot, too, as in `eth0.7`.
        let last_label = host.rsplit_once('.').map(|(_, last)| last);
        let is_domain = last_label.is_some_and(|last| last.parse::<u16>().is_err());
        let is_local = self.is_socket() || ["localhost", "lo"].contains(&host);
        if host.is_empty() || is_address || is_domain || is_local {
            return None;
        }
        self.websockets()?;
        self.line("listener").or(self.line("bind_address"))
    }

    fn websockets(&self) -> Option<&Line> {
        self.line("protocol").filter(|l| l.word() == "websockets")
    }

    fn port_and_host(&self) -> (&str, &str) {
        match self.line("listener") {
            Some(line) => (line.word(), line.second_word()),
            None => (
                self.line("port").map_or("1883", Line::word),
                self.line("bind_address").map_or("", Line::word),
            ),
        }
    }

    /// Returns the key for the listener's endpoint, `address` or `socket`, and its value.
    fn endpoint(&self, is_local: bool) -> (&'static str, String) {
        let (port, host) = self.port_and_host();
        let host = match (host, self.line("socket_domain").map(Line::word)) {
            (path, _) if port == "0" => return ("socket", path.into()),
            _ if is_local || host == "lo" => "localhost".to_owned(),
            ("", Some("ipv4")) => "0.0.0.0".to_owned(),
            (host, _) if host.contains(':') && !host.starts_with('[') => format!("[{host}]"),
            (host, _) => host.to_owned(),
        };
        ("address", format!("{host}:{port}"))
    }
}
