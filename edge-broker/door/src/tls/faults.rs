//! Explains failed TLS handshakes, with advice on what to change and where.

use std::io;

use base::pki::words::{Fault, describe, tls_error};
use rustls::{CertificateError, Error};

use crate::Refused;

const UNTRUSTED: &str = "the client does not trust the certificate of this gateway: give it the \
                         file of the authority (ca.crt), and connect by a name or address that \
                         the certificate has";
const DISCONNECTED: &str = "the client left in the middle of the TLS handshake: it may not trust \
                    the certificate of this gateway";
const NO_CERTIFICATE: &str = "the client showed no certificate, and this port asks for one: give \
                          it a certificate, or set client_certificate = \"optional\"";
const UNKNOWN_ISSUER: &str = "the certificate of the client is from no authority in client_ca_file";
const EXPIRED: &str =
    "the certificate of the client has ended, or the clock of this gateway is wrong";
const VERSION_1: &str = "the certificate of the client is X.509 version 1: set \
                         legacy_certificates = true in this listener";
const UNUSABLE: &str = "the certificate of the client cannot be used";
const TOO_OLD: &str = "the client and this gateway have no version of TLS in common: 1.2 or 1.3 is \
                       needed, see tls_version_min";
const NO_CIPHER: &str = "the client and this gateway have no cipher in common: ECDHE with AES-GCM \
                         or ChaCha20 is needed, and a device that knows only RSA needs such a \
                         certificate (edge-broker certificate --rsa)";
const BROKEN: &str = "the TLS handshake failed";

/// Why a handshake failed.
pub(super) fn explain(error: &io::Error) -> Refused {
    let Some(error) = tls_error(error) else {
        return Refused::new(match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::Other => BROKEN,
            _ => DISCONNECTED,
        });
    };
    let detail = describe(error);
    let fault = Fault::of(error);
    let what = match error {
        Error::NoCertificatesPresented => return Refused::new(NO_CERTIFICATE),
        Error::InvalidCertificate(reason) => match reason {
            CertificateError::UnknownIssuer => return Refused::new(UNKNOWN_ISSUER),
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                return Refused::new(EXPIRED);
            }
            _ if fault == Some(Fault::Version1) => return Refused::new(VERSION_1),
            _ => UNUSABLE,
        },
        _ if fault == Some(Fault::NoVersion) => return Refused::new(TOO_OLD),
        Error::PeerIncompatible(_) => return Refused::new(NO_CIPHER),
        _ if fault == Some(Fault::RefusesOurs) => UNTRUSTED,
        _ => BROKEN,
    };
    Refused { what, detail }
}
