//! Backups beside intake, retention and compaction.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kafka_wire::{Compression, Record};
use test_support::load::{self, Insist, Load, Plan};
use test_support::raw_kafka::topics::{batch_of, batches, fetching, offset_at, record};
use test_support::{proved, setting, wait_until};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The messages in a batch of `fill`, each of 1 kB.
const BATCH: u64 = 100;

/// Writes so many megabytes to partition 0 of a topic, and returns the number of messages.
pub fn fill(gateway: &Gateway, topic: &str, megabytes: u64) -> u64 {
    gateway.run(&["topic", "create", topic, "--partitions", "1"]);
    let values = (0..BATCH as u32).map(|number| record(load::value(0, number, 1000)));
    let batch = batch_of(Compression::None, &Vec::from_iter(values));
    let mut client = gateway.kafka();
    for _ in 0..megabytes * 10 {
        client.produce(topic, &batch).unwrap();
    }
    megabytes * 10 * BATCH
}

/// Gives each of 100 keys a new value of 1 kB.
fn write_states(gateway: &Gateway, round: u32) {
    let state = |key| Record {
        key: Some(format!("key {key}").into()),
        ..record(load::value(key, round, 1000))
    };
    let batch = batch_of(Compression::None, &Vec::from_iter((0..100).map(state)));
    gateway.kafka().produce("states", &batch).unwrap();
}

const SMALL: &str = "[storage]\nslice_bytes = '1MiB'\ncompression = 'none'\n\
                     raft_window_bytes = '16MiB'\nwear_gb_per_day = 0\n";

fn log_bytes(gateway: &Gateway) -> u64 {
    gateway.status()["log"]["bytes_used"].as_u64().unwrap()
}

#[test]
fn a_backup_has_its_moment_although_compaction_and_retention_pass_it() {
    let folders = Folders::new();
    let gateway = folders.start_old(|setup| setup.config(SMALL));
    gateway.command("topic create states --partitions 1 cleanup.policy=compact");
    let written = fill(&gateway, "history", 5);
    (0..10).for_each(|round| write_states(&gateway, round));
    let load = Load::start(
        gateway.mqtt(),
        Plan {
            rate: 200,
            ..Plan::default()
        },
    );
    load.wait_for(20, TIMEOUT);
    let acked = load.acked();
    let mut backup = slow_backup(&folders, "40");
    backup.signal(rustix::process::Signal::STOP);

    // All that the backup has yet to read is replaced, or expires.
    gateway.command("topic set history retention.ms=1");
    (10..300).for_each(|round| write_states(&gateway, round));
    wait_until("compaction and retention have worked", TIMEOUT, || {
        let history = gateway.json("topic describe history");
        let states = gateway.json("topic describe states")["stored_bytes"].as_u64();
        history["records"] == 0 && states < Some(24_000_000)
    });
    let held_bytes = log_bytes(&gateway);
    backup.signal(rustix::process::Signal::CONT);
    backup.finish();
    let report = load.wind_down(TIMEOUT);
    wait_until("the held slices go", TIMEOUT, || {
        log_bytes(&gateway) < held_bytes - 2_000_000
    });

    folders.restore();
    let restored = folders.on_new_card().start();
    assert_eq!(restored.log("history").len() as u64, written);
    let states = restored
        .log("states")
        .into_iter()
        .map(|it| (it.key, it.value));
    let newest = (0..100).map(|key| (format!("key {key}"), load::value(key, 9, 1000)));
    assert!(BTreeMap::from_iter(states) == BTreeMap::from_iter(newest));
    let log = restored.log("mqtt");
    assert!(log.len() as u64 >= acked && gateway.log("mqtt").starts_with(&log));
    report.check(&gateway.log("mqtt"), 200).insist("the load");
}

