//! The load generator: one program for every server that speaks MQTT.
//!
//! Packets are made before the clock starts; while it runs, a client only patches packet ids,
//! writes and counts. All clients run on one thread, so that the other one of a small machine
//! belongs to the server.

mod connection;
mod run;

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use smol::future::or;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;
use smol::{LocalExecutor, Timer};
use test_support::mqtt;

pub use self::run::{run, run_beside};
use crate::client;
use crate::payload::Kind;
use load_generator::histogram::Histogram;

/// The load on a server.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// Its MQTT door.
    pub address: SocketAddr,
    /// Connections.
    pub clients: usize,
    /// Connections that get messages at QoS 1 and acknowledge them.
    pub listeners: Listeners,
    /// Unacknowledged messages of one client.
    pub window: usize,
    /// At 0 the listeners have to be paired, and a delivery takes the place of the PUBACK.
    pub qos: u8,
    /// The kind of payload.
    pub kind: Kind,
    /// Size of a payload.
    pub bytes: usize,
    /// Messages a second of all clients; none = as fast as the window allows.
    pub rate: Option<f64>,
    /// Not measured, at the beginning.
    pub warm_up: Duration,
    /// Until when.
    pub until: Until,
}

/// Connections that subscribe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listeners {
    /// Nobody does.
    None,
    /// So many, each to all messages.
    All(usize),
    /// So many, the first to the messages of the first client, and so on.
    Paired(usize),
}

impl Listeners {
    /// How many of them get each message.
    fn copies(self) -> u64 {
        match self {
            Listeners::None => 0,
            Listeners::All(count) => count as u64,
            Listeners::Paired(_) => 1,
        }
    }

    /// The filter of each of them.
    fn filters(self) -> Vec<String> {
        match self {
            Listeners::None => Vec::new(),
            Listeners::All(count) => vec!["bench/#".to_owned(); count],
            Listeners::Paired(count) => (0..count).map(|n| format!("bench/c{n:03}/#")).collect(),
        }
    }
}

/// The end of a load.
#[derive(Debug, Clone, Copy)]
pub enum Until {
    /// After that time.
    Time(Duration),
    /// When so many messages of all clients are acknowledged.
    Count(u64),
    /// The clients send just so many, and all are acknowledged and have reached their listeners.
    Delivered(u64),
    /// When another thread says so.
    Told(&'static AtomicBool),
}

impl Load {
    /// The load of a plant: each client sends 256 bytes and waits for the PUBACK.
    pub fn waiting(address: SocketAddr, clients: usize, rate: Option<f64>, seconds: u64) -> Load {
        Load {
            clients,
            window: 1,
            rate,
            warm_up: Duration::from_millis(300),
            ..Load::full_speed(address, Kind::Sensor, seconds)
        }
    }

    /// The load of the speed figures: 20 clients with a window of 64 and 256 bytes.
    pub fn full_speed(address: SocketAddr, kind: Kind, seconds: u64) -> Load {
        Load {
            address,
            clients: 20,
            listeners: Listeners::None,
            window: 64,
            qos: 1,
            kind,
            bytes: 256,
            rate: None,
            warm_up: Duration::from_secs(1),
            until: Until::Time(Duration::from_secs(seconds)),
        }
    }
}

/// The result of a load.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    /// Messages acknowledged in the measured time.
    pub acked: u64,
    /// The measured time.
    pub seconds: f64,
    /// From writing a message to reading its PUBACK.
    pub latency: Histogram,
    /// Messages that reached listeners in the measured time.
    pub delivered: u64,
    /// The server's CPU time in the measured time, if it was asked for.
    pub cpu: Duration,
}

impl Outcome {
    /// Messages a second.
    pub fn rate(&self) -> f64 {
        self.acked as f64 / self.seconds.max(1e-9)
    }

    /// The server's CPU time for one message, in microseconds.
    pub fn cpu_us(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.acked.max(1) as f64
    }

    /// Median and 99th percentile in words.
    pub fn latencies(&self) -> String {
        let ms = |quantile| self.latency.quantile_us(quantile) as f64 / 1e3;
        format!("p50 {:.2} ms  p99 {:.2} ms  ", ms(0.5), ms(0.99))
    }
}

/// QoS 0 from one client to another: messages delivered, of how many sent, and the time on the way.
#[derive(Debug, Default)]
pub struct Passage {
    /// Sent.
    pub sent: u64,
    /// Arrived.
    pub arrived: u64,
    /// From writing to reading.
    pub latency: Histogram,
}

/// Publishes at QoS 0 at a rate and listens on another connection.
pub fn qos0(address: SocketAddr, rate: f64, time: Duration) -> io::Result<Passage> {
    let executor = LocalExecutor::new();
    let passage = Rc::new(RefCell::new(Passage::default()));
    smol::block_on(executor.run(async {
        let mut listener = client::connect(address, "qos0-in").await?;
        client::subscribe(&mut listener, "bench/qos0/#", 0).await?;
        let mut stream = client::connect(address, "qos0-out").await?;
        let zero = Instant::now();
        let listening = executor.spawn(listen(listener, zero, passage.clone()));
        let mut due = zero;
        while zero.elapsed() < time {
            Timer::at(due).await;
            due += Duration::from_secs_f64(1.0 / rate);
            let stamp = format!("{:020}", zero.elapsed().as_micros());
            let out = mqtt::publish(4, "bench/qos0/a", stamp.as_bytes(), 0, false, 0);
            stream.write_all(&out).await?;
            passage.borrow_mut().sent += 1;
        }
        Timer::after(Duration::from_millis(1_500)).await;
        listening.cancel().await;
        Ok(passage.take())
    }))
}

async fn listen(mut stream: TcpStream, zero: Instant, passage: Rc<RefCell<Passage>>) {
    let mut inbox = Vec::new();
    let mut chunk = vec![0; 16 << 10];
    while let Ok(count) = stream.read(&mut chunk).await {
        if count == 0 {
            return;
        }
        let now_us = zero.elapsed().as_micros() as u64;
        inbox.extend_from_slice(&chunk[..count]);
        while let Some((kind, body, rest)) = mqtt::split_frame(&inbox) {
            let stamp = body.get(body.len().saturating_sub(20)..);
            let stamp = stamp.and_then(|stamp| std::str::from_utf8(stamp).ok()?.parse().ok());
            if let (3, Some(sent_us)) = (kind >> 4, stamp) {
                let mut passage = passage.borrow_mut();
                passage.arrived += 1;
                passage.latency.add(now_us.saturating_sub(sent_us));
            }
            inbox.drain(..inbox.len() - rest.len());
        }
    }
}

/// How long until a server acknowledges a publish of this client, which tries again all the time.
pub fn first_ack(address: SocketAddr, client: &str, wait_max: Duration) -> io::Result<Duration> {
    let begun = Instant::now();
    let packet = client::publish("bench/first", b"1", 1);
    smol::block_on(async {
        loop {
            let attempt = async {
                let mut stream = client::connect(address, client).await?;
                stream.write_all(&packet).await?;
                let mut answer = [0; 4];
                stream.read_exact(&mut answer).await
            };
            let timeout = async {
                Timer::after(Duration::from_secs(5)).await;
                Err(io::ErrorKind::TimedOut.into())
            };
            match or(attempt, timeout).await {
                Ok(()) => return Ok(begun.elapsed()),
                Err(error) if begun.elapsed() > wait_max => return Err(error),
                Err(_) => Timer::after(Duration::from_millis(2)).await,
            };
        }
    })
}
