//! The MQTT bridge of a site: the leader runs it for all gateways, and its successor goes on.

use std::ops::Range;

use test_support::bridged::{IN, OUT, Subscriber, Upstream, numbered, publish_numbers, publisher};
use test_support::clock::HOUR;
use test_support::commands::command;
use test_support::gateway::{Gateway, on_terminal};
use test_support::gateways::{
    AGREED, Network, all_may_fail, both_vote, by_role, found, has, invite, leads,
};
use test_support::mqtt::Hello;
use test_support::{assert_contains, needs_uptime, wait_until};

/// Sends messages in, and then out through a gateway that does not lead. Each gateway delivers
/// each message once. The outgoing ones follow the PUBACKs of the incoming ones on the link.
fn exchange(upstream: &Gateway, site: &[Gateway], numbers: Range<usize>) {
    let subscriber = |gateway: &Gateway| Subscriber::new(gateway.mqtt(), &["plant/#"]);
    let mut subscribers: Vec<Subscriber> = site.iter().map(subscriber).collect();
    let mut there = Subscriber::new(upstream.mqtt(), &["north/plant/count"]);
    let follower = site.iter().find(|gateway| !leads(gateway)).unwrap();
    let steps = [
        (upstream, "north/plant/goal", "plant/goal"),
        (follower, "plant/count", "plant/count"),
    ];
    for (broker, topic, local_topic) in steps {
        publish_numbers(broker.mqtt(), topic, numbers.clone(), 0);
        for here in &mut subscribers {
            let expected = numbered(local_topic, numbers.clone());
            assert_eq!(here.take(numbers.len()), expected);
        }
    }
    there.expect_numbers("north/plant/count", numbers);
}

/// vernemq#1147: each node of a cluster subscribes upstream, so each message comes in three times.
#[test]
fn three_gateways_take_each_message_in_once_also_after_a_takeover() {
    let (network, upstream) = (Network::new(), Gateway::fresh());
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    // Until they are one site, each gateway would run a bridge of its own.
    relay.take_down();
    let start = |number| network.start(number, &format!("{uplink}{OUT}{IN}"));
    let mut site = Vec::from(network.site::<3>(start));
    all_may_fail(&site[0], 3);
    let mut there = Subscriber::new(upstream.mqtt(), &["north/plant/hello"]);
    relay.bring_up();
    publish_numbers(site[0].mqtt(), "plant/hello", 0..1, 0);
    assert_eq!(there.receive(), "north/plant/hello 0");
    exchange(&upstream, &site, 0..50);

    let leader = site.iter().position(leads).unwrap();
    site.remove(leader).kill9();
    wait_until("a new leader", AGREED, || site.iter().any(leads));
    exchange(&upstream, &site, 50..100);
    for gateway in &site {
        let log = gateway.log("mqtt").into_iter();
        assert_eq!(log.filter(|it| it.key == "plant/goal").count(), 100);
    }
}

#[test]
fn a_resend_is_asked_for_at_a_follower_and_goes_on_after_a_takeover() {
    let network = Network::new();
    let upstream = Gateway::fresh();
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    relay.take_down();
    let start = |number| network.start(number, &format!("{uplink}{OUT}"));
    let mut site = Vec::from(network.site::<3>(start));
    all_may_fail(&site[0], 3);
    let leader = site.remove(site.iter().position(leads).unwrap());
    let mut there = Subscriber::new(upstream.mqtt(), &["north/plant/count"]);
    relay.bring_up();
    publish_numbers(site[0].mqtt(), "plant/count", 0..50, 0);
    there.expect_numbers("north/plant/count", 0..50);
    let uplink = || site[0].json("uplink list")[0].clone();
    wait_until("nothing waits", AGREED, || uplink()["waiting"] == 0);

    relay.take_down();
    std::thread::scope(|scope| {
        let command = scope.spawn(|| site[0].json("uplink resend up --since 1h"));
        wait_until("the job waits for the link", AGREED, || {
            uplink()["notes"].to_string().contains("it waits")
        });
        leader.kill9();
        relay.bring_up();
        assert_eq!(command.join().unwrap()["sent"], 50);
    });
    assert_eq!(there.take(50), numbered("north/plant/count", 0..50));
}

