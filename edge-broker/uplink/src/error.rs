//! Connection errors of an uplink, classified by the stage that failed, with a hint for each.
//!
//! An error that concerns a single topic or record is reported as the state of that topic instead
//! (see [`crate::TopicStatus`]).

mod cause;

use std::{fmt, io};

use alarm_codes::AlarmCode;
use base::pki::words::{self, Fault, tls_error};
use edge_site::CursorKind;

pub use self::cause::Cause;
use crate::{Label, Problem};

const QUOTE_BYTES_MAX: usize = 400;

/// The remedy for any file of an uplink that cannot be used.
pub(crate) const REPAIR_FILE: &str = "repair the named file; it is read again at the next try";

/// The stage at which a connection failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// The host name could not be resolved.
    Dns,
    /// The TCP connection could not be established.
    Tcp,
    /// The proxy did not open a tunnel to the server.
    Proxy,
    /// The TLS handshake failed, because of a protocol error or an untrusted certificate.
    Tls,
    /// The certificate is for another name.
    TlsName,
    /// The certificate is not valid now.
    TlsDate,
    /// The gateway's own certificate, key or CA file is unusable.
    LocalFile,
    /// The gateway's password file is unusable.
    PasswordFile,
    /// No token could be obtained for the login.
    Token,
    /// Authentication failed.
    Sasl,
    /// The server responded, but refused something that forwarding needs.
    Refused,
    /// The server does not speak the expected protocol or version.
    Protocol,
    /// The connection broke while a request was in flight.
    Broken,
    /// A request got no answer in time.
    Request,
    /// The forwarder itself stopped because of an internal error.
    Program,
}

/// The reason why the server is currently unusable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectError {
    /// The stage that failed.
    pub stage: Stage,
    /// A more specific cause, if the stage's usual hint does not apply.
    pub cause: Option<Cause>,
    /// `host:port`.
    pub address: String,
    /// A human-readable description of the error.
    pub reason: String,
    /// Whether the address came from the cluster's `advertised.listeners`, so that it may not
    /// appear in the configuration.
    pub advertised: bool,
    /// Whether a login or a certificate was explicitly refused. See [`crate::Denial`].
    pub is_denied: bool,
    /// Whether the server took the connection, and then sent nothing.
    pub is_silent: bool,
}

impl Stage {
    /// Returns the default hint for an error at this stage, using the uplink's key names.
    fn hint(self, label: &Label) -> String {
        let prefix = label.key("");
        let address = label.address_key();
        match self {
            Stage::Dns => format!("check the host name in {address} and this gateway's DNS"),
            Stage::Tcp | Stage::Proxy => "check the uplink, the port and firewalls".into(),
            Stage::Tls => format!(
                "set {prefix}tls.ca_file to the authority that signed the broker's certificate; a \
                 plain listener needs {prefix}tls.enabled = false"
            ),
            Stage::TlsName => format!(
                "connect by a name that stands in the certificate, or set {prefix}tls.server_name"
            ),
            Stage::TlsDate => {
                "check this gateway's clock first (status shows it), then the certificate's dates"
                    .into()
            }
            Stage::LocalFile | Stage::PasswordFile => REPAIR_FILE.into(),
            Stage::Token | Stage::Sasl => {
                format!("check {prefix}sasl.mechanism, user and password_file against the cluster")
            }
            Stage::Refused => "look at the brokers and their logs".into(),
            Stage::Protocol => {
                "check that the port is a Kafka listener of version 1.0 or newer, and whether it \
                 expects TLS or SASL"
                    .into()
            }
            Stage::Broken | Stage::Request => "check the uplink and this broker".into(),
            Stage::Program => {
                "start the gateway again: what waits is stored; the log says where it ended".into()
            }
        }
    }

    /// Returns the hint for an address that a broker advertised, which none of our keys sets.
    fn hint_advertised(self, label: &Label) -> Option<String> {
        let prefix = label.key("");
        let address = label.address_key();
        Some(match self {
            Stage::Dns => {
                "the broker gives this name out as its address (advertised.listeners): let it be \
                 resolved here (DNS, /etc/hosts), or advertise one that is"
                    .into()
            }
            Stage::Tcp => {
                "start this broker; if it runs, it gives out an address that cannot be reached \
                 from here: change its advertised.listeners, or open the way to it"
                    .into()
            }
            Stage::Tls | Stage::Protocol => format!(
                "the broker gives this address out (advertised.listeners): it must be a listener \
                 of the same kind as the one in {address}"
            ),
            Stage::TlsName => format!(
                "the broker gives this name out (advertised.listeners): its certificate must \
                 have it, or set {prefix}tls.server_name"
            ),
            _ => return None,
        })
    }

