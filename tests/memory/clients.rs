//! Clients of MQTT 3.1.1 that are nothing but a socket, so that there can be thousands, and so that
//! they allocate nothing that the counting allocator would take for the gateway's.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use test_support::gateway::make_certificates;
use test_support::mqtt::{Hello, subscribe};
use test_support::tunnel::certificate;

pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Clients that are in the middle of their first packets at the same time.
const AT_ONCE: usize = 100;

pub fn dial(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.set_write_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// A CONNECT without keep-alive.
pub fn hello(id: &str, is_kept: bool) -> Hello {
    Hello {
        keep_alive_s: 0,
        clean: !is_kept,
        ..Hello::v3(id)
    }
}

/// The same with the id `KIND-NUMBER` and a clean session.
pub fn clean(kind: &str, number: usize) -> Hello {
    hello(&format!("{kind}-{number}"), false)
}

/// The same with a session that is kept.
pub fn kept(kind: &str, number: usize) -> Hello {
    hello(&format!("{kind}-{number}"), true)
}

/// The first byte and the body of the next packet.
pub fn packet(stream: &mut impl Read) -> (u8, Vec<u8>) {
    let mut byte = || {
        let mut byte = [0];
        stream
            .read_exact(&mut byte)
            .expect("the connection is open");
        byte[0]
    };
    let (first, mut length) = (byte(), 0);
    for shift in [0, 7, 14, 21] {
        let part = byte();
        length |= usize::from(part & 0x7f) << shift;
        if part < 0x80 {
            break;
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).expect("the whole packet");
    (first, body)
}

/// Sends CONNECT and SUBSCRIBE without waiting for an answer.
pub fn begin(stream: &mut impl Write, hello: &Hello, filters: &[String]) {
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
    let mut bytes = hello.packet();
    if !filters.is_empty() {
        bytes.extend(subscribe(hello.version, 1, &filters));
    }
    stream.write_all(&bytes).unwrap();
}

/// Reads the answers to `begin`: whether the client and all of its filters were accepted.
pub fn is_accepted(stream: &mut impl Read, has_filters: bool) -> bool {
    packet(stream).1[1] == 0 && (!has_filters || !packet(stream).1[2..].contains(&0x80))
}

/// Connects so many clients as the result is read, and insists that all are accepted.
pub fn crowd<S: Read + Write>(
    count: usize,
    dial: impl Fn() -> S,
    mut client: impl FnMut(usize) -> (Hello, Vec<String>),
) -> impl Iterator<Item = S> {
    let begun = (0..count).step_by(AT_ONCE).flat_map(move |first| {
        Vec::from_iter((first..count.min(first + AT_ONCE)).map(|number| {
            let (mut stream, (hello, filters)) = (dial(), client(number));
            begin(&mut stream, &hello, &filters);
            (number, stream, !filters.is_empty())
        }))
    });
    begun.map(|(number, mut stream, has_filters)| {
        let is_in = is_accepted(&mut stream, has_filters);
        assert!(is_in, "client {number} or one of its filters is refused");
        stream
    })
}

pub type TlsClient = StreamOwned<ClientConnection, TcpStream>;

/// Makes a certificate in the folder `tls` of this one, and a client that trusts it.
pub fn certify(dir: &Path) -> impl Fn(SocketAddr) -> TlsClient + use<> {
    make_certificates(dir, &[]);
    let mut roots = RootCertStore::empty();
    roots.add(certificate(&dir.join("tls"), "ca")).unwrap();
    let provider = base::ciphers::provider();
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let mut config = config
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.resumption = rustls::client::Resumption::disabled();
    let config = Arc::new(config);
    move |address| {
        let tls = ClientConnection::new(config.clone(), "localhost".try_into().unwrap());
        StreamOwned::new(tls.unwrap(), dial(address))
    }
}

/// The filters of an ordinary machine.
pub fn filters_of(machine: usize, count: usize) -> Vec<String> {
    let filter = |at| {
        format!(
            "plant/line-{}/machine-{machine}/signal-{at}/set",
            machine % 20
        )
    };
    (0..count).map(filter).collect()
}

/// Filters of 64 levels that have nothing in common, 74 bytes each.
pub fn deep_filters(client: usize, count: usize) -> Vec<String> {
    let filter = |at| format!("{client:05}-{at:05}{}", "/".repeat(63));
    (0..count).map(filter).collect()
}
