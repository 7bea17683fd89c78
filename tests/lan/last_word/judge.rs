//! Finds the violations of a round in what the clients sent and got. Does no I/O.
//!
//! Two things are undecided, and only for these does it need the times of the faults:
//!
//! - A gateway may read a PUBLISH within a second of the moment at which its publisher has sent a
//!   newer one elsewhere. Either is then the newest message. All must still agree on the end.
//! - A gateway that has crashed gives its clients two minutes before it publishes their wills.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::cast::{COMMANDS, OFFLINE, STATUS};
use super::faults::Halt;
use super::journal::{Journal, Message, What};
use crate::sessions::schedule::Fault;
use crate::sessions::site::Retained;

/// The time that clients have to return after the start of a gateway.
pub const GRACE: Duration = Duration::from_secs(120);
/// Gateways need not know the order of two events that are closer together than this.
const SAME_MOMENT: Duration = Duration::from_secs(1);
/// A gateway need not notice a shorter freeze.
const UNNOTICED: Duration = Duration::from_millis(1300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The retained value of a state is not its last acknowledged message.
    WrongRetained,
    /// The gateways retain different values, or the subscribers end on different ones.
    Disagreement,
    /// `$last`, `/last` or a rule has another value than the last acknowledged message.
    WrongLastValue,
    LivingOffline,
    DeadOnline,
    PersistentEndsWrong,
    CleanEndsWrong,
    /// A persistent subscriber never got a message that was acknowledged.
    Lost,
    /// A message of an earlier round has come again.
    EarlierRound,
    /// A gateway has refused something, or has lost a session.
    Refusal,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    pub kind: Kind,
    pub topic: String,
    /// A client, or a gateway whose retained value is wrong.
    pub who: String,
    /// The payload that is wrong or missing.
    pub payload: String,
    pub text: String,
}

impl Violation {
    /// Whether a message that is still to come could set it right.
    pub fn may_heal(&self) -> bool {
        !matches!(self.kind, Kind::EarlierRound | Kind::Refusal)
    }
}

/// All that is known at one moment.
pub struct Evidence<'a> {
    pub journals: Vec<&'a Journal>,
    /// The retained values at each gateway.
    pub retained: &'a BTreeMap<u8, Retained>,
    /// The last values, by their reader.
    pub last_values: &'a BTreeMap<String, Retained>,
    pub halts: &'a [Halt],
}

pub struct Judge {
    /// The end of the last round.
    pub since: Instant,
    /// The retained values at that time, at any gateway, as topic and payload.
    standing: BTreeSet<(String, String)>,
    /// The messages of earlier rounds, likewise.
    earlier: BTreeSet<(String, String)>,
    /// The wrong ends of earlier rounds, which last until their topic speaks again.
    known: BTreeSet<Violation>,
    /// The time that the gateways' clocks have skipped since the last fault.
    pub skipped: Duration,
}

/// How a topic has to end.
struct Expected<'a> {
    last: &'a Message,
    /// Older messages of which a copy may have been accepted after the last one.
    stragglers: Vec<&'a str>,
    is_dead: bool,
}

impl Expected<'_> {
    fn allows(&self, payload: &str) -> bool {
        match self.is_dead {
            true => payload.starts_with(OFFLINE),
            false => payload == self.last.payload || self.stragglers.contains(&payload),
        }
    }

    fn violation(&self, kind: Kind, who: &str, payload: &str) -> Violation {
        let right = match self.is_dead {
            true => OFFLINE,
            false => &self.last.payload,
        };
        let text = format!("ends on {payload:?} instead of {right:?}");
        violation(kind, who, (&self.last.topic, payload), text)
    }
}

fn violation(kind: Kind, who: &str, (topic, payload): (&str, &str), text: String) -> Violation {
    Violation {
        kind,
        topic: topic.to_owned(),
        who: who.to_owned(),
        payload: payload.to_owned(),
        text,
    }
}

impl Judge {
    pub fn new() -> Judge {
        Judge {
            since: Instant::now(),
            standing: BTreeSet::new(),
            earlier: BTreeSet::new(),
            known: BTreeSet::new(),
            skipped: Duration::ZERO,
        }
    }

