//! Exactly once with another gateway as central, over a link with a round trip of 150 ms.

mod held_up;
mod replaced;
mod scattered;

use std::collections::BTreeSet;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::load::{Load, Plan};
use test_support::mqtt::Hello;
use test_support::relay::{Link, Relay};
use test_support::{proved, reserved_address, wait_until};

const TIMEOUT: Duration = Duration::from_secs(120);
const CONFIG: &str = "[storage]\nwear_gb_per_day = 0\n[central]\nlinger_ms = 0\ndrain_jitter_s = 0";

/// Central, the relay that it sends its clients to, and the setup of a gateway that forwards there.
fn far_central() -> (Gateway, Relay, Setup) {
    let address = reserved_address();
    let listener =
        format!("[[kafka.listener]]\naddress = \"127.0.0.1:0\"\nadvertised = \"{address}\"");
    let central = Setup::fresh().config(&listener).start();
    let link = Link::Far(Duration::from_millis(150));
    let relay = Relay::start(address, central.kafka_address(), link);
    let setup = Setup::fresh().config(CONFIG).central(&address.to_string());
    (central, relay, setup)
}

/// Publishes messages one by one, and waits until the gateway knows that central has each.
fn forward(gateway: &Gateway, values: &[&str]) {
    for value in values {
        gateway.ask(&["publish", "plant/temp", value]);
        let end = gateway.log("mqtt").last().unwrap().offset + 1;
        wait_until("it is forwarded", TIMEOUT, || {
            let status = gateway.status();
            let mut topics = status["topics"].as_array().unwrap().iter();
            topics.any(|it| it["name"] == "mqtt" && it["partitions"][0]["forwarded"] == end)
        });
    }
}

/// The setup of a gateway with further keys of `[central]`.
fn forwarding(setup: Setup, central: &Gateway, keys: &str) -> Setup {
    let setup = setup.config(&format!("{CONFIG}\n{keys}\n"));
    setup.central(&central.kafka_address().to_string())
}

fn start_load(gateway: &Gateway) -> Load {
    let plan = Plan {
        rate: 200,
        ..Plan::default()
    };
    Load::start(gateway.mqtt(), plan)
}

/// Waits until records have flowed for several round trips, so that batches are in flight.
fn await_flow(gateway: &Gateway) {
    let mut counts = BTreeSet::new();
    wait_until("records are forwarded", TIMEOUT, || {
        counts.insert(gateway.status()["forward"]["forwarded"].as_u64());
        counts.len() > 6
    });
}

/// Central's log becomes the same as the gateway's. Returns the number of records.
fn assert_same_log(gateway: &Gateway, central: &Gateway) -> usize {
    wait_until("nothing waits", TIMEOUT, || {
        gateway.status()["forward"]["waiting"] == 0
    });
    let (here, there) = (gateway.log("mqtt"), central.log("mqtt"));
    let (count, arrived) = (here.len(), there.len());
    assert!(here == there, "{count} records became {arrived}");
    count
}

#[test]
fn a_gateway_that_is_killed_repeats_nothing_at_another_gateway() {
    let (central, _relay, setup) = far_central();
    let mut gateway = setup.start();
    let load = start_load(&gateway);
    for _ in 0..2 {
        await_flow(&gateway);
        gateway.kill9();
        gateway = setup.start();
        load.moved_to(gateway.mqtt());
    }
    await_flow(&gateway);
    load.wind_down(TIMEOUT);
    let count = assert_same_log(&gateway, &central);
    let forward = &gateway.status()["forward"];
    assert_eq!(forward["perhaps_twice"], 0, "{forward}");
    assert_eq!(forward["guarantee"], "exactly-once");
    proved!("{count} records over 150 ms to a second gateway, 2 kill -9: each once, in order");
}

/// Central has never heard of the producer, and somebody else has written since the plan was made.
#[test]
fn a_batch_that_never_arrived_is_looked_for_at_another_gateway_and_sent_once() {
    let (central, relay, setup) = far_central();
    let gateway = setup.start();
    relay.cut_silently_after(20_000);
    let picture: String = (0..100_000).map(|_| fastrand::alphanumeric()).collect();
    let mut camera = gateway.connect(&Hello::v5("camera"));
    camera.publish_acked("picture", picture.as_bytes());
    wait_until("the batch is lost on its way", TIMEOUT, || relay.has_cut());
    gateway.kill9();
    central.ask(&["publish", "other/site", "hello"]);
    let gateway = setup.start();
    wait_until("nothing waits", TIMEOUT, || {
        gateway.status()["forward"]["waiting"] == 0
    });
    assert!(central.values("mqtt") == ["hello", &picture]);
    let said = gateway.said();
    assert_eq!(said.iter().find(|line| line.contains("arrive twice")), None);
}
