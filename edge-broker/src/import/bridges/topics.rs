//! Parses a bridge's `topic` lines. This module does no I/O.
//!
//! The syntax is `topic PATTERN [[out | in | both] [QOS [LOCAL_PREFIX [REMOTE_PREFIX]]]]`.

use crate::import::draft::{Section, quoted};
use crate::import::source::Line;

/// The `age_s_max` of a line whose messages Mosquitto did not queue. It allows for a slow link.
const UNQUEUED_AGE_S: u32 = 10;

/// A parsed `topic` line. If the pattern is empty, each prefix is a complete topic name.
pub struct Topic<'l> {
    /// The line itself.
    pub line: &'l Line,
    pattern: &'l str,
    /// The direction is `out` or `both`.
    pub goes_out: bool,
    /// The direction is `in` or `both`.
    pub comes_in: bool,
    /// The QoS, from 0 to 2.
    pub qos: u8,
    /// The QoS argument is not a number. Mosquitto treats that as 0.
    pub lacks_qos: bool,
    local_prefix: &'l str,
    remote_prefix: &'l str,
}

impl<'l> Topic<'l> {
    /// Reads the line as Mosquitto does. Returns `None` for one that Mosquitto refuses.
    pub fn parse(line: &'l Line) -> Option<Topic<'l>> {
        let (pattern, rest) = split_pattern(&line.value)?;
        let words = rest.split_ascii_whitespace();
        let mut words = words.take_while(|word| !word.starts_with('#'));
        let direction = words.next().unwrap_or("out").to_ascii_lowercase();
        let qos = words.next().unwrap_or("0").parse::<u64>();
        let topic = Topic {
            line,
            pattern: unquote_empty(pattern),
            goes_out: matches!(&*direction, "out" | "both"),
            comes_in: matches!(&*direction, "in" | "both"),
            lacks_qos: qos.is_err(),
            qos: u8::try_from(qos.unwrap_or(0)).ok()?,
            local_prefix: words.next().map_or("", unquote_empty),
            remote_prefix: words.next().map_or("", unquote_empty),
        };
        let filters = [topic.local_filter(), topic.remote_filter()];
        let is_valid = |filter: &String| !filter.is_empty() && door::check_filter(filter).is_ok();
        let has_direction = topic.goes_out || topic.comes_in;
        (has_direction && topic.qos <= 2 && filters.iter().all(is_valid)).then_some(topic)
    }

    /// Whether its topics have other names at the other broker.
    pub fn has_prefix(&self) -> bool {
        !self.local_prefix.is_empty() || !self.remote_prefix.is_empty()
    }

    /// Returns the topic filter on this gateway.
    pub fn local_filter(&self) -> String {
        format!("{}{}", self.local_prefix, self.pattern)
    }

    /// Returns the topic filter at the other broker.
    pub fn remote_filter(&self) -> String {
        format!("{}{}", self.remote_prefix, self.pattern)
    }

    /// The line as `[[uplink.out]]`. `is_queued` says that Mosquitto kept its messages while the
    /// bridge was down, and `queues_qos0` that it also kept those that were published at QoS 0.
    pub fn out_section(&self, is_queued: bool, queues_qos0: bool) -> (&'static str, Section) {
        let mut section = self.section();
        if !is_queued {
            section.add("age_s_max", UNQUEUED_AGE_S.to_string(), None);
        } else if !queues_qos0 {
            section.add("qos0_age_s_max", UNQUEUED_AGE_S.to_string(), None);
        }
        ("[[uplink.out]]", section)
    }

    /// The line as `[[uplink.in]]`.
    pub fn in_section(&self) -> (&'static str, Section) {
        ("[[uplink.in]]", self.section())
    }

    fn section(&self) -> Section {
        let mut section = Section::default();
        section.add("filter", quoted(self.pattern), Some(self.line));
        let prefixes = [
            ("local_prefix", self.local_prefix),
            ("remote_prefix", self.remote_prefix),
        ];
        for (key, prefix) in prefixes.into_iter().filter(|(_, it)| !it.is_empty()) {
            section.add(key, quoted(prefix), None);
        }
        if self.qos == 0 {
            section.add("qos", "0".into(), None);
        }
        section
    }
}

/// Splits the pattern from the rest of the value. Newer versions of Mosquitto accept a quoted
/// pattern that contains spaces.
fn split_pattern(value: &str) -> Option<(&str, &str)> {
    let in_quotes = value.strip_prefix('"').and_then(|it| it.split_once('"'));
    let in_quotes = in_quotes.filter(|(pattern, _)| pattern.contains(' '));
    let first_word = value.split_once([' ', '\t']).unwrap_or((value, ""));
    (!value.is_empty()).then(|| in_quotes.unwrap_or(first_word))
}

/// Maps `""`, Mosquitto's notation for an empty pattern or prefix, to an empty string.
fn unquote_empty(word: &str) -> &str {
    if word == "\"\"" { "" } else { word }
}
