//! Both kinds of uplink through a real HTTP proxy and a real SOCKS5 proxy, each with a login.

use std::time::Duration;

use crate::forwarding::{read_until, versions};
use crate::shared_kafka::shared_kafka;
use test_support::gateway::Setup;
use test_support::kafka::Kafka;
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, Hello};
use test_support::proxy::{PASSWORD, Proxy};
use test_support::relay::Link;
use test_support::secret_file;
use test_support::{assert_contains_all, eventually, proved, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);

#[test]
fn both_kinds_of_uplink_go_through_both_kinds_of_proxy() {
    let scratch = scratch();
    let dir = scratch.path();
    let kafka = shared_kafka();
    let mosquitto = Mosquitto::without_accounts(dir, "allow_anonymous true\n");
    let mut cloud = Client::connect(mosquitto.address, &Hello::v3("cloud"));
    cloud.subscribe(&[("plant/#", 0)]);
    for (arrived, proxy) in [Proxy::http(dir), Proxy::socks(dir)]
        .into_iter()
        .enumerate()
    {
        let (keys, port) = (proxy.keys(), mosquitto.address.port());
        let config = format!(
            "[central]\ndrain_jitter_s = 0\nretry_ms_max = 500\n{keys}\
             [[uplink]]\nname = 'hub'\nmqtt = 'mqtt://127.0.0.1:{port}'\nretry_ms_max = 500\n{keys}"
        );
        secret_file(&proxy.password_file, "wrong");
        let setup = Setup::on(&dir.join(proxy.scheme)).central(&kafka.address());
        let gateway = setup.config(&config).start();
        gateway.ask(&["publish", "plant/proxy", proxy.scheme]);
        let alarm = eventually("an alarm", TIME, || gateway.alarm("central.unreachable"));
        assert_contains_all(
            &alarm.to_string(),
            &["refuses the login", "proxy_password_file"],
        );

        secret_file(&proxy.password_file, PASSWORD);
        let records = read_until(&kafka, "mqtt", arrived + 1, TIME);
        assert_eq!(records[arrived].payload, proxy.scheme);
        cloud.expect_message("plant/proxy", proxy.scheme.as_bytes(), false);
        let checked = gateway.ask(&["central", "check"]);
        let step = format!("{} has connected to", proxy.address);
        assert_eq!(checked.matches(&step).count(), 2, "{checked}");
    }
    proved!("Kafka and MQTT through tinyproxy and microsocks; a wrong password is named");
}

/// The proxy takes 300 kB at once, and needs 75 s to deliver them at 32 kbit/s.
fn send_large_message_through_proxy(expiry_s: u32) {
    let scratch = scratch();
    let expiry = format!(
        "producer.id.expiration.ms={expiry_s}000\nproducer.id.expiration.check.interval.ms=1000\n"
    );
    let kafka = Kafka::start_with(&scratch.path().join("kafka"), &versions()[0], &expiry);
    let relay = kafka.relay(Link::Modem(4_000));
    let proxy = Proxy::http(scratch.path());
    let config = format!("[central]\ncompression = 'none'\n{}", proxy.keys());
    let setup = Setup::fresh().central(&relay.address.to_string());
    let gateway = setup.config(&config).start();
    let mut camera = gateway.connect(&Hello::v5("camera"));
    let sizes = [5, 300_000, 6];
    for bytes in sizes {
        let picture: String = (0..bytes).map(|_| fastrand::alphanumeric()).collect();
        camera.publish_acked("picture", picture.as_bytes());
    }
    wait_until("all are forwarded", 4 * TIME, || {
        std::thread::sleep(Duration::from_secs(2));
        gateway.status()["forward"]["forwarded"] == 3
    });
    let there = kafka.read("mqtt").into_iter().map(|it| it.payload.len());
    assert_eq!(there.collect::<Vec<_>>(), sizes);
    proved!(
        "300 kB through tinyproxy at 32 kbit/s, producer expiry {expiry_s} s: once, in {} bytes",
        relay.bytes()
    );
}

#[test]
fn long_a_large_message_passes_a_proxy_on_a_slow_link() {
    send_large_message_through_proxy(86_400);
}

#[test]
fn long_a_large_message_that_outlasts_its_producer_arrives_once() {
    send_large_message_through_proxy(20);
}
