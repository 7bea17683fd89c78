//! Runs the rounds, and waits after each one until the site and its clients have come to rest.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use test_support::clock::can_move_uptime;
use test_support::gateways::AGREED;
use test_support::setting;

use super::address::{Keepalived, Servers};
use super::calm::{self, Conditions};
use super::cast::{self, COMMANDS, Profile};
use super::client::Actor;
use super::faults::{self, Faults, Plan};
use super::journal::{Journal, Speaking};
use super::judge::{Evidence, GRACE, Judge, Violation};
use super::report::{self, Round};
use crate::last_values::{self, LastValues};
use crate::plant::{Plant, name};
use crate::sessions::site::{Retained, flush, retained, settings};

/// A round is over when no client has seen anything for this long. That is also time enough for
/// the positions of the sessions to reach the log.
const QUIET: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Single,
    Pair,
    PairWithKeepalived,
    Three,
}

pub struct Trial {
    shape: Shape,
    /// Its draws depend on nothing but the seed.
    rng: fastrand::Rng,
    round: u32,
    actors: Vec<Actor>,
    servers: Servers,
    faults: Faults,
    judge: Judge,
    /// The retained values at the end of the last round.
    retained: BTreeMap<u8, Retained>,
    /// The last values by then, by their reader.
    last_values: BTreeMap<String, Retained>,
    readers: LastValues,
    /// The number of lines that each log had by then.
    lines_read: BTreeMap<String, usize>,
    /// A line for each violation so far.
    violations: Vec<String>,
    keepalived: Option<Keepalived>,
    plant: Plant,
}

impl Trial {
    /// Starts the site and the clients, and lets each topic speak once.
    pub fn start(shape: Shape) -> Trial {
        let count = match shape {
            Shape::Single => 1,
            Shape::Pair | Shape::PairWithKeepalived => 2,
            Shape::Three => 3,
        };
        // The leader takes over the clients of a silent gateway in the longer half of the faults.
        let plant = Plant::new(count, &(settings(6) + &last_values::settings()));
        let (keepalived, servers) = (shape == Shape::PairWithKeepalived)
            .then(|| Keepalived::start(&plant))
            .unzip();
        let mut faults = Faults::default();
        faults.has_shared_address = keepalived.is_some();
        let mut trial = Trial {
            shape,
            rng: fastrand::Rng::with_seed(plant.seed),
            round: 0,
            actors: Vec::new(),
            servers: servers.unwrap_or(Servers::List(count)),
            faults,
            judge: Judge::new(),
            retained: BTreeMap::new(),
            last_values: BTreeMap::new(),
            readers: LastValues::new(&plant),
            lines_read: BTreeMap::new(),
            violations: Vec::new(),
            keepalived,
            plant,
        };
        trial.admit(cast::residents());
        trial.let_topics_speak(|_| 0);
        trial.settle();
        trial
    }

    /// Runs a round without a fault. A run goes through all conditions in turn.
    pub fn calm_round(&mut self) {
        let conditions = Conditions::nth(self.plant.seed % 6 + u64::from(self.round));
        let (plant, rng) = (&mut self.plant, &mut self.rng.fork());
        let found = calm::round(plant, &self.readers, conditions, self.round, rng);
        let line = |one| format!("calm round {}, {conditions:?}: {one}", self.round);
        self.violations.extend(found.iter().map(line));
        self.insist_unless_told();
    }

    /// Every second round has syncs of `slow_ms`.
    pub fn round(&mut self, slow_ms: u64) {
        self.round += 1;
        let sync_ms = slow_ms * ((self.plant.seed % 2 + u64::from(self.round)) % 2);
        self.plant.slow_cards(sync_ms);
        self.note(&format!("syncs take {sync_ms} ms longer"));
        for actor in &self.actors {
            actor.journal().orders.round = self.round;
        }
        let guest = cast::guest(&mut self.rng);
        let mortal = cast::mortal(&mut self.rng, self.round);
        let guest_index = self.actors.len();
        self.admit(vec![guest, mortal]);

        let leader = match self.shape {
            Shape::Single => 1,
            _ => self.plant.leader(),
        };
        let mut places = self.plant.places.clone();
        places.rotate_left(usize::from(leader) - 1);
        let plan = faults::draw(&mut self.rng, &places);
        self.note(&format!("round {} begins; gw{leader} leads", self.round));
        self.strike(&plan);
        self.settle();
        self.actors.remove(guest_index);
    }

