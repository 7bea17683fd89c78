//! Causes of connection failures that need a more specific hint than their stage gives.

use base::pki::words::Fault;

use super::REPAIR_FILE;
use crate::Label;

/// A cause for which the hint of its stage would be misleading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A name that ends in `.local` has no address.
    MulticastDns,
    /// The proxy cannot be reached, or is not of the configured kind.
    ProxyUnreachable,
    /// The proxy rejected the user name or password.
    ProxyLogin,
    /// The proxy cannot reach the server, or is not allowed to.
    ProxyDenies,
    /// The token server did not return a token.
    TokenServer,
    /// The token command did not return a token.
    TokenCommand,
    /// The file with the token, or with the keys for it, cannot be used.
    TokenFile,
    /// The cluster rejected the token.
    TokenRefused,
    /// The TLS handshake failed for a reason that the usual hints about the CA and server name do
    /// not cover.
    Tls(Fault),
}

impl Cause {
    /// Returns the remedy, using the uplink's key names.
    pub(super) fn hint(self, label: &Label) -> String {
        let prefix = label.key("");
        match self {
            Self::MulticastDns => {
                "a name in .local needs multicast DNS, which a container lacks: install \
                 libnss-mdns and avahi-daemon, enter the name in /etc/hosts, or use the server's \
                 IP address"
                    .into()
            }
            Self::ProxyUnreachable => {
                format!(
                    "check the address and the scheme of {prefix}proxy, and that the proxy runs"
                )
            }
            Self::ProxyLogin => format!(
                "check the user in {prefix}proxy, as in http://USER@HOST:PORT, and \
                 {prefix}proxy_password_file"
            ),
            Self::ProxyDenies => {
                "allow this host and port at the proxy (Squid: SSL_ports; tinyproxy: \
                 ConnectPort), and check that the server runs"
                    .into()
            }
            Self::TokenServer => format!(
                "check {prefix}sasl.token_url, client_id, secret_file and scope against the token \
                 server"
            ),
            Self::TokenCommand => format!(
                "run {prefix}sasl.token_command as the gateway's user: it must print a token and \
                 end"
            ),
            Self::TokenFile => REPAIR_FILE.into(),
            Self::TokenRefused => format!(
                "check the token's issuer, audience and scope, and {prefix}sasl.extensions, \
                 against the cluster, whose log says more; for Amazon MSK, check the keys and \
                 their IAM policy"
            ),
            Self::Tls(Fault::Version1 | Fault::NoName) => format!(
                "set {prefix}tls.legacy_certificates = true, with its authority in \
                 {prefix}tls.ca_file; or name a copy of it as {prefix}tls.pinned_cert_file in the \
                 place of ca_file"
            ),
            Self::Tls(Fault::RefusesOurs | Fault::MissesOurs) => format!(
                "set {prefix}tls.cert_file and {prefix}tls.key_file to a client certificate that \
                 the broker trusts"
            ),
            Self::Tls(Fault::OwnAuthority) => {
                format!("name a copy of that certificate as {prefix}tls.ca_file")
            }
            Self::Tls(Fault::NotPinned) => format!(
                "if the broker has a new key, add its certificate to {prefix}tls.pinned_cert_file"
            ),
            Self::Tls(Fault::NoVersion) => format!(
                "the broker needs TLS 1.2 or 1.3, and no older one than {prefix}tls.version_min"
            ),
        }
    }
}
