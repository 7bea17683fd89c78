//! The same job among few and among ten times as many things of one kind. It should cost the same.

pub mod compaction;
mod jobs;
mod surroundings;

use std::io;
use std::time::Duration;

use test_support::gateway::Gateway;

use self::surroundings::Surroundings;
use super::connections::raise_file_limit;
use crate::peers::{self, gateway};
use crate::table::Table;
use crate::{Options, threads};

/// A job, and the things that stand around it at a tenth of their number and at all of it.
type Case = (&'static str, fn(&Gateway), Surroundings);

const MIX: &str = "the mix";

const CASES: &[Case] = &[
    (
        "subscriptions +/devN/#",
        jobs::subscribe,
        surroundings::RETAINED,
    ),
    (
        "clients fetch their queues",
        jobs::fetch,
        surroundings::ABSENT,
    ),
    ("publishes of one user", jobs::publish, surroundings::ACL),
    ("publishes", jobs::publish, surroundings::ROUTES),
    (MIX, jobs::mix, surroundings::TOPICS),
    (MIX, jobs::mix, surroundings::ROUTES),
    (MIX, jobs::mix, surroundings::CONNECTIONS),
    (MIX, jobs::mix, surroundings::SESSIONS),
    (MIX, jobs::mix, surroundings::FILTERS),
    (MIX, jobs::mix, surroundings::QUEUED),
    (MIX, jobs::mix, surroundings::RETAINED),
    (MIX, jobs::mix, surroundings::KAFKA_CONNECTIONS),
    (MIX, jobs::mix, surroundings::GROUPS),
];

/// `growth`.
pub fn run(options: &Options) -> io::Result<Table> {
    raise_file_limit()?;
    let mut table = Table::new("growth");
    for (name, job, around) in CASES {
        let (few, many) = (around.count / 10, around.count);
        let cost = |count| cost(options, *job, around, count);
        let what = format!("{name}, {few} → {many} {}", around.name);
        compare(&mut table, &what, (cost(few)?, cost(many)?));
    }
    let create = |count| create_topics(options, count);
    let what = "create a topic, 99 → 990 in all";
    compare(&mut table, what, (create(99)?, create(990)?));
    table.note("The mix is what MQTT and Kafka clients do all day. Costs are the gateway's CPU.");
    Ok(table)
}

/// `filters`.
pub fn filters(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("filters");
    let cost = |count| {
        cost(
            options,
            jobs::add_filters,
            &surroundings::OTHER_FILTERS,
            count,
        )
    };
    let what = "new filters and publishes, 2000 → 20000 filters";
    compare(&mut table, what, (cost(2000)?, cost(20_000)?));
    Ok(table)
}

fn compare(table: &mut Table, what: &str, (few, many): (Duration, Duration)) {
    let ratio = many.div_duration_f64(few);
    let what = format!("{what} ({few:.1?} → {many:.1?})");
    table.figure(what, ratio, "x");
}

fn cost(
    options: &Options,
    job: fn(&Gateway),
    around: &Surroundings,
    count: usize,
) -> io::Result<Duration> {
    let folder = peers::folder(options, "growth")?;
    let config = (around.config)(count, folder.path());
    let gateway = gateway::starter(options, &folder).config(&config).start();
    let _connections = (around.make)(&gateway, count);
    await_idle(&gateway);
    let before = threads::cpu(&gateway);
    job(&gateway);
    Ok(threads::cpu(&gateway).saturating_sub(before))
}

/// The mean cost of one. Few topics are created on several gateways, so that the clock sees them.
fn create_topics(options: &Options, count: usize) -> io::Result<Duration> {
    let (rounds, mut cpu) = (990 / count, Duration::ZERO);
    for _ in 0..rounds {
        let folder = peers::folder(options, "growth")?;
        let gateway = gateway::starter(options, &folder).start();
        let before = gateway.cpu();
        (surroundings::TOPICS.make)(&gateway, count);
        cpu += gateway.cpu() - before;
    }
    Ok(cpu / (rounds * count) as u32)
}

/// Waits until the gateway has taken at most a tick of CPU in half a second.
fn await_idle(gateway: &Gateway) {
    loop {
        let before = gateway.cpu();
        std::thread::sleep(Duration::from_millis(500));
        if gateway.cpu() - before <= Duration::from_millis(10) {
            return;
        }
    }
}
