//! Announcements: how gateways on one network find each other after all their addresses changed.
//!
//! ```text
//!  A has no link to B ─▶ broadcast to B's port: MAGIC, tag ─▶ B dials the sender
//! ```
//! The tag is an HMAC of the sender's store id, keyed with the secret id of its site, so it tells
//! strangers nothing. It is only a hint: the handshake checks the key as it does for every link.
//! Announcements share the socket of QUIC, so a firewall needs no further rule.

use std::io::{self, IoSliceMut};
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use ring::hmac;
use smol::channel::{Receiver, Sender, bounded};

const MAGIC: &[u8] = b"\0edge-here/1";
const TAG_BYTES: usize = 16;
/// The capacity of the queue of received announcements. Further ones are dropped, and their senders
/// repeat them.
const ANNOUNCEMENTS_MAX: usize = 16;

/// Identifies a store, in a form that only the members of its site can recognise.
pub(crate) type Tag = [u8; TAG_BYTES];

/// The received announcements, each with the address of its sender.
pub(crate) type Announcements = Receiver<(Tag, SocketAddr)>;

pub(crate) fn tag(site_id: u128, store_id: u64) -> Tag {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &site_id.to_be_bytes());
    let mut tag = [0; TAG_BYTES];
    tag.copy_from_slice(&hmac::sign(&key, &store_id.to_be_bytes()).as_ref()[..TAG_BYTES]);
    tag
}

/// Sends one announcement.
pub(crate) fn announce(
    socket: &dyn AsyncUdpSocket,
    tag: &Tag,
    (ip, port): (Ipv4Addr, u16),
) -> io::Result<()> {
    let destination = match socket.local_addr()? {
        SocketAddr::V4(_) => SocketAddr::from((ip, port)),
        SocketAddr::V6(_) => SocketAddr::from((ip.to_ipv6_mapped(), port)),
    };
    socket.try_send(&Transmit {
        destination,
        ecn: None,
        contents: &[MAGIC, tag].concat(),
        segment_size: None,
        src_ip: None,
    })
}

/// A socket for quinn that takes the announcements out of what it receives.
#[derive(Debug)]
pub(crate) struct SharedSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    announcements: Sender<(Tag, SocketAddr)>,
}

impl SharedSocket {
    pub fn wrap(socket: Arc<dyn AsyncUdpSocket>) -> (Arc<dyn AsyncUdpSocket>, Announcements) {
        let (announcements, receiver) = bounded(ANNOUNCEMENTS_MAX);
        let shared = SharedSocket {
            socket,
            announcements,
        };
        (Arc::new(shared), receiver)
    }
}

impl AsyncUdpSocket for SharedSocket {
    fn poll_recv(
        &self,
        cx: &mut Context,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(self.socket.poll_recv(cx, bufs, meta))?;
        for (buf, meta) in bufs.iter().zip(meta).take(count) {
            let tag = buf[..meta.len].strip_prefix(MAGIC);
            if let Some(tag) = tag.and_then(|tag| Tag::try_from(tag).ok()) {
                let from = SocketAddr::new(meta.addr.ip().to_canonical(), meta.addr.port());
                let _ = self.announcements.try_send((tag, from));
                meta.len = 0;
            }
        }
        Poll::Ready(Ok(count))
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        self.socket.try_send(transmit)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
