//! TLS 1.3 between machines that know each other by their keys.
//!
//! The handshake proves only that the other side holds the key that it presents. `Port::dial`
//! checks that key for outgoing connections. For incoming ones, `Links` checks it against its table
//! of peers, which changes at run time. Host names and dates are not checked. Session resumption is
//! disabled, so every connection proves its key, and a removed member stays out.

use std::sync::Arc;

use base::ciphers::{default_provider, has_aes};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::ring::cipher_suite;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved, ServerConfig,
    SignatureScheme,
};

use crate::Identity;

/// Returns the configuration of a client that speaks `protocol`.
pub(crate) fn client(identity: &Identity, protocol: &[u8]) -> Arc<QuicClientConfig> {
    let provider = provider();
    let verifier = Arc::new(AnyKeyVerifier(provider.signature_verification_algorithms));
    let resolver = AlwaysResolvesClientRawPublicKeys::new(identity.pair.clone());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .expect("ring has suites of TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Arc::new(QuicClientConfig::try_from(config).expect("AES-128 is among the suites"))
}

/// Returns the configuration of a server that speaks `protocols`.
pub(crate) fn server(identity: &Identity, protocols: &[&[u8]]) -> Arc<QuicServerConfig> {
    let provider = provider();
    let verifier = Arc::new(AnyKeyVerifier(provider.signature_verification_algorithms));
    let resolver = AlwaysResolvesServerRawPublicKeys::new(identity.pair.clone());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .expect("ring has suites of TLS 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(resolver));
    config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
    config.send_tls13_tickets = 0;
    config.ignore_client_order = !has_aes();
    Arc::new(QuicServerConfig::try_from(config).expect("AES-128 is among the suites"))
}

/// Returns a provider that prefers ChaCha20 on processors without AES instructions, where it is
/// several times faster. It is used if either side prefers it. AES-128 is always included, because
/// QUIC needs it for the first packets.
fn provider() -> Arc<CryptoProvider> {
    let mut suites = vec![
        cipher_suite::TLS13_AES_128_GCM_SHA256,
        cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    if !has_aes() {
        suites.reverse();
    }
    Arc::new(CryptoProvider {
        cipher_suites: suites,
        ..default_provider()
    })
}

/// A verifier that accepts any key, as long as the peer signs the handshake with it.
#[derive(Debug)]
struct AnyKeyVerifier(WebPkiSupportedAlgorithms);

/// The error for a TLS 1.2 signature. It cannot occur, because TLS 1.2 is not offered.
const TLS12: Error =
    Error::PeerMisbehaved(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme);

/// The methods that are the same for the verifier of a server and that of a client.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(TLS12)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key = SubjectPublicKeyInfoDer::from(key.as_ref());
            verify_tls13_signature_with_raw_key(message, &key, signed, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_schemes()
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for AnyKeyVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for AnyKeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}