    /// Returns the hint for an MQTT broker, if it differs from the default.
    fn hint_mqtt(self, label: &Label) -> Option<String> {
        let prefix = label.key("");
        let address = label.address_key();
        Some(match self {
            Stage::Tls => format!(
                "set {prefix}tls.ca_file to the authority that signed the broker's certificate; a \
                 plain listener needs mqtt:// or ws:// in {address}"
            ),
            Stage::Sasl => format!(
                "check {prefix}user, its password or key, the client certificate and \
                 {prefix}client_id against the broker"
            ),
            Stage::Refused => "look at the broker and its log".into(),
            Stage::Protocol => format!(
                "check that {address} names an MQTT listener, and whether it expects TLS \
                 (mqtts://), a WebSocket (ws:// or wss://) or a client certificate"
            ),
            _ => return None,
        })
    }

    /// Returns the hint for an HTTP server, if it differs from the default.
    fn hint_http(self, label: &Label) -> Option<String> {
        let prefix = label.key("");
        let address = label.address_key();
        Some(match self {
            Stage::Tls => format!(
                "set {prefix}tls.ca_file to the authority that signed the server's certificate; a \
                 port without TLS needs http:// in {address}"
            ),
            Stage::Protocol => format!(
                "check that {address} names an HTTP server, and whether it expects https://"
            ),
            Stage::Broken | Stage::Request => "check the link and this server".into(),
            _ => return None,
        })
    }

    /// The alarm that an error at this stage raises.
    pub(crate) fn alarm(self) -> AlarmCode {
        match self {
            Stage::Tls | Stage::TlsName | Stage::TlsDate | Stage::LocalFile => {
                AlarmCode::CentralTls
            }
            Stage::Token | Stage::Sasl | Stage::PasswordFile => AlarmCode::CentralAuth,
            _ => AlarmCode::CentralUnreachable,
        }
    }
}

impl ConnectError {
    /// An error at a configured address.
    pub fn new(stage: Stage, address: &str, reason: impl fmt::Display) -> Self {
        Self {
            stage,
            cause: None,
            address: address.to_owned(),
            reason: reason.to_string(),
            advertised: false,
            is_denied: false,
            is_silent: false,
        }
    }

    /// Adds the cause to this error.
    #[must_use]
    pub fn because(self, cause: Cause) -> Self {
        let cause = Some(cause);
        Self { cause, ..self }
    }

    /// Sets whether this error is an explicit refusal of the login.
    #[must_use]
    pub fn denied_if(self, is_denied: bool) -> Self {
        Self { is_denied, ..self }
    }

    /// Marks this error as that of a server which took the connection, and then sent nothing.
    #[must_use]
    pub fn silent(self) -> Self {
        let is_silent = true;
        Self { is_silent, ..self }
    }

    /// The same error at a server that has worked with these settings. Its silence then means that
    /// it hangs, and not that it speaks another protocol.
    #[must_use]
    pub fn after_success(mut self) -> Self {
        if self.is_silent {
            self.stage = Stage::Request;
        }
        self
    }

    /// Marks this error as concerning an address that the cluster advertised.
    pub fn advertised(self) -> Self {
        Self {
            advertised: true,
            ..self
        }
    }

    /// The remedy for the uplink `central`.
    pub fn hint(&self) -> String {
        self.hint_for(&Label::central())
    }

    /// Returns the remedy, adapted to the uplink's key names and protocol.
    pub fn hint_for(&self, label: &Label) -> String {
        let special = match self.cause {
            Some(cause) => Some(cause.hint(label)),
            None if label.protocol() == CursorKind::Mqtt => self.stage.hint_mqtt(label),
            None if label.protocol() != CursorKind::Kafka => self.stage.hint_http(label),
            None if self.advertised => self.stage.hint_advertised(label),
            None => None,
        };
        special.unwrap_or_else(|| self.stage.hint(label))
    }

    /// The error as a problem of this uplink.
    pub fn problem(&self, label: &Label) -> Problem {
        Problem::new(
            self.stage.alarm(),
            self.describe(label),
            self.hint_for(label),
        )
    }

