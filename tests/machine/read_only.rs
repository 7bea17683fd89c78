//! A card that the system turned read-only, as it does when one fails: what is there is served,
//! nobody waits for an answer that cannot come, and once it can be written the gateway goes on.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::lost_nothing;
use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::{Client, Hello};
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains_all, assert_mean_below, proved, reserved_address, wait_until};

/// As a service of a machine whose only card it is: no runtime folder, and `/tmp` on the card.
fn setup(dir: &Path) -> Setup {
    let tmp = format!("TMPDIR={}", dir.display());
    let config = "[storage]\nslice_bytes = \"1MiB\"\nbytes_max = \"1GiB\"\n\
                  free_bytes_min = \"2MiB\"\nwear_gb_per_day = 0\n";
    let setup = Setup::on(dir).config(config);
    setup.under(&["env", "-u", "XDG_RUNTIME_DIR", &tmp])
}

/// Publishes with QoS 1 and gives the reason of the answer.
fn answer(device: &mut Client, payload: &str) -> u8 {
    let id = device.publish("a", payload.as_bytes(), 1, false);
    let reason = device.reason_of(id, Duration::from_secs(10));
    reason.expect(payload)
}

/// The first `count` records are there; what was refused may have come in after them.
fn has(gateway: &Gateway, count: usize) {
    let log = gateway.log("mqtt");
    let values: Vec<&str> = log.iter().take(count).map(|r| r.value.as_str()).collect();
    let expected: Vec<String> = (0..count).map(|n| format!("message {n}")).collect();
    assert_eq!(values, expected);
}

/// Readers and QoS 0 are served, QoS 1 is refused, and `status` says what to do.
fn serves(gateway: &Gateway, stored: usize) {
    let mut device = gateway.connect(&Hello::v5("device"));
    assert_eq!(answer(&mut device, "refused"), 0x97, "quota exceeded");
    let mut live = gateway.subscriber(&Hello::v3("live"), "live", 0);
    device.publish("live", b"x", 0, false);
    assert_eq!(live.receive().1, b"x", "QoS 0 stays live");
    has(gateway, stored);
    let status = gateway.run(&["status"]);
    assert_eq!(status.status.code(), Some(2), "not storing");
    let said = String::from_utf8_lossy(&status.stdout).into_owned();
    let parts = ["storage.readonly", "read-only", "make a backup"];
    assert_contains_all(&said, &parts);
}

#[test]
fn a_read_only_card_is_served_and_written_on_when_it_can_be() {
    let disk = SmallDisk::mount(96);
    let dir = disk.at.join("data");
    let gateway = setup(&dir).start();
    let node = gateway.status()["node"].clone();
    let mut device = gateway.connect(&Hello::v5("device"));
    for n in 0..200 {
        assert_eq!(answer(&mut device, &format!("message {n}")), 0);
    }
    if disk.fail() {
        serves(&gateway, 200);
    }
    gateway.kill9();

    disk.mount_again();
    disk.remount("ro");
    // The newest records are shown once it is sure that they are on the card.
    // A stop waits for no write.
    assert_mean_below(Duration::from_secs(2), || {
        let mut gateway = setup(&dir).start();
        serves(&gateway, 199);
        assert!(gateway.is_running());
        let (status, took) = gateway.stop();
        assert_eq!(status.code(), Some(0));
        took
    });

    let gateway = setup(&dir).start();
    serves(&gateway, 199);
    disk.remount("rw");
    let begun = Instant::now();
    let mut device = gateway.connect(&Hello::v5("device"));
    wait_until("it is written again", Duration::from_secs(20), || {
        answer(&mut device, "again") == 0
    });
    let resumed = begun.elapsed().as_millis();
    has(&gateway, 200);
    gateway.stop();
    let gateway = setup(&dir).start();
    has(&gateway, 200);
    lost_nothing(&gateway);
    let status = gateway.status();
    assert_eq!(status["node"], node);
    proved!(
        "a read-only card: all readable, QoS 0 live, QoS 1 refused; stored again {resumed} ms \
         after it could be written, 0 lost"
    );
}

#[test]
fn a_read_only_card_is_forwarded_without_plans_and_says_so() {
    let (disk, central) = (SmallDisk::mount(96), Gateway::fresh());
    let dir = disk.at.join("data");
    let gateway = setup(&dir).central(&reserved_address().to_string()).start();
    let mut device = gateway.connect(&Hello::v5("device"));
    for n in 0..20 {
        assert_eq!(answer(&mut device, &format!("message {n}")), 0);
    }
    gateway.stop();
    disk.remount("ro");
    let address = central.kafka_address().to_string();
    let gateway = setup(&dir).central(&address).start();
    let timeout = Duration::from_secs(60);
    wait_until("central has the records", timeout, || {
        central.log_now("mqtt").is_some_and(|log| log.len() >= 19)
    });
    has(&central, 19);
    gateway.wait_for_line("the disk takes no writes, so ", timeout);
    wait_until("the fleet shows the card", timeout, || {
        let fleet = program().args(["fleet", "--central", &address]).output();
        let shown = String::from_utf8_lossy(&fleet.unwrap().stdout).into_owned();
        shown.contains("1 not-storing") && shown.contains("storage.readonly")
    });
}
