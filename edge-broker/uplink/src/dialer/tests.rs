//! ALPN, and messages that name the keys of their uplink. The tests of `cloud-sync` go through
//! every stage of a connection.

use std::fs;

use futures_rustls::TlsAcceptor;
use rustls::ServerConfig;
use rustls_pki_types::PrivatePkcs8KeyDer;
use smol::net::TcpListener;

use super::*;

/// Dials a TLS server that speaks only the protocol `mqtt`; gives the protocol that it agreed to.
fn dial(change: impl FnOnce(&mut TlsOptions)) -> Result<Option<Vec<u8>>, ConnectError> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, made.cert.pem()).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let provider = base::ciphers::provider();
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let (builder, chain) = (builder.with_no_client_auth(), vec![made.cert.der().clone()]);
    let mut server = builder.with_single_cert(chain, key.into()).unwrap();
    server.alpn_protocols = vec![b"mqtt".to_vec()];
    let mut options = TlsOptions {
        ca_file: file.path().to_str().unwrap().into(),
        ..TlsOptions::default()
    };
    change(&mut options);
    let dialer = Dialer::new(Label::mqtt("aws"), Some(options), Arc::default());
    smol::block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let served = smol::spawn(async move {
            let socket = listener.accept().await.unwrap().0;
            TlsAcceptor::from(Arc::new(server)).accept(socket).await
        });
        let _dialed = dialer.dial("127.0.0.1", port).await?;
        let stream = served.await.unwrap();
        Ok(stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec))
    })
}

#[test]
fn a_refused_client_certificate_is_not_blamed_on_the_authority() {
    use rustls::AlertDescription::{CertificateRequired, HandshakeFailure, UnknownCA};
    for alert in [CertificateRequired, UnknownCA, HandshakeFailure] {
        let error = std::io::Error::other(rustls::Error::AlertReceived(alert));
        let hint = ConnectError::of_io("a:1", &error).hint_for(&Label::mqtt("hub"));
        let names_own = hint.contains("uplink.hub.tls.cert_file");
        assert_eq!(names_own, alert != HandshakeFailure, "{hint}");
    }
}

#[test]
fn the_protocols_of_alpn_are_offered() {
    assert_eq!(dial(|_| ()), Ok(None));
    let agreed = dial(|tls| tls.alpn = vec!["other".into(), "mqtt".into()]);
    assert_eq!(agreed, Ok(Some(b"mqtt".to_vec())));
    let refused = dial(|tls| tls.alpn = vec!["other".into()]).unwrap_err();
    assert!(refused.reason.contains("uplink.aws.tls.alpn"), "{refused}");
}

/// rustls asserts that a protocol's name is not empty.
#[test]
fn an_impossible_protocol_is_an_error() {
    for name in [String::new(), "x".repeat(256)] {
        let refused = dial(|tls| tls.alpn = vec![name]).unwrap_err();
        assert!(refused.reason.contains("1 to 255 bytes"), "{refused}");
    }
}

#[test]
fn errors_and_hints_name_the_keys_of_the_uplink() {
    let missing = dial(|tls| tls.ca_file += ".missing").unwrap_err();
    assert!(
        missing.reason.contains("uplink.aws.tls.ca_file"),
        "{missing}"
    );
    let other = dial(|tls| tls.server_name = "other.example.com".into()).unwrap_err();
    let hint = other.hint_for(&Label::mqtt("aws"));
    assert!(hint.ends_with("set uplink.aws.tls.server_name"), "{hint}");
}
