//! Explains the errors of rustls and webpki in plain language. Listeners and uplinks add the
//! remedies, which name their own settings.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};

/// The peer's certificate is accepted only with `legacy_certificates`.
pub const VERSION_1: &str = "its certificate is X.509 version 1";
/// The server's certificate needs `legacy_certificates`, because it has only a common name.
pub const NO_NAME: &str = "its certificate has no subject alternative name";
/// The peer presented a CA certificate that is not among the trusted ones.
pub const OWN_AUTHORITY: &str = "its certificate is self-signed, or that of an authority";
/// The server's key is not pinned.
pub const NOT_PINNED: &str = "its certificate has another key than the pinned one";
/// The other side has sent an alert about our certificate.
pub const REFUSES_OURS: &str = "it does not accept the certificate of this gateway";
/// The other side has sent an alert because we showed no certificate.
pub const MISSES_OURS: &str = "it asks for a client certificate";
/// The two sides do not agree on a version.
pub const NO_VERSION: &str = "it has no version of TLS in common with this gateway";

const NO_CIPHER: &str = "it has no cipher or kind of key in common with this gateway";

/// A handshake failure that has a specific remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// See [`VERSION_1`].
    Version1,
    /// See [`NO_NAME`].
    NoName,
    /// See [`OWN_AUTHORITY`].
    OwnAuthority,
    /// See [`NOT_PINNED`].
    NotPinned,
    /// See [`REFUSES_OURS`].
    RefusesOurs,
    /// See [`MISSES_OURS`].
    MissesOurs,
    /// See [`NO_VERSION`].
    NoVersion,
}

impl Fault {
    /// Classifies an error, or returns `None` if it is not one of these faults.
    pub fn of(error: &Error) -> Option<Fault> {
        use CertificateError as Reason;
        Some(match error {
            Error::InvalidCertificate(reason) => match (reason, webpki_error(error)) {
                (Reason::NotValidForName, _) => Fault::NoName,
                (Reason::NotValidForNameContext { presented, .. }, _) if presented.is_empty() => {
                    Fault::NoName
                }
                (Reason::ApplicationVerificationFailure, _) => Fault::NotPinned,
                (_, Some(webpki::Error::UnsupportedCertVersion)) => Fault::Version1,
                (_, Some(webpki::Error::CaUsedAsEndEntity)) => Fault::OwnAuthority,
                _ => return None,
            },
            Error::AlertReceived(AlertDescription::CertificateRequired) => Fault::MissesOurs,
            Error::AlertReceived(AlertDescription::ProtocolVersion) => Fault::NoVersion,
            Error::AlertReceived(alert) if why_refused(*alert).is_some() => Fault::RefusesOurs,
            Error::PeerIncompatible(reason) if is_about_version(reason) => Fault::NoVersion,
            _ => return None,
        })
    }
}

/// Extracts the TLS error from an I/O error, if there is one.
pub fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Describes an error in a sentence that refers to the peer as "it".
pub fn describe(error: &Error) -> String {
    let sentence = match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            expected,
            presented,
        }) if !presented.is_empty() => {
            let names = presented[..presented.len().min(8)].join(", ");
            return format!(
                "its certificate is for {names}, not for {}",
                expected.to_str()
            );
        }
        Error::InvalidCertificate(reason) => {
            describe_certificate_error(reason, webpki_error(error))
        }
        Error::AlertReceived(alert) => return describe_alert(*alert),
        Error::NoCertificatesPresented => "it showed no certificate",
        Error::PeerIncompatible(reason) if is_about_version(reason) => NO_VERSION,
        Error::PeerIncompatible(_) => NO_CIPHER,
        Error::InvalidMessage(_) => "it sent something that is not TLS",
        Error::DecryptError => "it sent bytes that cannot be decrypted",
        Error::FailedToGetCurrentTime => "the clock of this gateway cannot be read",
        Error::FailedToGetRandomBytes => "the system gives no random numbers",
        _ => "it broke the rules of TLS",
    };
    sentence.to_owned()
}

