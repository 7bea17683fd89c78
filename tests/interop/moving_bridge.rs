//! A Mosquitto with a bridge is replaced by a gateway with its imported configuration. The same
//! messages are published with both, and the subscribers on each side have to see the same.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use test_support::bridged::{Subscriber, Upstream, publisher};
use test_support::gateway::{Setup, ask_on, make_certificates, program};
use test_support::mosquitto::Mosquitto;
use test_support::relay::Relay;
use test_support::{proved, reserved_address, scratch, tools};

const PASSWORD: &str = "a \"secret\" # with spaces";

/// Every form of the line `topic`, with lines that overlap.
const TOPICS: &str = "\
topic plant/# out 1
topic alarm/# out 2 plant/ alarms/north/ # it wins, although it comes later
topic +/temp out 1 hall/ \"\"
topic lazy
topic \"\" out 1 door north/front-door
topic count out 1 raw_ north_
topic set/# in 1 \"\" north/
topic \"\" in 1 clock world/time
topic # both 1 shared/ north/shared/
";

/// Each message goes to the local broker, or to the one upstream. One that matches no line is
/// followed by one that does.
const SCRIPT: [(bool, &str); 13] = [
    (true, "plant/press1/temp"),
    (true, "plant/alarm/heat"),
    (true, "hall/2/humidity"),
    (true, "hall/2/temp"),
    (true, "lazy"),
    (true, "door"),
    (true, "raw_count"),
    (true, "shared/from/here"),
    (false, "south/set/goal"),
    (false, "north/set/goal"),
    (false, "world/time"),
    (false, "north/shared/from/there"),
    (true, "plant/last"),
];

/// A Mosquitto that lets anybody in on its first listener, and only `north` over TLS on a second.
fn start_upstream(dir: &Path) -> (Mosquitto, SocketAddr) {
    make_certificates(dir, &["north"]);
    let passwd = dir.join("passwd").display().to_string();
    tools::output_of(
        "mosquitto_passwd",
        &["-c", "-b", &passwd, "north", PASSWORD],
    );
    let (address, tls) = (reserved_address(), dir.join("tls"));
    let lines = format!(
        "allow_anonymous true\npassword_file {passwd}\nlistener {} 127.0.0.1\n\
         cafile {1}/ca.crt\ncertfile {1}/server.crt\nkeyfile {1}/server.key\n\
         require_certificate true\n",
        address.port(),
        tls.display()
    );
    (Mosquitto::without_accounts(dir, &lines), address)
}

fn start_with_bridge(dir: &Path, relay: &Relay, tls: &Path) -> Mosquitto {
    let lines = format!(
        "allow_anonymous true\npersistence true\npersistence_location {}/\n\
         connection Plant.North\naddress localhost:{}\n\
         remote_username north\nremote_password {PASSWORD}\nbridge_cafile {2}/ca.crt\n\
         bridge_certfile {2}/north.crt\nbridge_keyfile {2}/north.key\n{TOPICS}",
        dir.display(),
        relay.address.port(),
        tls.display()
    );
    Mosquitto::without_accounts(dir, &lines)
}

/// Runs the script, and returns what a subscriber saw here and what one saw upstream.
fn play(local: SocketAddr, upstream: SocketAddr) -> [Vec<String>; 2] {
    let mut subscribers = [local, upstream].map(|broker| Subscriber::new(broker, &["#"]));
    let mut seen = [Vec::new(), Vec::new()];
    for (number, (is_local, topic)) in SCRIPT.into_iter().enumerate() {
        let broker = if is_local { local } else { upstream };
        publisher(broker).publish_acked(topic, number.to_string().as_bytes());
        if topic.ends_with("humidity") || topic.starts_with("south") {
            continue;
        }
        for (subscriber, seen) in subscribers.iter_mut().zip(&mut seen) {
            let has_come = |message: &String| message.ends_with(&format!(" {number}"));
            while !seen.last().is_some_and(has_come) {
                seen.push(subscriber.receive());
            }
        }
    }
    seen
}

/// Imports the configuration, and checks that the password is only in a private file.
fn import(config: &Path, secrets: &Path) -> String {
    let mut command = program();
    command.args(["import", "mosquitto"]).arg(config);
    let made = tools::stdout_of(command.current_dir(secrets));
    assert!(!made.contains("with spaces"), "{made}");
    let file = fs::metadata(secrets.join("plant-north.password")).unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    made
}