    /// Whether the error may clear without intervention.
    pub(crate) fn is_transient(&self) -> bool {
        match self.stage {
            Stage::Tcp | Stage::Proxy => matches!(self.cause, None | Some(Cause::ProxyUnreachable)),
            stage => matches!(stage, Stage::Refused | Stage::Broken | Stage::Request),
        }
    }

    /// Whether the attempt failed before a TCP connection was established. Such an attempt costs
    /// almost no traffic, and needs no intervention at the server.
    pub fn is_early(&self) -> bool {
        matches!(self.stage, Stage::Dns | Stage::Tcp | Stage::Proxy)
    }

    /// The alarm this error belongs to.
    pub fn alarm_code(&self) -> &'static str {
        self.stage.alarm().as_str()
    }

    /// Converts the I/O error of a request, such as a broken connection or a timeout.
    pub fn of_io(address: &str, error: &io::Error) -> Self {
        let stage = match error.kind() {
            // With TLS 1.3, a server refuses our certificate only after the handshake.
            _ if tls_error(error).is_some() => Stage::Tls,
            io::ErrorKind::TimedOut => Stage::Request,
            _ => Stage::Broken,
        };
        Self {
            cause: tls_error(error).and_then(Fault::of).map(Cause::Tls),
            is_denied: tls_error(error).is_some_and(is_about_certificate),
            ..Self::new(stage, address, plain_message(error))
        }
    }

    /// Formats the address, stage and reason, using the terms of the uplink's protocol.
    pub fn describe(&self, label: &Label) -> String {
        let what = match self.stage {
            Stage::Dns => "name not resolved",
            Stage::Tcp | Stage::Proxy => "no connection",
            Stage::Tls => "TLS failed",
            Stage::TlsName => "certificate is for another name",
            Stage::TlsDate => "certificate is not valid now",
            Stage::LocalFile => "file cannot be used",
            Stage::PasswordFile => "password file cannot be used",
            Stage::Token => "no login",
            Stage::Sasl => "authentication refused",
            Stage::Refused if label.protocol() == CursorKind::Mqtt => "refused by the broker",
            Stage::Refused => "refused by the cluster",
            Stage::Protocol => "not understood",
            Stage::Broken => "connection lost",
            Stage::Request => "no answer in time",
            Stage::Program => "stopped",
        };
        format!("{}: {what}: {}", self.address, self.reason)
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&Label::central()))
    }
}

impl std::error::Error for ConnectError {}

/// Whether one side has refused the certificate of the other, or has missed one.
fn is_about_certificate(error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(_))
        || *error == rustls::Error::AlertReceived(rustls::AlertDescription::AccessDenied)
        || matches!(
            Fault::of(error),
            Some(Fault::RefusesOurs | Fault::MissesOurs)
        )
}

/// Escapes and truncates a message from another program, so that it fits on one line of an alarm.
pub fn quote(text: &str) -> String {
    let end = text.floor_char_boundary(QUOTE_BYTES_MAX);
    let cut = if end < text.len() { "…" } else { "" };
    format!("{}{cut}", base::escape(&text[..end]))
}

/// Formats an I/O error for users, without the OS error number or rustls's internal names.
pub fn plain_message(error: &io::Error) -> String {
    if let Some(error) = tls_error(error) {
        return words::describe(error);
    }
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".into(),
        io::ErrorKind::TimedOut => "connection timed out".into(),
        io::ErrorKind::ConnectionReset => "connection reset by the other side".into(),
        io::ErrorKind::UnexpectedEof => "closed by the other side".into(),
        io::ErrorKind::NetworkUnreachable => "network unreachable".into(),
        io::ErrorKind::HostUnreachable => "no route to host".into(),
        _ => {
            let text = error.to_string();
            text.split(" (os error").next().unwrap_or_default().into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remedy_names_the_keys_of_its_uplink() {
        let keys = [
            (
                Label::central(),
                " central.bootstrap",
                " central.tls.ca_file",
            ),
            (
                Label::kafka("eu-central"),
                " uplink.eu-central.kafka",
                " uplink.eu-central.tls.ca_file",
            ),
            (
                Label::mqtt("central"),
                " uplink.central.mqtt",
                " uplink.central.tls.ca_file",
            ),
        ];
        for (label, address, ca_file) in keys {
            let hint = |stage| ConnectError::new(stage, "", "").hint_for(&label);
            assert!(hint(Stage::Dns).contains(address));
            assert!(hint(Stage::Tls).contains(ca_file));
        }
    }
}
