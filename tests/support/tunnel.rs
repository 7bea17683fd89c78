//! Ways to the doors of a gateway. A plain client connects to this end of a tunnel, and comes out
//! at the gateway through TLS, a WebSocket, both of them, or a Unix socket.
//!
//! The WebSocket is written against its standard and not with the gateway's code. It cuts what it
//! carries into frames of odd lengths.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_rustls::TlsConnector;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use smol::Async;
use smol::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The other end of a tunnel, and what lies between.
#[derive(Clone)]
pub struct Way {
    to: To,
    tls: Option<TlsConnector>,
    websocket: bool,
    /// More fields of the request for a WebSocket.
    fields: &'static str,
}

#[derive(Clone)]
enum To {
    Address(SocketAddr),
    Socket(PathBuf),
}

trait Both: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Both for T {}

impl Way {
    /// To an address, with nothing in between.
    pub fn to(address: SocketAddr) -> Way {
        Way {
            to: To::Address(address),
            tls: None,
            websocket: false,
            fields: "",
        }
    }

    /// To a Unix socket.
    pub fn to_socket(path: &Path) -> Way {
        Way {
            to: To::Socket(path.to_owned()),
            ..Way::to(([127, 0, 0, 1], 0).into())
        }
    }

    /// Through TLS, trusting `ca.crt` of a folder; `client` names a certificate there.
    pub fn tls(mut self, folder: &Path, client: Option<&str>) -> Way {
        self.tls = Some(connector(folder, client));
        self
    }

    /// Through a WebSocket, whose request has these fields, too.
    pub fn websocket(mut self, fields: &'static str) -> Way {
        (self.websocket, self.fields) = (true, fields);
        self
    }

    /// Opens the near end; each connection there gets one at the far end, until the test ends.
    pub fn open(self) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address");
        std::thread::spawn(move || {
            let listener = Async::new(listener).expect("a socket");
            smol::block_on(async {
                while let Ok((client, _)) = listener.accept().await {
                    smol::spawn(self.clone().carry(client)).detach();
                }
            });
        });
        address
    }

    /// Both directions, until one side closes or the gateway refuses.
    async fn carry(self, client: Async<TcpStream>) {
        let Ok(far) = self.dial().await else {
            return;
        };
        let (mut from_far, mut to_far) = smol::io::split(far);
        let (mut from_client, mut to_client) = smol::io::split(client);
        if !self.websocket {
            let there = smol::io::copy(&mut from_client, &mut to_far);
            let back = smol::io::copy(&mut from_far, &mut to_client);
            let _ = smol::future::or(there, back).await;
            return;
        }
        let there = send_frames(&mut from_client, &mut to_far);
        let back = read_frames(&mut from_far, &mut to_client);
        let _ = smol::future::or(there, back).await;
    }

    async fn dial(&self) -> std::io::Result<Box<dyn Both>> {
        let mut far: Box<dyn Both> = match &self.to {
            To::Address(address) => Box::new(Async::<TcpStream>::connect(*address).await?),
            To::Socket(path) => Box::new(Async::<UnixStream>::connect(path).await?),
        };
        if let Some(tls) = &self.tls {
            let name = ServerName::try_from("localhost").expect("a name");
            far = Box::new(tls.connect(name, far).await?);
        }
        if self.websocket {
            let request = format!(
                "GET /mqtt HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n\
                 Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                 Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
                 Sec-WebSocket-Protocol: mqtt\r\n{}\r\n",
                self.fields
            );
            far.write_all(request.as_bytes()).await?;
            let mut response = Vec::new();
            while !response.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                far.read_exact(&mut byte).await?;
                response.push(byte[0]);
            }
            let response = String::from_utf8_lossy(&response);
            assert!(response.starts_with("HTTP/1.1 101 "), "{response}");
            assert!(
                response.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
                "{response}"
            );
        }
        Ok(far)
    }
}

/// Each read leaves in two frames; the first has a single byte.
async fn send_frames(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) {
    const MASK: [u8; 4] = [1, 2, 3, 4];
    let mut chunk = vec![0; 3000];
    while let Ok(count @ 1..) = from.read(&mut chunk).await {
        let (first, rest) = chunk[..count].split_at(1);
        for part in [first, rest] {
            let mut frame = vec![0x82, 0xfe];
            frame.extend((part.len() as u16).to_be_bytes());
            frame.extend(MASK);
            frame.extend(part.iter().zip(MASK.iter().cycle()).map(|(a, b)| a ^ b));
            if to.write_all(&frame).await.is_err() || to.flush().await.is_err() {
                return;
            }
        }
    }
}

async fn read_frames(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) {
    loop {
        let mut head = [0; 2];
        if from.read_exact(&mut head).await.is_err() || head[0] != 0x82 {
            return;
        }
        let mut long = vec![0; [0, 2, 8][usize::from(head[1].saturating_sub(125))]];
        let _ = from.read_exact(&mut long).await;
        let length = match long.len() {
            0 => usize::from(head[1]),
            _ => long
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
        };
        let mut payload = vec![0; length];
        let read = from.read_exact(&mut payload).await;
        if read.is_err() || to.write_all(&payload).await.is_err() {
            return;
        }
    }
}

/// Trusts `ca.crt` of a folder; `client` names a certificate there.
pub fn connector(folder: &Path, client: Option<&str>) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(certificate(folder, "ca")).expect("an authority");
    let provider = base::ciphers::provider();
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions of TLS")
        .with_root_certificates(roots);
    let config = match client {
        None => builder.with_no_client_auth(),
        Some(name) => {
            let key = PrivateKeyDer::from_pem_file(folder.join(format!("{name}.key")));
            let chain = vec![certificate(folder, name)];
            let config = builder.with_client_auth_cert(chain, key.expect("a key"));
            config.expect("a certificate with its key")
        }
    };
    TlsConnector::from(Arc::new(config))
}

/// A certificate in a folder.
pub fn certificate(folder: &Path, name: &str) -> CertificateDer<'static> {
    let file = folder.join(format!("{name}.crt"));
    CertificateDer::from_pem_file(file).expect("a certificate")
}

/// The certificate that a gateway shows.
pub fn certificate_shown(address: SocketAddr, folder: &Path) -> CertificateDer<'static> {
    let name = ServerName::try_from("localhost").expect("a name");
    let shaken = smol::block_on(async {
        let socket = Async::<TcpStream>::connect(address).await?;
        connector(folder, None).connect(name, socket).await
    });
    let shaken = shaken.expect("a handshake");
    let certificates = shaken.get_ref().1.peer_certificates();
    certificates.expect("a certificate")[0].clone()
}
