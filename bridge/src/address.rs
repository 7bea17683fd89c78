//! The address of a broker, as in `mqtts://broker.example.com:8883` or `wss://example.com/mqtt`.

use std::fmt;

/// One broker address from the `mqtt` setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) has_tls: bool,
    /// For a WebSocket: its path and query as they were written, which may be empty.
    pub(super) websocket: Option<String>,
}

const EXAMPLE: &str = "as in \"mqtts://broker.example.com:8883\"";

impl Address {
    /// Parses a URL. The error message explains what is wrong, and never includes a password.
    pub(super) fn parse(url: &str) -> Result<Address, String> {
        if url.contains('@') {
            return Err("must not contain a login: set user and password_file instead".into());
        }
        let without_query = url.split('?').next().unwrap_or_default();
        let invalid = |what| format!("{what}, {EXAMPLE}: {without_query:?}");
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (has_tls, default_port) = match scheme {
            "mqtt" => (false, 1883),
            "mqtts" => (true, 8883),
            "ws" => (false, 80),
            "wss" => (true, 443),
            _ => {
                return Err(invalid(
                    "must begin with mqtt://, mqtts://, ws:// or wss://",
                ));
            }
        };
        let (rest, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let websocket = scheme.starts_with("ws").then(|| path.to_owned());
        if websocket.is_none() && !matches!(path, "" | "/") {
            return Err(invalid(
                "needs wss:// or ws:// for a WebSocket, or else no path",
            ));
        }
        if !path.bytes().all(|it| it.is_ascii_graphic() && it != b'#') {
            return Err(format!(
                "needs its path percent-encoded, as in %20 for a space: {without_query:?}"
            ));
        }
        let parsed = match rest.contains(':') && !rest.ends_with(']') {
            true => base::parse_address(rest),
            false => base::parse_address(&format!("{rest}:{default_port}")),
        };
        let valid = parsed
            .ok()
            .filter(|(host, port)| !host.is_empty() && *port > 0);
        let (host, port) = valid.ok_or_else(|| invalid("needs a host and a port above 0"))?;
        Ok(Address {
            host,
            port,
            has_tls,
            websocket,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}
