//! Kafka consumers read records that only the archive has. The group `kafka` has more clients.

use std::ops::Range;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use kafka_wire::protocol::ErrorCode;
use serde_json::json;
use test_support::clock::DAY;
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{Network, leads, raises};
use test_support::machines::{AGE, Machines};
use test_support::process::{Process, run};
use test_support::raw_kafka::groups::{Member, offsets_of};
use test_support::raw_kafka::topics::{batches, deleting_records, fetching, offset_at};
use test_support::{assert_contains, eventually, needs_uptime, proved, scratch, wait_until};

use crate::lake::{Lake, export, files, folder_section};
use crate::{TIME, publish, readings};

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;

fn bucket_section(lake: &Lake) -> String {
    let keys = lake.server.keys_at(lake.server.address);
    format!("[[uplink]]\nname = 'lake'\nserve_reads = true\nobject_bytes_max = '64KiB'\n{keys}")
}

fn offset(gateway: &Gateway, which: i64) -> i64 {
    gateway.kafka().listed(&offset_at("mqtt", which)).0
}

/// Archives messages of one day, and lets that day pass.
fn live_a_day(machines: &Machines, gateway: &Gateway, uplink: &str, numbers: Range<u64>) {
    publish(gateway, "a/b", readings(numbers));
    gateway.ask(&["uplink", "flush", uplink]);
    machines.run_for(DAY, [gateway]);
}

/// Lets retention take all that the log has.
fn expire(machines: &Machines, gateways: &[&Gateway]) {
    let end = offset(gateways[0], -1);
    machines.run_for(AGE + DAY, gateways.iter().copied());
    for gateway in gateways {
        wait_until("the log is empty", TIME, || {
            offset(gateway, EARLIEST_LOCAL) >= end
        });
    }
}

fn kcat(gateway: &Gateway, from: &str) -> Command {
    let mut kcat = Command::new("kcat");
    kcat.args([
        "-b",
        &gateway.kafka_address().to_string(),
        "-C",
        "-t",
        "mqtt",
        "-e",
        "-q",
    ]);
    kcat.args(["-o", from]);
    kcat
}

#[test]
fn a_follower_serves_the_archive_and_its_consumer_outlasts_a_minute_without_the_server() {
    needs_uptime!();
    let (mut lake, network) = (Lake::start(), Network::new());
    let config = bucket_section(&lake);
    let site: [Gateway; 3] = network.site(|number| network.start(number, &config));
    let follower = site.iter().find(|it| !leads(it)).unwrap();
    publish(follower, "a/b", readings(0..3000));
    follower.command("uplink flush lake");
    expire(&network.machines, &site.each_ref());
    publish(follower, "a/b", readings(3000..3100));
    lake.server.kill();
    let follower = site.iter().find(|it| !leads(it)).unwrap();
    assert_eq!(offset(follower, EARLIEST), 0);
    let mut consumer = Process::start(&mut kcat(follower, "beginning"));
    raises(follower, "archive.read");
    sleep(Duration::from_secs(60));
    assert!(!consumer.has_ended(), "{}", consumer.complaints());
    lake.server.resume();
    assert_eq!(consumer.finish(), readings(0..3100));
    wait_until("the alarm ends", TIME, || {
        follower.alarm("archive.read").is_none()
    });
    proved!("kcat read 3,000 archived records at a follower, over a minute without the server");
}

