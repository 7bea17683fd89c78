//! A gateway with an MQTT uplink that passes a relay, and a subscriber on each side of it.
//!
//! The broker upstream is the caller's. [`cases`] has what must hold with any broker there.

pub mod cases;

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use crate::gateway::{Gateway, Setup, Stored};
use crate::mqtt::{Client, Hello, Packet};
use crate::process::TIMEOUT;
use crate::relay::{Link, Relay};
use crate::{eventually, reserved_address, scratch_root, wait_until};

/// Sends `plant/#` to `north/plant/#`.
pub const OUT: &str = "[[uplink.out]]\nfilter = \"plant/#\"\nremote_prefix = \"north/\"\n";
/// Takes `north/plant/#` in as `plant/#`. Beside [`OUT`], each message could come back.
pub const IN: &str = "[[uplink.in]]\nfilter = \"plant/#\"\nremote_prefix = \"north/\"\n";

/// The options of a subscription: QoS 1, and Retain As Published.
const SUBSCRIPTION_OPTIONS: u8 = 1 | 8;
/// Unacknowledged messages of a publisher: no broker in the tests allows fewer.
const WINDOW: usize = 10;
/// The topic of the messages with which [`Bridged::settle`] finds the end of a stream.
const MARKER: &str = "plant/marker";

/// An MQTT 5 client that sees messages with their retain flag as it was published.
pub struct Subscriber(Client);

impl Subscriber {
    pub fn new(broker: SocketAddr, filters: &[&str]) -> Subscriber {
        let mut hello = Hello::in_version(5, &format!("subscriber-{}", fastrand::u32(..)));
        hello.keep_alive_s = 0;
        let mut client = Client::connect(broker, &hello);
        for filter in filters {
            assert_eq!(client.subscribe(&[(filter, SUBSCRIPTION_OPTIONS)]), [1]);
        }
        Subscriber(client)
    }

    /// The next message, as `TOPIC PAYLOAD` or `TOPIC PAYLOAD (retained)`. The dots that
    /// [`publish_numbers`] pads a payload with are left out.
    #[track_caller]
    pub fn receive(&mut self) -> String {
        let packet = self.0.try_wait(TIMEOUT, Packet::is_publish);
        let Ok(Packet::Publish {
            topic,
            payload,
            qos,
            retain,
            id,
            ..
        }) = packet
        else {
            panic!("no further message came: {packet:?}");
        };
        if qos == 1 {
            self.0.ack(0x40, id);
        }
        let payload = payload.split(|byte| *byte == b'.').next().unwrap();
        let flag = if retain { " (retained)" } else { "" };
        format!("{topic} {}{flag}", String::from_utf8_lossy(payload))
    }

    /// So many messages.
    pub fn take(&mut self, count: usize) -> Vec<String> {
        (0..count).map(|_| self.receive()).collect()
    }

    /// The messages before this one.
    #[track_caller]
    pub fn until(&mut self, last: &str) -> Vec<String> {
        let mut messages = Vec::new();
        loop {
            match self.receive() {
                message if message == last => return messages,
                message => messages.push(message),
            }
        }
    }

    /// Receives the messages of [`publish_numbers`], and fails if one is missing or comes before
    /// an earlier one. Returns how many came again.
    pub fn expect_numbers(&mut self, topic: &str, numbers: Range<usize>) -> usize {
        let (mut next, mut repeats) = (numbers.start, 0);
        while next < numbers.end {
            let message = self.receive();
            let number = message.strip_prefix(topic).map(str::trim);
            match number.and_then(|number| number.parse::<usize>().ok()) {
                Some(number) if number == next => next += 1,
                Some(number) if number < next => repeats += 1,
                // After a crash, a marker may be among the messages that are sent again.
                None if message.contains(MARKER) => {}
                _ => panic!("{topic} {next} was due, but this came: {message}"),
            }
        }
        repeats
    }
}

/// A client that publishes, and is not closed for being idle.
pub fn publisher(broker: SocketAddr) -> Client {
    let mut hello = Hello::v3(&format!("publisher-{}", fastrand::u32(..)));
    hello.keep_alive_s = 0;
    Client::connect(broker, &hello)
}

/// The retained messages that a new subscriber to this filter gets.
///
/// A live message can overtake them, so it cannot mark their end. Another retained message does.
/// Its filter is subscribed to last and sorts last, so every broker sends it last.
pub fn retained(broker: SocketAddr, filter: &str) -> Vec<String> {
    publisher(broker).retain_acked("~end", b"now");
    Subscriber::new(broker, &[filter, "~end"]).until("~end now (retained)")
}

/// Publishes each number at QoS 1, padded with dots to `bytes`, and waits for all PUBACKs.
pub fn publish_numbers(broker: SocketAddr, topic: &str, numbers: Range<usize>, bytes: usize) {
    let mut client = publisher(broker);
    // A gateway commits larger groups of a long run, and slows a publisher down by itself.
    let window = if numbers.len() > 1_000 { 1_000 } else { WINDOW };
    for (sent, number) in numbers.clone().enumerate() {
        let mut payload = number.to_string().into_bytes();
        payload.resize(bytes.max(payload.len()), b'.');
        if sent >= window {
            client.puback();
        }
        client.publish(topic, &payload, 1, false);
    }
    for _ in 0..numbers.len().min(window) {
        client.puback();
    }
}

/// The messages of [`publish_numbers`] as a [`Subscriber`] shows them.
pub fn numbered(topic: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("{topic} {number}")).collect()
}

