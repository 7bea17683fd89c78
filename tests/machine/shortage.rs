//! Another program has filled the filesystem of a single gateway, which goes on in the space of the
//! history that nobody needs.

mod reserve;
mod waiting;

use std::fs;
use std::ops::Range;
use std::time::Duration;

use kafka_wire::protocol::ErrorCode;
use test_support::gateway::{Gateway, Setup};
use test_support::load::{self, Insist};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::raw_kafka::groups::Member;
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, proved, reserved_address, wait_until};

const PAYLOAD_BYTES: usize = 40_000;

/// This many messages are about 16 MB.
const HISTORY: u32 = 400;

const STORAGE: &str = "[storage]\nslice_bytes = '1MiB'\nbytes_max = '1GiB'\n\
                       free_bytes_min = '40MiB'\ncompression = 'none'\nwear_gb_per_day = 0\n";

const LEAK_RULE: &str = r#"
[[route]]
filter = "cellar"
topic = "sensors"

[[rule]]
name = "leak"
from = "sensors"
publish = "'valve'"
payload = "'OFF'"
expiry_s = 0
"#;

fn setup(disk: &SmallDisk, more: &str) -> Setup {
    Setup::on(&disk.at.join("data")).config(&format!("{STORAGE}{more}"))
}

fn is_stored(device: &mut Client, number: u32) -> bool {
    let value = load::value(1, number, PAYLOAD_BYTES);
    let id = device.publish("history", value.as_bytes(), 1, false);
    device.reason_of(id, 2 * SOON).unwrap() < 0x80
}

#[track_caller]
fn store(gateway: &Gateway, numbers: Range<u32>) {
    let mut device = gateway.connect(&Hello::v5("device"));
    for number in numbers {
        assert!(is_stored(&mut device, number), "{number} was refused");
    }
}

/// Publishes from a number on, and returns the first one that is refused.
fn store_until_refused(gateway: &Gateway, first: u32, mut before_each: impl FnMut()) -> u32 {
    let mut device = gateway.connect(&Hello::v5("device"));
    let refused = (first..first + 2 * HISTORY).find(|number| {
        before_each();
        !is_stored(&mut device, *number)
    });
    refused.expect("nothing was refused")
}

/// Returns the oldest number in the log, and insists that all from there to `end` are in it.
fn oldest(gateway: &Gateway, end: u32) -> u32 {
    let mut log = gateway.log("mqtt");
    // The gateway may still be making room, and overtake the reader.
    let start = gateway.log("mqtt")[0].offset;
    log.retain(|record| record.key == "history" && record.offset >= start);
    let first = load::identity(&log[0].value).unwrap().1;
    let acked = (first..end).map(|number| (1, number));
    load::check(&log, acked, &Default::default(), PAYLOAD_BYTES).insist("the rest of the log");
    first
}

fn log_bytes(gateway: &Gateway) -> u64 {
    gateway.status()["log"]["bytes_used"].as_u64().unwrap()
}

/// The log's size, once the gateway has measured it again.
fn settled_log_bytes(gateway: &Gateway) -> u64 {
    std::thread::sleep(Duration::from_millis(1500));
    log_bytes(gateway)
}

fn await_alarm(gateway: &Gateway, code: &str) {
    wait_until(code, SOON, || gateway.alarm(code).is_some());
}

/// Insists that the ledger counts all that is gone from the topic `mqtt`, and that no reader has
/// missed anything.
fn assert_only_history_was_dropped(gateway: &Gateway) {
    wait_until("the ledger counts what is gone", SOON, || {
        let status = gateway.status();
        let entries = status["ledger"]["entries"].as_array().unwrap();
        assert!(
            entries.iter().all(|it| it["cause"] == "storage_full"),
            "{entries:?}"
        );
        let of_topic = entries.iter().filter(|it| it["topic"] == "mqtt");
        let counted: i64 = of_topic.filter_map(|it| it["count"].as_i64()).sum();
        counted == gateway.log("mqtt")[0].offset
    });
    assert_eq!(gateway.alarm("messages.dropped"), None);
}

#[test]
fn the_house_goes_on_in_the_space_of_its_history() {
    let disk = SmallDisk::card(192);
    let setup = setup(&disk, LEAK_RULE);
    let mut gateway = setup.start();
    (gateway.connect(&Hello::v5("door"))).retain_acked("door", b"closed");
    let session = Hello::v3("valve").persistent();
    gateway.subscriber(&session, "valve", 1).disconnect();
    store(&gateway, 0..HISTORY);
    let before = settled_log_bytes(&gateway);
    let foreign = disk.fill_up_to(30 << 20);

    let mut end = HISTORY;
    for _ in 0..2 {
        store(&gateway, end..end + HISTORY);
        end += HISTORY;
        let mut valve = gateway.connect(&session);
        (gateway.connect(&Hello::v3("cellar"))).publish_acked("cellar", b"{}");
        valve.expect_message("valve", b"OFF", false);
        valve.disconnect();
        await_alarm(&gateway, "storage.shortage");
        let now = settled_log_bytes(&gateway);
        assert!((before / 2..=before).contains(&now), "{before}, then {now}");
        assert!(oldest(&gateway, end) > end - HISTORY);
        assert_only_history_was_dropped(&gateway);
        gateway.kill9();
        gateway = setup.start();
    }
    (gateway.subscriber(&Hello::v3("app"), "door", 1)).expect_message("door", b"closed", true);

    fs::remove_file(foreign).unwrap();
    let is_over = || gateway.status()["alarms"] == serde_json::json!([]);
    wait_until("the alarm clears", SOON, is_over);
    let first = oldest(&gateway, end);
    store(&gateway, end..end + HISTORY / 2);
    assert_eq!(oldest(&gateway, end + HISTORY / 2), first, "it grows again");
    proved!("a full filesystem: twice the log was stored in the space of its history");
}

