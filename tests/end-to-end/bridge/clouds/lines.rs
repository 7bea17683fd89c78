//! Lines that name the content of their messages or share a subscription, and Sparkplug's order.

use test_support::bridged::{Subscriber, Upstream, publish_numbers, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Hello, frame, string, with_length};
use test_support::process::TIMEOUT;
use test_support::{eventually, wait_until};

use super::{Cloud, EVENTS, IOT_HUB};

/// Publishes messages of MQTT 5 with these properties, and checks their properties at IoT Hub.
fn expect_at_hub(lines: &str, cases: &[(&str, &[u8], &str)]) {
    let keys = "profile = \"azure-iot-hub\"\nsas_key_file = \"DIR/sas.key\"";
    let cloud = Cloud::start(IOT_HUB, keys, lines);
    let mut device = cloud.gateway.connect(&Hello::v5("device"));
    for (at, (topic, properties, expected)) in cases.iter().enumerate() {
        let body = [
            string(topic),
            vec![0, 1],
            with_length(properties),
            b"{}".to_vec(),
        ];
        device.send(&frame(0x32, &body.concat()));
        device.puback();
        cloud
            .stand_in
            .wait_for("the event", |it| it.messages.len() > at);
        assert_eq!(
            cloud.stand_in.record().messages[at].0,
            format!("{EVENTS}{expected}")
        );
    }
}

#[test]
fn iot_hub_gets_the_content_type_and_encoding_of_a_message() {
    let marked = [vec![1, 1, 3], string("a/b")].concat();
    let named = [vec![38], string("$.ce"), string("utf-16")].concat();
    expect_at_hub(
        "",
        &[
            ("t", &marked, "mqtt-topic=t&$.ct=a%2Fb&$.ce=utf-8"),
            ("t", &named, "mqtt-topic=t&$.ce=utf-16"),
            ("t", &[], "mqtt-topic=t"),
        ],
    );
}

#[test]
fn iot_hub_gets_those_of_the_line_for_a_message_without_them() {
    let line = "[[uplink.out]]\ncontent_type = 'application/json'\ncontent_encoding = 'utf-8'\n";
    let own = [vec![3], string("a/b")].concat();
    expect_at_hub(
        line,
        &[
            ("t", &[], "mqtt-topic=t&$.ct=application%2Fjson&$.ce=utf-8"),
            ("t", &own, "mqtt-topic=t&$.ct=a%2Fb&$.ce=utf-8"),
            (EVENTS, &[], "$.ct=application%2Fjson&$.ce=utf-8"),
            (&format!("{EVENTS}%24.ct=x"), &[], "%24.ct=x&$.ce=utf-8"),
        ],
    );
}

/// vernemq#1688: a shared subscription fails together with prefixes. emqx#11074: No Local in one
/// is a protocol error.
#[test]
fn sites_divide_the_messages_of_a_shared_subscription() {
    let upstream = Gateway::fresh();
    let sites = [
        ("5", "filter = '$share/all/jobs/#'\nremote_prefix = 'hq/'"),
        (
            "3.1.1",
            "filter = 'jobs/#'\nremote_prefix = '$share/all/hq/'",
        ),
    ];
    let sites = sites.map(|(version, line)| {
        let settings = format!(
            "[[uplink]]\nname = 'up'\nmqtt = 'mqtt://{}'\nversion = '{version}'\n\
             client_id = 'site-{version}'\n[[uplink.in]]\n{line}\nlocal_prefix = 'in/'\n",
            upstream.mqtt()
        );
        let site = Setup::fresh().config(&settings).start();
        site.wait_for_line("uplink up: connected", TIMEOUT);
        site
    });
    publish_numbers(upstream.mqtt(), "hq/jobs/a", 0..200, 0);
    let logs = eventually("all jobs", TIMEOUT, || {
        let logs = sites
            .each_ref()
            .map(|it| it.log_now("mqtt").unwrap_or_default());
        (logs[0].len() + logs[1].len() >= 200).then_some(logs)
    });
    assert!(logs.iter().all(|log| log[0].key == "in/jobs/a"));
    let mut jobs = Vec::from_iter(
        logs.iter()
            .flatten()
            .map(|it| it.value.parse::<u32>().unwrap()),
    );
    jobs.sort_unstable();
    assert_eq!(jobs, Vec::from_iter(0..200));
    sites[0].command("central check");
}

/// The messages of an edge node are numbered across all its topics.
#[test]
fn the_route_of_the_manual_keeps_sparkplug_in_order_over_several_partitions() {
    let upstream = Gateway::fresh();
    let mut host = Subscriber::new(upstream.mqtt(), &["spBv1.0/#"]);
    let (relay, uplink) = Upstream::at(upstream.mqtt(), "5").relay();
    relay.take_down();
    let route = "[[route]]\nfilter = 'spBv1.0/+/+/+/#'\ntopic = 'sparkplug'\nkey = '{1}/{3}'\n";
    let settings = format!("[topics]\npartitions = 4\n{route}{uplink}");
    let gateway = Setup::fresh().config(&settings).start();
    let mut device = publisher(gateway.mqtt());
    let kinds = [
        "NBIRTH/@",
        "DBIRTH/@/pump",
        "NDATA/@",
        "DDATA/@/pump",
        "NDEATH/@",
    ];
    let nodes = ["node1", "node2", "node3"];
    for (seq, kind) in kinds.iter().cycle().take(50).enumerate() {
        for node in nodes {
            let topic = format!("spBv1.0/plant/{}", kind.replace('@', node));
            let qos = u8::from(kind.starts_with("NDEATH"));
            device.publish(&topic, seq.to_string().as_bytes(), qos, false);
        }
    }
    wait_until("the backlog", TIMEOUT, || {
        gateway.status()["uplinks"][0]["waiting"] == 150
    });
    relay.bring_up();
    let arrived = host.take(150);
    for node in nodes {
        let own = arrived.iter().filter(|it| it.contains(node));
        let own = own.map(|it| it.split_once(' ').unwrap().1.parse::<u32>().unwrap());
        assert_eq!(Vec::from_iter(own), Vec::from_iter(0..50));
    }
}
