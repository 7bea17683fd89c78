//! Retained messages after changes at the broker that MQTT does not report to an absent client.
//! Mosquitto's own bridge is the control.

use std::net::SocketAddr;
use std::path::Path;

use test_support::bridged::{IN, OUT, Subscriber, Upstream, publisher, retained};
use test_support::gateway::Setup;
use test_support::mosquitto::Mosquitto;
use test_support::mqtt::{Client, Hello};
use test_support::process::TIMEOUT;
use test_support::relay::Relay;
use test_support::{scratch, wait_until};

use super::DEFAULTS;

const GOAL: &str = "north/plant/goal";

/// Stops a broker and starts it again. Without persistence, that is a new broker.
fn restart(broker: Mosquitto) -> Mosquitto {
    let config = broker.config.clone();
    let address = broker.address;
    broker.stop();
    Mosquitto::try_start(config, address).unwrap()
}

fn clear_at_qos_0(broker: SocketAddr) {
    let mut office = publisher(broker);
    office.publish(GOAL, b"", 0, true);
    office.publish_acked("done", b"");
}

/// Runs a case with a gateway or the control. It gets the address here, the broker and the link.
fn bridged(is_control: bool, direction: &str, case: impl Fn(SocketAddr, Mosquitto, &Relay)) {
    let dirs = [scratch(), scratch()];
    let broker = Mosquitto::without_accounts(dirs[0].path(), DEFAULTS);
    let (relay, uplink) = Upstream::at(broker.address, "5").relay();
    if is_control {
        let lines = format!(
            "{DEFAULTS}connection up\naddress {}\nremote_clientid north\nnotifications false\n\
             restart_timeout 1\ntopic plant/# {direction} 1 \"\" north/\n",
            relay.address
        );
        let control = Mosquitto::without_accounts(dirs[1].path(), &lines);
        return case(control.address, broker, &relay);
    }
    let lines = match direction {
        "in" => [IN, ""],
        "out" => ["", OUT],
        _ => [IN, OUT],
    };
    let gateway = Setup::fresh().config(&(uplink + &lines.concat())).start();
    case(gateway.mqtt(), broker, &relay);
}

/// Retains a value at the broker, and waits until it has come in.
fn bring_in(here: SocketAddr, broker: &Mosquitto, topic: &str, value: &str) {
    publisher(broker.address).retain_acked(&format!("north/{topic}"), value.as_bytes());
    Subscriber::new(here, &[topic]).until(&format!("{topic} {value} (retained)"));
}

/// Lets the bridge write all its topics, and read only the marker of [`visit`].
const WRITE_ONLY: &str = "topic write #\ntopic read north/end\n";
const ALL_RIGHTS: &str = "topic readwrite #\n";

/// All that a bridge learns by connecting: Session Present, the SUBACK, and the first topic.
fn visit(broker: &Mosquitto) -> (bool, Vec<u8>, String) {
    let (mut client, is_present) = Client::resume(broker.address, &Hello::v3("north").persistent());
    let codes = client.subscribe(&[("north/#", 0), (GOAL, 0)]);
    publisher(broker.address).publish_acked("north/end", b"");
    let first = client.receive().0;
    client.disconnect();
    (is_present, codes, first)
}

/// A broker that stores its state in a folder, and whose value the bridge has seen.
fn visited_broker(dir: &Path) -> Mosquitto {
    std::fs::write(dir.join("acl"), ALL_RIGHTS).unwrap();
    let lines = format!(
        "{DEFAULTS}persistence true\npersistence_location {0}/\nacl_file {0}/acl\n",
        dir.display()
    );
    let broker = Mosquitto::without_accounts(dir, &lines);
    publisher(broker.address).retain_acked(GOAL, b"old");
    assert_eq!(visit(&broker).2, GOAL);
    broker
}

fn with_rights(broker: Mosquitto, rights: &str) -> Mosquitto {
    std::fs::write(broker.config.with_file_name("acl"), rights).unwrap();
    restart(broker)
}

