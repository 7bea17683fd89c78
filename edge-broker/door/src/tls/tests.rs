//! Handshakes with rustls as the client, over real sockets: who gets in, with which certificate.
//!
//! The language: a `Plant` has an authority and the files of one listener.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use base::common_name;
use futures_rustls::TlsConnector;
use futures_rustls::client::TlsStream;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{PrivateKeyDer, ServerName};
use smol::Async;
use smol::future::zip;
use smol::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

pub(crate) type Socket = Async<TcpStream>;

/// A certificate and its key, in PEM.
pub(crate) type Issued = (String, String);

pub(crate) struct Plant {
    folder: tempfile::TempDir,
    authority: Issuer<'static, KeyPair>,
}

const DAY: Duration = Duration::from_secs(86_400);

impl Plant {
    pub(crate) fn new() -> Plant {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let name = folder.path().to_str().unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let authority = Issuer::new(params, key);
        let plant = Plant { folder, authority };
        plant.write("ca.crt", &pem);
        plant.certify("first");
        plant
    }

    fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).unwrap();
        fs::set_permissions(self.path(file), fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Gives the listener a new certificate, with this common name.
    fn certify(&self, name: &str) {
        let (certificate, key) = self.issue(name);
        self.write("server.crt", &certificate);
        self.write("server.key", &key);
    }

    pub(crate) fn issue(&self, name: &str) -> Issued {
        self.issue_from(name, SystemTime::now() - DAY)
    }

    /// A certificate that is valid for two days.
    fn issue_from(&self, name: &str, begin: SystemTime) -> Issued {
        let mut params = CertificateParams::new(vec!["localhost".into()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (begin.into(), (begin + 2 * DAY).into());
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.authority).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    pub(crate) fn files(&self) -> TlsFiles {
        let path = |file| self.path(file).to_str().unwrap().to_owned();
        TlsFiles {
            section: "mqtt.listener[0]".into(),
            cert_file: path("server.crt"),
            key_file: path("server.key"),
            ..TlsFiles::default()
        }
    }

    /// The same, and clients are asked for a certificate.
    fn files_for_clients(&self, client_required: bool) -> TlsFiles {
        TlsFiles {
            client_ca_file: self.path("ca.crt").to_str().unwrap().into(),
            client_required,
            ..self.files()
        }
    }

    /// A client that trusts the authority.
    pub(crate) fn client(
        &self,
        own: Option<&Issued>,
        version: &'static SupportedProtocolVersion,
    ) -> TlsConnector {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            base::certificates(self.path("ca.crt").to_str().unwrap(), "").unwrap(),
        );
        connector(roots, own, version)
    }
}

fn connector(
    roots: RootCertStore,
    own: Option<&Issued>,
    version: &'static SupportedProtocolVersion,
) -> TlsConnector {
    let provider = base::ciphers::provider();
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots);
    let config = match own {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            builder.with_client_auth_cert(chain, key).unwrap()
        }
    };
    TlsConnector::from(Arc::new(config))
}

/// Both ends of a connection: ours and the client's.
pub(crate) fn pair() -> (Stream, Socket) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (ours, _) = listener.accept().unwrap();
    (ours.try_into().unwrap(), Async::new(client).unwrap())
}

pub(crate) async fn connect(
    client: TlsConnector,
    socket: Socket,
) -> std::io::Result<TlsStream<Socket>> {
    let name = ServerName::try_from("localhost").unwrap();
    client.connect(name, socket).await
}

