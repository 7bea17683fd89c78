//! The events of one client with their times, to be read beside the logs of the gateways.

use std::collections::VecDeque;

use test_support::clock::wall_ms;

/// Older events are dropped, so that an hour's run stays small.
const EVENTS_MAX: usize = 50_000;
/// A failure shows this many of the last events of connections.
const SHOWN_MAX: usize = 40;

/// The events, oldest first.
#[derive(Default)]
pub struct History {
    events: VecDeque<Event>,
}

struct Event {
    line: String,
    /// The payload of the message that a packet belongs to.
    message: Option<String>,
}

impl History {
    /// Notes an event of a connection.
    pub fn note(&mut self, text: &str) {
        self.push(format!("{} {text}", time_of_day()), None);
    }

    /// Notes a packet that belongs to a message.
    pub fn note_packet(&mut self, text: &str, message: &str) {
        let line = format!("{}     {text} [{message}]", time_of_day());
        self.push(line, Some(message.to_owned()));
    }

    fn push(&mut self, line: String, message: Option<String>) {
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event { line, message });
    }

    /// All events, one on each line.
    pub fn whole(&self) -> String {
        let lines = self.events.iter().map(|event| format!("{}\n", event.line));
        lines.collect()
    }

    /// The last events of connections, and among them the packets of one message.
    pub fn excerpt(&self, message: &str) -> String {
        let (mut lines, mut left) = (Vec::new(), SHOWN_MAX);
        for event in self.events.iter().rev() {
            match event.message.as_deref() {
                Some(about) if about == message => {}
                None if left > 0 => left -= 1,
                _ => continue,
            }
            lines.push(event.line.as_str());
        }
        lines.reverse();
        lines.join("\n")
    }
}

/// The time in UTC, which the gateways print, too.
pub fn time_of_day() -> String {
    let ms = wall_ms();
    let (hours, minutes) = (ms / 3_600_000 % 24, ms / 60_000 % 60);
    let (seconds, ms) = (ms / 1000 % 60, ms % 1000);
    format!("{hours:02}:{minutes:02}:{seconds:02}.{ms:03}")
}