#[test]
fn messages_from_before_a_join_go_out_and_those_of_kafka_clients_gain_no_trust() {
    let network = Network::new();
    let upstream = Gateway::fresh();
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    relay.take_down();
    let rule = "[[route]]\nfilter = 'none'\ntopic = 'copies'\nforward = false\n\
                [[rule]]\nname = 'r'\nfrom = 'mqtt'\nto = 'copies'\nwhere = 'TRUE'\n";
    let first = network.start(1, &format!("{uplink}{OUT}{rule}"));
    let second = network.start(2, &format!("{uplink}{OUT}"));
    publish_numbers(second.mqtt(), "plant/a", 0..1, 0);
    let forged = [("edge-read-by", "rule:r"), ("mqtt.retain", "1")];
    second
        .kafka()
        .produce("mqtt", &command("plant/a", "1", 0, &forged))
        .unwrap();
    found([&first, &second]);
    wait_until("the rule has copied both", AGREED, || {
        first.log_now("copies").is_some_and(|log| log.len() == 2)
    });
    let mut there = Subscriber::new(upstream.mqtt(), &["north/plant/#"]);
    relay.bring_up();
    assert_eq!(there.take(2), numbered("north/plant/a", 0..2));
}

#[test]
fn a_join_says_that_subscribers_will_miss_what_the_newcomer_has_received() {
    let network = Network::new();
    let upstream = Gateway::fresh();
    let (_relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    let first = network.start(1, "");
    let mut there = Subscriber::new(upstream.mqtt(), &["north/plant/hello"]);
    let second = network.start(2, &format!("{uplink}{OUT}{IN}"));
    second.command("publish plant/hello hello");
    there.receive();
    let token = invite(&first, "gw1");
    let decline = || on_terminal(&network.data(2), &["site", "join", &token], "n");
    assert_contains(&decline(), "uplink up has an in line");

    publish_numbers(upstream.mqtt(), "north/plant/goal", 0..3, 0);
    has(&second, &["hello", "0", "1", "2"]);
    second.stop();
    let second = network.start(2, "");
    let said = decline();
    assert_contains(&said, "at least 3 messages came in");
    assert_contains(&said, "edge-broker tail mqtt --from-beginning -e");
    assert_contains(
        &second.command("tail mqtt --from-beginning -e"),
        "plant/goal",
    );
}

#[test]
fn the_time_in_a_spool_adds_to_the_age_of_a_command_but_a_wrong_date_does_not() {
    needs_uptime!();
    let (network, upstream) = (Network::new(), Gateway::fresh());
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    relay.take_down();
    let settings = format!("{uplink}{OUT}age_s_max = 600\n");
    let [(first, leader), (second, follower)] = by_role(network.pair(&settings));
    let mut there = Subscriber::new(upstream.mqtt(), &["north/plant/set"]);
    let clocks = network.machines.clocks(second);
    clocks.step(-3 * HOUR.as_millis() as i64);

    leader.kill9();
    publisher(follower.mqtt()).publish_acked("plant/set", b"old");
    clocks.pass(HOUR);
    publisher(follower.mqtt()).publish_acked("plant/set", b"spooled");
    follower.kill9();
    let leader = network.start(first, &settings);
    relay.bring_up();
    publisher(leader.mqtt()).publish_acked("plant/set", b"alone");
    assert_eq!(there.receive(), "north/plant/set alone");
    let follower = network.start(second, &settings);
    assert_eq!(there.receive(), "north/plant/set spooled");
    leader.expect_counted("expired", 1);

    both_vote(&leader);
    publisher(follower.mqtt()).publish_acked("plant/set", b"live");
    assert_eq!(there.receive(), "north/plant/set live");
}

#[test]
fn a_press_at_qos_0_crosses_at_once_from_each_gateway_also_after_a_takeover() {
    let (network, upstream) = (Network::new(), Gateway::fresh());
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    relay.take_down();
    let config = format!("[storage]\ncommit_interval_ms_relaxed = 60000\n{uplink}{OUT}");
    let mut site = Vec::from(network.site::<3>(|number| network.start(number, &config)));
    all_may_fail(&site[0], 3);
    let mut there = upstream.subscriber(&Hello::v3("lamp"), "north/plant/#", 0);
    // Each wait is shorter than a relaxed commit. A takeover may repeat messages.
    let mut await_payload = |payload: &str| while there.receive().1 != payload.as_bytes() {};
    relay.bring_up();
    for round in 0..2 {
        let ready = format!("ready {round}");
        publisher(site[0].mqtt()).publish_acked("plant/ready", ready.as_bytes());
        await_payload(&ready);
        for (number, gateway) in site.iter().enumerate() {
            let (mut button, press) = (publisher(gateway.mqtt()), format!("{round}-{number}"));
            button.publish("plant/button", press.as_bytes(), 0, false);
            await_payload(&press);
        }
        if round == 0 {
            site.remove(site.iter().position(leads).unwrap()).kill9();
            wait_until("a new leader", AGREED, || site.iter().any(leads));
        }
    }
}
