//! A door on a temporary site, and a client that speaks MQTT byte by byte.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use door::accounts::{ANONYMOUS, Group};
use door::rights::Rules;
use edge_site::{Record, Site, SiteConfig};
use test_support::mqtt;
pub(crate) use test_support::mqtt::frame;

use super::backpressure::soon;
use crate::{Broker, BrokerConfig, ListenerConfig, RouteConfig, start};

/// A running door with its site.
pub(crate) struct Door {
    pub(crate) site: Site,
    pub(crate) broker: Broker,
    folder: Option<tempfile::TempDir>,
}

impl Door {
    pub(crate) fn open() -> Door {
        Door::with(|_| {})
    }

    pub(crate) fn with(change: impl FnOnce(&mut BrokerConfig)) -> Door {
        Door::reopen(tempfile::tempdir().unwrap(), change)
    }

    /// One whose clients may not read some topics.
    pub(crate) fn denying(filters: &[&str]) -> Door {
        let rules = Rules {
            deny_subscribe: filters.iter().map(|filter| filter.to_string()).collect(),
            ..Rules::everything()
        };
        let group = Arc::new(Group {
            rules,
            ..Group::default()
        });
        Door::with(|config| {
            let groups = Arc::new([(ANONYMOUS.to_owned(), group)].into());
            config.accounts.update(|tables| tables.groups = groups);
        })
    }

    pub(crate) fn reopen(
        folder: tempfile::TempDir,
        change: impl FnOnce(&mut BrokerConfig),
    ) -> Door {
        let mut config = Door::config();
        change(&mut config);
        Door::on_site(folder, SiteConfig::default(), config)
    }

    pub(crate) fn config() -> BrokerConfig {
        let mut config = BrokerConfig::default();
        config.mqtt.listener = vec![ListenerConfig {
            address: "127.0.0.1:0".to_owned(),
            ..Default::default()
        }];
        config
    }

    pub(crate) fn on_site(
        folder: tempfile::TempDir,
        site_config: SiteConfig,
        config: BrokerConfig,
    ) -> Door {
        let (site, _) = Site::open(folder.path(), site_config).unwrap();
        let mut door = Door::on(site, config);
        door.folder = Some(folder);
        door
    }

    /// On a site that has its store elsewhere.
    pub(crate) fn on(site: Site, config: BrokerConfig) -> Door {
        let broker = smol::block_on(start(config, site.clone())).unwrap();
        Door {
            site,
            broker,
            folder: None,
        }
    }

    /// Stops everything and gives the folder back.
    pub(crate) fn close(mut self) -> tempfile::TempDir {
        self.folder.take().unwrap()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.broker.addresses()[0].0
    }

    /// A 3.1.1 client with a clean session.
    pub(crate) fn client(&self, id: &str) -> Client {
        let mut client = self.socket_with(&connect_v4(id, 60));
        client.expect(&[0x20, 2, 0, 0]);
        client
    }

    /// Such a client with one subscription.
    pub(crate) fn subscriber(&self, id: &str, filter: &str, qos: u8) -> Client {
        let mut client = self.client(id);
        client.subscribe(filter, qos);
        client
    }

    /// An MQTT 5 client with these properties in its CONNECT.
    pub(crate) fn client_v5_with(&self, id: &str, properties: &[u8]) -> Client {
        let mut client = self.socket_with(&connect_v5(id, properties));
        client.version = 5;
        let connack = client.packet();
        assert_eq!(&connack[..1], [0x20]);
        assert_eq!(connack[3], 0, "{connack:02x?}");
        client
    }

    /// A socket that has sent these bytes.
    pub(crate) fn socket_with(&self, bytes: &[u8]) -> Client {
        let mut client = self.socket();
        client.send(bytes);
        client
    }

    /// A client of MQTT 5 that asks where its messages are; reads its CONNACK.
    pub(crate) fn client_v5(&self, id: &str) -> Client {
        self.client_v5_with(id, &[23, 1])
    }

