//! A backlog on its way to Mosquitto, through the MQTT uplink and through Mosquitto's own bridge.
//!
//! ```text
//! numbered messages ─▶ gateway or Mosquitto ─▶ relay, down at first ─▶ Mosquitto ─▶ subscriber
//! ```

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use base::within;
use smol::io::{AsyncReadExt, AsyncWriteExt};
use smol::net::TcpStream;
use test_support::mqtt::split_frame;
use test_support::relay::{Link, Relay};
use test_support::reserved_address;

use super::start;
use crate::peers::{self, Peer, mosquitto};
use crate::scenarios::NEVER_WAIT;
use crate::table::Table;
use crate::{Options, client};

const TOPIC: &str = "backlog/press1";
const PAYLOAD_BYTES: usize = 200;

/// Round trips in milliseconds, and windows. With Mosquitto's default of 20, the far link would
/// carry 200 messages a second through either bridge.
const CASES: [(u64, u16); 3] = [(0, 20), (0, 1_000), (100, 1_000)];

/// Messages that have not arrived after so long a silence count as lost.
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// Mosquitto drops none of the messages that wait, and holds no packet back.
const MOSQUITTO: &str = "max_queued_messages 0\nset_tcp_nodelay true\n";

const EXCEEDS_WINDOW: &str = "the bridge of this Mosquitto sends a whole window for each PUBACK, \
    so the windows are not equal; 2.0.20 keeps its window, and is taken if it is first in PATH";

/// Adds the rows about the bridge.
pub fn run(options: &Options, table: &mut Table, count: u32) -> io::Result<()> {
    for (round_trip_ms, window) in CASES {
        let case = format!("{round_trip_ms} ms, window {window}");
        let mut upstream = Upstream::start(options, round_trip_ms)?;
        let folder = peers::folder(options, "bridge")?;
        let gateway = start(options, &folder, &upstream.uplink(window))?;
        let ours = upstream.drain(gateway.address, count)?;
        table.row(format!("bridge, {case}"), ours, "msg/s", String::new());
        drop((gateway, upstream));
        if options.alone {
            continue;
        }
        let mut upstream = Upstream::start(options, round_trip_ms)?;
        let local = mosquitto::start_with(options, &upstream.connection(window))?;
        let theirs = upstream.drain(local.address, count)?;
        let what = format!("Mosquitto's bridge, {case}");
        table.row(what, theirs, "msg/s", String::new());
        let (what, ratio) = (format!("bridge / Mosquitto's, {case}"), ours / theirs);
        table.figure(what, ratio, "x");
    }
    table.note(format!(
        "bridge: {count} messages of {PAYLOAD_BYTES} B wait, on disk here and in memory at {}; \
         timed from the first that arrives to the last",
        mosquitto::version()
    ));
    if mosquitto::version().ends_with(" 2.0.11") {
        table.note(EXCEEDS_WINDOW.to_owned());
    }
    faults(options, table, count)
}

/// The same backlog with a kill after a third of it, and then a silent cut.
fn faults(options: &Options, table: &mut Table, count: u32) -> io::Result<()> {
    let mut upstream = Upstream::start(options, 100)?;
    let folder = peers::folder(options, "bridge")?;
    let config = upstream.uplink(1_000) + "keep_alive_s = 2\n";
    let gateway = start(options, &folder, &config)?;
    smol::block_on(publish_numbered(gateway.address, count))?;
    upstream.relay.bring_up();
    upstream.receive(count / 3)?;
    drop(gateway);
    let bytes = u64::from(count / 5) * PAYLOAD_BYTES as u64;
    upstream.relay.cut_silently_after(bytes);
    let _gateway = start(options, &folder, &config)?;
    upstream.receive(count)?;
    if !upstream.relay.has_cut() {
        return Err(io::Error::other("the link was never cut"));
    }
    let lost = f64::from(count) - upstream.numbers.len() as f64;
    let what = "bridge, lost over a kill -9 and a silent cut";
    table.figure(what, lost, "messages");
    let repeats = f64::from(upstream.repeats);
    table.row("repeated meanwhile", repeats, "messages", String::new());
    Ok(())
}

