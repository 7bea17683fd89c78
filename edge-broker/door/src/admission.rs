//! The admission settings that `[[mqtt.listener]]` and `[[kafka.listener]]` share.
//!
//! Each door declares these settings in its own section. They are interpreted here, so that they
//! mean the same at both doors.

use std::sync::Arc;

use base::certificate::{alternative_name, common_name};
use base::pki::TlsVersion;

use crate::certified::Certified;
use crate::tls::{Tls, TlsFiles};

const BOTH_OR_NEITHER: &str = "goes together with cert_file: set both or neither";
const NEEDS_TLS: &str = "needs TLS, which alone shows certificates: set cert_file and key_file";
const NO_TLS: &str = "has no effect without TLS: set cert_file and key_file, or leave it out";
const NEEDS_CLIENT_CA: &str =
    "has no effect without client_ca_file: set that, too, or leave it out";

/// Clients that may connect without an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Anonymous {
    /// Programs on this machine, until the gateway has users or a password file. See
    /// [`Accounts::in_effect`](crate::accounts::Accounts::in_effect).
    #[default]
    Auto,
    /// Programs on this machine.
    Loopback,
    /// Everybody who can reach the listener.
    Yes,
    /// Nobody.
    No,
}

settings::names!(Anonymous {
    Auto = "auto",
    Loopback = "loopback",
    Yes = "yes",
    No = "no",
});

impl Anonymous {
    /// The policy for one client, which is `No` if the client is too far away.
    pub fn for_peer(self, is_local: bool) -> Anonymous {
        match self {
            Anonymous::Auto | Anonymous::Loopback if !is_local => Anonymous::No,
            policy => policy,
        }
    }
}

/// Whether a client needs a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCertificate {
    /// The handshake fails without a certificate.
    Required,
    /// A client without a certificate logs in like any other.
    Optional,
}

settings::names!(ClientCertificate {
    Required = "required",
    Optional = "optional",
});

/// The name in a certificate that a client is known by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientIdentity {
    /// The common name of the subject.
    CommonName,
    /// The first of the subject alternative names.
    AlternativeName,
}

settings::names!(ClientIdentity {
    CommonName = "cn",
    AlternativeName = "san",
});

impl ClientIdentity {
    /// Identifies the client of a DER certificate, or returns `None` if that has no such name.
    pub fn read(self, certificate: &[u8]) -> Option<Certified> {
        let name = match self {
            ClientIdentity::CommonName => common_name(certificate),
            ClientIdentity::AlternativeName => alternative_name(certificate),
        };
        Some(Certified::new(name?, certificate))
    }
}

/// A listener's TLS settings. An empty path means that the setting is not set.
#[derive(Clone, Copy, Debug)]
pub struct TlsKeys<'a> {
    /// The certificate of the gateway.
    pub cert_file: &'a str,
    /// The certificate's private key.
    pub key_file: &'a str,
    /// The certificate authorities that are trusted to sign client certificates.
    pub client_ca_file: &'a str,
    /// Whether clients need such a certificate.
    pub client_certificate: ClientCertificate,
    /// The field of a client's certificate that holds its name.
    pub client_identity: ClientIdentity,
}

impl TlsKeys<'_> {
    /// Returns the settings that conflict with others, each with its remedy.
    pub fn contradictions(self) -> Vec<(&'static str, &'static str)> {
        let [has_cert, has_key, has_ca] =
            [self.cert_file, self.key_file, self.client_ca_file].map(|path| !path.is_empty());
        let is_optional = self.client_certificate != ClientCertificate::Required;
        let has_identity = self.client_identity != ClientIdentity::CommonName;
        let rules = [
            (has_cert != has_key, "key_file", BOTH_OR_NEITHER),
            (has_ca && !has_cert, "client_ca_file", NEEDS_TLS),
            (
                !has_ca && is_optional,
                "client_certificate",
                NEEDS_CLIENT_CA,
            ),
            (!has_ca && has_identity, "client_identity", NEEDS_CLIENT_CA),
        ];
        let broken = rules.into_iter().filter(|(is_broken, ..)| *is_broken);
        broken.map(|(_, key, remedy)| (key, remedy)).collect()
    }

    /// Loads the files if a certificate is configured. Errors mention `section`, such as
    /// `mqtt.listener[1]`.
    pub fn open(self, section: String) -> Option<Arc<Tls>> {
        self.files(section).open()
    }

    /// Returns the file settings without reading the files, so that the caller can fill in further
    /// settings.
    pub fn files(self, section: String) -> TlsFiles {
        TlsFiles {
            section,
            cert_file: self.cert_file.to_owned(),
            key_file: self.key_file.to_owned(),
            client_ca_file: self.client_ca_file.to_owned(),
            client_required: self.client_certificate == ClientCertificate::Required,
            ..TlsFiles::default()
        }
    }
}

impl TlsFiles {
    /// Returns the conflicting settings that [`TlsKeys`] does not cover, each with its remedy.
    pub fn contradictions(&self) -> Vec<(&'static str, &'static str)> {
        let (is_plain, has_ca) = (self.cert_file.is_empty(), !self.client_ca_file.is_empty());
        let (has_chain, is_legacy) = (!self.chain_file.is_empty(), self.legacy_certificates);
        let has_version = self.version_min != TlsVersion::default();
        let has_size = self.record_bytes_max.is_some();
        let rules = [
            (is_plain && has_chain, "chain_file", NO_TLS),
            (is_plain && has_version, "tls_version_min", NO_TLS),
            (is_plain && has_size, "tls_record_bytes_max", NO_TLS),
            (!has_ca && is_legacy, "legacy_certificates", NEEDS_CLIENT_CA),
        ];
        let broken = rules.into_iter().filter(|(is_broken, ..)| *is_broken);
        broken.map(|(_, key, remedy)| (key, remedy)).collect()
    }

    /// Reads the files, if there is a certificate.
    pub fn open(self) -> Option<Arc<Tls>> {
        (!self.cert_file.is_empty()).then(|| Tls::open(self))
    }

    /// Like `open`, for a reload. A listener whose TLS settings are unchanged keeps its loaded
    /// certificate.
    pub fn reopen(self, previous: Option<&Arc<Tls>>) -> Option<Arc<Tls>> {
        let unchanged = previous.filter(|tls| tls.has_files(&self));
        unchanged.cloned().or_else(|| self.open())
    }
}
