//! Client TLS for uplinks, using rustls with ring. It loads the trusted CAs and the client
//! certificate, and classifies handshake errors.
//!
//! Files are read again when they change, so that renewed certificates need no restart.

use std::{
    io,
    sync::{Arc, Mutex},
};

use base::pki::words::{describe, tls_error};
use base::pki::{self, Identity, TlsVersion, Trust};
use base::{Stamp, background};
use futures_rustls::{TlsConnector, client::TlsStream};
use rustls::client::danger::ServerCertVerifier;
use rustls::{AlertDescription, CertificateError, ClientConfig};
use rustls_pki_types::{CertificateDer, ServerName};

use crate::{ConnectError, Label, Stage, WrongKey, meter::Metered, plain_message};

/// The key that names the CA file for an uplink's main server.
pub(super) const CA_FILE: &str = "tls.ca_file";

/// The TLS settings of an uplink. An empty string means that the key is not set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// The authorities to trust, instead of those of the system.
    pub ca_file: String,
    /// The gateway's client certificate.
    pub cert_file: String,
    /// The private key of that certificate.
    pub key_file: String,
    /// The name in the server's certificate, if it is not that of the host.
    pub server_name: String,
    /// The application protocols to offer.
    pub alpn: Vec<String>,
    /// A file of certificates whose public keys identify the server, instead of a CA.
    pub pinned_cert_file: String,
    /// Whether the server's certificate may be of version 1, or have only a common name.
    pub legacy_certificates: bool,
    /// The minimum TLS version.
    pub version_min: TlsVersion,
}

/// The keys of `[tls]` whose files are unusable, each with an error message.
type Faults = Vec<(&'static str, String)>;

/// The verifier for server certificates, and the CA certificates used to complete the client's own
/// chain.
type ServerTrust = (Arc<dyn ServerCertVerifier>, Vec<CertificateDer<'static>>);

impl TlsOptions {
    /// Returns a key of `[tls]` that conflicts with the others, and a message that is phrased to
    /// follow its name.
    pub fn contradiction(&self) -> Option<WrongKey> {
        let (is_pinned, has_ca) = (!self.pinned_cert_file.is_empty(), !self.ca_file.is_empty());
        let (key, why) = match (self.cert_file.is_empty(), self.key_file.is_empty()) {
            (false, true) => ("cert_file", "needs its key: set tls.key_file, too"),
            (true, false) => ("key_file", "needs tls.cert_file: set that, too"),
            _ if is_pinned && (has_ca || self.legacy_certificates) => (
                "pinned_cert_file",
                "takes the place of ca_file and legacy_certificates: leave those out",
            ),
            _ if self.legacy_certificates && !has_ca => (
                "legacy_certificates",
                "needs ca_file, since no public authority issues such certificates",
            ),
            _ => return None,
        };
        Some(WrongKey::new(format!("tls.{key}"), why))
    }

    /// Loads the configured files as a connection would, and returns their problems.
    pub(crate) fn faults(&self, label: &Label) -> Faults {
        let has_trust_file = !self.ca_file.is_empty() || !self.pinned_cert_file.is_empty();
        let verifier = has_trust_file
            .then(|| self.verifier(label, CA_FILE).err())
            .flatten();
        let own = self.identity(label).err().unwrap_or_default();
        verifier.into_iter().chain(own).collect()
    }

    fn verifier(&self, label: &Label, ca_key: &str) -> Result<ServerTrust, (&'static str, String)> {
        if !self.pinned_cert_file.is_empty() {
            let pinned = pki::pinned(&self.pinned_cert_file, &label.key("tls.pinned_cert_file"));
            return Ok((pinned.map_err(|why| ("pinned_cert_file", why))?, Vec::new()));
        }
        let key = label.key(ca_key);
        let trust = match self.ca_file.as_str() {
            "" => {
                Trust::of_system(rustls_native_certs::load_native_certs().certs).ok_or_else(|| {
                    let remedy = format!("install ca-certificates or set {key}");
                    format!("the system has no trusted authorities: {remedy}")
                })
            }
            path => Trust::read(path, &key, self.legacy_certificates),
        };
        let trust = trust.map_err(|why| ("ca_file", why))?;
        let ca_certs = trust.certificates().to_vec();
        Ok((trust.for_servers(), ca_certs))
    }

    fn identity(&self, label: &Label) -> Result<Option<Identity>, Faults> {
        let read = || Identity::read(&label.key("tls."), &self.cert_file, &self.key_file);
        (!self.cert_file.is_empty()).then(read).transpose()
    }
}

/// Performs TLS handshakes with an uplink's settings.
#[derive(Debug, Clone)]
pub(super) struct Tls {
    label: Label,
    /// The key that `config.ca_file` comes from.
    ca_key: &'static str,
    config: TlsOptions,
    /// The most recent `ClientConfig`, with the stamps of the files that it was built from. It is
    /// reused because it holds the session tickets, and a resumed handshake needs far fewer bytes.
    cached: Arc<Cached>,
}

type Cached = Mutex<Option<(Vec<Option<Stamp>>, Arc<ClientConfig>)>>;

impl Tls {
    pub fn new(label: Label, ca_key: &'static str, config: TlsOptions) -> Self {
        Self {
            label,
            ca_key,
            config,
            cached: Arc::default(),
        }
    }

    /// Performs the TLS handshake. An error names the stage that failed.
    pub async fn handshake(
        &self,
        host: &str,
        address: &str,
        stream: Metered,
    ) -> Result<TlsStream<Metered>, ConnectError> {
        let (config, cached) = (self.config.clone(), self.cached.clone());
        let label = self.label.clone();
        let ca_key = self.ca_key;
        let client =
            background::unblock(move || client_config(&label, ca_key, &config, &cached)).await;
        let client = client.map_err(|why| ConnectError::new(Stage::LocalFile, address, why))?;
        let name = match self.config.server_name.as_str() {
            "" => host,
            name => name,
        };
        let name = ServerName::try_from(name.to_owned()).map_err(|_| {
            let why = format!("not a name a certificate can have: {name}");
            ConnectError::new(Stage::TlsName, address, why)
        })?;
        TlsConnector::from(client)
            .connect(name, stream)
            .await
            .map_err(|error| {
                let (stage, reason) = explain(&self.label, &error);
                ConnectError {
                    stage,
                    reason,
                    ..ConnectError::of_io(address, &error)
                }
            })
    }
}

/// Maps a handshake error to its stage and a message.
fn explain(label: &Label, error: &io::Error) -> (Stage, String) {
    let why = match (tls_error(error), error.kind()) {
        (Some(error @ rustls::Error::InvalidCertificate(reason)), _) => {
            return (certificate_stage(reason), describe(error));
        }
        (None, io::ErrorKind::UnexpectedEof) => {
            "closed during the handshake; is this a TLS listener?".into()
        }
        (Some(rustls::Error::InvalidMessage(_)), _) => {
            "the answer is not TLS; is this a TLS listener?".into()
        }
        (Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)), _) => {
            format!("the server takes no protocol in {}", label.key("tls.alpn"))
        }
        _ => plain_message(error),
    };
    (Stage::Tls, why)
}