    /// Starts clients, and waits until they are subscribed or online.
    fn admit(&mut self, profiles: Vec<Profile>) {
        for profile in profiles {
            let (journal, seed) = (Journal::new(profile, self.round), self.rng.u64(..));
            let actor = Actor::start(&self.plant.lan, &self.servers, journal, seed);
            self.actors.push(actor);
        }
        self.wait_for_clients(Duration::ZERO);
    }

    /// Applies the faults, while the topics fall silent and the youngest machine dies.
    fn strike(&mut self, plan: &Plan) {
        let (first_ms, last_ms) = (plan[0].0, plan[plan.len() - 1].0);
        // Much goes wrong while the gateways meet again.
        let aftermath_ms = self.rng.u64(1000..5000);
        let draw_ms = |rng: &mut fastrand::Rng| match rng.bool() {
            true => rng.u64(first_ms..=last_ms),
            false => rng.u64(..last_ms + aftermath_ms),
        };
        let begun = Instant::now();
        let dies_at = begun + Duration::from_millis(draw_ms(&mut self.rng));
        self.actors.last().unwrap().journal().orders.dies_at = Some(dies_at);
        self.let_topics_speak(draw_ms);
        self.set_busy(true);
        for (ms, action) in plan {
            sleep(Duration::from_millis(*ms).saturating_sub(begun.elapsed()));
            self.faults.apply(&mut self.plant, *action);
        }
        sleep(Duration::from_millis(aftermath_ms));
        self.set_busy(false);
        self.note("the clients drop no more connections");
    }

    /// Each topic has at least one message, and falls silent after the time that is drawn for it.
    fn let_topics_speak(&mut self, draw_ms: impl Fn(&mut fastrand::Rng) -> u64) {
        let now = Instant::now();
        for actor in &self.actors {
            let mut journal = actor.journal();
            for topic in journal.profile.topics() {
                let silent_ms = draw_ms(&mut self.rng);
                let first_ms = self.rng.u64(..2000).min(silent_ms);
                journal.orders.speaking.push(Speaking {
                    topic,
                    next_at: now + Duration::from_millis(first_ms),
                    silent_at: now + Duration::from_millis(silent_ms),
                });
            }
        }
    }

    fn set_busy(&self, is_busy: bool) {
        for actor in &self.actors {
            actor.journal().orders.is_busy = is_busy;
        }
    }

    fn note(&mut self, text: &str) {
        self.faults.schedule.note(text);
    }

    /// Judges the round at its true end. A wrong end counts once it has lasted for some time.
    fn settle(&mut self) {
        self.wait_for_clients(Duration::ZERO);
        let wills_due_at = self.actors.iter().map(|one| one.journal().wills_due_at);
        sleep((wills_due_at.max().unwrap()).saturating_duration_since(Instant::now()));
        if self.shape != Shape::Single {
            flush(&mut self.plant);
            self.note("the site is whole, and every spool is in the log");
        }
        let patience = Duration::from_secs(setting("EDGE_PATIENCE_S", 30));
        let gives_up_at = Instant::now() + patience;
        loop {
            self.wait_for_clients(QUIET);
            let asked_at = Instant::now();
            self.read_values();
            if self.try_to_close(asked_at, asked_at >= gives_up_at) {
                break;
            }
            sleep(QUIET);
        }
        self.insist_unless_told();
    }

    /// Waits until all clients are at rest, and have seen nothing for some time.
    fn wait_for_clients(&mut self, quiet: Duration) {
        let gives_up_at = Instant::now() + 2 * AGREED;
        loop {
            let since = Instant::now() - quiet;
            let is_busy = |actor: &&Actor| !is_quiet(&actor.journal(), since);
            let busy = self.actors.iter().filter(is_busy);
            let busy: Vec<_> = busy.map(|one| one.journal().profile.name.clone()).collect();
            if busy.is_empty() {
                return;
            }
            if Instant::now() > gives_up_at {
                let line = format!("round {}: {busy:?} do not come to rest", self.round);
                self.violations.push(line);
                self.insist();
            }
            sleep(POLL);
        }
    }

    fn read_values(&mut self) {
        let mut topics = Vec::new();
        for actor in &self.actors {
            let journal = actor.journal();
            topics.extend(journal.messages.iter().map(|one| one.topic.clone()));
        }
        topics.sort();
        topics.dedup();
        self.last_values = self.readers.read(&self.plant, &topics);
        topics.retain(|topic| !topic.starts_with(COMMANDS));
        let read = |place: &u8| (*place, retained(&self.plant, *place, "#", topics.len()));
        self.retained = self.plant.places.iter().map(read).collect();
    }

