//! Pictures in a site.

use std::time::Duration;

use test_support::gateways::{Network, by_role, has};
use test_support::mqtt::{Hello, publish};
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

#[test]
fn unstored_pictures_reach_subscribers_at_both_gateways_and_no_log() {
    let network = Network::new();
    let (near, far) = network.pair("[[route]]\nfilter = 'cam/#'\nstore_qos0 = false\n");
    let mut viewers = [&near, &far].map(|it| it.subscriber(&Hello::v3(""), "cam/#", 0));
    let (mut camera, sent) = (near.connect(&Hello::v3("camera")), picture(300_000));
    for _ in 0..100 {
        camera.publish("cam/door", &sent, 0, true);
        assert!(viewers.iter_mut().all(|it| it.receive().1 == sent));
    }
    camera.publish("cam/door", &picture(1_100_000), 0, true);
    assert_eq!(viewers[0].receive().1.len(), 1_100_000);
    near.expect_counted("too_large", 1);
    camera.publish_acked("mark", b"end");
    for gateway in [&near, &far] {
        has(gateway, &["end"]);
        assert_eq!(gateway.log_now("_retained").map_or(0, |it| it.len()), 0);
    }
}

#[test]
fn unstored_pictures_cost_the_other_gateway_no_small_message() {
    let network = Network::new();
    let (near, far) = network.pair("[[route]]\nfilter = 'cam/#'\nstore_qos0 = false\n");
    let mut listener = far.subscriber(&Hello::v3("listener"), "door", 0);
    let mut door = near.connect(&Hello::v3("door"));
    let mut cameras = [(); 8].map(|()| near.connect(&Hello::v3("")));
    let packet = publish(4, "cam/yard", &picture(900_000), 0, false, 0);
    let (most, last) = packet.split_at(packet.len() - 1);
    // The last bytes come together, so that the pictures are queued faster than any link is.
    cameras.iter_mut().for_each(|it| it.send(most));
    std::thread::sleep(Duration::from_millis(300));
    cameras.iter_mut().for_each(|it| it.send(last));
    for number in 0..100 {
        door.publish("door", &[number], 0, false);
        std::thread::sleep(Duration::from_millis(1));
    }
    (0..100).for_each(|number| listener.expect_message("door", &[number], false));
}