#[test]
fn a_consumer_that_retention_overtakes_misses_nothing() {
    needs_uptime!();
    let (lake, machines) = (Lake::start(), Machines::new());
    let gateway = Setup::fresh()
        .config(&bucket_section(&lake))
        .clock(machines.clocks(1))
        .start();
    for day in 0..3 {
        live_a_day(&machines, &gateway, "lake", day * 1000..(day + 1) * 1000);
    }
    let consume = [
        "-b",
        &gateway.kafka_address().to_string(),
        "-G",
        "billing",
        "mqtt",
        "-q",
    ];
    let group = |more: &[&str]| run(Command::new("kcat").args(consume).args(more));
    assert_eq!(group(&["-o", "beginning", "-c", "500"]), readings(0..500));
    // The group would be forgotten within the week that the records take to expire.
    gateway.command("topic set mqtt retention.ms=1000");
    machines.run_for(2 * DAY, [&gateway]);
    wait_until("the log is empty", TIME, || {
        offset(&gateway, EARLIEST_LOCAL) >= 3000
    });
    assert_eq!(group(&["-e"]), readings(500..3000));
    assert_eq!(gateway.status()["ledger"]["entries"], json!([]));
    assert_eq!(
        gateway.json("topic describe mqtt")["partitions"][0]["archive_start"],
        0
    );
}

#[test]
fn reading_begins_at_the_second_day_if_the_first_is_deleted() {
    needs_uptime!();
    let (lake, machines) = (Lake::start(), Machines::new());
    let gateway = Setup::fresh()
        .config(&bucket_section(&lake))
        .clock(machines.clocks(1))
        .start();
    live_a_day(&machines, &gateway, "lake", 0..500);
    let first_day = lake.server.names();
    live_a_day(&machines, &gateway, "lake", 500..1000);
    let third_day_ms = machines.clocks(1).true_ms();
    live_a_day(&machines, &gateway, "lake", 1000..1500);
    expire(&machines, &[&gateway]);
    let mut kafka = gateway.kafka();
    kafka.commit(&Member::outside("audit").committing("mqtt", 100, ""));
    first_day.iter().for_each(|name| lake.server.delete(name));
    assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(500..1500));
    assert_eq!(offset(&gateway, EARLIEST), 500);
    gateway.expect_counted("removed_unread", 400);
    assert_eq!(offset(&gateway, third_day_ms), 1000);
    assert_eq!(offset(&gateway, third_day_ms + 600_000), -1);

    kafka.ask(2, &deleting_records("mqtt", 1200));
    assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(1200..1500));
    let code = kafka.fetched(&fetching("mqtt", 1199)).error_code;
    assert_eq!(ErrorCode(code), ErrorCode::OFFSET_OUT_OF_RANGE);
}

#[test]
fn a_consumer_reads_over_the_jump_of_a_restore() {
    needs_uptime!();
    let (lake, machines) = (Lake::start(), Machines::new());
    let config = bucket_section(&lake);
    let old = Setup::fresh()
        .config(&config)
        .clock(machines.clocks(1))
        .start();
    live_a_day(&machines, &old, "lake", 0..900);
    let (backup, new) = (lake.scratch.path().join("backup.ebk"), scratch());
    let backup = backup.to_str().unwrap();
    old.kafka()
        .commit(&Member::outside("audit").committing("mqtt", 100, ""));
    old.ask(&["backup", backup, "--state"]);
    // The index of the backup lacks these.
    live_a_day(&machines, &old, "lake", 900..1000);
    old.kill9();
    ask_on(new.path(), &["restore", backup]);
    let gateway = Setup::on(new.path())
        .config(&config)
        .clock(machines.clocks(1))
        .start();
    let committed = gateway.kafka().committed(&offsets_of("audit", "mqtt"));
    assert_eq!(committed.committed_offset, 100);
    live_a_day(&machines, &gateway, "lake", 1000..2000);
    expire(&machines, &[&gateway]);
    assert!(offset(&gateway, EARLIEST_LOCAL) > 1 << 32);
    publish(&gateway, "a/b", readings(2000..2010));
    assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(0..2010));
}

