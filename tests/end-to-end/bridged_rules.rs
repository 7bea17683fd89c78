//! The output of rules on the MQTT bridge: it keeps its origin, and its retain flag counts.

use test_support::bridged::{Subscriber, publisher};
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::process::TIMEOUT;
use test_support::raw_kafka::topics::deleting_records;
use test_support::relay::{Link, Relay};
use test_support::{reserved_address, wait_until};

fn site(name: &str, broker: std::net::SocketAddr, keys: &str) -> Setup {
    Setup::fresh().config(&format!(
        "[site]\nname = '{name}'\n[[route]]\nfilter = 'dev/#'\ntopic = 'raw'\nforward = false\n\
         [[uplink]]\nname = 'up'\nmqtt = 'mqtt://{broker}'\nversion = '3.1.1'\n\
         retry_ms_max = 1000\n\
         [[uplink.out]]\nfilter = 'dev/#'\n[[uplink.in]]\nfilter = 'dev/+/set'\n\
         [[rule]]\nname = 'r'\nfrom = 'raw'\nto = 'less'\nstart = 'oldest'\n{keys}"
    ))
}

#[test]
fn a_command_does_not_circle_between_two_sites_with_rules() {
    let broker = Gateway::fresh();
    let rules = [
        ("north", "deadband = { payload.temp = 1 }"),
        ("south", "where = 'TRUE'"),
    ];
    let mut cloud = publisher(broker.mqtt());
    cloud.retain_acked("dev/hello/set", b"1");
    let mut there = Subscriber::new(broker.mqtt(), &["dev/#"]);
    let sites = rules.map(|(name, keys)| site(name, broker.mqtt(), keys).start());
    let have = |count| sites.iter().all(|site| site.values("raw").len() >= count);
    wait_until("both have subscribed", TIMEOUT, || have(1));
    cloud.publish_acked("dev/lamp/set", b"TOGGLE");
    wait_until("both have the command", TIMEOUT, || have(2));
    let mut seen = Vec::new();
    for site in &sites {
        wait_until("both outputs", TIMEOUT, || {
            site.log_now("less").is_some_and(|it| it.len() >= 2)
        });
        publisher(site.mqtt()).publish_acked("dev/lamp/state", b"ON");
        seen.extend(there.until("dev/lamp/state ON"));
    }
    assert_eq!(seen, ["dev/hello/set 1 (retained)", "dev/lamp/set TOGGLE"]);
    assert!(
        sites
            .iter()
            .all(|site| site.values("raw") == ["1", "TOGGLE", "ON"])
    );
}

#[test]
fn a_broker_that_lost_its_data_gets_the_last_retained_output_again() {
    let address = reserved_address();
    let link = |to: &Gateway| Relay::start(address, to.mqtt(), Link::Far(Default::default()));
    let broker = Gateway::fresh();
    let relay = link(&broker);
    let mut there = Subscriber::new(broker.mqtt(), &["dev/end"]);
    let rules = "deadband = { payload = 5 }\n\
                 [[route]]\nfilter = 'none'\ntopic = 'private'\nforward = false\n\
                 [[rule]]\nname = 'p'\nfrom = 'raw'\nto = 'private'\nselect = '1 AS secret'\n";
    let setup = site("north", address, rules);
    let gateway = setup.start();
    let mut device = publisher(gateway.mqtt());
    for (topic, value) in [("a", "10"), ("a", "20"), ("a", "21"), ("b", "1"), ("b", "")] {
        device.retain_acked(&format!("dev/{topic}"), value.as_bytes());
    }
    // These fill more than one page.
    let large = Vec::from_iter((10..22).map(|number| format!("dev/large/{number}")));
    for topic in large.iter().rev() {
        device.retain_acked(topic, &vec![b'.'; 100_000]);
    }
    device.publish_acked("dev/end", b"1");
    there.until("dev/end 1");
    gateway.kafka().ask(2, &deleting_records("less", -1));
    gateway.stop();
    relay.stop();

    let empty = Gateway::fresh();
    let mut there = Subscriber::new(empty.mqtt(), &["dev/#"]);
    let _relay = link(&empty);
    let _gateway = setup.start();
    assert_eq!(there.receive(), "dev/a 20 (retained)");
    for topic in large {
        assert_eq!(there.receive(), format!("{topic}  (retained)"));
    }
}

/// Publishes a retained reading of 100 kB, and waits until the rule has read it.
#[track_caller]
fn retain_large(gateway: &Gateway, topic: &str, id: usize) {
    let payload = format!(r#"{{"id":{id},"p":"{}"}}"#, "x".repeat(100_000));
    let mut device = gateway.connect(&Hello::v5("device"));
    wait_until("the reading is taken", TIMEOUT, || {
        let packet = device.publish(topic, payload.as_bytes(), 1, true);
        device.reason_of(packet, TIMEOUT).unwrap() < 0x80
    });
    wait_until("the rule has read it", TIMEOUT, || {
        gateway.json("rule list")[0]["waiting"] == 0
    });
}

const PLAIN_STORE: &str = "[storage]\nslice_bytes = '1MiB'\ncompression = 'none'\n";

#[test]
fn retained_output_on_ever_new_topics_does_not_fill_a_small_log() {
    let keys = format!(
        "mqtt_topic = \"'dev/' || CAST(payload.id AS TEXT)\"\n{PLAIN_STORE}bytes_max = '12MiB'\n"
    );
    let gateway = site("north", reserved_address(), &keys).start();
    for id in 0..100 {
        retain_large(&gateway, "dev/radio", id);
    }
    retain_large(&gateway, "dev/new", 0);
    assert_eq!(gateway.alarm("storage.compacted"), None);
}

#[test]
fn busy_retained_output_does_not_displace_that_of_a_quiet_topic() {
    let fields = Vec::from_iter((0..8).map(|at| format!("payload.p AS p{at}"))).join(", ");
    let address = reserved_address();
    let keys = format!("select = '{fields}'\n{PLAIN_STORE}bytes_max = '512MiB'\n");
    let gateway = site("north", address, &keys).start();
    let mut device = publisher(gateway.mqtt());
    device.retain_acked("dev/a", br#"{"p":"open"}"#);
    retain_large(&gateway, "dev/busy", 0);
    device.retain_acked("dev/a", br#"{"p":"closed"}"#);
    for id in 1..50 {
        retain_large(&gateway, "dev/busy", id);
    }
    wait_until("the oldest copies have gone", TIMEOUT, || {
        let first = "tail _edge_retained_outputs --from-beginning -n 1 --format %o";
        gateway.command(first).trim() != "0"
    });
    gateway.kafka().ask(2, &deleting_records("less", -1));

    let empty = Gateway::fresh();
    let mut there = Subscriber::new(empty.mqtt(), &["dev/a"]);
    let _relay = Relay::start(address, empty.mqtt(), Link::Far(Default::default()));
    let closed = Vec::from_iter((0..8).map(|at| format!(r#""p{at}":"closed""#))).join(",");
    assert_eq!(there.receive(), format!("dev/a {{{closed}}} (retained)"));
}
