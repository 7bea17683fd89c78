//! Determines which listener each line of a Mosquitto configuration belongs to. This module does no
//! I/O.
//!
//! An option of a listener belongs to the `listener` above it in the same file. Without one it
//! belongs to the default listener, which `port` and `bind_address` describe. If the configuration
//! has none of these three, the default listener serves this machine alone.

use super::advice::{BRIDGE_OPTIONS, is_among};
use super::listeners::Listener;
use super::plugins;
use super::source::Line;

/// Options of one listener.
const LISTENER_OPTIONS: &[&str] = &[
    "accept_protocol_versions",
    "bind_interface",
    "cafile",
    "capath",
    "certfile",
    "ciphers*",
    "crlfile",
    "dhparamfile",
    "disable_client_cert_date_checks",
    "enable_proxy_protocol",
    "http_dir",
    "keyfile",
    "listener",
    "listener_allow_anonymous",
    "listener_auto_id_prefix",
    "max_connections",
    "max_qos",
    "max_topic_alias*",
    "maximum_qos",
    "mount_point",
    "plugin_use",
    "protocol",
    "proxy_protocol_v2_require_tls",
    "psk_hint",
    "require_certificate",
    "socket_domain",
    "tls_engine",
    "tls_engine_kpass_sha1",
    "tls_keyform",
    "tls_version",
    "use_identity_as_username",
    "use_subject_as_username",
    "use_username_as_clientid",
    "websockets_origin",
];

/// Options that belong to a listener if `per_listener_settings` is true.
const SECURITY_OPTIONS: &[&str] = &[
    "acl_file",
    "allow_anonymous",
    "auth_plugin",
    "password_file",
    "plugin",
];

/// The lines of a configuration, grouped by scope.
#[derive(Default)]
pub struct Scopes {
    /// Options of the whole broker.
    pub general: Listener,
    /// The listeners that Mosquitto opens.
    pub listeners: Vec<Listener>,
    /// Options that would belong to the default listener, if Mosquitto does not open that listener.
    pub orphans: Vec<Line>,
    /// Whether only this machine can connect.
    pub is_local: bool,
}

impl Scopes {
    /// Groups the lines by scope, omitting those that configure a bridge or a plugin.
    pub fn of(lines: &[Line]) -> Scopes {
        let is_on = |line: &Line| line.key == "per_listener_settings" && line.flag() == Some(true);
        let per_listener = lines.iter().any(is_on);
        let mut scopes = Scopes::default();
        scopes.listeners.push(Listener::default());
        let mut has_bridge = false;
        for (at, line) in lines.iter().enumerate() {
            has_bridge |= line.key == "connection";
            if plugins::is_declaration(line) || has_bridge && is_among(&BRIDGE_OPTIONS, &line.key) {
                continue;
            }
            let for_listener = is_among(LISTENER_OPTIONS, &line.key)
                || per_listener && is_among(SECURITY_OPTIONS, &line.key);
            let resolved = match plugins::USES.contains(&line.key.as_str()) {
                true => plugins::resolve(lines, at),
                false => line.clone(),
            };
            scopes.add(resolved, for_listener);
        }
        scopes.is_local =
            scopes.listeners.len() == 1 && scopes.listeners[0].endpoint_line().is_none();
        if !scopes.is_local && scopes.listeners[0].endpoint_line().is_none() {
            scopes.orphans = scopes.listeners.remove(0).lines;
        }
        scopes
    }

    fn add(&mut self, line: Line, for_listener: bool) {
        if line.key == "listener" {
            return self.listeners.push(Listener::of(line));
        }
        if matches!(line.key.as_str(), "port" | "bind_address") {
            return self.listeners[0].lines.push(line);
        }
        if !for_listener {
            return self.general.lines.push(line);
        }
        let is_above = |listener: &Listener| {
            let endpoint_line = listener.line("listener");
            endpoint_line.is_some_and(|endpoint_line| endpoint_line.file == line.file)
        };
        let at = self.listeners.iter().rposition(is_above).unwrap_or(0);
        // If a `port` follows a `listener`, Mosquitto 2.1 applies later options to the default
        // listener, but 2.0 does not.
        let number = self.listeners[at].line("listener").map(|line| line.number);
        let is_between = |other: &Line| {
            other.file == line.file && number.is_some_and(|number| number < other.number)
        };
        if self.listeners[0].lines.iter().any(is_between) {
            self.listeners[0].ambiguous = Some(line.clone());
            self.listeners[at].ambiguous = Some(line.clone());
        }
        // Once an included file has added a listener, Mosquitto may lose the options of this one.
        if at != 0 && at + 1 < self.listeners.len() {
            self.listeners[at].ambiguous = Some(line.clone());
        }
        self.listeners[at].lines.push(line);
    }
}
