//! Builds the headers of a rule's output, which carry over the origin and the access rights of its
//! input.
//!
//! The headers are, in order: `edge-rule`, `edge-origin` if a Kafka client wrote the input,
//! `mqtt.topic`, an `edge-input-topic` for each other MQTT topic that contributed, and the input's
//! other headers. A rule that chooses the output's payload keeps only those of the gateway.
//!
//! If a window's row has more than five input topics, some are merged into wildcard filters. A
//! reader who is denied any input topic is also denied the output, even at a gateway that acts as
//! central, or after an import. The MQTT bridge leaves out `edge-origin` and `edge-input-topic`.

use std::borrow::Cow;

use bytes::Bytes;
use edge_site::Header;
use edge_site::headers::{
    CLIENT_ID, CONTENT_TYPE, CORRELATION_DATA, IMPORTED, INPUT_TOPIC, ORIGIN, PARTIAL,
    PAYLOAD_FORMAT, READ_BY, RESERVED, RESPONSE_TOPIC, RETAIN, RULE, SPOOLED, TOPIC, VIA, WITHHELD,
    unescaped,
};

use crate::view::{Kind, Origin, View};
use crate::{OWN_TIME, Partial, is_output_topic};

/// The compacted topic with a copy of the last retained output for each MQTT topic. A key is the
/// output's topic of the log, a slash, and the MQTT topic.
pub const RETAINED_OUTPUTS: &str = "_edge_retained_outputs";

/// How many input topics a row lists besides the first. Further ones are merged into wildcard
/// filters.
const INPUTS_MAX: usize = 4;
/// The maximum size of a header, excluding its value.
const HEADER_BYTES: usize = 24;

/// The reserved headers whose values the sender of a message chooses freely.
const SENDER_HEADERS: [&[u8]; 4] = [
    CONTENT_TYPE,
    RESPONSE_TOPIC,
    CORRELATION_DATA,
    PAYLOAD_FORMAT,
];

/// Which headers of its input an output keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptHeaders {
    /// The properties of the message, too.
    All,
    /// Only those by which a gateway delivers the message, and knows where it has been.
    Own,
}

