//! The clients on the site. Each call is one attempt, and tells the oracle what was sent or got.

use std::net::SocketAddr;

use fastrand::Rng;
use kafka_wire::protocol::LeaveGroupRequest;
use kafka_wire::{Bytes, Compression, Record};
use test_support::mqtt::{Client, End, Hello, Packet, SOON, frame, string, subscribe, with_length};
use test_support::raw_kafka::groups::{Member, joining, offsets_of};
use test_support::raw_kafka::text;
use test_support::raw_kafka::topics::{batch_of, record};

use crate::kafka::{Connection, accepted};
use crate::oracle::{Due, Oracle, Time};
use crate::streams::{Reader, Stream, number_in, payload};

pub const PICTURE_BYTES: usize = 100_000;

/// The topic of [`Reader::Job`], to which nobody writes.
pub const QUIET_TOPIC: &str = "recipes";

/// The default of `heartbeat_s`, after which the rule passes a reading on that has not changed.
const HEARTBEAT_MS: i64 = 600_000;

/// The numbers of MQTT 5 properties.
const MESSAGE_EXPIRY: u8 = 0x02;
const SESSION_EXPIRY: u8 = 0x11;

/// The device that publishes everything. It never repeats a message, but sends a new one.
#[derive(Default)]
pub struct Sensor {
    client: Option<Client>,
    value: u64,
    /// When the value changed, unless the dates of the site have been wrong since.
    changed: Option<Time>,
}

/// A persistent MQTT session.
pub struct Session {
    pub reader: Reader,
    hello: Hello,
    client: Option<Client>,
    is_subscribed: bool,
    /// Whether its last connection ended with a DISCONNECT.
    has_left: bool,
}

/// A consumer group with one consumer.
pub struct Group {
    pub reader: Reader,
    topic: &'static str,
    /// The offset that the site has acknowledged, and those of later commits without an answer.
    committed: Vec<i64>,
}

/// The CONNECT of a session with the longest expiry that the gateway allows.
pub fn persistent(version: u8, id: &str) -> Hello {
    let mut hello = Hello::in_version(version, id).persistent();
    hello.properties = [&[SESSION_EXPIRY][..], &(u32::MAX - 1).to_be_bytes()].concat();
    hello.keep_alive_s = 0;
    hello
}

pub fn connect(address: SocketAddr, hello: &Hello) -> Result<(Client, bool), String> {
    let mut client = Client::dial(address).map_err(|error| error.to_string())?;
    match client.greet(hello) {
        Ok(Packet::Connack {
            code: 0,
            session_present,
            ..
        }) => Ok((client, session_present)),
        other => Err(format!("{} is not accepted: {other:?}", hello.id)),
    }
}

impl Sensor {
    /// Publishes a message at QoS 1.
    pub fn publish(
        &mut self,
        address: SocketAddr,
        stream: Stream,
        expiry_s: Option<u32>,
        oracle: &mut Oracle,
        now: Time,
    ) -> Result<(), String> {
        let number = self.send(address, stream, expiry_s, oracle, now)?;
        oracle.acknowledged(number, Due::Yes, now);
        Ok(())
    }

    /// Publishes a reading with a new value, which the rule has to pass on.
    pub fn change(&mut self, at: SocketAddr, oracle: &mut Oracle, now: Time) -> Result<(), String> {
        (self.value, self.changed) = (self.value + 1, Some(now));
        self.publish(at, Stream::Changes, None, oracle, now)
    }

    /// Publishes the last value again, if the rule has to remember it and hold it back.
    pub fn repeat(&mut self, at: SocketAddr, oracle: &mut Oracle, now: Time) -> Result<(), String> {
        let is_recent = |changed: Time| now.true_ms - changed.true_ms < HEARTBEAT_MS / 2;
        if self.changed.is_some_and(is_recent) {
            let number = self.send(at, Stream::Changes, None, oracle, now)?;
            oracle.acknowledged(number, Due::No, now);
        }
        Ok(())
    }