/// Waits until a gateway has so many dead letters, and returns all that it has.
pub fn dead_letters(gateway: &Gateway, count: usize) -> Vec<Stored> {
    eventually(&format!("{count} dead letters"), TIMEOUT, || {
        // The topic exists from the first letter on.
        let letters = gateway.log_now("_dead_letter").unwrap_or_default();
        (letters.len() >= count).then_some(letters)
    })
}

/// A broker upstream, and how the gateway reaches it.
#[derive(Clone, Copy)]
pub struct Upstream {
    pub address: SocketAddr,
    /// The value of the key `version`.
    pub version: &'static str,
    pub round_trip: Duration,
}

impl Upstream {
    /// A broker on this machine, without a delay.
    pub fn at(address: SocketAddr, version: &'static str) -> Upstream {
        Upstream {
            address,
            version,
            round_trip: Duration::ZERO,
        }
    }

    /// A relay to it, and the beginning of an `[[uplink]]` named `up` that passes this relay.
    pub fn relay(&self) -> (Relay, String) {
        let link = Link::Far(self.round_trip);
        let relay = Relay::start(reserved_address(), self.address, link);
        let uplink = format!(
            "[[uplink]]\nname = \"up\"\nmqtt = \"mqtt://{}\"\nversion = \"{}\"\n\
             client_id = \"north\"\nretry_ms_max = 1000\n",
            relay.address, self.version
        );
        (relay, uplink)
    }
}

/// The gateway, its link, and the subscribers to `plant/#` here and `north/plant/#` there.
pub struct Bridged {
    pub gateway: Gateway,
    pub relay: Relay,
    pub upstream: SocketAddr,
    pub there: Subscriber,
    /// There is one if the uplink takes messages in.
    here: Option<Subscriber>,
    setup: Setup,
    config: PathBuf,
    markers: u32,
}

/// The messages that the two subscribers got.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub here: Vec<String>,
    pub there: Vec<String>,
}

impl Bridged {
    /// Starts a gateway and waits for its uplink. `rest` has further keys of `[[uplink]]`, then
    /// [`OUT`], and perhaps [`IN`] and other sections.
    pub fn start(upstream: Upstream, rest: &str) -> Bridged {
        let (relay, uplink) = upstream.relay();
        let config = scratch_root().join(format!("bridged-{:x}.toml", fastrand::u64(..)));
        std::fs::write(&config, uplink + rest).unwrap();
        let setup = Setup::fresh().args(&["--config", config.to_str().unwrap()]);
        let gateway = setup.start();
        let here = || Subscriber::new(gateway.mqtt(), &["plant/#"]);
        let mut bridged = Bridged {
            here: rest.contains(IN).then(here),
            there: Subscriber::new(upstream.address, &["north/plant/#"]),
            upstream: upstream.address,
            gateway,
            relay,
            setup,
            config,
            markers: 0,
        };
        assert_eq!(bridged.settle(), Seen::default());
        bridged
    }

    /// Returns all that came since the last call, and whatever that has caused. A marker goes
    /// out, in and out again, so it stays behind any echo, and nothing depends on a time.
    pub fn settle(&mut self) -> Seen {
        let mut seen = Seen::default();
        self.send_marker(true, &mut seen);
        if self.here.is_some() {
            self.send_marker(false, &mut seen);
            self.send_marker(true, &mut seen);
        }
        seen.here.retain(|message| !message.contains(MARKER));
        seen.there.retain(|message| !message.contains(MARKER));
        seen
    }

    fn send_marker(&mut self, goes_out: bool, seen: &mut Seen) {
        self.markers += 1;
        let (number, remote) = (self.markers.to_string(), format!("north/{MARKER}"));
        let (broker, topic) = match goes_out {
            true => (self.gateway.mqtt(), MARKER),
            false => (self.upstream, remote.as_str()),
        };
        publisher(broker).publish_acked(topic, number.as_bytes());
        let there = self.there.until(&format!("{remote} {number}"));
        seen.there.extend(there);
        if let Some(here) = &mut self.here {
            seen.here.extend(here.until(&format!("{MARKER} {number}")));
        }
    }

    /// Takes the link down once nothing is in flight any more, so that nothing is sent again.
    pub fn begin_outage(&mut self) {
        self.settle();
        // The subscriber there can have a message whose PUBACK is still on its way back.
        wait_until("the uplink has every PUBACK", TIMEOUT, || {
            self.gateway.status()["uplinks"][0]["waiting"] == 0
        });
        self.relay.take_down();
    }

    fn add_lines(&self, lines: &str) {
        let before = std::fs::read_to_string(&self.config).unwrap();
        std::fs::write(&self.config, format!("{before}\n{lines}\n")).unwrap();
    }

    /// Has the running gateway reload its configuration with more lines in it.
    pub fn reload_with(&self, lines: &str) {
        self.add_lines(lines);
        self.gateway.command("reload");
    }

    /// Stops the gateway, and starts it again with more lines in its configuration.
    pub fn restart_with(mut self, lines: &str) -> Bridged {
        self.add_lines(lines);
        self.gateway.stop();
        self.gateway = self.setup.start();
        self.subscribe_again()
    }

    /// Kills the gateway with SIGKILL and starts it again.
    pub fn kill_and_restart(mut self) -> Bridged {
        self.gateway.kill9();
        self.gateway = self.setup.start();
        self.subscribe_again()
    }

    fn subscribe_again(mut self) -> Bridged {
        let address = self.gateway.mqtt();
        self.here = (self.here).map(|_| Subscriber::new(address, &["plant/#"]));
        self
    }
}
