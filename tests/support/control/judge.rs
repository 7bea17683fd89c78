//! The oracle of commands and states. Pure: it knows only what clients sent and got, and when.
//!
//! - A subscription gets each command that is sent after its SUBACK, and none from before it.
//! - A command that a session acknowledged long ago does not come again.
//! - In the end, each subscriber shows the states that their publishers set last.
//!
//! It allows these exceptions of the manual:
//!
//! - A command from a spool may arrive late or twice.
//! - A command may come again if it was acknowledged just before a fault, until the site is whole.
//! - A gateway without a leader may send such commands, and then has to repeat the newest one.

use std::collections::{BTreeMap, BTreeSet};

/// A session's acknowledgements reach the log within so much real time, also on a busy machine.
pub const ACKS_STORED_MS: i64 = 5000;

/// A command that is this much older than a subscription is from before it at every gateway.
const OLD_MS: i64 = 2000;

/// The last payload of each MQTT topic that has not been cleared.
type States = BTreeMap<String, String>;

/// A moment by two clocks that no gateway sees.
#[derive(Clone, Copy)]
pub struct Moment {
    /// The true time, with all that the test has skipped.
    pub true_ms: i64,
    /// The part of it that was not skipped.
    pub real_ms: i64,
}

#[derive(Default)]
pub struct Judge {
    /// For each command, the answer to its publisher, if the command was taken.
    commands: Vec<Option<Stored>>,
    states: States,
    /// The first violation of each kind and client in each event.
    violations: BTreeMap<(usize, &'static str, String), String>,
    event: usize,
}

struct Stored {
    at: Moment,
    /// Its PUBACK had an offset, so it was in no spool.
    is_in_log: bool,
}

/// What one session has asked for and got.
pub struct Seen {
    name: String,
    /// When it sent its first SUBSCRIBE.
    asked: Option<Moment>,
    /// The first command that was sent after its first SUBACK.
    due_from: Option<usize>,
    acks: BTreeMap<usize, Ack>,
    /// The commands whose loss is already among the violations.
    lost: BTreeSet<usize>,
    /// It has none if it subscribes only to the commands.
    states: Option<States>,
}

/// A session's acknowledgement of a command.
#[derive(Clone, Copy)]
enum Ack {
    Recent(Moment),
    /// A fault allows the command to come again until the site is whole.
    Interrupted,
    LongAgo(Moment),
}

impl Judge {
    /// Returns the number of a command that is about to be sent.
    pub fn next_command(&mut self) -> usize {
        self.commands.push(None);
        self.commands.len() - 1
    }

    pub fn command_is_taken(&mut self, number: usize, is_in_log: bool, now: Moment) {
        self.commands[number] = Some(Stored { at: now, is_in_log });
    }

    /// A publisher has set a retained state, or has cleared it with an empty payload.
    pub fn state_is_set(&mut self, topic: &str, payload: &str) {
        update(&mut self.states, topic, payload);
    }

    /// A session has its SUBACK.
    pub fn subscribed(&self, seen: &mut Seen) {
        seen.due_from.get_or_insert(self.commands.len());
    }

    /// A session has got a command, and acknowledges it.
    pub fn got(&mut self, seen: &mut Seen, number: usize, now: Moment) {
        let earlier = seen.acks.get(&number).copied();
        if !matches!(earlier, Some(Ack::Interrupted)) {
            seen.acks.insert(number, Ack::Recent(now));
        }
        let Some(stored) = self.commands[number].as_ref().filter(|it| it.is_in_log) else {
            return;
        };
        let age_ms = seen.asked.expect("a subscription").true_ms - stored.at.true_ms;
        if age_ms >= OLD_MS {
            let what = format!("got command {number} from {age_ms} ms before its SUBSCRIBE");
            self.note("an old command", seen, &what, now);
        } else if let Some(Ack::LongAgo(at)) = earlier {
            let ago_ms = now.real_ms - at.real_ms;
            let what = format!("got command {number}, which it acknowledged {ago_ms} ms ago");
            self.note("a repeated command", seen, &what, now);
        }
    }

    /// Says what a session still has to get.
    pub fn lacks(&self, seen: &Seen) -> Result<(), String> {
        let name = &seen.name;
        if seen.due_from.is_none() {
            return Err(format!("{name} has no SUBACK"));
        }
        match (self.missing(seen).first(), self.false_states(seen).first()) {
            (Some(number), _) => Err(format!("{name} lacks command {number}")),
            (_, Some(what)) => Err(format!("{name} {what}")),
            _ => Ok(()),
        }
    }

