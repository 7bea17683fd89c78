//! Kafka clients at a site that fails: producers, a group that reads, a group that copies.
//!
//! ```text
//! idempotent producer ─┐                  ┌─▶ group "readers": commits what it has seen
//! transactions ────────┴─▶ input, 3 parts ┴─▶ group "copiers": transactions ─▶ output
//! ```
//! Clients come and go, stall until they are zombies, and are started twice. They are futures that
//! the schedule polls; `client` is their way to a gateway. `book` has the promises.

mod book;
mod client;
mod members;
mod producers;

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};

use edge_site::TopicPartition;
use edge_site::core::SiteOp;

use self::book::Book;
use self::client::Client;
use crate::pair::disturb;
use crate::site::Site;
use crate::{Seen, run_seeds};

const INPUTS: u32 = 3;
const STEP_MS: u64 = 40;

/// Everything that clients share.
pub struct World {
    site: Site,
    book: Book,
    inputs: Vec<TopicPartition>,
    output: TopicPartition,
    /// Producers write no more, and nobody fails any more.
    is_calm: bool,
    /// The protocol of both groups. Otherwise the coordinator assigns their partitions.
    is_classic: bool,
}

/// A client that runs.
struct Running {
    kind: Kind,
    work: Pin<Box<dyn Future<Output = ()>>>,
    stalls_until_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Idempotent,
    Transactional,
    Reader,
    Copier,
}

const KINDS: [Kind; 4] = [
    Kind::Idempotent,
    Kind::Transactional,
    Kind::Reader,
    Kind::Copier,
];

#[test]
fn groups_and_transactions_keep_their_promises() {
    run_seeds("groups and transactions", &[], 500, scenario);
}

fn must(seen: &Seen) -> Vec<(&'static str, u64)> {
    vec![
        ("acked", seen.acked),
        ("repeats", seen.repeats),
        ("power_cuts", seen.power_cuts),
        ("elections", seen.elections),
        ("rebalances", seen.rebalances),
        ("fenced", seen.fenced),
        ("aborted", seen.aborted),
    ]
}

fn scenario(seed: u64) -> Seen {
    let gateways = [1, 1, 1, 1, 1, 1, 2, 3][seed as usize % 8];
    let world = Rc::new(RefCell::new(World::new(seed, gateways)));
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut clients: Vec<Running> = KINDS.map(|kind| start(&world, kind, &mut rng)).into();
    for _ in 0..rng.u32(3..9) {
        churn(&world, &mut clients, &mut rng);
        if rng.bool() {
            disturb(&mut world.borrow_mut().site);
        }
        let until_ms = now_ms(&world) + rng.u64(100..3000);
        while now_ms(&world) < until_ms {
            step(&world, &mut clients);
        }
    }
    calm_down(&world, &mut clients, &mut rng);
    let mut world = world.borrow_mut();
    world.site.seen.elections = world.site.checker.elections;
    world.check();
    world.site.seen
}

/// Faults stop, and both groups come to the end of the input.
fn calm_down(world: &Rc<RefCell<World>>, clients: &mut Vec<Running>, rng: &mut fastrand::Rng) {
    world.borrow_mut().is_calm = true;
    world.borrow_mut().site.heal();
    let until_ms = now_ms(world) + 120_000;
    loop {
        for kind in [Kind::Reader, Kind::Copier] {
            if !clients.iter().any(|one| one.kind == kind) {
                clients.push(start(world, kind, rng));
            }
        }
        (0..5).for_each(|_| step(world, clients));
        let writes = |one: &Running| matches!(one.kind, Kind::Idempotent | Kind::Transactional);
        if !clients.iter().any(writes) && world.borrow().is_read() {
            return;
        }
        assert!(
            now_ms(world) < until_ms,
            "never read to the end: {}",
            world.borrow().tell()
        );
    }
}

/// Clients start, die, or stall for longer than their sessions and transactions last.
fn churn(world: &Rc<RefCell<World>>, clients: &mut Vec<Running>, rng: &mut fastrand::Rng) {
    for _ in 0..rng.u8(1..3) {
        let at = rng.usize(..clients.len().max(1));
        match (rng.u8(..6), clients.get_mut(at)) {
            (0, Some(_)) => drop(clients.remove(at)),
            (1, Some(client)) => client.stalls_until_ms = now_ms(world) + rng.u64(500..8000),
            _ => clients.push(start(world, KINDS[rng.usize(..KINDS.len())], rng)),
        }
    }
}

fn start(world: &Rc<RefCell<World>>, kind: Kind, rng: &mut fastrand::Rng) -> Running {
    let client = Client::new(world.clone(), rng.u64(..));
    Running {
        kind,
        work: match kind {
            Kind::Idempotent => Box::pin(producers::idempotent(client)),
            Kind::Transactional => Box::pin(producers::transactional(client)),
            Kind::Reader => Box::pin(members::reader(client)),
            Kind::Copier => Box::pin(members::copier(client)),
        },
        stalls_until_ms: 0,
    }
}

fn step(world: &Rc<RefCell<World>>, clients: &mut Vec<Running>) {
    world.borrow_mut().site.step(STEP_MS);
    world.borrow_mut().check_positions();
    let (now_ms, mut cx) = (now_ms(world), Context::from_waker(Waker::noop()));
    clients.retain_mut(|one| {
        now_ms < one.stalls_until_ms || one.work.as_mut().poll(&mut cx).is_pending()
    });
}

fn now_ms(world: &Rc<RefCell<World>>) -> u64 {
    world.borrow().site.now.mono_ms
}

impl World {
    fn new(seed: u64, gateways: usize) -> World {
        let mut site = Site::new(seed, gateways, gateways, must);
        site.operate_anywhere(SiteOp::Alter {
            name: "mqtt".into(),
            partitions: Some(INPUTS),
            settings: Default::default(),
        });
        let topic = |site: &Site, number, name| site.core(number).topics().get(name).cloned();
        let has_all =
            |site: &Site, at| topic(site, at, "mqtt").is_some_and(|one| one.partitions == INPUTS);
        assert!(site.until(60_000, |site| (0..gateways).all(|at| has_all(site, at))));
        let (input, output) = (
            topic(&site, 0, "mqtt").unwrap(),
            topic(&site, 0, "alarms").unwrap(),
        );
        World {
            inputs: (0..INPUTS).map(|at| input.partition(at)).collect(),
            output: output.partition(0),
            site,
            book: Book::default(),
            is_calm: false,
            is_classic: !seed.is_multiple_of(3),
        }
    }
}
