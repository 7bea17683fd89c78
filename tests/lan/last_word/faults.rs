//! The faults of a round, drawn from a seed and applied by the schedule of the session tests.

use std::ops::Range;
use std::time::{Duration, Instant};

use test_support::gateways::leads;
use test_support::lan::CLIENTS;

use crate::plant::Plant;
use crate::sessions::schedule::{self, Fault, Step};

/// The first moment of a fault in its round, and the time that most faults last.
const BEGIN_MS: Range<u64> = 1000..5000;
const LENGTH_MS: Range<u64> = 1000..12_000;

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Begin(Fault),
    End(Fault),
    /// The cable of a gateway or of the clients leaves the switch, and their cards notice that.
    Pull(u8),
    Plug(u8),
    /// Whoever leads at that moment is killed or stopped, and started at once.
    RestartLeader {
        is_killed: bool,
    },
}

/// The actions of a round in their order, each with its time in milliseconds.
pub type Plan = Vec<(u64, Action)>;

/// Draws one or two faults. `places` begins with the leader, so a seed strikes the same roles.
pub fn draw(rng: &mut fastrand::Rng, places: &[u8]) -> Plan {
    let mut plan = draw_fault(rng, places);
    if rng.bool() {
        let second = draw_fault(rng, places);
        if !halt_the_same(&plan, &second) {
            plan.extend(second);
        }
    }
    plan.sort_by_key(|(ms, _)| *ms);
    plan
}

fn draw_fault(rng: &mut fastrand::Rng, places: &[u8]) -> Plan {
    let nth = rng.usize(..places.len());
    let place = places[nth];
    let other = places[(nth + rng.usize(1..places.len().max(2))) % places.len()];
    let begin = rng.u64(BEGIN_MS);
    let span = begin..begin + rng.u64(LENGTH_MS);
    // The later kinds need a second gateway.
    let kinds = if places.len() == 1 { 10 } else { 17 };
    match rng.u8(..kinds) {
        0 => during(span, Fault::Kill(place)),
        1 => during(span, Fault::Stop(place)),
        2 => during(span, Fault::Freeze(place)),
        3 | 4 => unplugged(span, place),
        5 => unplugged(span, CLIENTS),
        6 => in_bursts(rng, begin, |span| unplugged(span, place)),
        7 => {
            let is_killed = rng.bool();
            let restart =
                |span: Range<u64>| vec![(span.start, Action::RestartLeader { is_killed })];
            in_bursts(rng, begin, restart)
        }
        8 => {
            let fault = [Fault::Kill(places[0]), Fault::Stop(places[0])][rng.usize(..2)];
            in_bursts(rng, begin, |span| during(span, fault))
        }
        9 => blackout(rng, begin, places),
        10..=12 => during(span, Fault::CutOff(place)),
        13 => during(span, Fault::Part(place, other)),
        14 | 15 => during(span, Fault::OneWay(place, other)),
        _ => in_bursts(rng, begin, |span| during(span, Fault::CutOff(place))),
    }
}

fn during(span: Range<u64>, fault: Fault) -> Plan {
    vec![
        (span.start, Action::Begin(fault)),
        (span.end, Action::End(fault)),
    ]
}

fn unplugged(span: Range<u64>, place: u8) -> Plan {
    vec![
        (span.start, Action::Pull(place)),
        (span.end, Action::Plug(place)),
    ]
}

/// Repeats a short fault, as a flapping link and quick restarts do.
fn in_bursts(rng: &mut fastrand::Rng, mut ms: u64, burst: impl Fn(Range<u64>) -> Plan) -> Plan {
    let mut plan = Plan::new();
    for _ in 0..rng.u8(2..=4) {
        let end = ms + rng.u64(100..2500);
        plan.extend(burst(ms..end));
        ms = end + rng.u64(200..2000);
    }
    plan
}

/// All gateways lose their power at once, and each takes its own time to return.
fn blackout(rng: &mut fastrand::Rng, begin: u64, places: &[u8]) -> Plan {
    let cut = |place: &u8| during(begin..begin + rng.u64(1000..8000), Fault::PowerCut(*place));
    places.iter().flat_map(cut).collect()
}

/// A process that does not run cannot be halted again.
fn halt_the_same(one: &Plan, other: &Plan) -> bool {
    let halts = |plan: &Plan, place: u8| {
        plan.iter().any(|(_, action)| match action {
            Action::Begin(fault) => fault.halts() == Some(place),
            Action::RestartLeader { .. } => true,
            _ => false,
        })
    };
    (1..=3).any(|place| halts(one, place) && halts(other, place))
}

/// After a stall, input waits this long for news of its client.
const INPUT_HELD: Duration = Duration::from_secs(2);

/// A time in which the process of a gateway did not run.
pub struct Halt {
    pub place: u8,
    pub fault: Fault,
    pub span: Range<Instant>,
    /// Whether clients use a shared address, and a link was down at its end or soon after it.
    pub ends_apart: bool,
}

/// Applies the actions, and remembers them.
#[derive(Default)]
pub struct Faults {
    pub schedule: schedule::Faults,
    pub halts: Vec<Halt>,
    /// The places without a cable, once for each fault that has pulled it.
    pulled: Vec<u8>,
    /// The number of faults of links that have not ended.
    separations: usize,
    pub has_shared_address: bool,
}

impl Faults {
    pub fn apply(&mut self, plant: &mut Plant, action: Action) {
        match action {
            Action::Begin(fault) => self.step(plant, fault, true),
            Action::End(fault) => self.step(plant, fault, false),
            Action::Pull(place) => {
                self.schedule.note(&format!("{action:?}"));
                self.pulled.push(place);
                plant.lan.set_plugged(place, false);
            }
            Action::Plug(place) => {
                self.schedule.note(&format!("{action:?}"));
                let index = self.pulled.iter().position(|one| *one == place);
                self.pulled.remove(index.expect("a cable that is pulled"));
                plant.lan.set_plugged(place, !self.pulled.contains(&place));
            }
            Action::RestartLeader { is_killed } => {
                let leader = plant.running().find(|(_, gateway)| leads(gateway));
                let place = leader.map_or(1, |(place, _)| place);
                let fault = match is_killed {
                    true => Fault::Kill(place),
                    false => Fault::Stop(place),
                };
                self.step(plant, fault, true);
                self.step(plant, fault, false);
            }
        }
    }

    fn step(&mut self, plant: &mut Plant, fault: Fault, begins: bool) {
        let (at, begun) = (Duration::ZERO, Instant::now());
        self.schedule.apply(plant, Step { at, fault, begins });
        let Some(place) = fault.halts() else {
            self.separations = self.separations + usize::from(begins) - usize::from(!begins);
            let recent = self
                .halts
                .iter_mut()
                .filter(|it| it.span.end.elapsed() < INPUT_HELD);
            return recent.for_each(|halt| halt.ends_apart |= begins && self.has_shared_address);
        };
        if begins {
            let (span, ends_apart) = (begun..begun, false);
            self.halts.push(Halt {
                place,
                fault,
                span,
                ends_apart,
            });
        }
        let halt = self.halts.iter_mut().rfind(|halt| halt.place == place);
        let halt = halt.expect("a halt that has begun");
        halt.span.end = Instant::now();
        let is_apart = self.separations > 0 || !self.pulled.is_empty();
        halt.ends_apart = is_apart && self.has_shared_address;
    }
}
