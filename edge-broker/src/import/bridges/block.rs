//! Groups the lines of a `connection` block, and interprets them as Mosquitto does. This module
//! does no I/O.

use std::cmp::Reverse;

use super::topics::Topic;
use crate::import::advice::{BRIDGE_OPTIONS, is_among};
use crate::import::source::Line;

/// The profile of Azure IoT Hub, which speaks only MQTT 3.1.1.
pub const AZURE_IOT_HUB: &str = "azure-iot-hub";

/// Deprecated option names, each with its current name.
const ALIASES: [(&str, &str); 4] = [
    ("addresses", "address"),
    ("clientid", "remote_clientid"),
    ("password", "remote_password"),
    ("username", "remote_username"),
];

/// A `connection` line and the bridge options that follow it in the same file.
pub struct Block<'l> {
    /// The `connection` line.
    pub head: &'l Line,
    /// The block's options.
    pub lines: Vec<&'l Line>,
    /// The block's valid `topic` lines, parsed.
    pub topics: Vec<Topic<'l>>,
}

/// Returns the name of a line's option, with a deprecated name replaced by the current one.
pub fn option(line: &Line) -> &str {
    let alias = ALIASES.iter().find(|(old, _)| *old == line.key);
    alias.map_or(&line.key, |(_, name)| name)
}

/// Whether an `address` line contains credentials, which Mosquitto does not accept there either.
pub fn has_login(line: &Line) -> bool {
    words_of(line).any(|word| word.contains('@'))
}

fn words_of(line: &Line) -> impl Iterator<Item = &str> {
    let words = line.value.split_ascii_whitespace();
    words.take_while(|word| !word.starts_with('#'))
}

impl<'l> Block<'l> {
    /// Splits the lines into blocks. Also returns the stray bridge options, which follow a
    /// `connection` line only in another file.
    pub fn all(lines: &'l [Line]) -> (Vec<Block<'l>>, Vec<&'l Line>) {
        let (mut blocks, mut strays) = (Vec::<Block>::new(), Vec::new());
        for line in lines {
            if line.key == "connection" {
                blocks.push(Block {
                    head: line,
                    lines: Vec::new(),
                    topics: Vec::new(),
                });
            } else if !blocks.is_empty() && is_among(&BRIDGE_OPTIONS, &line.key) {
                match blocks.iter_mut().rfind(|it| it.head.file == line.file) {
                    Some(block) => block.push(line),
                    None => strays.push(line),
                }
            }
        }
        (blocks, strays)
    }

    fn push(&mut self, line: &'l Line) {
        self.lines.push(line);
        if line.key == "topic" {
            self.topics.extend(Topic::parse(line));
        }
    }

    /// Returns the last line that sets an option, given the option's current name.
    pub fn line(&self, name: &str) -> Option<&'l Line> {
        let mut lines = self.lines.iter().copied();
        lines.rfind(|line| option(line) == name && !line.value.is_empty())
    }

    /// Returns the line of an option, if the option has this value.
    pub fn line_with_flag(&self, name: &str, value: bool) -> Option<&'l Line> {
        self.line(name).filter(|line| line.flag() == Some(value))
    }

    /// The client id at the remote broker. Mosquitto's manual gives the default as `name.hostname`,
    /// but the implementation uses `hostname.name`.
    pub fn client_id(&self, host_name: &str) -> String {
        match self.line("remote_clientid") {
            Some(line) => line.value.clone(),
            None => format!("{host_name}.{}", self.head.word()),
        }
    }

    /// Whether the bridge uses TLS. Neither a client certificate nor port 8883 is enough to enable
    /// it.
    pub fn has_tls(&self) -> bool {
        let options = ["bridge_cafile", "bridge_capath", "bridge_psk"];
        options.iter().any(|name| self.line(name).is_some())
            || self
                .line_with_flag("bridge_tls_use_os_certs", true)
                .is_some()
    }

    /// The host and the port of each address. The port is 1883 by default, also with TLS.
    fn addresses(&self) -> impl Iterator<Item = (&'l str, &'l str)> {
        // A password may contain spaces, so no part of a line with credentials is safe to print.
        let line = self.line("address").filter(|line| !has_login(line));
        let words = line.into_iter().flat_map(words_of);
        words.map(|word| word.rsplit_once(':').unwrap_or((word, "1883")))
    }

    /// Returns the addresses as URLs for the uplink's `mqtt` key.
    pub fn urls(&self) -> Vec<String> {
        let scheme = if self.has_tls() { "mqtts" } else { "mqtt" };
        let url = |(host, port): (&str, &str)| match host.contains(':') && !host.starts_with('[') {
            true => format!("{scheme}://[{host}]:{port}"),
            false => format!("{scheme}://{host}:{port}"),
        };
        self.addresses().map(url).collect()
    }

    /// The profile of the hosted service that its first address belongs to.
    pub fn profile(&self) -> Option<&'static str> {
        let host = self.addresses().next()?.0.to_ascii_lowercase();
        match () {
            () if host.contains(".iot.") && host.ends_with(".amazonaws.com") => Some("aws-iot"),
            () if host.ends_with(".azure-devices.net") => Some(AZURE_IOT_HUB),
            () if host.ends_with(".eventgrid.azure.net") => Some("azure-event-grid"),
            () => None,
        }
    }

    /// The outgoing topics, in order of precedence.
    pub fn outs(&self) -> Vec<&Topic<'l>> {
        self.ordered(|topic| topic.goes_out)
    }

    /// The incoming topics, in order of precedence.
    pub fn ins(&self) -> Vec<&Topic<'l>> {
        self.ordered(|topic| topic.comes_in)
    }

    /// Orders the topics so that an uplink, which uses the first match, behaves like Mosquitto.
    /// Lines with a prefix come first, because Mosquitto prefers them wherever they appear. The
    /// others are sorted by descending QoS, so that no message is downgraded.
    fn ordered(&self, is_wanted: fn(&Topic) -> bool) -> Vec<&Topic<'l>> {
        let mut topics: Vec<_> = self.topics.iter().filter(|it| is_wanted(it)).collect();
        topics.sort_by_key(|it| (!it.has_prefix()).then_some(Reverse(it.qos.min(1))));
        topics
    }

    /// Whether Mosquitto keeps the messages of an outgoing topic while the bridge is down.
    /// `queues_qos0` is its option `queue_qos0_messages`.
    pub fn queues(&self, topic: &Topic, queues_qos0: bool) -> bool {
        let flag = |name| self.line(name).and_then(Line::flag);
        let is_clean = flag("local_cleansession").or(flag("cleansession")) == Some(true);
        !is_clean && (topic.qos > 0 || queues_qos0)
    }

    /// Whether the bridge subscribes to topics that it also publishes.
    pub fn has_echoes(&self) -> bool {
        overlap(&self.outs(), &self.ins(), Topic::remote_filter)
    }

    /// Whether this bridge forwards messages that `other` receives.
    pub fn relays_from(&self, other: &Block) -> bool {
        self.head != other.head && overlap(&self.outs(), &other.ins(), Topic::local_filter)
    }
}

fn overlap<'l>(some: &[&Topic<'l>], others: &[&Topic<'l>], side: fn(&Topic<'l>) -> String) -> bool {
    let others: Vec<String> = others.iter().copied().map(side).collect();
    some.iter().copied().map(side).any(|one| {
        let mut others = others.iter();
        others.any(|other| door::filters_overlap(one.as_bytes(), other.as_bytes()))
    })
}