#[test]
fn half_of_the_history_stays_if_the_other_program_takes_all_that_is_freed() {
    let disk = SmallDisk::card(192);
    let setup = setup(&disk, "");
    let mut gateway = setup.start();
    store(&gateway, 0..HISTORY);
    let before = settled_log_bytes(&gateway);
    let (mut end, mut files) = (HISTORY, 0);
    for _ in 0..3 {
        end = store_until_refused(&gateway, end, || {
            files += 1;
            let stat = rustix::fs::statvfs(&disk.at).unwrap();
            if stat.f_bavail * stat.f_frsize > 3 << 19 {
                let taken = disk.fill_up_to(1 << 20);
                fs::rename(taken, disk.at.join(files.to_string())).unwrap();
            }
        });
        let now = settled_log_bytes(&gateway);
        assert!(now >= before / 2 && now < before, "{before}, then {now}");
        gateway.kill9();
        gateway = setup.start();
    }
    assert!(oldest(&gateway, end) > 0);
}

#[test]
fn what_somebody_still_needs_stays() {
    const NEEDED_FROM: u32 = 100;
    let uplink = format!(
        "[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://{}'\nhold = false\nstart = 'now'\n\
         [[uplink.out]]\nfilter = '#'\n",
        reserved_address()
    );
    let rule =
        "[[rule]]\nname = 'copy'\nfrom = 'mqtt'\nto = 'copies'\nstart = 'now'\nwhere = 'TRUE'";
    for reader in ["history", "$share/workers/history", "group", &uplink, rule] {
        let disk = SmallDisk::card(192);
        let mut gateway = setup(&disk, "").start();
        store(&gateway, 0..NEEDED_FROM);
        let session = Hello::v3("reader").persistent();
        if reader.ends_with("history") {
            gateway.subscriber(&session, reader, 1).disconnect();
        } else if reader == "group" {
            let commit = Member::outside(reader).committing("mqtt", NEEDED_FROM.into(), "");
            assert_eq!(gateway.kafka().commit(&commit), ErrorCode::NONE);
        } else {
            gateway.stop();
            gateway = setup(&disk, reader).start();
        }
        if reader == rule {
            // A rule that leaves the configuration keeps its input until it is forgotten.
            (gateway.connect(&Hello::v3("other"))).publish_acked("other", b"{}");
            gateway.stop();
            gateway = setup(&disk, "").start();
        }
        store(&gateway, NEEDED_FROM..HISTORY);
        disk.fill_up_to(30 << 20);
        let end = store_until_refused(&gateway, HISTORY, || ());
        let first = oldest(&gateway, end);
        let is_session = reader.ends_with("history");
        // A session still gets its messages in a slice whose others have left the topic.
        assert!(
            first > 0 && (is_session || first <= NEEDED_FROM),
            "{first} for {reader}"
        );
        await_alarm(&gateway, "storage.full");
        if is_session {
            let holder = match reader {
                "history" => "wait for the client reader",
                _ => "wait for the subscription $share/workers/history",
            };
            assert_contains(&gateway.alarm("storage.full").unwrap().to_string(), holder);
            let mut client = gateway.connect(&session);
            for number in NEEDED_FROM..end {
                let value = load::value(1, number, PAYLOAD_BYTES);
                assert!(client.receive().1 == value.as_bytes(), "{number}");
            }
            let mut device = gateway.connect(&Hello::v5("device"));
            wait_until("storing resumes", SOON, || is_stored(&mut device, end));
        }
    }
}

#[test]
fn the_ledger_does_not_advise_a_larger_log_for_a_full_filesystem() {
    let disk = SmallDisk::card(192);
    let gateway = setup(&disk, "").start();
    store(&gateway, 0..1);
    disk.fill_up_to(30 << 20);
    // The gateway either refuses, and drops the message at QoS 0, or it deletes history in time.
    let mut device = gateway.connect(&Hello::v5("device"));
    (1..2 * HISTORY).find(|number| !is_stored(&mut device, *number));
    let mut sensor = gateway.connect(&Hello::v3("sensor"));
    sensor.publish("history", b"21", 0, false);
    let is_counted = || gateway.command("ledger").contains("storage_full");
    wait_until("a loss is counted", SOON, is_counted);
    let ledger = gateway.command("ledger");
    assert_contains(&ledger, "Delete other files");
    assert!(!ledger.contains("bytes_max"), "{ledger}");
}
