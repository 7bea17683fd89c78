//! The devices' own book: what they sent, how often, and which of it the gateway acknowledged.

use std::time::{Duration, Instant};

use super::Id;
use super::histogram::Histogram;

/// One message as its device knows it.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// How often the message went out; more than once after a connection was lost.
    pub times: u32,
    /// The message's PUBACK came.
    pub acked: bool,
}

/// Everything all devices know.
#[derive(Debug, Default)]
pub struct Book {
    /// By device, then by number.
    pub devices: Vec<Vec<Sent>>,
    /// Messages that went out, repetitions not counted.
    pub published: u64,
    /// Messages whose PUBACK came.
    pub acked: u64,
    /// Payload bytes of the published.
    pub payload_bytes: u64,
    /// From the newest sending of a message to its PUBACK.
    latency: Histogram,
    /// The longest time without any PUBACK.
    pub gap_max: Duration,
    last_ack_at: Option<Instant>,
    /// The first PUBACK of a message that went out after this is awaited.
    awaited_since: Option<Instant>,
    /// How long it took, once it came.
    pub awaited_took: Option<Duration>,
    /// The longest that a device waited since then, from publishing a message to its PUBACK.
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

    /// Messages that went out and whose PUBACK has not come.
    pub fn unacked(&self) -> u64 {
        self.published - self.acked
    }

    /// Ids of the messages whose PUBACK came.
    pub fn acked_ids(&self) -> impl Iterator<Item = Id> {
        let acked = self.messages().filter(|(_, sent)| sent.acked);
        acked.map(|(id, _)| id)
    }

    /// Median and 99th percentile of the latency, in microseconds.
    pub fn ack_us(&self) -> (u64, u64) {
        let quantile = |share| self.latency.quantile_us(share);
        (quantile(0.5), quantile(0.99))
    }

    /// The next message of a device goes out.
    pub(super) fn publish(&mut self, device: u32, payload_bytes: usize) {
        let (times, acked) = (1, false);
        self.devices[device as usize].push(Sent { times, acked });
        self.published += 1;
        self.payload_bytes += payload_bytes as u64;
    }

    /// A message goes out once more, after its connection was lost.
    pub(super) fn repeat(&mut self, (device, number): Id) {
        self.devices[device as usize][number as usize].times += 1;
    }

    /// The PUBACK of a message came that went out at `published_at`, and at `sent_at` the last
    /// time.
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
            self.awaited_took = Some(now - since);
        }
    }

    /// Starts to wait for the first PUBACK of the next gateway, after the previous one is gone.
    pub fn await_first_ack(&mut self) {
        (self.awaited_since, self.awaited_took) = (Some(Instant::now()), None);
        self.waited_max = Duration::ZERO;
    }
}
