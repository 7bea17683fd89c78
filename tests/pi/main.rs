//! The arm64 package on an emulated Raspberry Pi 5, set up by the manual.
//!
//! `tests/run pi` builds the package and the machine. The tests run one at a time, because every
//! machine has the same address.

#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod machine;
mod mosquitto;
mod power_cuts;

use machine::{ADDRESS, Pi, manual};
use test_support::mqtt::{Client, Hello};
use test_support::{assert_contains, assert_contains_all, load, proved};

const CONFIG_FILE: &str = "/etc/edge-broker/edge-broker.toml";
const OPEN_LISTENER: &str = "[[mqtt.listener]]\naddress = ':1883'\nallow_anonymous = 'yes'";
const STICK: &str = "Archive to a USB stick";

/// A Pi that has the package, takes messages from the LAN, and has mounted a stick of this format.
fn gateway(mkfs: &str) -> Pi {
    let pi = Pi::new();
    let package = format!("edge-broker_{}_arm64.deb", env!("CARGO_PKG_VERSION"));
    pi.upload(&package, &package);
    let install = manual("Install the package", 1, "sh").replace("amd64", "arm64");
    assert_contains(&pi.run(&install), "OK");
    pi.run(&format!("sudo {mkfs} ARCHIVE /dev/sda"));
    pi.run(&manual(STICK, 1, "sh"));
    pi.append(CONFIG_FILE, OPEN_LISTENER);
    pi.append(CONFIG_FILE, &manual(STICK, 1, "toml"));
    pi
}

/// The rest of the manual's recipe, which lets the service write to the stick.
fn allow_stick(pi: &Pi) {
    let edited = "/etc/systemd/system/edge-broker.service.d/override.conf";
    pi.append(edited, &manual(STICK, 1, "ini"));
    pi.run("sudo systemctl daemon-reload");
    pi.run(&manual(STICK, 2, "sh"));
    pi.run("sync");
}

#[test]
fn an_exfat_stick_can_be_changed_while_the_service_runs() {
    let pi = gateway("mkfs.exfat -L");
    pi.append(CONFIG_FILE, "interval_s = 1");
    pi.run(&manual(STICK, 2, "sh"));
    pi.run("sudo edge-broker publish plant/oven first");
    let alarm = pi.until("sudo edge-broker status --json | grep ReadWritePaths");
    assert_contains(&alarm, "ReadWritePaths=-/mnt/usb ");

    allow_stick(&pi);
    let archived = "sudo edge-broker uplink flush usb; zcat /mnt/usb/edge/mqtt/*/*/*.gz";
    assert_contains(&pi.until(archived), "first");
    pi.until("sudo umount /mnt/usb");
    pi.run("sudo edge-broker publish plant/oven second");
    pi.until("sudo edge-broker status --json | grep 'may not be mounted'");
    // mkfs refuses a device that is still mounted in the service's namespace.
    pi.run("sudo mkfs.vfat -F 32 -n ARCHIVE /dev/sda; sudo udevadm settle");
    pi.run("mountpoint /mnt/usb || sudo mount /mnt/usb; sudo edge-broker uplink init usb");
    assert_contains(&pi.until(archived), "second");
    proved!("an exFAT stick works by the manual, and is changed for FAT32 without a restart");
}

#[test]
fn a_program_in_a_home_folder_becomes_a_service_that_starts_at_boot() {
    let mut pi = Pi::new();
    pi.upload("aarch64/edge-broker", ".cargo/bin/edge-broker");
    pi.run("setsid -f .cargo/bin/edge-broker serve >serve.log 2>&1");
    pi.until(".cargo/bin/edge-broker publish plant/oven early");
    let install = manual("Start at boot", 1, "sh");
    let refusal = pi.run(&format!("exec 2>&1; ! {}", install.lines().next().unwrap()));
    assert_contains(
        &refusal,
        "still running on /home/pi/.local/state/edge-broker",
    );
    pi.until("! pkill -x edge-broker");

    let said = pi.run(&install);
    assert_contains_all(&said, &["/home/pi/.local/state/edge-broker", "OK"]);
    pi.cut_power();
    pi.boot();
    pi.until("sudo edge-broker status");
    for advice in said.lines().filter(|line| line.starts_with("  sudo ")) {
        pi.run(advice);
    }
    assert_contains(&pi.run("sudo edge-broker tail mqtt -e"), "early");
    proved!("service --install outlasts a power cut, and its advice brings the earlier data along");
}

#[test]
fn a_lone_message_writes_one_block_of_ext4_and_not_a_whole_page() {
    const MESSAGES: u32 = 2000;
    let pi = Pi::new();
    assert_eq!(pi.run("getconf PAGESIZE"), "16384\n");
    pi.upload("aarch64/edge-broker", "edge-broker");
    pi.append(CONFIG_FILE, OPEN_LISTENER);
    pi.run("sudo ./edge-broker service --install");
    let address = format!("{ADDRESS}:1883").parse().unwrap();
    let written_after = |messages| {
        let mut device = Client::connect(address, &Hello::v3("device"));
        for number in 0..messages {
            device.publish_acked("plant/oven", load::value(0, number, 256).as_bytes());
        }
        let sectors = pi.run("sync; awk '{print $7}' /sys/block/vda/stat");
        512 * sectors.trim().parse::<u32>().unwrap()
    };
    // The first messages make the gateway create its journal.
    let before = written_after(1000);
    let each = (written_after(MESSAGES) - before) / MESSAGES;
    assert!(each <= 6000, "{each} bytes");
    proved!("with pages of 16 KiB, a lone message writes {each} bytes to the card");
}