type Accepted = Result<(Stream, Option<CertificateDer<'static>>), Refused>;

/// Both sides of a handshake.
fn shake(tls: &Arc<Tls>, client: TlsConnector) -> (Accepted, std::io::Result<TlsStream<Socket>>) {
    let (ours, theirs) = pair();
    smol::block_on(zip(tls.accept(ours), connect(client, theirs)))
}

/// The common name of the certificate that a new connection gets to see.
fn shown(tls: &Arc<Tls>, plant: &Plant) -> String {
    let (_, client) = shake(tls, plant.client(None, &TLS13));
    let client = client.unwrap();
    common_name(&client.get_ref().1.peer_certificates().unwrap()[0]).unwrap()
}

/// Nobody flushes behind the door: bytes that TLS had kept for later stayed there.
#[test]
fn what_is_written_arrives_without_a_flush() {
    let plant = Plant::new();
    let tls = Tls::open(plant.files());
    for version in [&TLS12, &TLS13] {
        let (ours, theirs) = shake(&tls, plant.client(None, version));
        let ((mut ours, _), mut theirs) = (ours.unwrap(), theirs.unwrap());
        let bytes: Vec<u8> = (0..9_000_000_u32).map(|at| (at / 5) as u8).collect();
        let mut read = vec![0; bytes.len()];
        let write = ours.write_all(&bytes);
        let slowly = async {
            smol::Timer::after(Duration::from_millis(50)).await;
            theirs.read_exact(&mut read).await
        };
        let (written, whole) = smol::block_on(zip(write, slowly));
        written.and(whole).unwrap();
        assert!(read == bytes, "other bytes arrived");
        let (back, closed) = smol::block_on(async {
            theirs.write_all(b"back").await.unwrap();
            theirs.close().await.unwrap();
            let mut back = String::new();
            (
                ours.read_to_string(&mut back).await.map(|_| back),
                ours.close().await,
            )
        });
        assert_eq!(back.unwrap(), "back");
        closed.unwrap();
    }
}

#[test]
fn a_new_certificate_is_used_and_a_broken_one_is_not() {
    let plant = Plant::new();
    let tls = Tls::open(plant.files());
    assert_eq!((shown(&tls, &plant).as_str(), tls.fault()), ("first", None));
    assert!(tls.not_after().is_some());
    let (ours, theirs) = shake(&tls, plant.client(None, &TLS13));
    let ((mut ours, _), mut theirs) = (ours.unwrap(), theirs.unwrap());

    plant.certify("second");
    // The files are looked at every few seconds only.
    assert_eq!(shown(&tls, &plant), "first");
    tls.look();
    assert_eq!(shown(&tls, &plant), "second");

    let (_, key_of_another) = plant.issue("other");
    plant.write("server.key", &key_of_another);
    tls.look();
    let fault = tls.fault().unwrap();
    assert!(
        fault.contains("key_file does not belong to cert_file"),
        "{fault}"
    );
    plant.write("server.crt", "");
    tls.look();
    let fault = tls.fault().unwrap();
    assert!(
        fault.contains("cert_file holds no PEM certificate"),
        "{fault}"
    );
    assert_eq!(shown(&tls, &plant), "second");

    plant.certify("third");
    fs::set_permissions(plant.path("server.key"), fs::Permissions::from_mode(0o644)).unwrap();
    tls.look();
    let fault = tls.fault().unwrap();
    assert!(
        fault.starts_with("mqtt.listener[0].key_file: others may read it"),
        "{fault}"
    );
    fs::set_permissions(plant.path("server.key"), fs::Permissions::from_mode(0o600)).unwrap();
    tls.look();
    assert_eq!((shown(&tls, &plant).as_str(), tls.fault()), ("third", None));

    let read = smol::block_on(async {
        theirs.write_all(b"still here").await.unwrap();
        let mut read = [0; 10];
        ours.read_exact(&mut read).await.map(|()| read)
    });
    assert_eq!(&read.unwrap(), b"still here");
}

#[test]
fn without_a_certificate_clients_are_refused_until_there_is_one() {
    let plant = Plant::new();
    let certificate = fs::read_to_string(plant.path("server.crt")).unwrap();
    fs::remove_file(plant.path("server.crt")).unwrap();
    let tls = Tls::open(plant.files());
    let (ours, theirs) = shake(&tls, plant.client(None, &TLS13));
    let refused = ours.unwrap_err();
    assert!(refused.what.contains("no certificate"), "{refused:?}");
    assert!(refused.detail.contains("server.crt"), "{refused:?}");
    theirs.unwrap_err();
    plant.write("server.crt", &certificate);
    tls.look();
    assert_eq!(shown(&tls, &plant), "first");
}

#[test]
fn it_is_a_fault_if_none_of_the_files_exists() {
    let plant = Plant::new();
    for name in ["server.crt", "server.key"] {
        fs::remove_file(plant.path(name)).unwrap();
    }
    let fault = Tls::open(plant.files()).fault().unwrap();
    assert!(fault.contains("server.crt"), "{fault}");
}

#[test]
fn clients_are_known_by_their_certificates() {
    let (plant, other) = (Plant::new(), Plant::new());
    let [required, optional] = [true, false].map(|must| Tls::open(plant.files_for_clients(must)));
    let press = plant.issue("press-7");
    let stranger = other.issue("press-7");
    let name = |accepted: Accepted| {
        let (_, certificate) = accepted.map_err(|refused| refused.what)?;
        Ok::<_, &str>(certificate.and_then(|certificate| common_name(&certificate)))
    };
    for version in [&TLS12, &TLS13] {
        let ask = |tls, own| name(shake(tls, plant.client(own, version)).0);
        for tls in [&required, &optional] {
            assert_eq!(ask(tls, Some(&press)), Ok(Some("press-7".into())));
            let refused = ask(tls, Some(&stranger)).unwrap_err();
            assert!(
                refused.contains("from no authority in client_ca_file"),
                "{refused}"
            );
        }
        assert_eq!(ask(&optional, None), Ok(None));
        let refused = ask(&required, None).unwrap_err();
        assert!(refused.contains("showed no certificate"), "{refused}");
    }
}

/// A gateway that boots in 1970 without an uplink would shut out everybody.
#[test]
fn a_clock_that_is_behind_shuts_nobody_out() {
    let plant = Plant::new();
    let tls = Tls::open(plant.files_for_clients(true));
    let ask = |begin| {
        let issued = plant.issue_from("press-7", begin);
        shake(&tls, plant.client(Some(&issued), &TLS13)).0
    };
    ask(SystemTime::now() + 20_000 * DAY).unwrap();
    let ended = ask(SystemTime::now() - 3 * DAY).unwrap_err();
    assert!(ended.what.contains("has ended"), "{ended:?}");
}

#[test]
fn a_client_that_does_not_trust_us_is_named() {
    let (plant, other) = (Plant::new(), Plant::new());
    let tls = Tls::open(plant.files());
    let refused = shake(&tls, other.client(None, &TLS12)).0.unwrap_err();
    assert!(
        refused.what.contains("does not trust the certificate"),
        "{refused:?}"
    );
}
