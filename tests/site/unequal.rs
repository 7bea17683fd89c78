//! The gateways of a pair have cards of different sizes, and central is away.

use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, PICTURES, SMALL, count, has_all_pictures, raises};
use test_support::load::value;
use test_support::mqtt::Hello;
use test_support::{reserved_address, wait_until};

const STATES: &str = "[[route]]\nfilter = 'state/#'\ntopic = 'states'\nforward = false\n";
const FOLLOWER_BYTES: u64 = 64 << 20;

fn send_pictures(gateway: &Gateway, count: usize) {
    let (mut camera, picture) = (gateway.connect(&Hello::v3("camera")), value(0, 0, 500_000));
    for _ in 0..count {
        // With a retained message in it, a slice has to be rewritten to free its pictures.
        camera.retain_acked(&format!("state/{}", fastrand::u64(..)), b"on");
        camera.publish_acked("pictures", picture.as_bytes());
    }
}

#[test]
fn a_backlog_waits_until_the_smaller_log_is_full() {
    let (network, central) = (Network::in_memory(), reserved_address().to_string());
    let pair: [Gateway; 2] = network.site(|number| {
        let bytes = [8 << 30, FOLLOWER_BYTES][usize::from(number) - 1];
        let settings = format!("referee = \"none\"\n{SMALL}bytes_max = {bytes}\n{STATES}");
        network.setup(number, &settings).central(&central).start()
    });
    let [leader, follower] = &pair;
    send_pictures(leader, PICTURES);
    // Retention runs twice a second.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(leader.status()["ledger"]["shed"], 0);
    pair.iter().for_each(has_all_pictures);
    assert_eq!(leader.status()["log"]["bytes_max"], FOLLOWER_BYTES);

    send_pictures(leader, 2 * PICTURES);
    raises(leader, "messages.dropped");
    wait_until("each picture is stored or counted", AGREED, || {
        let ledger = leader.json("ledger --topic mqtt");
        let (lost, stored) = (&ledger["entries"][0]["count"], count(follower));
        stored >= PICTURES && *lost == 3 * PICTURES - stored
    });
}