#[test]
fn a_damaged_object_or_another_disk_is_an_error_and_never_out_of_range() {
    needs_uptime!();
    let (top, machines) = (scratch(), Machines::new());
    let (folder, aside) = (top.path().join("usb"), top.path().join("aside"));
    let config = folder_section(&folder) + "serve_reads = true";
    let gateway = Setup::fresh()
        .config(&config)
        .clock(machines.clocks(1))
        .start();
    live_a_day(&machines, &gateway, "usb", 0..100);
    expire(&machines, &[&gateway]);
    let fails_with = |words: &str| {
        let mut kafka = gateway.kafka();
        eventually(words, TIME, || {
            let fetched = kafka.fetched(&fetching("mqtt", 0));
            assert!(fetched.records.is_none() || batches(&fetched).is_empty());
            let code = ErrorCode(fetched.error_code);
            (code != ErrorCode::NONE).then(|| assert_eq!(code, ErrorCode::KAFKA_STORAGE_ERROR))?;
            gateway
                .alarm("archive.read")
                .filter(|it| it.to_string().contains(words))
        })
    };
    let object = files(&folder.join("mqtt")).remove(0);
    let whole = std::fs::read(&object).unwrap();
    std::fs::write(&object, &whole[..whole.len() - 4]).unwrap();
    assert_contains(&fails_with("cut or damaged").to_string(), ".jsonl.gz");
    assert_eq!(export(&config, "mqtt", "usb").status.code(), Some(74));
    std::fs::write(&object, whole).unwrap();
    std::fs::rename(&folder, &aside).unwrap();
    fails_with("may not be mounted");
    folder_section(&folder);
    fails_with("another bucket or folder");
    std::fs::remove_dir_all(&folder).unwrap();
    std::fs::rename(&aside, &folder).unwrap();
    assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(0..100));
}

#[test]
fn a_gap_in_the_middle_is_counted_once_and_a_resent_copy_replaces_a_damaged_object() {
    needs_uptime!();
    let (folder, machines) = (scratch(), Machines::new());
    let config = folder_section(folder.path()) + "serve_reads = true";
    let setup = Setup::fresh().config(&config).clock(machines.clocks(1));
    let mut gateway = setup.start();
    for round in 0..3 {
        publish(&gateway, "a/b", readings(round * 10..(round + 1) * 10));
        gateway.command("uplink flush usb");
    }
    let objects = files(&folder.path().join("mqtt"));
    std::fs::write(&objects[2], "damaged").unwrap();
    gateway.command("uplink resend usb --missing");
    std::fs::remove_file(&objects[1]).unwrap();
    expire(&machines, &[&gateway]);
    gateway
        .kafka()
        .commit(&Member::outside("audit").committing("mqtt", 5, ""));
    for _ in 0..2 {
        let left = [readings(0..10), readings(20..30)].concat();
        assert_eq!(run(&mut kcat(&gateway, "beginning")), left);
        sleep(Duration::from_secs(3));
        gateway.expect_counted("removed_unread", 10);
        gateway.stop();
        gateway = setup.start();
    }
}

#[test]
fn a_restored_log_is_completed_by_what_was_archived_after_the_backup() {
    needs_uptime!();
    // Without a flush, the restored gateway archives the first hundred again, across its jump.
    for is_flushed in [true, false] {
        let (top, machines) = (scratch(), Machines::new());
        let config = folder_section(&top.path().join("usb")) + "serve_reads = true";
        let start = |setup: Setup| setup.config(&config).clock(machines.clocks(1)).start();
        let (old, new) = (start(Setup::fresh()), top.path().join("new"));
        let backup = top.path().join("backup.ebk").display().to_string();
        publish(&old, "a/b", readings(0..100));
        if is_flushed {
            old.command("uplink flush usb");
        }
        old.ask(&["backup", &backup]);
        publish(&old, "a/b", readings(100..300));
        old.command("uplink flush usb");
        old.kill9();
        ask_on(&new, &["restore", &backup]);
        let gateway = start(Setup::on(&new));
        assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(0..300));
        live_a_day(&machines, &gateway, "usb", 300..400);
        assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(0..400));
        expire(&machines, &[&gateway]);
        assert_eq!(run(&mut kcat(&gateway, "beginning")), readings(0..400));
    }
}