    pub(crate) fn socket(&self) -> Client {
        let stream = TcpStream::connect(self.address()).unwrap();
        stream.set_read_timeout(Some(mqtt::SOON)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client {
            stream,
            version: 4,
            pkid: 0,
        }
    }

    /// Returns once an append waits for room in the queue of the site.
    pub(crate) fn expect_a_waiting_append(&self) {
        let waiters = || smol::block_on(self.site.status()).queue.waiters;
        soon("an append waits for room", || waiters() > 0);
    }

    /// All records of a topic, committed by now.
    pub(crate) fn records(&self, topic: &str) -> Vec<Record> {
        let Some(topic) = self.site.topics().get(topic).cloned() else {
            return Vec::new();
        };
        let partition = topic.partition(0);
        let marks = self.site.marks(partition).unwrap();
        let mut records = Vec::new();
        let mut at = marks.start;
        while at < marks.committed_end {
            let batches = smol::block_on(self.site.read(partition, at, 1 << 20)).unwrap();
            for batch in &batches {
                let all = batch.records(1 << 26).unwrap().map(Result::unwrap);
                records.extend(all.filter(|(offset, _)| *offset >= at).map(|(_, r)| r));
            }
            at = batches.last().unwrap().next_offset();
        }
        records
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        smol::block_on(async {
            self.broker.stop().await;
            self.site.stop().await;
        });
    }
}

/// A socket that speaks MQTT.
pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    pub(crate) version: u8,
    pkid: u16,
}

impl Client {
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// The next bytes are these.
    pub(crate) fn expect(&mut self, expected: &[u8]) {
        let mut bytes = vec![0; expected.len()];
        self.stream.read_exact(&mut bytes).unwrap();
        assert_eq!(bytes, expected, "{bytes:02x?} is not {expected:02x?}");
    }

    /// One whole packet, header included.
    pub(crate) fn packet(&mut self) -> Vec<u8> {
        self.try_packet().expect("a packet before the end")
    }

    /// One whole packet; `None` = the other side closed.
    pub(crate) fn try_packet(&mut self) -> Option<Vec<u8>> {
        let mut packet = vec![0; 2];
        match self.stream.read_exact(&mut packet) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                panic!("no packet within the timeout")
            }
            Err(_) => return None,
        }
        let mut length = usize::from(packet[1] & 0x7f);
        let mut shift = 7;
        while packet[packet.len() - 1] & 0x80 != 0 {
            let mut byte = [0];
            self.stream.read_exact(&mut byte).unwrap();
            length |= usize::from(byte[0] & 0x7f) << shift;
            shift += 7;
            packet.push(byte[0]);
        }
        let header = packet.len();
        packet.resize(header + length, 0);
        self.stream.read_exact(&mut packet[header..]).unwrap();
        Some(packet)
    }

    /// The other side closes without another word.
    pub(crate) fn expect_closed(&mut self) {
        let packet = self.try_packet();
        assert!(packet.is_none(), "{packet:02x?} instead of the end");
    }

    /// Nothing comes for a while.
    pub(crate) fn expect_silence(&mut self, ms: u64) {
        self.stream
            .set_read_timeout(Some(Duration::from_millis(ms)))
            .unwrap();
        let mut byte = [0];
        let read = self.stream.read(&mut byte);
        assert!(read.is_err(), "{read:?} {byte:02x?} instead of silence");
        self.stream.set_read_timeout(Some(mqtt::SOON)).unwrap();
    }

    /// Still there: answers a ping.
    pub(crate) fn expect_alive(&mut self) {
        self.send(&[0xc0, 0]);
        self.expect(&[0xd0, 0]);
    }

    pub(crate) fn next_pkid(&mut self) -> u16 {
        self.pkid += 1;
        self.pkid
    }

    /// Publishes at QoS 1 and waits for the acknowledgement.
    pub(crate) fn publish(&mut self, topic: &str, payload: &str) {
        self.throw(0x32, topic, payload);
        let (ack, pkid) = (self.packet(), self.pkid);
        assert_eq!(
            (ack[0], &ack[2..4]),
            (0x40, &pkid.to_be_bytes()[..]),
            "{ack:02x?}"
        );
    }

    /// Publishes with these flags in the first byte and waits for nothing.
    pub(crate) fn throw(&mut self, first: u8, topic: &str, payload: &str) {
        let pkid = if first & 6 == 0 { 0 } else { self.next_pkid() };
        self.send(&publish(
            self.version,
            first,
            topic,
            pkid,
            payload.as_bytes(),
        ));
    }

    /// Subscribes and waits for the acknowledgement.
    pub(crate) fn subscribe(&mut self, filter: &str, qos: u8) {
        let pkid = self.next_pkid();
        self.send(&subscribe(self.version, pkid, filter, qos));
        let ack = self.packet();
        assert_eq!(ack[0], 0x90);
        assert_eq!(*ack.last().unwrap(), qos, "{ack:02x?}");
    }

    /// The next message: flags, topic, payload. Acknowledges it where it wants that.
    pub(crate) fn message(&mut self) -> (u8, String, String) {
        let packet = self.packet();
        self.take_message(&packet)
    }

    /// The next message, if one comes within a moment.
    pub(crate) fn message_within(&mut self, ms: u64) -> Option<(u8, String, String)> {
        self.hears_within(ms).then(|| self.message())
    }

    /// Whether anything comes within a moment.
    pub(crate) fn hears_within(&mut self, ms: u64) -> bool {
        let timeout = |ms| Some(Duration::from_millis(ms));
        self.stream.set_read_timeout(timeout(ms)).unwrap();
        let is_there = self.stream.peek(&mut [0]).is_ok_and(|count| count > 0);
        self.stream.set_read_timeout(timeout(5000)).unwrap();
        is_there
    }

    /// Reads a PUBLISH; acknowledges it if it wants that.
    pub(crate) fn take_message(&mut self, packet: &[u8]) -> (u8, String, String) {
        assert_eq!(packet[0] >> 4, 3, "{packet:02x?} is no PUBLISH");
        let header = packet.len() - mqtt::split_frame(packet).unwrap().1.len();
        let length = usize::from(u16::from_be_bytes([packet[header], packet[header + 1]]));
        let mut at = header + 2 + length;
        let topic = String::from_utf8(packet[header + 2..at].to_vec()).unwrap();
        if packet[0] & 6 != 0 {
            let ack = [0x40, 2, packet[at], packet[at + 1]];
            self.send(&ack);
            at += 2;
        }
        if self.version == 5 {
            at += 1 + usize::from(packet[at]);
        }
        (
            packet[0] & 0x0f,
            topic,
            String::from_utf8_lossy(&packet[at..]).into_owned(),
        )
    }
}

