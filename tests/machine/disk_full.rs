//! A filesystem that fills up under the gateway, by somebody else's file: publishes are refused,
//! reads go on, and room that comes back is used without a restart. Nothing acked is lost.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup};
use test_support::load::{self, Insist};
use test_support::mqtt::{Client, End, Hello, SOON};
use test_support::presence::{PRESENCE, await_state};
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, proved};

const PAYLOAD_BYTES: usize = 4000;

/// Publishes numbered messages until one is refused or so many are stored.
fn publish_until_refused(device: &mut Client, from: u32, most: u32) -> (u32, Option<u8>) {
    for number in from..from + most {
        let value = load::value(1, number, PAYLOAD_BYTES);
        let id = device.publish("fill", value.as_bytes(), 1, false);
        match device.reason_of(id, Duration::from_secs(10)) {
            Ok(0 | 0x10) => {}
            Ok(reason) => return (number, Some(reason)),
            other => panic!("message {number}: {other:?}"),
        }
    }
    (from + most, None)
}

/// The log has each of these numbered messages once.
fn has(gateway: &Gateway, numbers: impl Iterator<Item = u32>, when: &str) {
    let mut log = gateway.log("mqtt");
    log.retain(|record| record.key == "fill");
    let acked = numbers.map(|number| (1, number));
    load::check(&log, acked, &Default::default(), PAYLOAD_BYTES).insist(when);
}

/// An MQTT client gets so many numbered messages as history, and the newest as the last value.
fn has_history(gateway: &Gateway, count: u32) {
    for (filter, numbers) in [
        ("$history/1h/fill", 0..count),
        ("$last/fill", count - 1..count),
    ] {
        let mut chart = gateway.subscriber(&Hello::v3("chart"), filter, 0);
        for number in numbers {
            let expected = load::value(1, number, PAYLOAD_BYTES);
            assert!(
                chart.receive().1 == expected.as_bytes(),
                "{filter}: {number}"
            );
        }
    }
}

/// With `refuse`, the gateway does not reuse the space of its history.
const STORAGE: &str = "[storage]\nwhen_full = \"refuse\"\n\
                       slice_bytes = \"1MiB\"\nslices_open_max = 2\n\
                       bytes_max = \"1GiB\"\nfree_bytes_min = \"2MiB\"\n\
                       compression = \"none\"\nwear_gb_per_day = 0\n";

fn start(dir: &Path) -> Gateway {
    Setup::on(dir).config(STORAGE).start()
}

#[test]
fn a_full_filesystem_refuses_serves_and_resumes() {
    let disk = SmallDisk::mount(96);
    let dir = disk.at.join("data");
    let mut gateway = start(&dir);
    let mut device = gateway.connect(&Hello::v5("device"));
    let (before, refused) = publish_until_refused(&mut device, 0, 1500);
    assert_eq!(refused, None, "there was room for 6 MB on 96 MiB");

    let foreign = disk.fill_up_to(1 << 20);
    let (stored, reason) = publish_until_refused(&mut device, before, 5000);
    assert_eq!(reason, Some(0x97), "quota exceeded");
    let mut live = gateway.subscriber(&Hello::v3("live"), "live", 0);
    device.publish("live", b"x", 0, false);
    assert_eq!(live.receive().1, b"x", "QoS 0 stays live");
    has(&gateway, 0..stored, "while full");
    has_history(&gateway, stored);
    assert_contains(&gateway.status().to_string(), "storage.full");
    assert!(gateway.is_running());

    gateway.kill9();
    let mut gateway = start(&dir);
    has(&gateway, 0..stored, "restarted while full");
    has_history(&gateway, stored);

    fs::remove_file(foreign).unwrap();
    let mut device = gateway.connect(&Hello::v5("device"));
    let begun = Instant::now();
    // A refused message may be in the log or not; a fresh number is asked from here on.
    let mut next = stored + 10;
    loop {
        let (reached, refused) = publish_until_refused(&mut device, next, 1);
        if refused.is_none() {
            next = reached;
            break;
        }
        assert!(
            begun.elapsed() < Duration::from_secs(30),
            "it does not resume: {refused:?}"
        );
        next += 1;
        std::thread::sleep(Duration::from_millis(200));
    }
    let resumed = begun.elapsed().as_millis();
    let (end, refused) = publish_until_refused(&mut device, next, 300);
    assert_eq!((end, refused), (next + 300, None));
    assert!(gateway.is_running() && device.next(Duration::ZERO) == Err(End::Silent));
    let all = (0..stored).chain(next..end);
    has(&gateway, all, "after room came back");
    proved!(
        "a full filesystem: {stored} acked, 0 lost, all readable meanwhile and after kill -9, \
         resumed {resumed} ms after room came back"
    );
}

#[test]
fn presence_that_a_full_filesystem_refused_is_published_later() {
    let disk = SmallDisk::mount(96);
    let settings = format!("{STORAGE}[mqtt]\n{PRESENCE}presence_delay_s = 0\n");
    let gateway = Setup::on(&disk.at.join("data")).config(&settings).start();
    let mut device = gateway.connect(&Hello::v5("device"));
    await_state(&gateway, "device", "online");
    let filler = disk.fill_up_to(1 << 20);
    assert!(publish_until_refused(&mut device, 0, 20_000).1.is_some());
    let _late = gateway.connect(&Hello::v5("late"));
    device.disconnect();
    gateway.wait_for_line("is published later", SOON);
    fs::remove_file(filler).unwrap();
    await_state(&gateway, "late", "online");
    await_state(&gateway, "device", "disconnect");
}