#[test]
fn a_full_log_lets_a_quick_backup_through_and_overtakes_one_that_stands_still() {
    let folders = Folders::new();
    let setup = Setup::on(&folders.old).config(SMALL);
    let gateway = setup.config("bytes_max = '24MiB'").start();
    fill(&gateway, "history", 24);
    let load = Load::start(
        gateway.mqtt(),
        Plan {
            rate: 500,
            ..Plan::default()
        },
    );
    load.wait_for(20, TIMEOUT);
    assert!(folders.back_up(&[])["messages"].as_u64() > Some(4000));
    let good = fs::read(&folders.file).unwrap();

    let mut backup = slow_backup(&folders, "100");
    backup.signal(rustix::process::Signal::STOP);
    fill(&gateway, "history", 24);
    backup.signal(rustix::process::Signal::CONT);
    assert_contains(&backup.all_said(), "retention overtook the backup");
    assert!(fs::read(&folders.file).unwrap() == good);
}

/// A hash of the batches of a topic below an offset, and the offset behind the last of them.
fn digest(gateway: &Gateway, topic: &str, below: i64) -> (u64, i64) {
    let (mut client, mut hasher, mut next) = (gateway.kafka(), DefaultHasher::new(), 0);
    while next < below {
        let fetched = batches(&client.fetched(&fetching(topic, next)));
        assert!(!fetched.is_empty(), "{topic} ends at {next}");
        for batch in fetched.iter().filter(|it| it.base_offset() < below) {
            batch.bytes().hash(&mut hasher);
            next = batch.next_offset();
        }
    }
    (hasher.finish(), next)
}

/// Samples the resident memory of a process until it is told to stop, and returns the most.
fn most_memory(process: &Process, is_over: &AtomicBool) -> u64 {
    let mut most = 0;
    while !is_over.load(Ordering::Relaxed) {
        most = most.max(process.figure("status", "VmRSS:").unwrap_or(0) * 1024);
        std::thread::sleep(Duration::from_millis(10));
    }
    most
}

fn most_memory_during(processes: [&Process; 2], work: impl FnOnce()) -> [u64; 2] {
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let samplers = processes.map(|it| scope.spawn(move || most_memory(it, is_over)));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        is_over.store(true, Ordering::Relaxed);
        outcome.unwrap();
        samplers.map(|sampler| sampler.join().unwrap())
    })
}

/// `EDGE_BACKUP_MB` sets the size. The gateway's memory is compared with that under the same load.
#[test]
fn long_a_backup_under_load_takes_little_memory_and_restores_equal() {
    let (folders, megabytes) = (Folders::new(), setting("EDGE_BACKUP_MB", 2000));
    let config = "[topics]\npartitions = 1\n[storage]\nbytes_max = '8GiB'\nwear_gb_per_day = 0";
    let gateway = folders.start_old(|setup| setup.config(config));
    let written = fill(&gateway, "history", megabytes).cast_signed();
    let load = Load::start(
        gateway.mqtt(),
        Plan {
            rate: 2000,
            ..Plan::default()
        },
    );
    let [before, _] = most_memory_during([&gateway; 2].map(|it| &**it), || {
        load.wait_for(20_000, TIMEOUT);
    });
    let (acked, begun) = (load.acked(), Instant::now());
    let mut backup = slow_backup(&folders, "100000");
    let is_written = || Path::new(&folders.file).exists();
    let [during, command] = most_memory_during([&gateway, &backup], || {
        wait_until("the backup", Duration::from_secs(3600), is_written);
    });
    backup.finish();
    let (took, meanwhile) = (begun.elapsed(), load.acked() - acked);
    let report = load.wind_down(TIMEOUT);

    let begun = Instant::now();
    folders.restore();
    let restored_in = begun.elapsed();
    let restored = folders.on_new_card().config(config).start();
    let saved = restored.kafka().listed(&offset_at("mqtt", -1)).0 % JUMP;
    assert!(saved >= acked.cast_signed());
    for (topic, end) in [("history", written), ("mqtt", saved)] {
        assert_eq!(
            digest(&restored, topic, end),
            digest(&gateway, topic, end),
            "{topic}"
        );
    }
    let [more, command] = [during.saturating_sub(before), command].map(|it| it as f64 / 1e6);
    proved!(
        "a backup of {megabytes} MB took {took:.1?} and {more:.1} MB more memory in the gateway, \
         {command:.1} MB in the command; {:.0} messages/s went on, with a pause of {:.0?} at \
         most; it was restored equal in {restored_in:.1?}",
        meanwhile as f64 / took.as_secs_f64(),
        report.longest_gap,
    );
    assert!(more <= 30.0);
}
