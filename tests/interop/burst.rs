//! A burst at QoS 0, with Mosquitto as the control.

use test_support::burst::{PUBLISHERS, received_of_burst};
use test_support::gateway::Gateway;
use test_support::mosquitto::Mosquitto;
use test_support::{proved, scratch};

#[test]
fn a_burst_at_qos_0_arrives_whole_as_with_mosquitto() {
    let (ours, theirs) = (scratch(), scratch());
    std::fs::write(theirs.path().join("passwd"), "").unwrap();
    std::fs::write(theirs.path().join("acl"), "topic readwrite #\n").unwrap();
    let mosquitto = Mosquitto::start(theirs.path(), "allow_anonymous true\n");
    let gateway = Gateway::start(ours.path());
    for count in [1000, 20_000] {
        let sent = PUBLISHERS * count;
        let control = received_of_burst(mosquitto.address, count, 0);
        let received = received_of_burst(gateway.mqtt(), count, 0);
        assert_eq!(received, sent, "Mosquitto delivered {control}");
        proved!("QoS 0 burst: all {sent} arrived, and {control} with Mosquitto");
    }
}
