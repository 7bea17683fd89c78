//! Records what the simulated devices sent, how often, and which messages the gateway acknowledged.

use std::time::{Duration, Instant};

use super::Id;
use super::histogram::Histogram;

/// The state of one sent message.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// How often the message was sent. It is repeated after a lost connection.
    pub times: u32,
    /// Whether the message's PUBACK has arrived.
    pub acked: bool,
}

/// The sent messages and the statistics of all devices.
#[derive(Debug, Default)]
pub struct Book {
    /// The sent messages, indexed by device and then by message number.
    pub devices: Vec<Vec<Sent>>,
    /// The number of messages sent, excluding repeats.
    pub published: u64,
    /// The number of acknowledged messages.
    pub acked: u64,
    /// The total payload size of the published messages.
    pub payload_bytes: u64,
    /// The times from a message's last transmission to its PUBACK.
    latency: Histogram,
    /// The longest time without any PUBACK.
    pub gap_max: Duration,
    last_ack_at: Option<Instant>,
    /// When `await_first_ack` was called. Cleared by the first PUBACK for a message sent after
    /// that.
    awaited_since: Option<Instant>,
    /// The time from `await_first_ack` to the awaited PUBACK, once that has arrived.
    pub first_ack_after: Option<Duration>,
    /// The longest time from a message's first transmission to its PUBACK, since `await_first_ack`.
    pub waited_max: Duration,
}

impl Book {
    /// An empty book.
    pub fn new(devices: u32) -> Book {
        Book {
            devices: vec![Vec::new(); devices as usize],
            ..Book::default()
        }
    }

    /// The messages of all devices, in their order.
    pub fn messages(&self) -> impl Iterator<Item = (Id, Sent)> {
        let devices = (0..).zip(&self.devices);
        devices.flat_map(|(device, sent)| {
            let numbered = (0..).zip(sent);
            numbered.map(move |(number, sent)| ((device, number), *sent))
        })
    }

    /// The number of messages that were sent but not yet acknowledged.
    pub fn unacked(&self) -> u64 {
        self.published - self.acked
    }

    /// The ids of the acknowledged messages.
    pub fn acked_ids(&self) -> impl Iterator<Item = Id> {
        let acked = self.messages().filter(|(_, sent)| sent.acked);
        acked.map(|(id, _)| id)
    }

    /// Median and 99th percentile of the latency, in microseconds.
    pub fn ack_us(&self) -> (u64, u64) {
        let quantile = |share| self.latency.quantile_us(share);
        (quantile(0.5), quantile(0.99))
    }

    /// Records that a device has sent its next message.
    pub(super) fn publish(&mut self, device: u32, payload_bytes: usize) {
        let (times, acked) = (1, false);
        self.devices[device as usize].push(Sent { times, acked });
        self.published += 1;
        self.payload_bytes += payload_bytes as u64;
    }

    /// Records that a message was sent again after a lost connection.
    pub(super) fn repeat(&mut self, (device, number): Id) {
        self.devices[device as usize][number as usize].times += 1;
    }

    /// Records the PUBACK of a message that was first sent at `published_at`, and last sent at
    /// `sent_at`.
    pub(super) fn ack(&mut self, (device, number): Id, published_at: Instant, sent_at: Instant) {
        self.devices[device as usize][number as usize].acked = true;
        self.acked += 1;
        let now = Instant::now();
        self.latency.add((now - sent_at).as_micros() as u64);
        self.waited_max = self.waited_max.max(now - published_at);
        if let Some(last) = self.last_ack_at.replace(now) {
            self.gap_max = self.gap_max.max(now - last);
        }
        if let Some(since) = self.awaited_since.take_if(|since| sent_at > *since) {
            self.first_ack_after = Some(now - since);
        }
    }

    /// Starts to wait for the first PUBACK of the next gateway, after the previous one is gone.
    pub fn await_first_ack(&mut self) {
        (self.awaited_since, self.first_ack_after) = (Some(Instant::now()), None);
        self.waited_max = Duration::ZERO;
    }
}
