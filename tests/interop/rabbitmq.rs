//! The MQTT bridge with a real RabbitMQ upstream. Only `tests/run rabbitmq` runs this.

mod server;

use std::ops::Range;
use std::time::Duration;

use test_support::bridged::{
    Bridged, IN, OUT, Seen, Subscriber, Upstream, cases, dead_letters, publish_numbers, publisher,
};
use test_support::gateway::program;
use test_support::gateways::raises;
use test_support::mqtt::{Client, Hello, Packet};
use test_support::process::TIMEOUT;
use test_support::{assert_contains, assert_contains_all, proved, wait_until};

use self::server::{NARROW_CLIENT, RabbitMq};
use crate::websocket::{connected, exchange};

#[test]
fn a_full_queue_costs_no_message() {
    let rabbit = RabbitMq::start();
    let mut hello = Hello::v3(NARROW_CLIENT).persistent();
    hello.keep_alive_s = 0;
    let mut consumer = Client::connect(rabbit.mqtt, &hello);
    consumer.subscribe(&[("north/plant/count", 1)]);
    consumer.leave();
    let gateway = connected(&format!("mqtt://{}", rabbit.mqtt), OUT);
    let publish = |numbers| publish_numbers(gateway.mqtt(), "plant/count", numbers, 0);
    let waiting = || gateway.status()["uplinks"][0]["waiting"].as_u64().unwrap();
    publish(0..5);
    wait_until("the queue is full", TIMEOUT, || waiting() == 0);
    publish(5..8);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(waiting(), 3);
    let (mut consumer, _) = Client::resume(rabbit.mqtt, &hello);
    consume(&mut consumer, 0..5);
    publish(8..9);
    wait_until("nothing waits", TIMEOUT, || waiting() == 0);
    assert_eq!(dead_letters(&gateway, 0), []);
    consume(&mut consumer, 5..9);

    // In a burst, it refuses later messages while earlier ones are still in flight.
    consumer.leave();
    publish(9..30);
    std::thread::sleep(Duration::from_secs(3));
    consume(&mut Client::resume(rabbit.mqtt, &hello).0, 9..30);
    assert_eq!(dead_letters(&gateway, 0), []);
    proved!("RabbitMQ with a queue that is twice full for 3 s: all messages, and no dead letter");
}

/// Reads until these numbers have come in their order. Repeats may stand between them.
fn consume(consumer: &mut Client, mut numbers: Range<usize>) {
    while !numbers.is_empty() {
        let packet = consumer.try_wait(TIMEOUT, Packet::is_publish);
        let Ok(Packet::Publish { payload, id, .. }) = packet else {
            panic!("{numbers:?} have not come: {packet:?}");
        };
        consumer.ack(0x40, id);
        numbers.start += usize::from(payload == numbers.start.to_string().as_bytes());
    }
}

/// RabbitMQ keeps no session for a client that only publishes.
#[test]
fn a_retained_message_is_not_repeated_with_each_connection() {
    let rabbit = RabbitMq::start();
    let mut bridged = Bridged::start(Upstream::at(rabbit.mqtt, "5"), OUT);
    publisher(bridged.gateway.mqtt()).retain_acked("plant/alarm", b"fire");
    assert_eq!(bridged.settle().there.len(), 1);
    for restarts in [false, true, true] {
        // The progress is stored by then, so the kill itself repeats nothing.
        wait_until("nothing waits", TIMEOUT, || {
            bridged.gateway.status()["uplinks"][0]["waiting"] == 0
        });
        bridged.begin_outage();
        if restarts {
            bridged = bridged.kill_and_restart();
        }
        bridged.relay.bring_up();
        for _ in 0..3 {
            assert_eq!(bridged.settle(), Seen::default());
        }
        let said = bridged.gateway.said().join("\n");
        assert!(!said.contains("has lost the uplink's session"), "{said}");
    }
    proved!("RabbitMQ gets a retained message once, over an outage and two restarts");
}

#[test]
fn a_silent_site_is_found_by_its_name() {
    let rabbit = RabbitMq::start();
    let url = format!("mqtt://{}", rabbit.mqtt);
    let gateway = connected(
        &url,
        "status_topic = 'edge-status/{site}'\nstatus_interval_s = 2\n",
    );
    Subscriber::new(rabbit.mqtt, &["edge-status/north"]).receive();
    gateway.kill9();
    let fleet = |flags: &[&str]| {
        let out = program()
            .args(["fleet", "--uplink", &url])
            .args(flags)
            .output()
            .unwrap();
        assert_eq!(out.status.code(), Some(1), "{out:?}");
        String::from_utf8(out.stdout).unwrap()
    };
    assert_contains_all(&fleet(&[]), &["RabbitMQ", "--expect"]);
    wait_until("both are silent", TIMEOUT, || {
        let shown = fleet(&["--expect", "north,south"]);
        ["2 silent", " ago", "never"]
            .iter()
            .all(|it| shown.contains(it))
    });
    proved!("fleet --expect finds a silent site at RabbitMQ, and one that has never reported");
}

#[test]
fn its_limits_are_named_and_do_not_stop_other_lines() {
    let rabbit = RabbitMq::start();
    let url = format!("mqtt://{}", rabbit.mqtt);
    let gateway = connected(&url, IN);
    assert_contains(
        &gateway.command("central check"),
        "86400 s instead of 604800 s",
    );
    let shown = gateway.run(&["status"]).stdout;
    assert_contains(&String::from_utf8_lossy(&shown), "session_expiry_s");
    gateway.stop();

    let lines = format!("{OUT}{IN}[[uplink.in]]\nfilter = '$share/all/jobs'\n");
    let bridged = Bridged::start(Upstream::at(rabbit.mqtt, "5"), &lines);
    raises(&bridged.gateway, "uplink.subscription");
    proved!("RabbitMQ's session of a day and its lack of shared subscriptions are named");
}

#[test]
fn messages_pass_both_ways_in_order_and_without_an_echo() {
    let rabbit = RabbitMq::start();
    cases::bursts_in_both_directions_do_not_circle(Upstream::at(rabbit.mqtt, "5"));
    let keys = format!("client_id = 'web'\n{OUT}{IN}");
    exchange(
        &connected(&format!("ws://{}/ws", rabbit.websocket), &keys),
        rabbit.mqtt,
    );
    let url = format!("ws://{}", rabbit.websocket);
    let checked = program()
        .args(["central", "check", "--uplink", &url])
        .output()
        .unwrap();
    assert_contains_all(&String::from_utf8_lossy(&checked.stdout), &["404", "/ws"]);
    proved!("the bridge to RabbitMQ in both directions, over TCP and over a WebSocket");
}
