//! Sessions of MQTT clients over power cuts and kills: no message of theirs is lost, and none comes
//! twice at QoS 2.
//!
//! ```text
//! talkers ──▶ gateway, recorded ──▶ listeners that answer, stop half-way, come and go, stay away
//!                  │ cut anywhere
//!                  ▼
//! the same clients, each as it was then ──▶ gateway on the image: everybody goes on
//! ```
//! `EDGE_SESSION_IMAGES` (normal 40) sets how many images there are, `EDGE_SEED` draws the same
//! again. A failing image is kept and its folder named.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::images::Tally;
use test_support::crowd::{Crowd, Manner, Part, Person, Word};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::recording::{Folder, Recording};
use test_support::shim::Shim;
use test_support::{proved, scratch, setting, wait_until};

/// Two topics of the log, so that packet ids come from both.
const CONFIG: &str = r#"
[storage]
slice_bytes = "1MiB"
wear_gb_per_day = 0
[[route]]
filter = "said/brisk/#"
topic = "brisk"
"#;

const CAST: [Part; 13] = {
    use Manner::*;
    const fn part(name: &'static str, version: u8, qos: u8, manner: Manner) -> Part {
        Part {
            name,
            version,
            qos,
            manner,
        }
    }
    [
        part("brisk", 4, 2, Talks),
        part("keeper", 5, 2, TalksToKeep),
        part("simple", 4, 1, Talks),
        part("good", 4, 2, Listens),
        part("slow", 5, 2, ListensSlowly),
        part("mute", 4, 2, IgnoresMessages),
        part("vague", 4, 2, IgnoresReleases),
        part("wanderer", 4, 2, ComesAndGoes),
        part("absent", 5, 2, StaysAway),
        part("late", 4, 2, ComesLate),
        part("modest", 4, 1, ComesAndGoes),
        part("worker", 4, 1, Shares),
        part("helper", 5, 1, Shares),
    ]
};

/// Messages that each talker says before the power goes, and all of them.
const BEFORE: u32 = 200;
const ALL: u32 = BEFORE + 20;
/// Between two messages of one talker.
const PAUSE: Duration = Duration::from_millis(20);

type Due = BTreeMap<&'static str, BTreeSet<Word>>;

/// Messages that a listener has to have if it subscribed when the talkers were so far.
fn due_after(people: &[Person], count: u32) -> BTreeSet<Word> {
    let talkers = people.iter().filter(|one| one.part.talks());
    let words = talkers.flat_map(|one| (one.next..count).map(|number| (one.part.name, number)));
    words.collect()
}

/// Everybody at work, the listeners first.
struct Play {
    listeners: Crowd,
    talkers: Crowd,
}

impl Play {
    fn start(gateway: &Gateway, count: u32) -> Play {
        let people = CAST.into_iter().map(Person::new);
        let (talkers, listeners): (Vec<_>, Vec<_>) = people.partition(|one| one.part.talks());
        // All but the one who comes late.
        let early = listeners.len() - 1;
        let listeners = Crowd::start(gateway.mqtt(), listeners, (count, PAUSE));
        wait_until("all listeners", Duration::from_secs(20), || {
            listeners.subscribed() >= early
        });
        let talkers = Crowd::start(gateway.mqtt(), talkers, (count, PAUSE));
        Play { listeners, talkers }
    }
}

/// A gateway and its clients, cut anywhere from `begun` on.
struct Life {
    recording: Recording,
    people: Vec<Person>,
    /// All but one have subscribed before this event.
    begun: usize,
    /// The last one has before this event; then these messages were not said yet.
    late: (usize, BTreeSet<Word>),
}

impl Life {
    fn record(dir: &Path) -> Life {
        let before = Folder::read(dir);
        let trace = dir.with_extension("trace");
        let shim = Shim::watching(dir).recording_to(&trace);
        let gateway = Setup::on(dir).config(CONFIG).shim(&shim).start();
        let play = Play::start(&gateway, BEFORE);
        std::thread::sleep(PAUSE * BEFORE + Duration::from_millis(500));
        gateway.kill9();
        let mut people = play.talkers.stop();
        people.extend(play.listeners.stop());
        let mut life = Life {
            recording: Recording::read(before, &trace),
            people,
            begun: 0,
            late: (0, BTreeSet::new()),
        };
        let subscribed = |people: &[Person]| people.iter().filter(|p| p.has_subscribed).count();
        let listeners = subscribed(&life.people);
        life.begun = life.first(|people| subscribed(people) >= listeners - 1);
        let last = life.first(|people| subscribed(people) >= listeners);
        life.late = (last, due_after(&life.people_at(last), ALL));
        life
    }

    /// Everybody as they are when the power goes before this event.
    fn people_at(&self, cut: usize) -> Vec<Person> {
        let sent = self.recording.sent_before(cut);
        self.people.iter().map(|one| one.after(&sent)).collect()
    }

