//! The fixture of a pair whose gateways took turns at being cut off, so that messages entered the
//! log late, and sessions got messages outside its order.
//!
//! Each client has the MQTT topic of its own name, except that the panel watches `gate`.
//!
//! | Client | What it has had | What the log knows |
//! |---|---|---|
//! | `meter` | three messages, of which it has not acknowledged the first | acknowledged |
//! | `lamp` | a message that it has not acknowledged, and then it unsubscribed | ended |
//! | `valve` | a new command, and then an old one at the gateway that was cut off | resent |
//! | `pump` | the same, and the new one again afterwards | corrected |
//! | `gate` | `open` from a spool, before the other gateway took `close` | receipt, late |
//! | `panel` | neither of these | late |
//! | `door` | nothing | nothing yet |
//!
//! An `open` for `door` is still in the spool, with the time of its arrival, and the log has a
//! newer `close`.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{AGREED, found, members};
use test_support::mqtt::{self, Client, Hello, Packet};
use test_support::settle::settle;
use test_support::{tools, wait_until};

use super::archive::save_notes;
use super::entries::{self, KILLED, STOPPED};
use super::pair::{self, NAMES, leader_of_both};

const RULE: &str = "[[rule]]\nname = 'copy'\nto = 'copies'\nwhere = \"topic IN ('first', 'gate')\"";

/// A gateway notes what its sessions have had once a second, and nothing shows that it has.
const NOTED: Duration = Duration::from_secs(3);

fn setup(folder: &Path, at: usize) -> Setup {
    pair::setup(folder, at + 1).config(RULE)
}

fn start(folder: &Path) -> [Gateway; 2] {
    let both = [0, 1].map(|at| setup(folder, at).start());
    settle(|| both.iter().map(members).collect());
    both
}

fn session(client: &str) -> Hello {
    Hello::v3(client).persistent()
}

fn publish(gateway: &Gateway, topic: &str, payload: &str) {
    let mut device = gateway.connect(&Hello::v3("app"));
    device.retain_acked(topic, payload.as_bytes());
    device.leave();
}

/// Publishes, and waits until the message is in the log and not just in the spool.
fn commit(gateway: &Gateway, topic: &str, payload: &str) {
    publish(gateway, topic, payload);
    await_stored(gateway, topic, payload);
}

fn await_stored(gateway: &Gateway, topic: &str, payload: &str) {
    wait_until(&format!("the log has {topic} {payload}"), AGREED, || {
        let log = gateway.log_now("mqtt").unwrap_or_default();
        log.iter().any(|it| it.key == topic && it.value == payload)
    });
}

#[track_caller]
fn expect(client: &mut Client, topic: &str, payloads: &[&str]) {
    for payload in payloads {
        let (got_topic, got, _) = client.receive();
        let got = String::from_utf8(got).unwrap();
        assert_eq!((&*got_topic, &*got), (topic, *payload));
    }
}

pub fn write(folder: &Path) {
    let killed = folder.join(KILLED);
    std::fs::create_dir(&killed).unwrap();
    let network = format!("127.{}.{}", fastrand::u8(1..), fastrand::u8(..));
    save_notes(&killed, &json!({ "network": network }));
    write_topics(&killed);

    // Without a referee, the leader may go on alone, and its partner spools.
    let mut both = Vec::from(start(&killed));
    let at = leader_of_both(&both[0]);
    let leader = both.remove(at);
    let partner = both.remove(0);
    let setups = [setup(&killed, at), setup(&killed, 1 - at)];
    write_sessions(&leader, &partner);
    let partner = write_resent(leader, partner, &setups[1]);
    let leader = write_receipt(&partner, &setups[0]);
    let mut pump = leader.connect(&session("pump"));
    expect(&mut pump, "pump", &["new"]);
    std::thread::sleep(NOTED);
    pump.leave();
    commit(&partner, "note", "last");

    leader.kill9();
    publish(&partner, "door", "open");
    partner.kill9();
    let leader = setups[0].start();
    commit(&leader, "door", "close");
    leader.kill9();

    let stopped = folder.join(STOPPED);
    tools::copy_folder(&killed, &stopped);
    for (at, name) in NAMES.into_iter().enumerate() {
        assert!(setup(&stopped, at).start().stop().0.success());
        entries::save(&killed.join(name));
        entries::save(&stopped.join(name));
    }
}

/// Founds the pair and creates all its topics, because a new topic causes a checkpoint.
fn write_topics(folder: &Path) {
    let both = [0, 1].map(|at| setup(folder, at).start());
    found(&both);
    settle(|| both.iter().map(members).collect());
    commit(&both[0], "first", "1");
    wait_until("the rule has written", AGREED, || {
        both[1].log_now("copies").is_some_and(|log| log.len() == 1)
    });
    for gateway in both.into_iter().rev() {
        assert!(gateway.stop().0.success());
    }
}

