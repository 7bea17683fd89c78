//! The files of a listener: its certificate and key, and the authority of its clients.

use std::sync::Arc;

use base::certificate::{Expiry, expiry, not_after, server_names};
use base::pki::{self, Identity, TlsVersion, Trust};
use base::{Stamp, certificates, ciphers};
use rustls::ServerConfig;
use rustls::crypto::ring::Ticketer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};

/// The most that encryption adds to a record: the nonce and the tag of AES-GCM in TLS 1.2.
const CIPHER_BYTES: usize = 24;

/// A listener's TLS settings: the paths of PEM files and some options, named as in the
/// configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The configuration section, such as `mqtt.listener[1]`, for use in messages.
    pub section: String,
    /// The file with the certificate, followed by its intermediate certificates.
    pub cert_file: String,
    /// The certificate's private key, which only its owner may read.
    pub key_file: String,
    /// The file in which to find the certificates that `cert_file` lacks, or "" for none.
    pub chain_file: String,
    /// The authorities of the clients. If this is empty, no client is asked for a certificate.
    pub client_ca_file: String,
    /// Whether clients without a certificate are refused.
    pub client_required: bool,
    /// Whether the certificate of a client may be of X.509 version 1.
    pub legacy_certificates: bool,
    /// The oldest version that a client may use.
    pub version_min: TlsVersion,
    /// The size of the largest record that is sent, with its header and its tag.
    pub record_bytes_max: Option<usize>,
}

/// All that a handshake needs.
pub(super) struct Loaded {
    pub config: ServerConfig,
    pub not_after: Option<u64>,
    pub expiry: Option<Expiry>,
    pub names: Vec<String>,
}

/// The settings whose files cannot be used, each with an error message.
type Faults = Vec<(&'static str, String)>;

impl TlsFiles {
    /// Loads the files as a listener would. Returns the certificate's expiry in seconds since 1970,
    /// or else each setting whose file cannot be used, with an error message.
    pub fn check(&self) -> Result<Option<u64>, Vec<(&'static str, String)>> {
        match self.cert_file.is_empty() {
            true => Ok(None),
            false => self.load().map(|loaded| loaded.not_after),
        }
    }

    pub(super) fn stamps(&self) -> Vec<Option<Stamp>> {
        let (cert, key) = (&self.cert_file, &self.key_file);
        pki::stamps(&[cert, key, &self.chain_file, &self.client_ca_file])
    }

    pub(super) fn load(&self) -> Result<Loaded, Faults> {
        let prefix = format!("{}.", self.section);
        let identity = Identity::read(&prefix, &self.cert_file, &self.key_file);
        let chain = self.optional("chain_file", &self.chain_file, certificates);
        let read = |path: &str, key: &str| Trust::read(path, key, self.legacy_certificates);
        let trust = self.optional("client_ca_file", &self.client_ca_file, read);
        let (mut identity, mut issuers, trust) = match (identity, chain, trust) {
            (Ok(identity), Ok(chain), Ok(trust)) => (identity, chain.unwrap_or_default(), trust),
            (identity, chain, trust) => {
                let faults = [identity.err(), chain.err(), trust.err()];
                return Err(faults.into_iter().flatten().flatten().collect());
            }
        };
        issuers.extend(trust.iter().flat_map(Trust::certificates).cloned());
        identity.complete(&issuers);
        let not_after = not_after(identity.certificate());
        let expiry = expiry(identity.certificate());
        let names = server_names(identity.certificate(), true);
        let failed = || {
            vec![(
                "cert_file",
                format!("{prefix}cert_file: TLS cannot be set up"),
            )]
        };
        Ok(Loaded {
            config: self.config(identity, trust).ok_or_else(failed)?,
            not_after,
            expiry,
            names,
        })
    }

    /// Reads the file of an optional setting.
    fn optional<T>(
        &self,
        key: &'static str,
        path: &str,
        read: impl FnOnce(&str, &str) -> Result<T, String>,
    ) -> Result<Option<T>, Faults> {
        let read = (!path.is_empty()).then(|| read(path, &format!("{}.{key}", self.section)));
        read.transpose().map_err(|why| vec![(key, why)])
    }

    fn config(&self, identity: Identity, trust: Option<Trust>) -> Option<ServerConfig> {
        let clients = match trust {
            Some(trust) => trust.for_clients(self.client_required)?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mut config = ServerConfig::builder_with_provider(ciphers::provider())
            .with_protocol_versions(self.version_min.and_later())
            .ok()?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(identity.into_resolver());
        config.ignore_client_order = !ciphers::has_aes();
        // Session tickets save a returning client and the gateway most of the handshake. They use
        // no memory here, and become invalid when the files are reloaded.
        config.ticketer = Ticketer::new().ok()?;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 1;
        let bytes_max = self.record_bytes_max;
        config.max_fragment_size = bytes_max.map(|bytes| bytes.saturating_sub(CIPHER_BYTES));
        Some(config)
    }
}