fn certificate_stage(reason: &CertificateError) -> Stage {
    match reason {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            Stage::TlsName
        }
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => Stage::TlsDate,
        _ => Stage::Tls,
    }
}

fn client_config(
    label: &Label,
    ca_key: &str,
    config: &TlsOptions,
    cached: &Cached,
) -> Result<Arc<ClientConfig>, String> {
    let (cert, key) = (&config.cert_file, &config.key_file);
    let stamps = pki::stamps(&[cert, key, &config.ca_file, &config.pinned_cert_file]);
    let mut cached = base::lock(cached);
    if let Some((cached_stamps, client)) = &*cached
        && *cached_stamps == stamps
    {
        return Ok(client.clone());
    }
    let mut client = build(label, ca_key, config)?;
    client.alpn_protocols = protocols(label, &config.alpn)?;
    let client = Arc::new(client);
    *cached = Some((stamps, client.clone()));
    Ok(client)
}

fn protocols(label: &Label, names: &[String]) -> Result<Vec<Vec<u8>>, String> {
    let checked = |name: &String| match name.len() {
        1..=255 => Ok(name.clone().into_bytes()),
        _ => {
            let key = label.key("tls.alpn");
            Err(format!("{key}: a name must have 1 to 255 bytes: {name:?}"))
        }
    };
    names.iter().map(checked).collect()
}

fn build(label: &Label, ca_key: &str, config: &TlsOptions) -> Result<ClientConfig, String> {
    let (verifier, ca_certs) = config.verifier(label, ca_key).map_err(|(_, why)| why)?;
    let first = |faults: Faults| faults.into_iter().next().unwrap_or_default().1;
    let identity = config.identity(label).map_err(first)?;
    let builder = ClientConfig::builder_with_provider(base::ciphers::provider())
        .with_protocol_versions(config.version_min.and_later())
        .map_err(|error| describe(&error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let Some(mut identity) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    identity.complete(&ca_certs);
    Ok(builder.with_client_cert_resolver(identity.into_resolver()))
}
