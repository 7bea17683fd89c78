//! Pictures in a site.

use test_support::gateways::{Network, by_role};
use test_support::mqtt::Hello;
use test_support::picture;

#[test]
fn the_largest_picture_passes_the_spool_and_reaches_the_other_gateway() {
    let (network, ceiling) = (Network::new(), "[mqtt]\npacket_bytes_max = 8_000_000\n");
    let [(number, leader), (_, follower)] = by_role(network.pair(ceiling));
    let mut camera = follower.connect(&Hello::v3("camera"));
    camera.retain_acked("cam/yard", &picture(1_100_000));
    leader.kill9();
    let sent = picture(7_900_000);
    camera.retain_acked("cam/door", &sent);
    let leader = network.start(number, ceiling);
    for gateway in [&follower, &leader] {
        assert!(
            gateway
                .subscriber(&Hello::v3(""), "cam/door", 1)
                .receive()
                .1
                == sent
        );
    }
}