    /// Notes all that a session lacks as violations, and does not ask for it again.
    pub fn give_up_on(&mut self, seen: &mut Seen, now: Moment) {
        let missing = self.missing(seen);
        if !missing.is_empty() {
            self.note("a lost command", seen, &format!("lacks {missing:?}"), now);
        }
        let wrong = self.false_states(seen);
        if !wrong.is_empty() {
            self.note("a false state", seen, &wrong.join(", and "), now);
        }
        seen.lost.extend(missing);
        if let Some(states) = &mut seen.states {
            states.clone_from(&self.states);
        }
    }

    /// Violations from now on belong to this event of the test.
    pub fn begin_event(&mut self, number: usize) {
        self.event = number;
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.values().cloned().collect()
    }

    pub fn commands(&self) -> usize {
        self.commands.iter().flatten().count()
    }

    fn missing(&self, seen: &Seen) -> Vec<usize> {
        let due = seen.due_from.unwrap_or(usize::MAX)..self.commands.len();
        let taken = due.filter(|it| self.commands[*it].is_some());
        let missing = taken.filter(|it| !seen.acks.contains_key(it) && !seen.lost.contains(it));
        missing.collect()
    }

    fn false_states(&self, seen: &Seen) -> Vec<String> {
        let Some(shown) = &seen.states else {
            return Vec::new();
        };
        let mut wrong = Vec::new();
        for topic in BTreeSet::from_iter(shown.keys().chain(self.states.keys())) {
            let (shown, last) = (shown.get(topic), self.states.get(topic));
            if shown != last {
                wrong.push(format!("ends on {shown:?} for {topic} instead of {last:?}"));
            }
        }
        wrong
    }

    fn note(&mut self, kind: &'static str, seen: &Seen, what: &str, now: Moment) {
        let (event, name, real_s) = (self.event, &seen.name, now.real_ms as f64 / 1000.0);
        let line = format!("{real_s:5.1} s, {kind}: {name} {what}");
        let key = (event, kind, name.clone());
        self.violations.entry(key).or_insert(line);
    }
}

impl Seen {
    pub fn new(name: String, shows_states: bool) -> Seen {
        Seen {
            name,
            asked: None,
            due_from: None,
            acks: BTreeMap::new(),
            lost: BTreeSet::new(),
            states: shows_states.then(States::new),
        }
    }

    /// Its client is about to send a SUBSCRIBE.
    pub fn subscribes(&mut self, now: Moment) {
        self.asked.get_or_insert(now);
    }

    pub fn got_state(&mut self, topic: &str, payload: &str) {
        let states = self.states.as_mut().expect("a subscription to the states");
        update(states, topic, payload);
    }

    /// Its clean session has ended, and the next one knows nothing of it.
    pub fn begin_anew(&mut self) {
        *self = Seen::new(std::mem::take(&mut self.name), self.states.is_some());
    }

    /// A gateway is about to stop, or to be cut off.
    pub fn note_fault(&mut self) {
        for ack in self.acks.values_mut() {
            if matches!(ack, Ack::Recent(_)) {
                *ack = Ack::Interrupted;
            }
        }
    }

    /// It comes to a gateway without a leader, which may later repeat the newest command.
    pub fn note_no_leader(&mut self) {
        if let Some(mut newest) = self.acks.last_entry() {
            newest.insert(Ack::Interrupted);
        }
    }

    /// It has the newest command, so nothing older is on its way. With `is_whole`, every gateway
    /// of the site has that command, too.
    pub fn caught_up(&mut self, is_whole: bool, now: Moment) {
        for ack in self.acks.values_mut() {
            match *ack {
                Ack::Recent(at) if now.real_ms - at.real_ms >= ACKS_STORED_MS => {
                    *ack = Ack::LongAgo(at);
                }
                Ack::Interrupted if is_whole => *ack = Ack::Recent(now),
                _ => {}
            }
        }
    }
}

fn update(states: &mut States, topic: &str, payload: &str) {
    if payload.is_empty() {
        states.remove(topic);
    } else {
        states.insert(topic.to_owned(), payload.to_owned());
    }
}
