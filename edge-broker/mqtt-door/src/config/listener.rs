//! Detects contradictory keys in `[[mqtt.listener]]`.

use super::{ListenerConfig, MqttConfig};
use crate::error::StartError;

const TLS_ON_SOCKET: &str = "is for TLS, and nobody listens in on a Unix socket: leave out \
                          cert_file and key_file, or socket";
const HTTP_WITH_WEBSOCKET: &str =
    "cannot be combined with websocket: give each a [[mqtt.listener]] of its own";
const INVALID_ORIGIN: &str = "must list origins as a browser sends them, with a scheme and without \
                              a path or a wildcard, such as \"https://panel.example.com:8443\"";
const ORIGINS_WITHOUT_HTTP: &str = "is only for a listener with http = true";
const INVALID_MODE: &str = "must be a mode as chmod takes it, such as 0660 or 0666";

impl ListenerConfig {
    /// The file mode of the Unix socket, or `None` if the setting is not a valid octal mode.
    pub(crate) fn socket_mode(&self) -> Option<u32> {
        let mode = u32::from_str_radix(&self.socket_mode, 8).ok();
        mode.filter(|mode| *mode <= 0o777)
    }

    /// Keys that contradict others, each with the remedy.
    fn contradictions(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let has_tls_on_socket = !self.socket.is_empty() && !self.cert_file.is_empty();
        let is_mode_invalid = self.socket_mode().is_none();
        let has_wrong_origin = !self.read_origins.iter().all(|it| is_origin(it));
        let lacks_http = !self.read_origins.is_empty() && !self.http;
        let tls_problems = self.tls().contradictions().into_iter();
        tls_problems
            .chain(self.tls_files(0).contradictions())
            .chain(has_tls_on_socket.then_some(("cert_file", TLS_ON_SOCKET)))
            .chain(is_mode_invalid.then_some(("socket_mode", INVALID_MODE)))
            .chain((self.http && self.websocket).then_some(("http", HTTP_WITH_WEBSOCKET)))
            .chain(has_wrong_origin.then_some(("read_origins", INVALID_ORIGIN)))
            .chain(lacks_http.then_some(("read_origins", ORIGINS_WITHOUT_HTTP)))
    }

    /// Formats the value of a key that `contradictions` returned.
    fn value(&self, key: &str) -> String {
        let text = match key {
            "key_file" => &self.key_file,
            "chain_file" => &self.chain_file,
            "client_ca_file" => &self.client_ca_file,
            "client_certificate" => self.client_certificate.as_str(),
            "client_identity" => self.client_identity.as_str(),
            "cert_file" => &self.cert_file,
            "tls_version_min" => self.tls_version_min.as_str(),
            "tls_record_bytes_max" => return self.tls_record_bytes_max.unwrap_or(0).to_string(),
            "legacy_certificates" => return self.legacy_certificates.to_string(),
            "read_origins" => return format!("{:?}", self.read_origins),
            "http" => return self.http.to_string(),
            _ => &self.socket_mode,
        };
        format!("{text:?}")
    }
}

fn is_origin(text: &str) -> bool {
    let host = text
        .split_once("://")
        .map(|(_, rest)| rest.trim_end_matches('/'));
    let is_of_host = |it: char| it.is_ascii_alphanumeric() || "-._:[]".contains(it);
    host.is_some_and(|host| !host.is_empty() && host.chars().all(is_of_host))
}

impl MqttConfig {
    /// Returns an error for each listener key that contradicts another.
    pub(crate) fn problems(&self) -> Vec<StartError> {
        let listeners = self.listener.iter().enumerate();
        let problems = listeners.flat_map(|(at, listener)| {
            listener.contradictions().map(move |(key, remedy)| {
                let value = listener.value(key);
                StartError::config(format!("mqtt.listener[{at}].{key}"), remedy, value)
            })
        });
        problems.collect()
    }
}