    /// What is wrong now, and has not been found in an earlier round.
    pub fn violations(&self, evidence: &Evidence) -> Vec<Violation> {
        let mut found = Vec::new();
        for publisher in &evidence.journals {
            if self.grace_ends_at(publisher, evidence).is_none() {
                for expected in expected_ends(publisher, evidence.halts).values() {
                    found.extend(wrong_ends(expected, evidence));
                }
            }
        }
        for journal in &evidence.journals {
            found.extend(self.wrong_events(journal));
            found.extend(self.losses(journal, evidence));
        }
        found.retain(|one| !self.known.contains(one));
        found.sort();
        found.dedup();
        found
    }

    /// Ends the round. Its messages must not come again.
    pub fn close_round(&mut self, evidence: &Evidence, found: &[Violation]) {
        self.since = Instant::now();
        let lasting = found.iter().filter(|one| one.may_heal());
        self.known.extend(lasting.cloned());
        let values = evidence.retained.values().flatten();
        self.standing = (values.map(|(topic, payload)| (topic.clone(), payload.clone()))).collect();
        for message in evidence.journals.iter().flat_map(|one| &one.messages) {
            (self.earlier).insert((message.topic.clone(), message.payload.clone()));
        }
    }

    /// Until when a gateway may still hold back the will of this client, if that is dead.
    pub fn grace_ends_at(&self, journal: &Journal, evidence: &Evidence) -> Option<Instant> {
        let topic = journal.profile.status_topic();
        let has_will =
            |values: &Retained| values.get(&topic).is_some_and(|it| it.starts_with(OFFLINE));
        if !journal.is_dead || evidence.retained.values().all(has_will) {
            return None;
        }
        let of_visit = |(place, since): &(u8, Instant)| {
            let is_later = |halt: &&Halt| is_at(halt, *place) && halt.span.end > *since;
            let later = evidence.halts.iter().filter(is_later);
            let is_crash = |halt: &&Halt| matches!(halt.fault, Fault::Kill(_) | Fault::PowerCut(_));
            let starts = later.skip_while(|halt| !is_crash(halt));
            let starts = starts.filter(|halt| !matches!(halt.fault, Fault::Freeze(_)));
            starts.map(|halt| halt.span.end + GRACE).max()
        };
        let ends_at = journal.last_visits.iter().filter_map(of_visit).max()?;
        (ends_at > Instant::now() + self.skipped).then_some(ends_at)
    }

    fn wrong_events(&self, journal: &Journal) -> Vec<Violation> {
        let who = &journal.profile.name;
        let judge = |what: &What| match what {
            What::Wrong(text) => Some(violation(Kind::Refusal, who, ("", ""), text.clone())),
            What::Delivery {
                topic,
                payload,
                retain,
                ..
            } => {
                let message = (topic.clone(), payload.clone());
                // A subscription brings the retained value, and a birth follows an outdated will.
                let may_stand = *retain || topic.starts_with(STATUS);
                let is_due = may_stand && self.standing.contains(&message);
                (self.earlier.contains(&message) && !is_due).then(|| {
                    let text = format!("gets {payload:?} in a later round");
                    violation(Kind::EarlierRound, who, (topic, payload), text)
                })
            }
            _ => None,
        };
        let events = journal.events_since(self.since).iter();
        events.filter_map(|event| judge(&event.what)).collect()
    }

    /// The commands and states of this round that a persistent subscriber lacks.
    fn losses(&self, journal: &Journal, evidence: &Evidence) -> Vec<Violation> {
        let is_persistent = journal.profile.is_persistent();
        let Some(subscribed_at) = journal.subscribed_at.filter(|_| is_persistent) else {
            return Vec::new();
        };
        let events = journal.events_since(self.since).iter();
        let got: BTreeSet<_> = events.filter_map(|event| event.what.message()).collect();
        let is_lost = |message: &&Message| {
            message.is_acknowledged
                && message.first_sent_at > self.since.max(subscribed_at)
                && !message.topic.starts_with(STATUS)
                && !got.contains(&(&*message.topic, &*message.payload))
        };
        let describe = |Message { topic, payload, .. }: &Message| {
            let text = format!("never gets {payload:?}");
            violation(Kind::Lost, &journal.profile.name, (topic, payload), text)
        };
        let messages = evidence.journals.iter().flat_map(|one| &one.messages);
        messages.filter(is_lost).map(describe).collect()
    }
}