/// Extracts a webpki error for which rustls has no variant of its own.
pub(super) fn webpki_error(error: &Error) -> Option<&webpki::Error> {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref(),
        _ => None,
    }
}

fn is_about_version(reason: &PeerIncompatible) -> bool {
    matches!(
        reason,
        PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
            | PeerIncompatible::SupportedVersionsExtensionRequired
            // A ClientHello older than TLS 1.2 lacks this extension.
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
    )
}

fn describe_certificate_error(
    reason: &CertificateError,
    other: Option<&webpki::Error>,
) -> &'static str {
    use CertificateError as Reason;
    match reason {
        Reason::UnknownIssuer => "its certificate is from no authority that is trusted here",
        Reason::Expired | Reason::ExpiredContext { .. } => "its certificate has expired",
        Reason::NotValidYet | Reason::NotValidYetContext { .. } => {
            "its certificate is not valid yet"
        }
        Reason::NotValidForName | Reason::NotValidForNameContext { .. } => NO_NAME,
        Reason::BadSignature => {
            "a signature is wrong: its authority has the name of a trusted one and another key, \
             or an RSA key has fewer than 2048 bits"
        }
        Reason::UnsupportedSignatureAlgorithmContext { .. }
        | Reason::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "its certificate is signed in a way that is not supported, such as SHA-1, P-521 or \
             ECDSA with SHA-512, or by another key than its authority has here"
        }
        Reason::InvalidPurpose | Reason::InvalidPurposeContext { .. } => {
            "the extended key usage of its certificate does not allow this use"
        }
        Reason::ApplicationVerificationFailure => NOT_PINNED,
        _ => describe_webpki_error(other),
    }
}

fn describe_webpki_error(error: Option<&webpki::Error>) -> &'static str {
    use webpki::Error as Reason;
    match error {
        Some(Reason::UnsupportedCertVersion) => VERSION_1,
        Some(Reason::CaUsedAsEndEntity) => OWN_AUTHORITY,
        Some(Reason::EndEntityUsedAsCa | Reason::PathLenConstraintViolated) => {
            "an issuer in its chain is not allowed to sign certificates there"
        }
        Some(Reason::NameConstraintViolation) => {
            "its certificate has a name that its authority may not sign"
        }
        Some(Reason::UnsupportedCriticalExtension) => {
            "its certificate has a critical extension that is not known here"
        }
        _ => "its certificate or chain is malformed",
    }
}

fn describe_alert(alert: AlertDescription) -> String {
    use AlertDescription as Alert;
    if let Some(why) = why_refused(alert) {
        return format!("{REFUSES_OURS}{why}");
    }
    match alert {
        Alert::CertificateRequired => MISSES_OURS.to_owned(),
        Alert::ProtocolVersion => NO_VERSION.to_owned(),
        Alert::HandshakeFailure | Alert::InsufficientSecurity => {
            format!("{NO_CIPHER}, or it needs a client certificate")
        }
        Alert::UnrecognisedName => "it does not know the name that was asked for".into(),
        _ => format!("it ended the connection with TLS alert {}", u8::from(alert)),
    }
}

/// The end of the sentence for an alert that refuses our certificate.
fn why_refused(alert: AlertDescription) -> Option<&'static str> {
    use AlertDescription as Alert;
    Some(match alert {
        Alert::UnknownCA => ", whose authority it does not know",
        Alert::CertificateExpired => ", which is not valid by its clock",
        Alert::CertificateRevoked => ", which is revoked",
        // The peer trusts an authority with the same name as ours but a different key.
        Alert::DecryptError => ", whose signature it finds wrong",
        Alert::BadCertificate | Alert::UnsupportedCertificate | Alert::CertificateUnknown => "",
        _ => return None,
    })
}