    /// Closes the round, unless a client has stirred since `asked_at` or an end may still heal.
    fn try_to_close(&mut self, asked_at: Instant, is_last_chance: bool) -> bool {
        let logs = self.logs();
        let guards: Vec<_> = self.actors.iter().map(Actor::journal).collect();
        let evidence = Evidence {
            journals: guards.iter().map(|guard| &**guard).collect(),
            retained: &self.retained,
            last_values: &self.last_values,
            halts: &self.faults.halts,
        };
        let found = self.judge.violations(&evidence);
        let is_steady = evidence.journals.iter().all(|one| is_quiet(one, asked_at));
        if !is_steady || (found.iter().any(Violation::may_heal) && !is_last_chance) {
            return false;
        }
        let is_new = |(name, mut lines): (String, Vec<String>)| {
            let read = self.lines_read.insert(name.clone(), lines.len());
            (name, lines.split_off(read.unwrap_or(0)))
        };
        let logs = logs.into_iter().map(is_new).collect();
        let (shape, seed, number) = (self.shape, self.plant.seed, self.round);
        let round = Round {
            title: format!("{shape:?}, EDGE_SEED={seed}, round {number}"),
            since: self.judge.since,
            journals: &evidence.journals,
            faults: &self.faults.schedule.record,
            logs,
        };
        match found.is_empty() {
            true => println!("{} is right:\n{}", round.title, round.faults.join("\n")),
            false => println!("{}", round.describe(&found)),
        }
        let line = |one| format!("round {number}: {one}");
        let headlines = report::headlines(&found);
        self.violations.extend(headlines.iter().map(line));
        self.judge.close_round(&evidence, &found);
        self.faults.schedule.record.clear();
        true
    }

    /// All that the programs have printed, each with its name.
    fn logs(&self) -> Vec<(String, Vec<String>)> {
        let mut logs = Vec::new();
        for place in &self.plant.places {
            logs.push((name(*place), self.plant.said(*place)));
            if let Some(keepalived) = &self.keepalived {
                logs.push((format!("keepalived{place}"), keepalived.changes(*place)));
            }
        }
        logs
    }

    fn insist_unless_told(&self) {
        if setting("EDGE_KEEP_GOING", 0) == 0 {
            self.insist();
        }
    }

    /// Fails if there has been a violation.
    fn insist(&self) {
        if self.violations.is_empty() {
            return;
        }
        let (shape, seed) = (self.shape, self.plant.seed);
        let guards: Vec<_> = self.actors.iter().map(Actor::journal).collect();
        let journals: Vec<_> = guards.iter().map(|guard| &**guard).collect();
        let run = format!("last-word-{shape:?}-{seed}-{}", std::process::id());
        let folder = report::save(&run, &journals, &self.logs());
        panic!(
            "{shape:?}, EDGE_SEED={seed}; the journals and logs are in {}\n{}",
            folder.display(),
            self.violations.join("\n")
        );
    }

    /// The last moment until which a gateway may hold back a will that is still missing.
    fn grace_ends_at(&self) -> Option<Instant> {
        let guards: Vec<_> = self.actors.iter().map(Actor::journal).collect();
        let evidence = Evidence {
            journals: guards.iter().map(|guard| &**guard).collect(),
            retained: &self.retained,
            last_values: &self.last_values,
            halts: &self.faults.halts,
        };
        let of_client = |journal: &&Journal| self.judge.grace_ends_at(journal, &evidence);
        evidence.journals.iter().filter_map(of_client).max()
    }

    /// Moves the clocks past the time for which wills are held back. No round may follow.
    pub fn skip_grace(&mut self) {
        if self.grace_ends_at().is_some() && can_move_uptime() {
            self.note("the clocks of the gateways skip two minutes");
            for place in &self.plant.places {
                self.plant.clock(*place).pass(GRACE);
            }
            self.judge.skipped = GRACE;
            self.settle();
        }
    }

    /// Waits for the wills that are held back, fails on any violation, and gives a summary.
    pub fn finish(mut self) -> String {
        if let Some(ends_at) = self.grace_ends_at() {
            self.note("a gateway still holds back a will");
            sleep(ends_at.saturating_duration_since(Instant::now()));
            self.settle();
        }
        self.insist();
        let sent = self.actors.iter().map(|one| one.journal().messages.len());
        format!(
            "{:?}, {} calm and faulty rounds, {} messages: the newest of each had the last word",
            self.shape,
            self.round,
            sent.sum::<usize>()
        )
    }
}

fn is_quiet(journal: &Journal, since: Instant) -> bool {
    journal.is_at_rest() && journal.events_since(since).is_empty()
}