/// Percent-encodes the characters that keep a text from being the MQTT topic of an output: `+`,
/// `#`, a leading `$`, and those for which clients close their connection.
pub fn as_output_topic(text: Cow<'_, str>) -> Cow<'_, str> {
    let is_invalid = |(at, letter): (usize, char)| {
        matches!((at, letter), (_, '+' | '#') | (0, '$')) || base::is_refused_in_mqtt(letter)
    };
    if !text.char_indices().any(is_invalid) {
        return text;
    }
    let mut topic = String::with_capacity(text.len() + 8);
    for (at, letter) in text.char_indices() {
        if is_invalid((at, letter)) {
            let bytes = &text.as_bytes()[at..at + letter.len_utf8()];
            topic.extend(bytes.iter().map(|byte| format!("%{byte:02X}")));
        } else {
            topic.push(letter);
        }
    }
    topic.into()
}

/// The MQTT topic of an output with these headers, if it is retained.
pub fn retained_topic(headers: &[Header]) -> Option<&[u8]> {
    let topic = headers.get(1).filter(|second| second.key == TOPIC)?;
    let is_retained = headers.iter().any(|header| header.key == RETAIN);
    topic.value.as_deref().filter(|_| is_retained)
}

fn header(name: &'static [u8], value: &[u8]) -> Header {
    Header {
        key: Bytes::from_static(name),
        value: Some(Bytes::copy_from_slice(value)),
    }
}

fn rule_header(rule: &Bytes) -> Header {
    Header {
        key: Bytes::from_static(RULE),
        value: Some(rule.clone()),
    }
}

/// The header for what a rule makes of a message from a spool.
pub fn spooled_header(clock_behind_ms: i64) -> Header {
    header(SPOOLED, clock_behind_ms.to_string().as_bytes())
}

/// The header that lets the denials of a further MQTT topic cover an output.
pub fn input_topic_header(topic: &str) -> Header {
    header(INPUT_TOPIC, topic.as_bytes())
}

impl View<'_> {
    /// The mark of a partial row. A published row has it as a user property, whose name is stored
    /// escaped. As with a reading's own time, a Kafka client can set it, and an MQTT client cannot.
    pub fn partial(&self) -> Option<Partial> {
        if self.kind() == Kind::Published && !self.is_published_by_rule() {
            return None;
        }
        let mut headers = self.record.headers();
        let (_, value) = headers.find(|(name, _)| unescaped(name) == PARTIAL)?;
        Some(Partial::of_value(value.unwrap_or_default()))
    }

    /// Whether the record can be the last value of its MQTT topic.
    pub fn can_be_last_value(&self) -> bool {
        self.is_remembered() && self.partial() != Some(Partial::Late)
    }

    /// The value of [`spooled_header`], if this is a rule's output that has it.
    pub fn spool_clock_behind_ms(&self) -> Option<i64> {
        self.rule()?;
        str::from_utf8(self.record.header(SPOOLED)?)
            .ok()?
            .parse()
            .ok()
    }

    fn is_own_header(&self, name: &[u8]) -> bool {
        if unescaped(name) == PARTIAL {
            return self.partial().is_some();
        }
        name == VIA || RESERVED.contains(&name) && !SENDER_HEADERS.contains(&name)
    }

    /// The headers of an output that a rule makes of this record alone. It keeps the record's MQTT
    /// topic, unless `own_topic` is a valid one.
    pub fn output_headers(
        &self,
        rule: &Bytes,
        own_topic: Option<&[u8]>,
        kept: KeptHeaders,
    ) -> Vec<Header> {
        let mut all = vec![rule_header(rule)];
        if self.origin() == Origin::Kafka {
            all.push(header(ORIGIN, b"kafka"));
        }
        let topic = own_topic.filter(|it| is_output_topic(it)).or(self.topic());
        all.extend(topic.map(|topic| header(TOPIC, topic)));
        for input in self.covered_by().filter(|it| Some(*it) != topic) {
            all.push(header(INPUT_TOPIC, input));
        }
        for (name, value) in self.record.headers() {
            let is_replaced = [
                RULE,
                ORIGIN,
                TOPIC,
                INPUT_TOPIC,
                READ_BY,
                SPOOLED,
                OWN_TIME,
                WITHHELD,
            ]
            .contains(&name);
            if !is_replaced && (kept == KeptHeaders::All || self.is_own_header(name)) {
                all.push(Header {
                    key: Bytes::copy_from_slice(name),
                    value: value.map(Bytes::copy_from_slice),
                });
            }
        }
        all
    }
}

/// The topics and the origin of the messages that go into one row of a window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// The MQTT topic of the first message, or empty.
    topic: Vec<u8>,
    /// The sender of the first message, as long as all messages came through uplinks. Once a local
    /// message is added, the row counts as local, and this field and `via` are cleared.
    uplink: Vec<u8>,
    /// The `edge-via` header of the first message. Without `uplink`, it is [`IMPORTED`] as long as
    /// all messages are imported history, and empty otherwise.
    via: Vec<u8>,
    /// The other input topics, or filters that cover them.
    inputs: Vec<Vec<u8>>,
}

impl Sources {
    /// Creates the sources of a row from its first message.
    pub fn of(view: &View<'_>) -> Sources {
        let mut sources = Sources {
            topic: view.topic().unwrap_or_default().to_vec(),
            ..Sources::default()
        };
        if view.origin() == Origin::Uplink {
            sources.uplink = view.sender().unwrap_or_default().to_vec();
            sources.via = view.record.header(VIA).unwrap_or_default().to_vec();
        } else if view.is_history() {
            sources.via = IMPORTED.to_vec();
        }
        sources.add(view);
        sources
    }