/// So a bridge that deleted what a replay lacks would delete good values.
#[test]
fn a_cleared_value_looks_like_one_that_the_client_may_no_longer_read() {
    let dir = scratch();
    let broker = with_rights(visited_broker(dir.path()), WRITE_ONLY);
    let hidden = visit(&broker);
    let broker = with_rights(broker, ALL_RIGHTS);
    assert_eq!(retained(broker.address, GOAL).len(), 1);
    clear_at_qos_0(broker.address);
    assert_eq!(visit(&broker), hidden);
    assert_eq!(hidden, (true, vec![0, 0], "north/end".to_owned()));
}

/// So a bridge that sent back what a replay lacks would undo a clearing, or destroy a newer value.
#[test]
fn a_new_broker_looks_like_an_ended_session_with_a_cleared_or_an_unreadable_value() {
    let dir = scratch();
    let of_new = visit(&Mosquitto::without_accounts(dir.path(), DEFAULTS));
    assert_eq!(of_new, (false, vec![0, 0], "north/end".to_owned()));
    for (value, rights) in [("", ALL_RIGHTS), ("newer", WRITE_ONLY)] {
        let dir = scratch();
        let broker = visited_broker(dir.path());
        // A clean start ends the session, as its expiry does.
        Client::connect(broker.address, &Hello::v3("north")).disconnect();
        publisher(broker.address).retain_acked(GOAL, value.as_bytes());
        let broker = with_rights(broker, rights);
        assert_eq!(visit(&broker), of_new);
        publisher(broker.address).retain_acked(GOAL, b"old");
        let broker = with_rights(broker, ALL_RIGHTS);
        assert_eq!(
            retained(broker.address, GOAL),
            [format!("{GOAL} old (retained)")]
        );
    }
}

#[test]
fn a_value_stays_here_after_an_unseen_clearing_or_a_new_broker_as_with_mosquittos_bridge() {
    for (is_control, is_new) in [(true, false), (true, true), (false, false), (false, true)] {
        bridged(is_control, "in", |here, mut broker, relay| {
            bring_in(here, &broker, "plant/goal", "old");
            relay.take_down();
            match is_new {
                true => broker = restart(broker),
                false => clear_at_qos_0(broker.address),
            }
            relay.bring_up();
            bring_in(here, &broker, "plant/other", "new");
            assert_eq!(retained(here, "plant/goal"), ["plant/goal old (retained)"]);
            assert_eq!(retained(broker.address, GOAL), [""; 0]);
        });
    }
}

/// Mosquitto's bridge sends the values of the old broker to the new one, also over newer ones.
#[test]
fn a_value_of_the_old_broker_does_not_replace_that_of_the_new_one() {
    for (is_control, kept) in [(true, "old"), (false, "newer")] {
        bridged(is_control, "both", |here, broker, relay| {
            bring_in(here, &broker, "plant/goal", "old");
            publisher(here).retain_acked("plant/own", b"1");
            Subscriber::new(broker.address, &["north/plant/own"]).receive();
            relay.take_down();
            let broker = restart(broker);
            publisher(broker.address).retain_acked(GOAL, b"newer");
            relay.bring_up();
            Subscriber::new(broker.address, &["north/plant/own"]).receive();
            wait_until("the value at the broker", TIMEOUT, || {
                retained(broker.address, GOAL) == [format!("{GOAL} {kept} (retained)")]
            });
        });
    }
}

#[test]
fn a_new_broker_whose_first_connack_is_lost_gets_the_values_as_with_mosquittos_bridge() {
    for is_control in [true, false] {
        bridged(is_control, "out", |here, broker, relay| {
            let mut office = Subscriber::new(broker.address, &["north/#"]);
            // The later ones leave no doubt that the first is acknowledged.
            for topic in ["plant/goal", "plant/a", "plant/b"] {
                publisher(here).retain_acked(topic, b"own");
                office.until(&format!("north/{topic} own (retained)"));
            }
            relay.take_down();
            let broker = restart(broker);
            // The bridge sees a CONNECT without an answer, and the broker one that makes a session.
            wait_until("a CONNECT", TIMEOUT, || relay.refusals() > 0);
            Client::resume(broker.address, &Hello::v3("north").persistent())
                .0
                .disconnect();
            relay.bring_up();
            Subscriber::new(broker.address, &[GOAL]).receive();
        });
    }
}