/// The place 0 stands for any gateway.
fn is_at(halt: &Halt, place: u8) -> bool {
    halt.place == place || place == 0
}

fn expected_ends<'a>(publisher: &'a Journal, halts: &[Halt]) -> BTreeMap<&'a str, Expected<'a>> {
    let mut ends = BTreeMap::new();
    for message in publisher.messages.iter().rev() {
        let expected = ends.entry(&*message.topic).or_insert(Expected {
            last: message,
            stragglers: Vec::new(),
            is_dead: publisher.is_dead,
        });
        let is_late = |copy| read_by(copy, halts) + SAME_MOMENT > expected.last.first_sent_at;
        if message.unanswered.iter().any(is_late) {
            expected.stragglers.push(&message.payload);
        }
    }
    ends
}

/// The latest date that a gateway can give to the input of a connection that was reset. After a
/// longer freeze, it counts from the start of that. But the reset does not reach a gateway that has
/// lost the shared address, which can then only learn from another one that its client has left.
fn read_by((place, reset_at): &(u8, Instant), halts: &[Halt]) -> Instant {
    let is_frozen = |halt: &&Halt| {
        matches!(halt.fault, Fault::Freeze(_))
            && is_at(halt, *place)
            && halt.span.contains(reset_at)
            && (halt.span.end - halt.span.start < UNNOTICED || halt.ends_apart)
    };
    let halt = halts.iter().find(is_frozen);
    halt.map_or(*reset_at, |halt| halt.span.end)
}

/// Judges the retained values of a topic, and then its subscribers.
fn wrong_ends(expected: &Expected, evidence: &Evidence) -> Vec<Violation> {
    let topic = &expected.last.topic;
    let is_command = topic.starts_with(COMMANDS);
    let of_gateways = match (topic.starts_with(STATUS), expected.is_dead) {
        (false, _) => Kind::WrongRetained,
        (true, false) => Kind::LivingOffline,
        (true, true) => Kind::DeadOnline,
    };
    let mut ends = Vec::new();
    for (place, retained) in evidence.retained.iter().filter(|_| !is_command) {
        ends.push((of_gateways, format!("gw{place}"), retained.get(topic)));
    }
    for (reader, values) in evidence.last_values {
        ends.push((Kind::WrongLastValue, reader.clone(), values.get(topic)));
    }
    for journal in &evidence.journals {
        let Some(subscribed_at) = journal.subscribed_at else {
            continue;
        };
        let (kind, margin) = match journal.profile.is_persistent() {
            true => (Kind::PersistentEndsWrong, Duration::ZERO),
            false => (Kind::CleanEndsWrong, SAME_MOMENT),
        };
        // Nobody is owed a command from before the subscription.
        if !is_command || subscribed_at + margin < expected.last.first_sent_at {
            ends.push((kind, journal.profile.name.clone(), journal.ends.get(topic)));
        }
    }

    let mut found: Vec<Violation> = Vec::new();
    let mut agreed = None;
    for (kind, who, payload) in &ends {
        let payload = payload.map_or("nothing", String::as_str);
        let is_retained = |one: &Violation| one.kind == of_gateways && one.payload == payload;
        if expected.allows(payload) {
            let (first, its_end) = *agreed.get_or_insert((who, payload));
            // Any will says that its machine is offline. Of two commands in one moment, neither has
            // to be repeated.
            let may_differ = expected.is_dead || (is_command && *kind != Kind::WrongLastValue);
            if its_end != payload && !may_differ {
                let text = format!("ends on {payload:?}, and {first} on {its_end:?}");
                found.push(violation(Kind::Disagreement, who, (topic, payload), text));
            }
        } else if *kind == of_gateways || !found.iter().any(is_retained) {
            found.push(expected.violation(*kind, who, payload));
        }
    }
    found
}