#[test]
fn the_upstream_of_a_mosquitto_sees_the_same_topics_from_the_gateway() {
    let (far, near, data) = (scratch(), scratch(), scratch());
    let (upstream, tls_address) = start_upstream(far.path());
    let (relay, _) = Upstream::at(tls_address, "3.1.1").relay();
    let mut state = Subscriber::new(upstream.address, &["$SYS/broker/connection/#"]);
    let old = start_with_bridge(near.path(), &relay, &far.path().join("tls"));
    let mut states = std::iter::repeat_with(|| state.receive());
    let connected = states.find(|it| it.ends_with(" 1 (retained)")).unwrap();
    let expected = play(old.address, upstream.address);
    assert_eq!(expected.each_ref().map(Vec::len), [12, 12], "{expected:?}");

    // Both brokers queue a message for the bridge while it is replaced.
    relay.take_down();
    assert_eq!(state.receive(), connected.replace(" 1 ", " 0 "));
    publisher(old.address).publish_acked("plant/queued", b"here");
    publisher(upstream.address).publish_acked("north/set/queued", b"there");
    let config = old.config.clone();
    old.stop();
    let made = import(&config, near.path());
    let setup = Setup::on(data.path()).listeners(&made);
    let gateway = setup.args(&["--kafka", "127.0.0.1:0"]).start();
    let mut here = Subscriber::new(gateway.mqtt(), &["set/#"]);
    let mut there = Subscriber::new(upstream.address, &["plant/#"]);
    let database = near.path().join("mosquitto.db").display().to_string();
    ask_on(data.path(), &["import", "mosquitto-db", &database]);
    relay.bring_up();
    assert_eq!(state.receive(), connected);
    there.until("plant/queued here");
    here.until("set/queued there");
    assert_eq!(play(gateway.mqtt(), upstream.address), expected);

    let mut local_state = Subscriber::new(gateway.mqtt(), &["$SYS/broker/connection/#"]);
    local_state.until(&connected);
    gateway.kill9();
    assert_eq!(state.receive(), connected.replace(" 1 ", " 0 "));
    proved!("a gateway for a Mosquitto with a bridge: the same 12 topics on both sides");
}

/// Two bridges have the same topics, and only one of them is down.
#[test]
fn the_queue_of_a_bridge_with_a_local_client_id_reaches_its_broker_and_no_other() {
    let (dirs, near, data) = ([scratch(), scratch()], scratch(), scratch());
    let start = |dir: &Path| Mosquitto::without_accounts(dir, "allow_anonymous true\n");
    let brokers = dirs.each_ref().map(|dir| start(dir.path()));
    let relays = (brokers.each_ref()).map(|it| Upstream::at(it.address, "3.1.1").relay().0);
    let mut offices = (brokers.each_ref()).map(|it| Subscriber::new(it.address, &["plant/#"]));
    let mut lines = format!(
        "allow_anonymous true\npersistence true\npersistence_location {}/\n",
        near.path().display()
    );
    for (name, relay) in ["east", "west"].iter().zip(&relays) {
        lines += &format!(
            "connection {name}\naddress {}\nlocal_clientid to-{name}\n\
             notification_topic plant/state/{name}\ntopic plant/door out 1\ntopic back in 1\n",
            relay.address
        );
    }
    let old = Mosquitto::without_accounts(near.path(), &lines);
    offices[0].until("plant/state/east 1 (retained)");
    offices[1].until("plant/state/west 1 (retained)");
    relays[0].take_down();
    publisher(old.address).publish_acked("plant/door", b"queued");
    offices[1].until("plant/door queued");
    // This follows the PUBACK of the west, so the message is not in flight when Mosquitto stops.
    let mut here = Subscriber::new(old.address, &["back"]);
    publisher(brokers[1].address).publish_acked("back", b"done");
    here.until("back done");
    let config = old.config.clone();
    old.stop();

    let made = tools::stdout_of(program().args(["import", "mosquitto"]).arg(config));
    let setup = Setup::on(data.path()).listeners(&made);
    let gateway = setup.args(&["--kafka", "127.0.0.1:0"]).start();
    let database = near.path().join("mosquitto.db").display().to_string();
    ask_on(data.path(), &["import", "mosquitto-db", &database]);
    relays[0].bring_up();
    publisher(gateway.mqtt()).publish_acked("plant/door", b"new");
    let [east, west] = offices.map(|mut office| office.until("plant/door new"));
    let doors = east.iter().filter(|it| it.starts_with("plant/door"));
    assert!(doors.eq(["plant/door queued"]), "{east:?}");
    assert!(!west.contains(&"plant/door queued".to_owned()), "{west:?}");
    let filters = gateway.command("subscriptions");
    assert!(!filters.contains("plant/door"), "{filters}");
}