fn write_sessions(leader: &Gateway, partner: &Gateway) {
    let mut meter = leader.subscriber(&session("meter"), "meter", 1);
    for reading in ["1", "2", "3"] {
        publish(leader, "meter", reading);
    }
    meter.wait(Packet::is_publish);
    expect(&mut meter, "meter", &["2", "3"]);
    meter.leave();

    let mut lamp = leader.subscriber(&session("lamp"), "lamp", 1);
    publish(leader, "lamp", "on");
    lamp.wait(Packet::is_publish);
    lamp.send(&mqtt::unsubscribe(4, 9, "lamp"));
    lamp.wait(|packet| matches!(packet, Packet::Unsuback { .. }));
    lamp.leave();

    for client in ["valve", "pump"] {
        partner.subscriber(&session(client), client, 1).leave();
        commit(partner, client, "old");
    }
    for (client, topic) in [("gate", "gate"), ("panel", "gate"), ("door", "door")] {
        partner.subscriber(&session(client), topic, 1).leave();
    }
    std::thread::sleep(NOTED);
    commit(partner, "note", "sessions");
}

/// Returns the partner, which is then cut off.
fn write_resent(leader: Gateway, partner: Gateway, partner_setup: &Setup) -> Gateway {
    partner.kill9();
    for client in ["valve", "pump"] {
        commit(&leader, client, "new");
        let mut subscriber = leader.connect(&session(client));
        expect(&mut subscriber, client, &["old", "new"]);
        subscriber.leave();
    }
    std::thread::sleep(NOTED);
    commit(&leader, "note", "alone");
    leader.kill9();

    let partner = partner_setup.start();
    for client in ["valve", "pump"] {
        let mut subscriber = partner.connect(&session(client));
        expect(&mut subscriber, client, &["old"]);
        subscriber.leave();
    }
    partner
}

/// Returns the leader, once the pair is whole again.
fn write_receipt(partner: &Gateway, leader_setup: &Setup) -> Gateway {
    let mut gate = partner.connect(&session("gate"));
    publish(partner, "gate", "open");
    expect(&mut gate, "gate", &["open"]);
    gate.leave();
    std::thread::sleep(NOTED);
    // Receipts wait in memory, so this gateway must not end.
    partner.signal(Signal::STOP);
    let leader = leader_setup.start();
    commit(&leader, "gate", "close");
    partner.signal(Signal::CONT);
    settle(|| vec![members(&leader), members(partner)]);
    wait_until("the rule has copied the late message", AGREED, || {
        leader.values("copies").len() == 3
    });
    leader
}

pub fn check(folder: &Path) {
    const KEPT: [&str; 4] = ["acknowledged", "ended", "resent", "receipt"];
    let killed = folder.join(KILLED);
    let stopped = folder.join(STOPPED);
    for name in NAMES {
        entries::check(&killed.join(name), "replayed", &KEPT);
        entries::check(&killed.join(name), "replayed", &["late", "corrected"]);
        entries::check(&stopped.join(name), "checkpoint", &KEPT);
        entries::check(&stopped.join(name), "covered", &["late"]);
    }
    let _addresses = pair::reserve_addresses(&killed);
    for folder in [killed, stopped] {
        let both = start(&folder);
        for at in [0, 1] {
            await_stored(&both[at], "door", "open");
            pair::await_missed(&both[at], &both[1 - at]);
            check_newest(&both[at]);
        }
        check_sessions(&both[0]);
    }
}

/// The late message is the last one in the log, but not the newest.
fn check_newest(gateway: &Gateway) {
    for topic in ["gate", "door"] {
        assert_eq!(gateway.json(&format!("last {topic}"))["payload"], "close");
        let mut viewer = gateway.subscriber(&Hello::v3("viewer"), topic, 1);
        viewer.expect_message(topic, b"close", true);
    }
    let copy = gateway.json("tail copies -n 1 -e");
    assert_eq!(copy["value"], "open");
    let headers = copy["headers"].as_array().unwrap();
    assert!(headers.iter().any(|it| it[0] == "edge-spooled"), "{copy}");
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
}

fn check_sessions(gateway: &Gateway) {
    let owed: [(&str, &str, &[&str]); 7] = [
        ("meter", "meter", &["1"]),
        ("lamp", "lamp", &["on"]),
        ("valve", "valve", &["new"]),
        ("pump", "pump", &[]),
        ("gate", "gate", &["close"]),
        ("panel", "gate", &["close", "open", "close"]),
        ("door", "door", &["close", "open", "close"]),
    ];
    let mut clients = Vec::new();
    for (client, topic, payloads) in owed {
        let mut subscriber = gateway.connect(&session(client));
        expect(&mut subscriber, topic, payloads);
        clients.push(subscriber);
    }
    for client in &mut clients {
        client.subscribe(&[("end", 1)]);
    }
    publish(gateway, "end", "nothing else");
    for client in &mut clients {
        expect(client, "end", &["nothing else"]);
    }
}