    /// Adds another message of the row.
    pub fn add(&mut self, view: &View<'_>) {
        let leaves_uplinks = !self.uplink.is_empty() && view.origin() != Origin::Uplink;
        if leaves_uplinks || self.is_history() && !view.is_history() {
            self.uplink.clear();
            self.via.clear();
        }
        view.covered_by().for_each(|topic| self.add_topic(topic));
    }

    /// Adds an MQTT topic whose denials are to cover the row.
    pub fn add_topic(&mut self, topic: &[u8]) {
        if topic == self.topic || self.inputs.iter().any(|known| known == topic) {
            return;
        }
        if self.inputs.len() < INPUTS_MAX {
            self.inputs.push(topic.to_vec());
        } else if let Some(nearest) =
            (self.inputs.iter_mut()).max_by_key(|it| matching_levels(it, topic))
        {
            *nearest = widened(nearest, topic);
        }
    }

    fn is_history(&self) -> bool {
        self.uplink.is_empty() && self.via == IMPORTED
    }

    /// The MQTT topic of the first message.
    pub fn topic(&self) -> Option<&[u8]> {
        Some(&self.topic[..]).filter(|topic| !topic.is_empty())
    }

    /// An upper bound on the size of the row's headers, excluding the rule's name and its own
    /// topic.
    pub fn bytes(&self) -> usize {
        self.parts().map(|part| HEADER_BYTES + part.len()).sum()
    }

    /// The headers of the row. It has the first message's topic, unless `own_topic` is a valid one.
    pub fn output_headers(&self, rule: &Bytes, own_topic: Option<&[u8]>) -> Vec<Header> {
        let topic = own_topic.filter(|it| is_output_topic(it));
        let topic = topic.unwrap_or(&self.topic);
        let mut all = vec![rule_header(rule)];
        let mut push = |name, value: &[u8]| {
            if !value.is_empty() {
                all.push(header(name, value));
            }
        };
        push(TOPIC, topic);
        let inputs = std::iter::once(&self.topic).chain(&self.inputs);
        for input in inputs.filter(|it| *it != topic) {
            push(INPUT_TOPIC, input);
        }
        push(CLIENT_ID, &self.uplink);
        if self.is_history() {
            push(IMPORTED, b"1");
        } else {
            push(VIA, &self.via);
        }
        all
    }

    fn parts(&self) -> impl Iterator<Item = &Vec<u8>> {
        let fixed = [&self.topic, &self.uplink, &self.via];
        fixed.into_iter().chain(&self.inputs)
    }

    /// Encodes the sources for storage, with a length prefix before each part.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for part in self.parts() {
            bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
            bytes.extend_from_slice(part);
        }
        bytes
    }

    /// Reads the stored form.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Sources> {
        let mut parts = std::iter::from_fn(|| {
            let (length, rest) = bytes.split_first_chunk()?;
            let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            bytes = rest;
            Some(part.to_vec())
        });
        let sources = Sources {
            topic: parts.next()?,
            uplink: parts.next()?,
            via: parts.next()?,
            inputs: parts.collect(),
        };
        bytes.is_empty().then_some(sources)
    }
}

fn levels(filter: &[u8]) -> impl Iterator<Item = &[u8]> {
    filter.split(|byte| *byte == b'/')
}

/// The number of levels of a topic that a filter matches already.
fn matching_levels(filter: &[u8], topic: &[u8]) -> usize {
    let pairs = levels(filter).zip(levels(topic));
    pairs.filter(|(a, b)| a == b || *a == b"+").count()
}

/// A filter that matches all topics of two filters.
fn widened(one: &[u8], other: &[u8]) -> Vec<u8> {
    let mut ones = levels(one);
    let mut others = levels(other);
    let mut merged: Vec<&[u8]> = Vec::new();
    loop {
        match (ones.next(), others.next()) {
            (None, None) => break,
            (None | Some(b"#"), _) | (_, None | Some(b"#")) => {
                merged.push(b"#");
                break;
            }
            (Some(a), Some(b)) => merged.push(if a == b { a } else { b"+" }),
        }
    }
    merged.join(&b'/')
}
