//! The card of a follower takes nothing: its subscribers still get the partner's live messages.

use std::fs;
use std::io::Write;
use std::time::Duration;

use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, both_vote, count};
use test_support::load::value;
use test_support::mqtt::Hello;
use test_support::small_disk::SmallDisk;
use test_support::wait_until;

const SETTINGS: &str = "referee = 'none'\n[storage]\nslice_bytes = '1MiB'\nbytes_max = '1GiB'\n\
                        free_bytes_min = '2MiB'\n";

/// A pair whose follower has its data on the disk.
fn pair(disk: &SmallDisk, network: &Network) -> (Gateway, Gateway) {
    let data = disk.at.join("data");
    fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(data, network.data(2)).unwrap();
    let (leader, follower) = network.pair(SETTINGS);
    both_vote(&leader);
    (leader, follower)
}

fn gets_live_messages(leader: &Gateway, follower: &Gateway, alarm: &str) {
    wait_until(alarm, AGREED, || follower.alarm(alarm).is_some());
    let mut panel = follower.subscriber(&Hello::v3("panel"), "line/+", 0);
    let mut device = leader.connect(&Hello::v3("device"));
    // These outgrow the room that is left in the follower's files, so the leader goes on alone.
    for number in 0..8 {
        let id = device.publish("pictures", value(0, number, 500_000).as_bytes(), 1, false);
        assert_eq!(device.reason_of(id, AGREED), Ok(0));
    }
    wait_until("they have left the spool", AGREED, || count(leader) == 8);
    // The rounds outlast the seconds in which the follower finds that its copy stands still.
    for round in 0..10 {
        std::thread::sleep(Duration::from_secs(1));
        device.publish_acked("line/speed", b"stored");
        let payloads = Vec::from_iter((0..50).map(|number| format!("{round}.{number}")));
        for payload in &payloads {
            device.publish("line/speed", payload.as_bytes(), 0, false);
        }
        for payload in &payloads {
            panel.expect_message("line/speed", payload.as_bytes(), false);
        }
    }
}

#[test]
fn a_follower_with_a_full_card_delivers_the_partners_live_messages() {
    let (disk, network) = (SmallDisk::mount(192), Network::new());
    // Without room for its ballast, the follower cannot make space for itself.
    let filler = disk.fill_up_to(16 << 20);
    let (leader, follower) = pair(&disk, &network);
    let mut filler = fs::File::options().append(true).open(filler).unwrap();
    while filler.write_all(&[1; 1024]).is_ok() {}
    gets_live_messages(&leader, &follower, "storage.full");
}

#[test]
fn a_follower_with_a_read_only_card_delivers_the_partners_live_messages() {
    let (disk, network) = (SmallDisk::mount(192), Network::new());
    let (leader, follower) = pair(&disk, &network);
    follower.stop();
    disk.remount("ro");
    let follower = network.start(2, SETTINGS);
    gets_live_messages(&leader, &follower, "storage.readonly");
}
