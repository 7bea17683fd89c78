//! Uplinks that plan at every gateway, while leaders are cut off, paused and killed.
//!
//! Each plan carries its term and a number. Checked all along: a plan that was confirmed is found
//! by every later leader, unless a later one has replaced it, and no plan is committed once another
//! term has begun. For the second check, gateways also submit stale plans as notes.

use std::collections::BTreeMap;

use edge_site::control::Control;
use edge_site::core::SiteCore;
use edge_site::{CENTRAL, PartitionPlan, PlanError, PlanRequest};

use crate::site::Site;
use crate::{Seen, run_seeds};

/// The term of a plan, and its number among all.
type Stamp = (u64, u64);

#[test]
fn the_plan_of_a_deposed_leader_never_commits() {
    run_seeds("plans", &[], 12, scenario);
}

fn scenario(seed: u64) -> Seen {
    let gateways = 2 + seed as usize % 2;
    let must = |seen: &Seen| vec![("fenced", seen.fenced), ("elections", seen.elections)];
    let (mut site, mut uplinks) = (
        Site::new(seed, gateways, gateways, must),
        Uplinks::default(),
    );
    for _ in 0..4 {
        uplinks.run(&mut site, 1500);
        let leader = site.leader().unwrap_or(0);
        match site.rng.u8(..4) {
            0 => site.kill(leader, true),
            1 => site.pause(leader, 4000),
            _ => site.isolate(leader),
        }
        uplinks.run(&mut site, 5000);
        site.heal();
        uplinks.run(&mut site, 1500);
    }
    assert!(uplinks.confirmed > (0, 0), "no plan was ever committed");
    site.finish(gateways)
}

#[derive(Default)]
struct Uplinks {
    /// The last term in which each gateway got its plans. It goes on planning in that one.
    terms: BTreeMap<usize, u64>,
    /// The stamps of all plans, by their number.
    stamps: Vec<Stamp>,
    confirmed: Stamp,
    /// The plan that the leader of each term found when it began.
    found: BTreeMap<u64, Stamp>,
}

impl Uplinks {
    fn run(&mut self, site: &mut Site, ms: u64) {
        let end_ms = site.now.mono_ms + ms;
        while site.now.mono_ms < end_ms {
            site.load(1);
            for number in 0..site.nodes.len() {
                if !site.is_paused(number) && site.nodes[number].up.is_some() {
                    self.step(site, number);
                }
            }
        }
    }

    fn step(&mut self, site: &mut Site, number: usize) {
        let now = site.nodes[number].now(site.now);
        let core = &mut site.nodes[number].up.as_mut().unwrap().core;
        while let Some((ticket, outcome)) = core.poll_planned() {
            match outcome {
                Ok(()) => self.confirmed = self.stamps[ticket as usize].max(self.confirmed),
                Err(error) => site.seen.fenced += u64::from(error == PlanError::OtherTerm),
            }
        }
        if let Some(Ok(plans)) = core.plans(now, CENTRAL).filter(|_| core.leads()) {
            self.terms.insert(number, plans.term);
            self.found.entry(plans.term).or_insert(stored(core));
        }
        self.check(stored(core));
        let term = self.terms.get(&number).filter(|_| site.rng.u8(..3) == 0);
        let Some(mut request) = term.copied().and_then(|term| self.request(core, term)) else {
            return;
        };
        request.is_urgent = site.rng.bool();
        match request.term < core.term() && site.rng.bool() {
            true => core.handle_note(now, as_note(request)),
            false => core.handle_plan(now, self.stamps.len() as u64 - 1, request),
        }
    }

    /// No plan of an earlier term, stored or confirmed, is newer than the one that a leader found.
    fn check(&self, stored: Stamp) {
        for (term, found) in &self.found {
            for plan in [stored, self.confirmed] {
                let is_unknown = plan.0 < *term && plan > *found;
                assert!(
                    !is_unknown,
                    "term {term} began with {found:?}, not {plan:?}"
                );
            }
        }
    }

    fn request(&mut self, core: &SiteCore<u64>, term: u64) -> Option<PlanRequest> {
        let tp = core.topics().get("mqtt")?.partition(0);
        let number = self.stamps.len() as u64;
        self.stamps.push((term, number));
        let bytes = [term.to_be_bytes(), number.to_be_bytes()].concat();
        let mut request = PlanRequest::default();
        (request.cursor, request.term) = (CENTRAL.into(), term);
        request.plans = vec![(tp, Some(PartitionPlan::new(vec![], bytes.into())))];
        Some(request)
    }
}

/// The plan in the state of a gateway.
fn stored(core: &SiteCore<u64>) -> Stamp {
    let tp = core.topics().get("mqtt").map(|topic| topic.partition(0));
    let plan = tp.and_then(|tp| core.state().cursor_plan(CENTRAL, tp));
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().unwrap());
    plan.map_or((0, 0), |it| {
        (number(&it.bytes[..8]), number(&it.bytes[8..]))
    })
}

fn as_note(request: PlanRequest) -> Control {
    Control::Planned {
        cursor: request.cursor,
        term: request.term,
        marks: request.marks,
        plans: request.plans,
    }
}
