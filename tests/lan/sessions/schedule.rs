//! Faults that overlap, drawn from a seed, and the way they are applied to a site.
//!
//! A round is a list of faults, each with its start and its end. At each of these moments the cuts
//! of all current faults are added up, so that the end of one does not heal another.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::history::time_of_day;
use crate::plant::Plant;
use test_support::lan::{CLIENTS, REFEREE};

/// A fault, with the places of the gateways that it strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL, and a start at the end.
    Kill(u8),
    /// SIGTERM, and a start at the end.
    Stop(u8),
    /// As a kill, but writes that were not synced may be lost.
    PowerCut(u8),
    /// SIGSTOP, and SIGCONT at the end.
    Freeze(u8),
    /// It reaches no other gateway and no referee, but its clients reach it.
    CutOff(u8),
    /// It reaches nobody.
    Unplug(u8),
    /// Two gateways do not hear each other.
    Part(u8, u8),
    /// The second gateway does not hear the first.
    OneWay(u8, u8),
}

impl Fault {
    fn draw(rng: &mut fastrand::Rng, count: u8) -> Fault {
        let place = rng.u8(1..=count);
        let other = (place + rng.u8(..count - 1)) % count + 1;
        match rng.u8(..12) {
            0..=1 => Fault::Kill(place),
            2..=3 => Fault::Stop(place),
            4 => Fault::PowerCut(place),
            5 => Fault::Freeze(place),
            6..=7 => Fault::CutOff(place),
            8..=9 => Fault::Unplug(place),
            10 => Fault::Part(place, other),
            _ => Fault::OneWay(place, other),
        }
    }

    /// The gateway whose process does not run during the fault.
    pub fn halts(self) -> Option<u8> {
        use Fault::*;
        match self {
            Kill(place) | Stop(place) | PowerCut(place) | Freeze(place) => Some(place),
            CutOff(_) | Unplug(_) | Part(..) | OneWay(..) => None,
        }
    }

    /// Whether packets from one place to another are lost during the fault.
    fn cuts(self, from: u8, to: u8) -> bool {
        let ends = [from, to];
        match self {
            Fault::CutOff(place) => ends.contains(&place) && !ends.contains(&CLIENTS),
            Fault::Unplug(place) => ends.contains(&place),
            Fault::Part(one, other) => ends == [one, other] || ends == [other, one],
            Fault::OneWay(one, other) => ends == [one, other],
            _ => false,
        }
    }
}

/// The start or the end of a fault, at a time after the start of its round.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub at: Duration,
    pub fault: Fault,
    pub begins: bool,
}

/// Draws the steps of a round with one to three faults, in their order.
pub fn draw_round(rng: &mut fastrand::Rng, count: u8) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for _ in 0..rng.u8(1..=3) {
        let fault = Fault::draw(rng, count);
        let begin_ms = rng.u64(500..4000);
        let end_ms = begin_ms + rng.u64(100..7000);
        let halts_the_same = |step: &Step| step.fault.halts() == fault.halts();
        if fault.halts().is_none() || !steps.iter().any(halts_the_same) {
            steps.extend(
                [(begin_ms, true), (end_ms, false)].map(|(ms, begins)| Step {
                    at: Duration::from_millis(ms),
                    fault,
                    begins,
                }),
            );
        }
    }
    steps.sort_by_key(|step| step.at);
    steps
}

/// The faults that a site has now, and a record of all steps.
#[derive(Default)]
pub struct Faults {
    current: Vec<Fault>,
    cuts: BTreeSet<(u8, u8)>,
    pub begun: u32,
    pub record: Vec<String>,
}

impl Faults {
    pub fn note(&mut self, text: &str) {
        self.record.push(format!("{} {text}", time_of_day()));
    }

    /// Begins or ends a fault.
    pub fn apply(&mut self, plant: &mut Plant, step: Step) {
        let Step { fault, begins, .. } = step;
        let verb = if begins { "begins" } else { "ends" };
        self.note(&format!("{fault:?} {verb}"));
        if begins {
            self.begun += 1;
            self.current.push(fault);
        } else {
            let at = self.current.iter().position(|one| *one == fault);
            self.current.remove(at.expect("a fault that has begun"));
            // A gateway may have company again before the next line returns.
            self.keep_alone(plant);
        }
        match (fault, begins) {
            (Fault::Kill(place), true) => plant.kill(place),
            (Fault::Stop(place), true) => plant.stop(place),
            (Fault::PowerCut(place), true) => plant.cut_power(place),
            (Fault::Freeze(place), true) => plant.gateway(place).signal(Signal::STOP),
            (Fault::Freeze(place), false) => plant.gateway(place).signal(Signal::CONT),
            (Fault::Kill(place) | Fault::Stop(place) | Fault::PowerCut(place), false) => {
                plant.start(place);
            }
            _ => self.set_cuts(plant),
        }
        for place in plant
            .places
            .iter()
            .filter(|one| self.is_alone(plant, **one))
        {
            let mut alone = plant.alone.lock().unwrap();
            alone.entry(*place).or_insert_with(Instant::now);
        }
        self.keep_alone(plant);
    }

    fn is_cut(&self, from: u8, to: u8) -> bool {
        self.current.iter().any(|fault| fault.cuts(from, to))
    }

    fn set_cuts(&mut self, plant: &Plant) {
        let places = || plant.places.iter().copied().chain([CLIENTS, REFEREE]);
        let links = places().flat_map(|from| places().map(move |to| (from, to)));
        let cuts = links.filter(|(from, to)| from != to && self.is_cut(*from, *to));
        let cuts: BTreeSet<(u8, u8)> = cuts.collect();
        for (from, to) in cuts.difference(&self.cuts) {
            plant.lan.cut(*from, *to);
        }
        for (from, to) in self.cuts.difference(&cuts) {
            plant.lan.heal(*from, *to);
        }
        self.cuts = cuts;
    }

    /// Whether a gateway runs, and no other one can copy what it stores.
    fn is_alone(&self, plant: &Plant, place: u8) -> bool {
        let runs = |place| self.current.iter().all(|one| one.halts() != Some(place));
        let is_linked = |other| !self.is_cut(place, other) && !self.is_cut(other, place);
        let mut others = plant.places.iter().filter(|other| **other != place);
        runs(place) && !others.any(|other| runs(*other) && is_linked(*other))
    }

    /// Tells the watcher of `status` about gateways that are no longer alone.
    fn keep_alone(&self, plant: &Plant) {
        let mut alone = plant.alone.lock().unwrap();
        alone.retain(|place, _| self.is_alone(plant, *place));
    }
}
