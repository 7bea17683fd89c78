//! The far end of the uplinks: one more gateway, which has the true time, and the [`Sinks`].
//!
//! The gateway plays the Kafka cluster and the MQTT broker. Each server is behind a link that can
//! be cut or slowed, and the messages that it has got are read past that link.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use kafka_wire::Record;
use test_support::clock::{Clocks, DAY, wall_ms};
use test_support::commands::{command, status_of};
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::fetching;
use test_support::relay::{Link, Relay};
use test_support::reserved_address;

use crate::kafka::{Connection, records_from};
use crate::oracle::{Due, Oracle, Time};
use crate::sinks::Sinks;
use crate::streams::{Reader, Stream, number_in, payload};

const COMMANDS: &str = "north.commands";

/// The topic with all that the MQTT uplink has sent.
const BRIDGED: &str = "bridged";

/// The default of `central.commands.expiry_s`.
const COMMAND_EXPIRY_S: u32 = 300;

const FORWARDED: [Stream; 5] = [
    Stream::Telemetry,
    Stream::Pictures,
    Stream::Notices,
    Stream::Changes,
    Stream::Receipts,
];

pub struct Central {
    pub gateway: Gateway,
    pub clocks: Clocks,
    pub sinks: Sinks,
    /// In the order of [`Reader::UPLINKS`].
    pub links: [Relay; 4],
    address: SocketAddr,
    connection: Connection,
    /// Each topic with the next offset to read.
    places: Vec<(&'static str, i64)>,
}

fn start_server(data: &Path, advertised: SocketAddr, clocks: &Clocks) -> Gateway {
    let config = format!(
        "[topics]\n'retention.ms' = -1\n\
             [[route]]\nfilter = 'north/#'\ntopic = '{BRIDGED}'\n\
             [[kafka.listener]]\naddress = '127.0.0.1:0'\nadvertised = '{advertised}'\n"
    );
    let setup = Setup::on(data).config(&config);
    let gateway = setup.clock(clocks).start();
    gateway.ask(&["topic", "create", COMMANDS]);
    gateway
}

/// A link that takes all bytes at once, as a proxy does.
fn link(from: SocketAddr, to: SocketAddr) -> Relay {
    Relay::start(from, to, Link::Far(Duration::ZERO))
}

impl Central {
    pub fn start(folder: &Path) -> Central {
        let clocks = Clocks::up_for(&folder.join("central.clocks"), 500 * DAY);
        let advertised = reserved_address();
        let gateway = start_server(&folder.join("central"), advertised, &clocks);
        let address = gateway.kafka_address();
        let topics = FORWARDED.map(Stream::topic).into_iter().chain([BRIDGED]);
        let sinks = Sinks::start();
        Central {
            links: [
                link(advertised, address),
                link(reserved_address(), gateway.mqtt()),
                link(reserved_address(), sinks.bucket),
                link(reserved_address(), sinks.webhook),
            ],
            sinks,
            gateway,
            clocks,
            address,
            connection: Connection::to(address),
            places: topics.map(|topic| (topic, 0)).collect(),
        }
    }

    /// Cuts all links, and lets them go on with so many bytes a second, or without a limit.
    pub fn set_rate(&mut self, bytes_per_s: Option<u32>) {
        let Sinks {
            bucket, webhook, ..
        } = self.sinks;
        let servers = [self.address, self.gateway.mqtt(), bucket, webhook];
        for (relay, server) in self.links.iter_mut().zip(servers) {
            let modem = |rate| Relay::start(reserved_address(), server, Link::Modem(rate)).address;
            relay.stop();
            *relay = link(relay.address, bytes_per_s.map_or(server, modem));
        }
    }

    /// Puts an empty server behind the same addresses.
    pub fn replace(&mut self, data: &Path) {
        self.gateway = start_server(data, self.links[0].address, &self.clocks);
        self.address = self.gateway.kafka_address();
        self.connection = Connection::to(self.address);
        self.places.iter_mut().for_each(|(_, next)| *next = 0);
        self.set_rate(None);
    }

    /// Writes a command, which has the default expiry unless it names one.
    pub fn send_command(&mut self, expiry_s: Option<u32>, oracle: &mut Oracle, now: Time) {
        let life_s = expiry_s.unwrap_or(COMMAND_EXPIRY_S);
        let number = oracle.send(Stream::Commands, 0, Some(life_s), now);
        let receipt = oracle.send(Stream::Receipts, 0, None, now);
        let expiry_s = expiry_s.map(|seconds| seconds.to_string());
        let header = expiry_s.as_deref().map(|text| ("mqtt.expiry_s", text));
        let topic = Stream::Commands.mqtt_topic().unwrap();
        let age_ms = wall_ms() - self.clocks.true_ms();
        let batch = command(topic, &payload(number, 0), age_ms, header.as_slice());
        let written = Connection::to(self.address).produce(COMMANDS, &batch);
        written.expect("central takes a command");
        oracle.acknowledged(receipt, Due::Yes, now);
    }

    /// Tells the oracle all that has arrived since the last call.
    pub fn read(&mut self, oracle: &mut Oracle, now: Time) {
        let numbers = std::mem::take(&mut self.sinks.arrived().numbers);
        for (reader, number) in numbers {
            oracle.got(reader, number, now);
        }
        loop {
            let arrived = self.fetch();
            if arrived.is_empty() {
                return;
            }
            for (topic, record) in arrived {
                let (key, value) = (record.key.unwrap_or_default(), record.value.unwrap());
                if topic == Stream::Receipts.topic() {
                    let status = status_of(str::from_utf8(&value).unwrap());
                    oracle.receipt(number_in(&key).unwrap(), &status, now);
                    continue;
                }
                let reader = match topic {
                    BRIDGED => Reader::Cloud,
                    _ => Reader::Central,
                };
                oracle.got(reader, number_in(&value).expect("a number"), now);
            }
        }
    }

    fn fetch(&mut self) -> Vec<(&'static str, Record)> {
        let mut request = fetching("", 0);
        let of_topic = |(topic, offset): &(&str, i64)| fetching(topic, *offset).topics;
        request.topics = self.places.iter().flat_map(of_topic).collect();
        // Central closes a connection that has been idle for days.
        let answer = self.connection.ask(12, &request);
        let answer = answer.or_else(|_| self.connection.ask(12, &request));
        let mut arrived = Vec::new();
        for of_topic in answer.expect("central answers").responses {
            let is_it =
                |(topic, _): &&mut (&str, i64)| topic.as_bytes() == of_topic.topic.as_bytes();
            let (topic, next) = self.places.iter_mut().find(is_it).unwrap();
            // The site may have yet to create the topic.
            for fetched in of_topic.partitions.iter().filter(|it| it.error_code == 0) {
                for (offset, record) in records_from(fetched, *next) {
                    *next = offset + 1;
                    arrived.push((*topic, record));
                }
            }
        }
        arrived
    }
}