/// The next payloads, in the order in which they come.
pub(crate) fn payloads<const N: usize>(client: &mut Client) -> [String; N] {
    std::array::from_fn(|_| client.message().2)
}

pub(crate) fn route(filter: &str, topic: &str) -> RouteConfig {
    RouteConfig {
        filter: filter.to_owned(),
        topic: topic.to_owned(),
        ..RouteConfig::default()
    }
}

pub(crate) fn text(text: &[u8]) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text].concat()
}

pub(crate) fn connect_v4(id: &str, keep_alive_s: u16) -> Vec<u8> {
    connect(4, 2, keep_alive_s, &[text(id.as_bytes())].concat())
}

/// CONNECT of 3.1.1 with these flags and payload.
pub(crate) fn connect(level: u8, flags: u8, keep_alive_s: u16, payload: &[u8]) -> Vec<u8> {
    let mut body = text(b"MQTT");
    body.extend_from_slice(&[level, flags]);
    body.extend_from_slice(&keep_alive_s.to_be_bytes());
    body.extend_from_slice(payload);
    frame(0x10, &body)
}

pub(crate) fn connect_v5(id: &str, properties: &[u8]) -> Vec<u8> {
    let payload = [&[properties.len() as u8], properties, &text(id.as_bytes())].concat();
    connect(5, 2, 60, &payload)
}

pub(crate) fn publish(version: u8, first: u8, topic: &str, pkid: u16, payload: &[u8]) -> Vec<u8> {
    let mut packet = mqtt::publish(version, topic, payload, first >> 1 & 3, false, pkid);
    packet[0] = first;
    packet
}

pub(crate) fn subscribe(version: u8, pkid: u16, filter: &str, options: u8) -> Vec<u8> {
    mqtt::subscribe(version, pkid, &[(filter, options)])
}
