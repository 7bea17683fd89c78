//! Compares what publishers had acknowledged with what the log and the subscribers got.
//!
//! It only looks at numbered messages, whose payload is `qQOS PUBLISHER NUMBER`.

use std::collections::{BTreeMap, BTreeSet, HashSet};

/// The name of the log among the readers.
pub const LOG: &str = "the log";

/// The ways in which a promise can be broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    SessionGone,
    Refused,
    /// An acknowledged message has not reached the log, a subscriber or a shared group.
    Missing,
    /// A QoS 2 message is in the log twice, or came twice on a QoS 2 subscription.
    Twice,
    /// A QoS 2 message came after a later one of its publisher.
    OutOfOrder,
    /// A connected device is not retained as online.
    WrongWill,
    /// A dead device is not retained as offline.
    NoWill,
    /// A device gets no connection, or no answer, from a site that is whole.
    Stuck,
    LogsDiffer,
}

/// A broken promise.
#[derive(Clone, Debug)]
pub struct Finding {
    pub kind: Kind,
    /// A client, a shared group or [`LOG`].
    pub reader: String,
    /// The payload of the message, or a description.
    pub detail: String,
}

impl Finding {
    pub fn new(kind: Kind, reader: &str, detail: &str) -> Finding {
        Finding {
            kind,
            reader: reader.to_owned(),
            detail: detail.to_owned(),
        }
    }
}

/// The counts of one run.
#[derive(Default)]
pub struct Tally {
    readers: BTreeMap<String, Reader>,
    pub acknowledged: usize,
    /// Findings that no later message can undo.
    pub findings: Vec<Finding>,
}

#[derive(Default)]
struct Reader {
    is_exactly_once: bool,
    got: HashSet<String>,
    awaited: BTreeSet<String>,
    /// The highest number that it got at QoS 2 from each publisher.
    newest: BTreeMap<String, u32>,
}

impl Tally {
    /// Adds a reader that has to get every message from now on.
    pub fn add_reader(&mut self, name: &str, is_exactly_once: bool) {
        let reader = self.readers.entry(name.to_owned()).or_default();
        reader.is_exactly_once = is_exactly_once;
    }

    pub fn handle_acknowledged(&mut self, payload: &str) {
        if parse(payload).is_none() {
            return;
        }
        self.acknowledged += 1;
        let readers = self.readers.values_mut();
        for reader in readers.filter(|reader| !reader.got.contains(payload)) {
            reader.awaited.insert(payload.to_owned());
        }
    }

    pub fn handle_received(&mut self, name: &str, payload: &str) {
        let Some((qos, publisher, number)) = parse(payload) else {
            return;
        };
        let reader = self.readers.get_mut(name).expect("a known reader");
        reader.awaited.remove(payload);
        let is_new = reader.got.insert(payload.to_owned());
        if qos < 2 || !reader.is_exactly_once {
            return;
        }
        let newest = reader.newest.entry(publisher.to_owned()).or_default();
        if !is_new || number < *newest {
            let kind = if is_new {
                Kind::OutOfOrder
            } else {
                Kind::Twice
            };
            self.findings.push(Finding::new(kind, name, payload));
        }
        *newest = number.max(*newest);
    }

    /// The acknowledged messages that readers do not have yet.
    pub fn missing(&self) -> Vec<Finding> {
        let readers = self.readers.iter();
        let awaited = readers.flat_map(|(name, one)| one.awaited.iter().map(move |it| (name, it)));
        let finding =
            |(name, payload): (&String, &String)| Finding::new(Kind::Missing, name, payload);
        awaited.map(finding).collect()
    }
}

/// The QoS, publisher and number of a numbered message.
pub fn parse(payload: &str) -> Option<(u8, &str, u32)> {
    let (qos, rest) = payload.strip_prefix('q')?.split_once(' ')?;
    let (publisher, number) = rest.split_once(' ')?;
    Some((qos.parse().ok()?, publisher, number.parse().ok()?))
}

#[test]
fn the_tally_finds_what_is_missing_twice_or_out_of_order() {
    let mut tally = Tally::default();
    tally.add_reader("panel", true);
    for payload in ["q2 a 2", "q2 a 1", "q2 a 2", "q1 b 1", "q1 b 1"] {
        tally.handle_received("panel", payload);
    }
    for payload in ["q2 a 1", "q2 a 2", "q2 a 3", "q1 b 1", "online 1"] {
        tally.handle_acknowledged(payload);
    }
    let all = [tally.findings.clone(), tally.missing()].concat();
    let all: Vec<_> = all.iter().map(|one| (one.kind, &*one.detail)).collect();
    let expected = [
        (Kind::OutOfOrder, "q2 a 1"),
        (Kind::Twice, "q2 a 2"),
        (Kind::Missing, "q2 a 3"),
    ];
    assert_eq!(all, expected);
}