    /// The first cut after which something is true; it stays so.
    fn first(&self, is_true: impl Fn(&[Person]) -> bool) -> usize {
        let (mut from, mut to) = (0, self.recording.events.len());
        while from < to {
            let middle = (from + to) / 2;
            match is_true(&self.people_at(middle)) {
                true => to = middle,
                false => from = middle + 1,
            }
        }
        from
    }

    /// Starts a gateway on an image; everybody goes on.
    fn check(&self, dir: &Path, cut: usize) -> Duration {
        let mut people = self.people_at(cut);
        let gateway = Setup::on(dir).config(CONFIG).start();
        check_retained(&gateway, &people);
        let from_now = due_after(&people, ALL);
        for one in people
            .iter_mut()
            .filter(|one| !one.part.talks() && !one.has_subscribed)
        {
            one.come_back(gateway.mqtt(), Duration::from_millis(10));
        }
        let due = |one: &Person| match one.part.manner {
            Manner::ComesLate if cut >= self.late.0 => self.late.1.clone(),
            Manner::ComesLate => from_now.clone(),
            _ => everything(ALL),
        };
        let due = people.iter().map(|one| (one.part.name, due(one))).collect();
        let crowd = Crowd::start(gateway.mqtt(), people, (ALL, Duration::ZERO));
        check_all(&gateway, crowd, &due);
        gateway.started_in()
    }
}

fn everything(count: u32) -> BTreeSet<Word> {
    due_after(&CAST.map(Person::new), count)
}

fn number(payload: &[u8]) -> u32 {
    let text = String::from_utf8_lossy(payload);
    let number = text.split(' ').nth(1).and_then(|word| word.parse().ok());
    number.expect("a talker and a number")
}

/// Each topic has its last acknowledged retained message, or a newer one.
fn check_retained(gateway: &Gateway, people: &[Person]) {
    let keeps = |one: &&Person| one.part.manner == Manner::TalksToKeep;
    let keeper = people.iter().find(keeps).expect("one in the cast");
    let mut last: BTreeMap<String, u32> = BTreeMap::new();
    for payload in &keeper.notebook.acknowledged {
        let number = number(payload);
        let newest = last.entry(keeper.topic(number)).or_default();
        *newest = number.max(*newest);
    }
    let mut reader = gateway.subscriber(&Hello::v3("reader"), "said/keeper/#", 0);
    while !last.is_empty() {
        let (topic, payload, is_retained) = reader.receive();
        assert!(is_retained, "{topic} is no retained message");
        let (found, acked) = (number(&payload), last.remove(&topic).unwrap_or_default());
        assert!(
            found >= acked,
            "{topic} has {found}, {acked} was acknowledged"
        );
    }
}

/// Everybody does what a client should, until all have what is due; then nothing may come again.
fn check_all(gateway: &Gateway, crowd: Crowd, due: &Due) {
    crowd.calm_down(due.clone());
    for mut one in crowd.finish(Duration::from_secs(20)) {
        let name = one.part.name;
        if one.part.talks() {
            assert_eq!(one.notebook.in_flight(), 0, "{name} waits for answers");
            continue;
        }
        let misses = one.misses(&due[name]);
        assert!(misses.is_empty(), "{name} misses {misses:?}");
        one.come_back(gateway.mqtt(), Duration::from_millis(10));
        one.insist_on_order();
    }
}

#[test]
fn every_session_goes_on_after_a_power_cut() {
    let images = setting("EDGE_SESSION_IMAGES", 40) as usize;
    let seed = test_support::seed();
    let scratch = scratch();
    let dir = scratch.path().join("data");
    fs::create_dir(&dir).unwrap();
    let life = Life::record(&dir);
    let mut tally = Tally::default();
    let plan = (images.div_ceil(10), life.begun, seed);
    tally.check(&life.recording, plan, |dir, cut| life.check(dir, cut));
    let (sessions, said) = (CAST.len(), everything(ALL).len());
    let checked = format!(
        "{sessions} sessions went on in each: of {said} messages none lost, none twice at QoS 2"
    );
    tally.report("", &checked);
}

#[test]
fn every_session_goes_on_after_twenty_kills() {
    let kills = setting("EDGE_KILLS", 20) as u32;
    let setup = Setup::fresh().config(CONFIG);
    let mut gateway = setup.start();
    let count = 25 * kills;
    let play = Play::start(&gateway, count);
    for _ in 0..kills {
        std::thread::sleep(Duration::from_millis(fastrand::u64(50..500)));
        gateway.kill9();
        gateway = setup.start();
        play.talkers.moved_to(gateway.mqtt());
        play.listeners.moved_to(gateway.mqtt());
    }
    // Nobody knows which messages the one who came late has to have.
    let due = |part: Part| match part.manner {
        Manner::ComesLate => BTreeSet::new(),
        _ => everything(count),
    };
    let due: Due = CAST
        .into_iter()
        .map(|part| (part.name, due(part)))
        .collect();
    check_all(&gateway, play.talkers, &due);
    check_all(&gateway, play.listeners, &due);
    let (sessions, said) = (CAST.len(), everything(count).len());
    proved!(
        "{kills} kill -9 under {sessions} sessions: of {said} messages none lost, none twice at \
         QoS 2"
    );
}