/// A Mosquitto behind a link, and a subscriber that notes what arrives there.
struct Upstream {
    _broker: Peer,
    relay: Relay,
    subscriber: TcpStream,
    unread: Vec<u8>,
    numbers: HashSet<u32>,
    repeats: u32,
}

impl Upstream {
    /// Starts one whose link is down.
    fn start(options: &Options, round_trip_ms: u64) -> io::Result<Upstream> {
        let broker = mosquitto::start_with(options, MOSQUITTO)?;
        let link = Link::Far(Duration::from_millis(round_trip_ms));
        let relay = Relay::start(reserved_address(), broker.address, link);
        relay.take_down();
        let mut subscriber = smol::block_on(client::connect(broker.address, "subscriber"))?;
        smol::block_on(client::subscribe(&mut subscriber, TOPIC, 0))?;
        Ok(Upstream {
            _broker: broker,
            relay,
            subscriber,
            unread: Vec::new(),
            numbers: HashSet::new(),
            repeats: 0,
        })
    }

    /// The configuration of a gateway that sends here. It speaks the version of Mosquitto's bridge.
    fn uplink(&self, window: u16) -> String {
        format!(
            "{NEVER_WAIT}[[uplink]]\nname = \"upstream\"\nmqtt = \"mqtt://{}\"\n\
             version = \"3.1.1\"\nin_flight_max = {window}\nretry_ms_max = 1000\n",
            self.relay.address
        )
    }

    /// The same for a Mosquitto.
    fn connection(&self, window: u16) -> String {
        format!(
            "{MOSQUITTO}max_inflight_messages {window}\n\
             connection upstream\naddress {}\ntopic {TOPIC} out 1\nrestart_timeout 1\n",
            self.relay.address
        )
    }

    /// Fills a broker while its link is down, and returns the rate at which the backlog arrives.
    fn drain(&mut self, local: SocketAddr, count: u32) -> io::Result<f64> {
        smol::block_on(publish_numbered(local, count))?;
        self.relay.bring_up();
        self.receive(1)?;
        let begun = Instant::now();
        self.receive(count)?;
        let arrived = self.numbers.len();
        if arrived < count as usize {
            return Err(io::Error::other(format!("{arrived} of {count} arrived")));
        }
        Ok(f64::from(count) / begun.elapsed().as_secs_f64())
    }

    /// Reads until so many different messages have arrived, or nothing comes any more.
    fn receive(&mut self, count: u32) -> io::Result<()> {
        let mut piece = vec![0; 64 << 10];
        while self.numbers.len() < count as usize {
            let read = smol::block_on(within(SILENCE_MAX, self.subscriber.read(&mut piece)));
            let Some(bytes @ 1..) = read.transpose()? else {
                break;
            };
            self.unread.extend_from_slice(&piece[..bytes]);
            let mut rest = &self.unread[..];
            while let Some((_, body, behind)) = split_frame(rest) {
                let number = u32::from_be_bytes(*body.last_chunk().unwrap());
                self.repeats += u32::from(!self.numbers.insert(number));
                rest = behind;
            }
            self.unread = rest.to_vec();
        }
        Ok(())
    }
}

/// Publishes messages that end with their number, and waits for all acknowledgements.
async fn publish_numbered(address: SocketAddr, count: u32) -> io::Result<()> {
    const WINDOW: usize = 500;
    const PUBACK_BYTES: usize = 4;
    let mut stream = client::connect(address, "press1").await?;
    for numbers in Vec::from_iter(0..count).chunks(WINDOW) {
        let packet = |(id, number): (u16, &u32)| {
            let payload = [&[b'x'; PAYLOAD_BYTES - 4][..], &number.to_be_bytes()[..]].concat();
            client::publish(TOPIC, &payload, id)
        };
        let packets: Vec<u8> = (1..).zip(numbers).flat_map(packet).collect();
        stream.write_all(&packets).await?;
        let mut answers = vec![0; numbers.len() * PUBACK_BYTES];
        stream.read_exact(&mut answers).await?;
    }
    Ok(())
}
