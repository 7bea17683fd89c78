//! A simulated device that publishes at a fixed rate, and repeats unacknowledged messages after a
//! reconnect.
//!
//! As MQTT 3.1.1 §4.4 requires for lossless delivery, it holds each message until the PUBACK
//! arrives. A `Field` starts the device, which records its activity in the `Book`.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::within;
use smol::Timer;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;

use super::mqtt::{self, Answer};
use super::{Connection, Field};

const RECONNECT: Duration = Duration::from_millis(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A device reconnects if it gets no response for this long.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How often a device wakes up when it has nothing to send.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const KEEP_ALIVE_S: u16 = 60;

/// A message that was sent but is not yet acknowledged.
#[derive(Debug, Clone, Copy)]
struct Outstanding {
    number: u32,
    packet_id: u16,
    /// When the message was first sent.
    published_at: Instant,
    /// When the message was last sent.
    sent_at: Instant,
}

/// One device.
pub struct Device {
    number: u32,
    field: Arc<Field>,
    outstanding: VecDeque<Outstanding>,
    /// The number of the next message.
    next: u32,
    next_packet_id: u16,
    next_due: Instant,
    /// The number of connections that have ended.
    connections: usize,
}

impl Device {
    /// A device whose first message is due at `first_due`.
    pub fn new(number: u32, field: &Arc<Field>, first_due: Instant) -> Device {
        Device {
            number,
            field: field.clone(),
            outstanding: VecDeque::new(),
            next: 0,
            next_packet_id: 1,
            next_due: first_due,
            connections: 0,
        }
    }

    /// Publishes until nothing more is to be sent and all of it is acknowledged.
    pub async fn run(mut self) {
        while !self.done() {
            // Reconnect after any error.
            let _ = self.connection().await;
            self.connections += 1;
            Timer::after(RECONNECT).await;
        }
    }

    fn done(&self) -> bool {
        self.has_sent_all() && self.outstanding.is_empty()
    }

    fn has_sent_all(&self) -> bool {
        let all = self.field.plan.messages_each;
        self.field.stopped.load(Ordering::Relaxed) || all.is_some_and(|all| self.next >= all)
    }

    async fn connection(&mut self) -> io::Result<()> {
        let (door, address) = self.field.door(self.number, self.connections);
        let connected = within(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let mut stream = connected.ok_or(io::ErrorKind::TimedOut)??;
        stream.set_nodelay(true)?;
        let via = Connection {
            door,
            port: stream.local_addr()?.port(),
        };
        let connect = mqtt::connect(&self.field.script.name(self.number), KEEP_ALIVE_S);
        stream.write_all(&connect).await?;
        let mut inbox = Vec::new();
        if read(&mut stream, &mut inbox, CONNECT_TIMEOUT).await? != [Answer::ConnAck] {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let mut heard_at = Instant::now();
        let mut out = self.repeat_all(via);
        while !self.done() {
            self.publish_due(&mut out, via);
            stream.write_all(&out).await?;
            out.clear();
            for answer in read(&mut stream, &mut inbox, self.read_timeout()).await? {
                heard_at = Instant::now();
                self.handle_answer(answer)?;
            }
            if !self.outstanding.is_empty() && heard_at.elapsed() > SILENCE_MAX {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        stream.write_all(&mqtt::DISCONNECT).await
    }

    /// Encodes all outstanding messages again after a reconnect, in their original order (MQTT
    /// 3.1.1 §4.6).
    fn repeat_all(&mut self, via: Connection) -> Vec<u8> {
        let mut out = Vec::new();
        for message in &mut self.outstanding {
            let id = (self.number, message.number);
            let (topic, payload) = self.field.script.message(id);
            mqtt::publish(&mut out, &topic, &payload, message.packet_id, true);
            message.sent_at = Instant::now();
            self.field.book().repeat(id);
            self.field.script.handle_sent(via, message.packet_id, id);
        }
        out
    }

    fn publish_due(&mut self, out: &mut Vec<u8>, via: Connection) {
        let now = Instant::now();
        while self.next_due <= now && self.may_publish() {
            let (number, packet_id) = (self.next, self.next_packet_id);
            let id = (self.number, number);
            let (topic, payload) = self.field.script.message(id);
            mqtt::publish(out, &topic, &payload, packet_id, false);
            self.next += 1;
            self.next_packet_id = packet_id.checked_add(1).unwrap_or(1);
            self.next_due += self.field.plan.interval;
            self.outstanding.push_back(Outstanding {
                number,
                packet_id,
                published_at: now,
                sent_at: now,
            });
            self.field.book().publish(self.number, payload.len());
            self.field.script.handle_sent(via, packet_id, id);
        }
    }

    fn may_publish(&self) -> bool {
        self.outstanding.len() < self.field.plan.window && !self.has_sent_all()
    }

    /// How long to listen before there is something to send.
    fn read_timeout(&self) -> Duration {
        let due_in = self.next_due.saturating_duration_since(Instant::now());
        if self.may_publish() {
            due_in.min(POLL_INTERVAL)
        } else {
            POLL_INTERVAL
        }
    }

    fn handle_answer(&mut self, answer: Answer) -> io::Result<()> {
        let Answer::PubAck(packet_id) = answer else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let same = |message: &Outstanding| message.packet_id == packet_id;
        let at = self.outstanding.iter().position(same);
        // Ignore a PUBACK with an unknown packet id.
        if let Some(message) = at.and_then(|at| self.outstanding.remove(at)) {
            let id = (self.number, message.number);
            let (published_at, sent_at) = (message.published_at, message.sent_at);
            self.field.book().ack(id, published_at, sent_at);
        }
        Ok(())
    }
}

/// Reads the packets that arrive within `timeout`, if any. An incomplete packet stays in `inbox`.
async fn read(
    stream: &mut TcpStream,
    inbox: &mut Vec<u8>,
    timeout: Duration,
) -> io::Result<Vec<Answer>> {
    let mut chunk = [0; 4096];
    match within(timeout, stream.read(&mut chunk)).await.transpose()? {
        Some(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
        count => inbox.extend_from_slice(&chunk[..count.unwrap_or(0)]),
    }
    let complete_bytes = inbox.len() / mqtt::ANSWER_BYTES * mqtt::ANSWER_BYTES;
    let packets: Vec<u8> = inbox.drain(..complete_bytes).collect();
    let packets = packets.chunks(mqtt::ANSWER_BYTES);
    Ok(packets.map(Answer::parse).collect())
}
