//! One connection of a load, and the packets of one that publishes.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Instant;

use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::fd::OwnedFd;
use smol::Async;

use super::{Load, Until};
use crate::payload::Machine;

/// Different payloads of all clients together, and of one client at least.
const VARIETY: usize = 10_240;
const VARIETY_MIN: usize = 16;
const VARIETY_BYTES_MAX: usize = 64 << 20;

/// A socket that never blocks, with the bytes that wait on both sides of it.
pub(super) struct Connection {
    socket: TcpStream,
    number: u64,
    /// The beginning of a packet.
    received: Vec<u8>,
    pub(super) transmit: Vec<u8>,
    /// The socket was full, and epoll tells when it has room.
    awaits_room: bool,
}

impl Connection {
    /// Takes the socket from smol, and registers it once and for all under this number.
    pub(super) fn new(
        stream: smol::net::TcpStream,
        poll: &OwnedFd,
        number: usize,
    ) -> io::Result<Self> {
        let socket = Arc::<Async<TcpStream>>::from(stream)
            .get_ref()
            .try_clone()?;
        let number = number as u64;
        epoll::add(poll, &socket, EventData::new_u64(number), EventFlags::IN)?;
        Ok(Connection {
            socket,
            number,
            received: Vec::new(),
            transmit: Vec::new(),
            awaits_room: false,
        })
    }

    /// Reads once. `take` gets the bytes and those to transmit, and says how many it has used.
    pub(super) fn read(
        &mut self,
        scratch: &mut [u8],
        take: impl FnOnce(&[u8], &mut Vec<u8>) -> io::Result<usize>,
    ) -> io::Result<()> {
        let kept = self.received.len();
        scratch[..kept].copy_from_slice(&self.received);
        let filled = match self.socket.read(&mut scratch[kept..]) {
            Ok(0) => return Err(io::Error::other("the server closed a connection")),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            read => kept + read?,
        };
        let taken = take(&scratch[..filled], &mut self.transmit)?;
        scratch[taken..filled].clone_into(&mut self.received);
        Ok(())
    }

    /// Writes once, if there is something to write.
    pub(super) fn write(&mut self, poll: &OwnedFd) -> io::Result<()> {
        if !self.transmit.is_empty() {
            match self.socket.write(&self.transmit) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => drop(self.transmit.drain(..written?)),
            }
        }
        if self.awaits_room == self.transmit.is_empty() {
            self.awaits_room = !self.awaits_room;
            let mut flags = EventFlags::IN;
            flags.set(EventFlags::OUT, self.awaits_room);
            epoll::modify(poll, &self.socket, EventData::new_u64(self.number), flags)?;
        }
        Ok(())
    }
}

/// The messages of one client.
pub(super) struct Publisher {
    /// Ready packets, each with the place of its packet id.
    packets: Vec<(Vec<u8>, usize)>,
    sent: usize,
    qos: u8,
    /// By packet id, less one. An id comes again after a few windows.
    sent_at: Vec<Instant>,
    /// Messages that the window has room for, and that the pace allows.
    pub(super) room: usize,
    pub(super) due: u64,
}

impl Publisher {
    pub(super) fn new(load: &Load, number: usize) -> Publisher {
        let mut machine = Machine::new(load.kind, load.bytes, number as u64);
        let topic = format!("bench/c{number:03}/data");
        let packet = |_| {
            let payload = machine.next();
            let packet = test_support::mqtt::publish(4, &topic, &payload, load.qos, false, 1);
            let id_at = packet.len() - payload.len() - 2;
            (packet, id_at)
        };
        let variety = (VARIETY.min(VARIETY_BYTES_MAX / load.bytes) / load.clients).max(VARIETY_MIN);
        Publisher {
            packets: (0..variety).map(packet).collect(),
            sent: 0,
            qos: load.qos,
            sent_at: vec![Instant::now(); (4 * load.window).min(u16::MAX.into())],
            room: load.window,
            due: match (load.rate, load.until) {
                (Some(_), _) => 0,
                (None, Until::Delivered(count)) => count.div_ceil(load.clients as u64),
                (None, _) => u64::MAX,
            },
        }
    }

    /// Adds all that the window and the pace allow.
    pub(super) fn fill(&mut self, now: Instant, transmit: &mut Vec<u8>) {
        while self.room > 0 && self.due > 0 {
            let (packet, id_at) = &self.packets[self.sent % self.packets.len()];
            let (id_at, slot) = (transmit.len() + id_at, self.sent % self.sent_at.len());
            transmit.extend_from_slice(packet);
            if self.qos > 0 {
                transmit[id_at..id_at + 2].copy_from_slice(&(slot as u16 + 1).to_be_bytes());
            }
            self.sent_at[slot] = now;
            (self.sent, self.room, self.due) = (self.sent + 1, self.room - 1, self.due - 1);
        }
    }

    /// Takes a PUBACK, and says when its message was sent.
    pub(super) fn acked(&mut self, packet: &[u8]) -> io::Result<Instant> {
        let sent_at = match *packet {
            [0x40, 2, high, low] => {
                let slot = u16::from_be_bytes([high, low]).wrapping_sub(1);
                self.sent_at.get(usize::from(slot)).copied()
            }
            _ => None,
        };
        self.room += 1;
        sent_at.ok_or_else(|| io::Error::other(format!("not a PUBACK of ours: {packet:02x?}")))
    }
}
