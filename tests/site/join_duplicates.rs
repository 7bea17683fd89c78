//! A gateway joins with messages that an uplink has sent already.

use std::sync::mpsc;
use std::time::Duration;

use rustix::process::Signal;
use test_support::gateway::{Gateway, Setup, program};
use test_support::gateways::{AGREED, Network, found, has, publish, raises};
use test_support::http_server::{Response, serve};
use test_support::mqtt::Hello;
use test_support::process::Process;
use test_support::relay::{Link, Relay};
use test_support::{assert_contains, reserved_address, scratch, secret_file, wait_until};

const ALARM: &str = "central.perhaps_twice";

fn settings(Relay { address, .. }: &Relay) -> String {
    format!(
        "referee = 'none'\n[central]\nbootstrap = ['{address}']\nlinger_ms = 0\n\
         drain_jitter_s = 0\n"
    )
}

/// Central, the link to it, and two single gateways of which the second has forwarded `answered`.
fn forwarding(network: &Network, more: &str) -> (Gateway, Relay, [Gateway; 2]) {
    let address = reserved_address();
    let listener = format!("[[kafka.listener]]\naddress = '127.0.0.1:0'\nadvertised = '{address}'");
    let central = Setup::fresh().config(&listener).start();
    let link = Relay::start(address, central.kafka_address(), Link::Far(Duration::ZERO));
    let settings = settings(&link) + more;
    let gateways = [1, 2].map(|number| network.start(number, &settings));
    publish(&gateways[1], "answered");
    wait_until("central has answered", AGREED, || {
        gateways[1].status()["forward"]["forwarded"] == 1
    });
    (central, link, gateways)
}

#[test]
fn a_batch_that_is_unanswered_at_a_join_raises_an_alarm() {
    let network = Network::new();
    let (central, link, gateways) = forwarding(&network, "");
    central.signal(Signal::STOP);
    let picture = String::from_iter((0..30_000).map(|_| fastrand::alphanumeric()));
    let before = link.bytes();
    let mut camera = gateways[1].connect(&Hello::v5("camera"));
    camera.publish_acked("picture", picture.as_bytes());
    wait_until("the batch is sent", AGREED, || {
        link.bytes() > before + 20_000
    });
    found(&gateways);
    central.signal(Signal::CONT);
    let alarm = raises(&gateways[1], ALARM).to_string();
    assert_contains(&alarm, "so 1 record may arrive twice at central");
    publish(&gateways[1], "after");
    wait_until("the site has forwarded all", AGREED, || {
        let mut arrived = central.values("mqtt");
        arrived.sort_by_key(String::len);
        let count = arrived.len();
        arrived.dedup();
        count <= 4 && arrived == ["after", "answered", &picture]
    });
}

#[test]
fn a_join_counts_an_unanswered_object_and_what_a_faster_uplink_has_delivered() {
    let (puts, put) = mpsc::channel();
    let bucket = serve(move |request| match request.method.as_str() {
        "PUT" => {
            let _ = puts.send(());
            Response::of(504)
        }
        _ => Response(404, "", "<Error><Code>NoSuchKey</Code></Error>".into()),
    });
    let (network, folder) = (Network::new(), scratch());
    let key = "[default]\naws_access_key_id = made\naws_secret_access_key = up";
    let key = secret_file(&folder.path().join("aws.credentials"), key);
    let lake = format!(
        "[[uplink]]\nname = 'lake'\ns3 = 'http://{bucket}/plants'\naws_credentials_file = {key:?}\n"
    );
    let (central, _link, gateways) = forwarding(&network, &lake);
    let flush = ["uplink", "flush", "lake", "--data"];
    let _flush = Process::start(program().args(flush).arg(network.data(2)));
    put.recv_timeout(AGREED).unwrap();
    found(&gateways);
    has(&central, &["answered", "answered"]);
    let alarms = gateways[1].status()["alarms"].to_string();
    assert_contains(&alarms, "so 1 record may arrive twice at central");
    assert_contains(&alarms, "so 1 record may arrive twice at lake");
}

#[test]
fn a_backlog_that_was_never_sent_arrives_once_and_without_an_alarm() {
    let network = Network::new();
    let (central, link, [first, second]) = forwarding(&network, "");
    // A gateway that has yet to notice the outage would plan a batch.
    second.stop();
    link.take_down();
    let gateways = [first, network.start(2, &settings(&link))];
    publish(&gateways[1], "waiting");
    found(&gateways);
    link.bring_up();
    has(&central, &["answered", "waiting"]);
    assert_eq!(gateways[1].alarm(ALARM), None);
}
