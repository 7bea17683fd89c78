//! Replays the lines of `controls.py` to the oracle of commands and states.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use test_support::control::{Judge, Moment, Seen};

pub const COMMANDS: &str = "cmnd/gate/OPEN";

/// The words of the test's own lines: a fault has just hit, and the site is whole again.
pub const FAULT: &str = "fault";
pub const WHOLE: &str = "whole";

#[derive(Default)]
pub struct History {
    pub judge: Judge,
    /// The number of commands that were sent, and of those that were acknowledged from the log.
    pub sent: usize,
    pub logged: usize,
    subscribers: BTreeMap<String, Subscriber>,
    faults: usize,
    is_faulty: bool,
}

struct Subscriber {
    seen: Seen,
    /// The highest command that it has got.
    newest: Option<usize>,
}

/// A line of the test itself, by the clock of `controls.py`.
pub fn line_now(word: &str) -> String {
    let uptime = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap();
    format!("{} {word}", uptime.as_millis())
}

impl History {
    pub fn of(lines: impl Iterator<Item = String>) -> History {
        let timed = |line: String| {
            let (ms, rest) = line.split_once(' ').unwrap();
            (ms.parse::<i64>().unwrap(), rest.to_owned())
        };
        let mut lines = Vec::from_iter(lines.map(timed));
        lines.sort_by_key(|(ms, _)| *ms);
        let mut history = History::default();
        for (ms, line) in lines {
            let now = Moment {
                true_ms: ms,
                real_ms: ms,
            };
            history.add(&Vec::from_iter(line.split(' ')), now);
        }
        history
    }

    fn add(&mut self, words: &[&str], now: Moment) {
        match *words {
            [FAULT] => {
                self.faults += 1;
                self.is_faulty = true;
                self.judge.begin_event(self.faults);
                let subscribers = self.subscribers.values_mut();
                subscribers.for_each(|it| it.seen.note_fault());
            }
            [WHOLE] => self.is_faulty = false,
            ["operator", "sends", _] => self.sent = self.judge.next_command() + 1,
            ["operator", "acked", number, source] => {
                // The first copy of a command that was sent twice may be in a spool.
                let is_in_log = source == "from-log";
                self.logged += usize::from(is_in_log);
                let number = number.parse().unwrap();
                self.judge.command_is_taken(number, is_in_log, now);
            }
            _ => self.add_of_subscriber(words[0], &words[1..], now),
        }
    }

    fn add_of_subscriber(&mut self, name: &str, words: &[&str], now: Moment) {
        let new = || Subscriber {
            // A group subscribes only to the commands.
            seen: Seen::new(name.to_owned(), !name.starts_with("group")),
            newest: None,
        };
        let subscriber = self.subscribers.entry(name.to_owned()).or_insert_with(new);
        let seen = &mut subscriber.seen;
        match *words {
            ["subscribes"] => {
                if !name.starts_with("session") {
                    seen.begin_anew();
                    subscriber.newest = None;
                }
                seen.subscribes(now);
            }
            ["subscribed"] => self.judge.subscribed(seen),
            ["got", COMMANDS, number] => {
                let number = number.parse().unwrap();
                self.judge.got(seen, number, now);
                subscriber.newest = subscriber.newest.max(Some(number));
                if number + 1 == self.sent {
                    seen.caught_up(!self.is_faulty, now);
                }
            }
            ["got", topic, payload] => seen.got_state(topic, payload),
            _ => panic!("{name} says {words:?}"),
        }
    }

    /// Fails until a subscriber has got the command with this number, or a later one.
    pub fn has_reached(&self, name: &str, command: usize) -> Result<(), String> {
        let newest = self.subscribers.get(name).and_then(|it| it.newest);
        let complaint = format!("{name} is at command {newest:?} instead of {command}");
        (newest >= Some(command)).then_some(()).ok_or(complaint)
    }

    /// The same, and until it lacks no other command and no state.
    pub fn has_all(&self, name: &str, command: usize) -> Result<(), String> {
        self.has_reached(name, command)?;
        self.judge.lacks(&self.subscribers[name].seen)
    }
}