    /// The rule goes by timestamps, so it may take its heartbeat to be due.
    pub fn note_wrong_date(&mut self) {
        self.changed = None;
    }

    pub fn disconnect(&mut self) {
        self.client.take().into_iter().for_each(Client::disconnect);
    }

    fn send(
        &mut self,
        address: SocketAddr,
        stream: Stream,
        expiry_s: Option<u32>,
        oracle: &mut Oracle,
        now: Time,
    ) -> Result<usize, String> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => connect(address, &Hello::v5("sensor"))?.0,
        };
        let noise_bytes = usize::from(stream == Stream::Pictures) * PICTURE_BYTES;
        let number = oracle.send(stream, noise_bytes, expiry_s, now);
        let mut noise = vec![0; noise_bytes];
        Rng::with_seed(number as u64).fill(&mut noise);
        let expiry = expiry_s.map(|it| [&[MESSAGE_EXPIRY][..], &it.to_be_bytes()].concat());
        let id: u16 = 1;
        let body = [
            string(stream.mqtt_topic().unwrap()),
            id.to_be_bytes().to_vec(),
            with_length(&expiry.unwrap_or_default()),
            payload(number, self.value).into_bytes(),
            noise,
        ];
        client.send(&frame(0x32, &body.concat()));
        match client.next(SOON) {
            Ok(packet) if packet.is_taken() => self.client = Some(client),
            other => return Err(format!("{stream:?} is not acknowledged: {other:?}")),
        }
        Ok(number)
    }
}

/// Writes an order as a Kafka producer with the true date.
pub fn order(
    kafka: &mut Connection,
    date_ms: i64,
    oracle: &mut Oracle,
    now: Time,
) -> Result<(), String> {
    let number = oracle.send(Stream::Orders, 0, None, now);
    let order = Record {
        timestamp_ms: date_ms,
        ..record(payload(number, 0))
    };
    let batch = batch_of(Compression::None, &[order]);
    kafka.produce(Stream::Orders.topic(), &batch)?;
    oracle.acknowledged(number, Due::Yes, now);
    Ok(())
}

/// The number of the oldest message that a new consumer gets, if there is any.
pub fn oldest_of(kafka: &mut Connection, stream: Stream) -> Result<Option<usize>, String> {
    let start = kafka.start_of(stream.topic())?;
    let records = kafka.fetch(stream.topic(), start, 1)?;
    Ok(records.first().map(|(_, record)| number_of(record)))
}

fn number_of(record: &Record) -> usize {
    let number = record.value.as_deref().and_then(number_in);
    number.unwrap_or_else(|| panic!("no client has sent {record:?}"))
}

impl Session {
    pub fn new(reader: Reader, version: u8) -> Session {
        Session {
            reader,
            hello: persistent(version, &format!("{reader:?}")),
            client: None,
            is_subscribed: false,
            has_left: false,
        }
    }

    /// Connects unless it is connected, and takes the messages that come before a ping's answer.
    pub fn read(&mut self, at: SocketAddr, oracle: &mut Oracle, now: Time) -> Result<(), String> {
        if self.client.is_none() {
            let (client, is_present) = connect(at, &self.hello)?;
            if !std::mem::take(&mut self.has_left) {
                oracle.reconnected(self.reader, now);
            }
            if !is_present && std::mem::take(&mut self.is_subscribed) {
                oracle.forgotten(self.reader, now);
            }
            self.client = Some(client);
        }
        if !self.is_subscribed {
            let streams = [Stream::Telemetry, Stream::Notices, Stream::Commands];
            let filters = streams.map(|it| (it.mqtt_topic().unwrap(), 1));
            let is_answer = |it: &Packet| matches!(it, Packet::Suback { .. });
            let request = subscribe(self.hello.version, 1, &filters);
            self.ask(&request, is_answer, oracle, now)?;
            self.is_subscribed = true;
        }
        self.ask(&[0xc0, 0], |it| *it == Packet::Pingresp, oracle, now)?;
        oracle.present(self.reader, now);
        Ok(())
    }

