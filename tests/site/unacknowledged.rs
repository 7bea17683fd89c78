//! What a client has acknowledged behind an open message does not come again at another gateway.

use std::thread::sleep;
use std::time::Duration;

use test_support::gateways::{Network, all_may_fail, publish, sees_lead};
use test_support::mqtt::{Hello, Packet};

/// The progress of a session is in the log within this time.
const NOTED: Duration = Duration::from_secs(3);

#[test]
fn only_the_open_message_comes_again_after_a_move() {
    for is_failover in [false, true] {
        let network = Network::new();
        let referee = network.referee();
        let (first, second) = network.pair(&format!("referee = \"{}\"\n", referee.address));
        let (valve, panel) = (Hello::v3("valve").persistent(), Hello::v3("panel"));
        let mut client = second.subscriber(&valve, "set", 1);
        first.publish_each(&panel, "set", (0..=20).map(|it| it.to_string()));
        client.wait(Packet::is_publish);
        (1..=20).for_each(|it| client.expect_message("set", it.to_string().as_bytes(), false));
        assert!(client.is_alive());
        if is_failover {
            sleep(NOTED);
            publish(&second, "flush");
            all_may_fail(&first, 2);
            second.kill9();
            sees_lead(&first, "gw1");
        }

        let mut client = first.connect(&valve);
        first.publish_each(&panel, "set", ["end".to_owned()]);
        client.expect_message("set", b"0", false);
        client.expect_message("set", b"end", false);
    }
}
