//! Another program fills the disk of a site's leader: the other gateway takes over.

use std::time::Instant;

use test_support::gateways::{Network, both_vote, sees_lead};
use test_support::mqtt::Hello;
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, proved};

#[test]
fn a_leader_whose_disk_is_nearly_full_hands_over() {
    let (disk, network) = (SmallDisk::mount(192), Network::new());
    std::os::unix::fs::symlink(&disk.at, network.data(1)).unwrap();
    let settings = "referee = \"none\"\n[storage]\nfree_bytes_min = \"32MiB\"\n";
    let (first, second) = network.pair(settings);
    both_vote(&first);
    let mut device = second.subscriber(&Hello::v3("device"), "tick", 1);
    device.publish_acked("tick", b"before");
    assert_eq!(device.receive().1, b"before");

    disk.fill_up_to(10_000_000);
    let filled = Instant::now();
    sees_lead(&second, "gw2");
    let took = filled.elapsed();
    device.publish_acked("tick", b"after");
    assert_eq!(device.receive().1, b"after");
    assert_contains(&first.status()["alarms"].to_string(), "storage.full");
    proved!("a leader without room hands over after {took:.1?}");
}
