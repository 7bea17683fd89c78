//! `status` and the write budget count what the device gets, as the device itself counts it.

use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, Instant};

use test_support::gateway::{Gateway, Setup};
use test_support::loop_device::LoopDevice;
use test_support::mqtt::Hello;
use test_support::{journal, leave_out, load, proved, scratch};

const MESSAGES: u32 = 600;

/// There is none for a user who is not root, or in a container without loop devices.
fn loop_device() -> Option<LoopDevice> {
    let disk = LoopDevice::mount(scratch());
    disk.inspect_err(|error| leave_out(&format!("a loop device, but: {error}")))
        .ok()
}

/// Waits for the journal, because creating it writes as much as a test does.
fn start(setup: &Setup, disk: &LoopDevice) -> Gateway {
    let gateway = setup.start();
    journal::fill(&gateway, &disk.at.join("data"), "a");
    gateway
}

/// The count of `status`, after a pause and a commit have brought it up to date.
fn counted(gateway: &Gateway) -> u64 {
    std::thread::sleep(Duration::from_millis(300));
    gateway
        .connect(&Hello::v3("probe"))
        .publish_acked("a", b"1");
    gateway.status()["disk"]["written_bytes"].as_u64().unwrap()
}

/// Publishes lone messages. After each, `other` may write, and returns how many bytes it wrote.
fn assert_counted(about: &str, disk: &LoopDevice, gateway: &Gateway, other: impl Fn(u32) -> u64) {
    let mut device = gateway.connect(&Hello::v3("device"));
    let before = counted(gateway);
    let mut not_ours = disk.written_bytes();
    for number in 0..MESSAGES {
        device.publish_acked("a", load::value(0, number, 256).as_bytes());
        not_ours += other(number);
    }
    let counted = counted(gateway) - before;
    let real = disk.written_bytes() - not_ours;
    let said = format!("{about}: status counts {counted} of {real} bytes at the device");
    assert!(counted.abs_diff(real) <= real / 4, "{said}");
    proved!("{said}");
}

#[test]
fn status_counts_what_the_device_gets_and_leaves_out_other_programs() {
    let Some(disk) = loop_device() else {
        return;
    };
    let setup = Setup::on(&disk.at.join("data"));
    let gateway = start(&setup, &disk);
    // The estimate is learnt while the gateway is alone, and these have to outweigh the start.
    for _ in 0..5 {
        assert_counted("alone", &disk, &gateway, |_| 0);
    }
    let file = File::create(disk.at.join("video")).unwrap();
    assert_counted("beside another writer", &disk, &gateway, |number| {
        let bytes = vec![1; usize::from(number % 75 == 0) << 22];
        if !bytes.is_empty() {
            (&file).write_all(&bytes).unwrap();
            file.sync_data().unwrap();
        }
        bytes.len() as u64
    });
    gateway.stop();
    assert_counted("after a restart", &disk, &start(&setup, &disk), |_| 0);
}

#[test]
fn status_estimates_the_same_in_a_container_that_hides_the_device() {
    let script = "mount -t tmpfs tmpfs /sys/dev && exec \"$@\"";
    let hidden = |setup: Setup| setup.under(&["unshare", "-m", "sh", "-c", script, "sh"]);
    if let Some(disk) = loop_device() {
        let gateway = start(&hidden(Setup::on(&disk.at.join("data"))), &disk);
        assert_counted("without /sys/dev", &disk, &gateway, |_| 0);
    }
}

/// A slow machine only writes less, so it cannot fail this.
#[test]
fn the_device_gets_no_more_than_the_write_budget() {
    const BYTES_PER_S: f64 = 500_000.0;
    const CONFIG: &str = "[storage]\nwear_gb_per_day = 43.2\ncommit_interval_ms_max = 500";
    let Some(disk) = loop_device() else {
        return;
    };
    let data = disk.at.join("data");
    fs::create_dir(&data).unwrap();
    fs::write(data.join("wear"), "0").unwrap();
    let gateway = start(&Setup::on(&data).config(CONFIG), &disk);
    let begun = Instant::now();
    let before = disk.written_bytes();
    let mut device = gateway.connect(&Hello::v3("device"));
    (0..120).for_each(|_| drop(device.publish_acked("a", b"21.5")));
    let written = (disk.written_bytes() - before) as f64;
    let share = written / (BYTES_PER_S * begun.elapsed().as_secs_f64());
    assert!(share <= 1.25, "{share}");
    proved!(
        "under a spent write budget, the device gets {written} bytes, {share:.2} times that budget"
    );
}