    /// Disconnects, and still takes the messages that were on their way.
    pub fn leave(&mut self, oracle: &mut Oracle, now: Time) {
        let closed = self.ask(&[0xe0, 0], |_| false, oracle, now);
        closed.expect_err("no answer to DISCONNECT");
        self.has_left = true;
        oracle.left(self.reader, now);
    }

    /// Loses its connection, and the messages that it has not read yet.
    pub fn cut_power(&mut self) {
        self.client = None;
    }

    fn ask(
        &mut self,
        request: &[u8],
        is_answer: fn(&Packet) -> bool,
        oracle: &mut Oracle,
        now: Time,
    ) -> Result<(), String> {
        let mut client = self.client.take().ok_or("it is not connected")?;
        client.send(request);
        loop {
            let lost = |end: End| format!("the connection of {:?} is {end:?}", self.reader);
            match client.next(SOON).map_err(lost)? {
                Packet::Publish { payload, id, .. } => {
                    oracle.got(self.reader, number_in(&payload).expect("a number"), now);
                    client.ack(0x40, id);
                }
                packet if is_answer(&packet) => break,
                _ => {}
            }
        }
        self.client = Some(client);
        Ok(())
    }
}

impl Group {
    pub fn new(reader: Reader, topic: &'static str) -> Group {
        Group {
            reader,
            topic,
            committed: Vec::new(),
        }
    }

    /// Reads from its committed offset to the end, and commits that.
    pub fn read(
        &mut self,
        kafka: &mut Connection,
        oracle: &mut Oracle,
        now: Time,
    ) -> Result<(), String> {
        let committed = self.fetch_offset(kafka, oracle, now)?;
        let mut next = committed.max(kafka.start_of(self.topic)?);
        for (offset, record) in kafka.fetch(self.topic, next, 1 << 20)? {
            oracle.got(self.reader, number_of(&record), now);
            next = offset + 1;
        }
        self.committed.push(next);
        match self.reader {
            Reader::Billing => self.commit_as_member(kafka, next)?,
            _ => self.commit(kafka, &Member::outside(&self.name()), next)?,
        }
        self.committed = vec![next];
        oracle.present(self.reader, now);
        Ok(())
    }

    fn fetch_offset(
        &mut self,
        kafka: &mut Connection,
        oracle: &mut Oracle,
        now: Time,
    ) -> Result<i64, String> {
        let answer = kafka.ask(7, &offsets_of(&self.name(), self.topic))?;
        accepted(answer.error_code)?;
        let found = &answer.topics[0].partitions[0];
        accepted(found.error_code)?;
        let (reader, offset) = (self.reader, found.committed_offset);
        match offset {
            -1 => oracle.forgotten(reader, now),
            _ => assert!(
                self.committed.contains(&offset),
                "{now}: {reader:?} has committed {:?}, and finds {offset}",
                self.committed
            ),
        }
        Ok(offset)
    }

    fn commit_as_member(&self, kafka: &mut Connection, offset: i64) -> Result<(), String> {
        // The next attempt waits for the member that a failed one leaves behind.
        let timeout_ms = 6000;
        let join = joining(&self.name(), &["range"], &Bytes::new())
            .with_session_timeout_ms(timeout_ms)
            .with_rebalance_timeout_ms(timeout_ms);
        let joined = kafka.ask(3, &join)?;
        accepted(joined.error_code)?;
        let member = Member::of(&self.name(), &joined);
        accepted(kafka.ask(3, &member.syncing(&[&member]))?.error_code)?;
        self.commit(kafka, &member, offset)?;
        let leave = LeaveGroupRequest::default()
            .with_group_id(text(&self.name()))
            .with_member_id(member.id);
        accepted(kafka.ask(2, &leave)?.error_code)
    }

    fn commit(&self, kafka: &mut Connection, member: &Member, offset: i64) -> Result<(), String> {
        let answer = kafka.ask(8, &member.committing(self.topic, offset, ""))?;
        accepted(answer.topics[0].partitions[0].error_code)
    }

    fn name(&self) -> String {
        format!("{:?}", self.reader)
    }
}
