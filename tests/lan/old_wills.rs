//! Wills around a pulled cable, whose clients return under new ids on the other side of it.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::plant::Plant;
use test_support::gateways::{AGREED, all_may_fail, leads};
use test_support::lan::Lan;
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{proved, wait_until};

/// No leader takes over the sessions of the other gateway within a test.
const SETTINGS: &str = "[mqtt]\nwill_after_s = 600\n";

/// Longer than the gateways' estimates of the site time differ.
const LATER: Duration = Duration::from_millis(500);

/// Connects from the gateway's own machine, which its cable does not affect.
fn connect(plant: &Plant, place: u8, mut hello: Hello) -> Client {
    hello.keep_alive_s = 0;
    let connect = || Client::connect(Lan::door(place), &hello);
    plant.lan.run_at(place, connect)
}

/// Connects a client with a retained will, and publishes its birth at the same QoS.
fn announce(plant: &Plant, place: u8, (id, topic, qos): (&str, &str, u8)) -> Client {
    let mut client = connect(
        plant,
        place,
        Hello::v3(id).will(topic, "offline", qos, true),
    );
    client.publish(topic, b"online", qos, true);
    client.publish_acked("readings", b"1");
    client
}

/// A subscriber that remembers the messages of each topic.
struct Panel {
    client: Client,
    got: BTreeMap<String, Vec<String>>,
}

impl Panel {
    fn at(plant: &Plant, place: u8) -> Panel {
        Panel::with(plant, place, Hello::v3(""))
    }

    fn with(plant: &Plant, place: u8, hello: Hello) -> Panel {
        let mut client = connect(plant, place, hello);
        client.subscribe(&[("status/#", 1)]);
        let got = BTreeMap::new();
        Panel { client, got }
    }

    fn read(&mut self) {
        let pause = Duration::from_millis(100);
        while let Ok(packet) = self.client.try_wait(pause, Packet::is_publish) {
            if let Packet::Publish {
                topic,
                payload,
                qos,
                id,
                ..
            } = packet
            {
                (qos == 1).then(|| self.client.ack(0x40, id));
                let payload = String::from_utf8_lossy(&payload).into_owned();
                self.got.entry(topic).or_default().push(payload);
            }
        }
    }

    #[track_caller]
    fn ends_on(&mut self, topic: &str, payload: &str) {
        let begun = Instant::now();
        loop {
            self.read();
            let last = self.got.get(topic).and_then(|all| all.last());
            if last.is_some_and(|last| last == payload) {
                return;
            }
            assert!(begun.elapsed() < AGREED / 2, "{topic}: {:?}", self.got);
        }
    }
}

/// A pair, the place of its leader, and the other place.
fn pair() -> (Plant, u8, u8) {
    let plant = Plant::new(2, SETTINGS);
    plant.running().for_each(|(_, one)| all_may_fail(one, 2));
    let leader = plant.leader();
    (plant, leader, 3 - leader)
}

#[test]
fn a_spooled_will_does_not_overwrite_a_birth_at_the_partner() {
    let (plant, cut, partner) = pair();
    let (mut near, mut far) = (Panel::at(&plant, cut), Panel::at(&plant, partner));
    let old = [
        ("red-1", "status/early", 1),
        ("red-2", "status/late", 1),
        ("", "status/qos0", 0),
        ("plug", "status/fixed", 0),
    ];
    let new = [
        ("red-3", "status/early", 1),
        ("red-4", "status/late", 1),
        ("", "status/qos0", 0),
        ("plug", "status/fixed", 0),
    ];
    let [early, mut late, qos_0, fixed] = old.map(|one| announce(&plant, cut, one));
    let timed = |place, id| {
        let will = format!("offline since {id}");
        let mut client = connect(
            &plant,
            place,
            Hello::v3(id).will("status/timed", &will, 1, true),
        );
        client.retain_acked("status/timed", b"online");
        client
    };
    let monday = timed(cut, "monday");
    plant.lan.set_plugged(cut, false);
    drop(early);
    near.ends_on("status/early", "offline");
    wait_until("the failover", AGREED, || leads(plant.gateway(partner)));
    let _back = new.map(|one| announce(&plant, partner, one));
    let _tuesday = timed(partner, "tuesday");
    sleep(LATER);
    assert!(late.is_alive());
    drop((late, qos_0, fixed, monday));
    old.iter().for_each(|one| near.ends_on(one.1, "offline"));
    near.ends_on("status/timed", "offline since monday");

    plant.lan.set_plugged(cut, true);
    wait_until("the will with a time", AGREED, || {
        far.read();
        far.got["status/timed"].contains(&"offline since monday".into())
    });
    plant.wait_until_whole();
    let mut newcomers = [cut, partner].map(|place| Panel::at(&plant, place));
    for (_, topic, _) in &new {
        near.ends_on(topic, "online");
        far.read();
        assert!(!far.got[*topic].contains(&"offline".into()), "{topic}");
        newcomers
            .iter_mut()
            .for_each(|one| one.ends_on(topic, "online"));
    }
    for panel in [&mut near, &mut far].into_iter().chain(&mut newcomers) {
        panel.ends_on("status/timed", "online");
    }
    let status = plant.gateway(partner).status();
    assert_eq!(status["devices"]["wills_cancelled"], 3);
    proved!("a will from a spool does not overwrite the status of a client with a new id");
}

#[test]
fn a_session_that_moves_gets_no_will_that_the_leader_has_left_out() {
    let (plant, cut, partner) = pair();
    let plug = ("plug", "status/plug", 1);
    let old = announce(&plant, cut, plug);
    let mut near = Panel::at(&plant, cut);
    let session = || Hello::v3("panel").persistent();
    let mut moving = Panel::with(&plant, partner, session());
    plant.lan.set_plugged(cut, false);
    wait_until("the failover", AGREED, || leads(plant.gateway(partner)));
    // The will is the last message that this gateway accepts.
    drop(old);
    near.ends_on("status/plug", "offline");
    sleep(LATER);
    let _back = announce(&plant, partner, plug);
    plant.lan.set_plugged(cut, true);
    plant.wait_until_whole();
    near.ends_on("status/plug", "online");
    moving.ends_on("status/plug", "online");

    moving.client = connect(&plant, cut, session());
    for mark in ["first", "second"] {
        sleep(LATER);
        connect(&plant, partner, Hello::v3("")).publish_acked("status/mark", mark.as_bytes());
        moving.ends_on("status/mark", mark);
    }
    assert!(!moving.got["status/plug"].contains(&"offline".into()));
}

#[test]
fn a_client_without_an_id_at_a_cut_off_gateway_ends_online() {
    let (plant, leader, cut) = pair();
    let script = ("", "status/script", 1);
    let mut far = Panel::at(&plant, leader);
    let dead = announce(&plant, leader, script);
    plant.lan.set_plugged(cut, false);
    let mut stranded = announce(&plant, cut, script);
    sleep(LATER);
    drop(dead);
    far.ends_on(script.1, "offline");

    plant.lan.set_plugged(cut, true);
    // Its gateway repeats the birth, or has it connect again if its claim is checked first.
    let mut back = None;
    wait_until("it is online", AGREED, || {
        if back.is_none() && !stranded.is_alive() {
            back = Some(announce(&plant, cut, script));
        }
        let mut newcomer = connect(&plant, leader, Hello::v3(""));
        newcomer.subscribe(&[(script.1, 0)]);
        let (_, payload, is_retained) = newcomer.receive();
        is_retained && payload == b"online"
    });
    Panel::at(&plant, cut).ends_on(script.1, "online");
    far.ends_on(script.1, "online");
}

#[test]
fn a_cut_off_gateway_repeats_a_birth_by_itself() {
    let (plant, _, cut) = pair();
    let topic = "status/flows";
    let start = |id| {
        let will = format!("offline since {id}");
        let mut client = connect(&plant, cut, Hello::v3(id).will(topic, &will, 1, true));
        client.retain_acked(topic, b"online");
        client
    };
    let mut near = Panel::at(&plant, cut);
    let dead = start("monday");
    plant.lan.set_plugged(cut, false);
    let _back = start("tuesday");
    drop(dead);
    wait_until("the will", AGREED, || {
        near.read();
        near.got[topic].contains(&"offline since monday".into())
    });
    near.ends_on(topic, "online");
    Panel::at(&plant, cut).ends_on(topic, "online");
}

#[test]
fn a_birth_at_qos_0_comes_again_after_an_older_will_from_the_log() {
    let (plant, leader, cut) = pair();
    let topic = "status/plug";
    let (mut near, mut far) = (Panel::at(&plant, cut), Panel::at(&plant, leader));
    let dead = announce(&plant, leader, ("plug-1", topic, 1));
    near.ends_on(topic, "online");
    plant.lan.set_plugged(cut, false);
    drop(dead);
    far.ends_on(topic, "offline");
    sleep(LATER);
    let mut back = connect(&plant, cut, Hello::v3("plug-2"));
    back.publish(topic, b"back", 0, true);
    back.publish_acked("readings", b"1");
    near.ends_on(topic, "back");

    plant.lan.set_plugged(cut, true);
    far.ends_on(topic, "back");
    plant.wait_until_whole();
    near.ends_on(topic, "back");
    assert!(near.got[topic].contains(&"offline".into()));
}

/// Connects a client whose session lasts for a day, and whose will waits for some seconds.
fn with_delayed_will(plant: &Plant, place: u8, topic: &str, delay_s: u8) -> Client {
    let mut hello = Hello::v5("plug").persistent();
    hello.properties = vec![0x11, 0, 1, 0x51, 0x80];
    hello.will_properties = vec![0x18, 0, 0, 0, delay_s];
    let mut plug = connect(plant, place, hello.will(topic, "offline", 1, true));
    plug.retain_acked(topic, b"online");
    plug
}

/// A pair whose leader soon takes over the clients of a silent gateway.
fn impatient_pair() -> (Plant, u8) {
    let plant = Plant::new(2, "[mqtt]\nwill_after_s = 3\n");
    plant.running().for_each(|(_, one)| all_may_fail(one, 2));
    let leader = plant.leader();
    (plant, leader)
}

#[test]
fn a_delayed_will_is_sent_by_its_first_gateway_when_its_session_returns() {
    let ((mut plant, leader), topic) = (impatient_pair(), "status/plug");
    let _plug = with_delayed_will(&plant, 3 - leader, topic, 40);
    plant.cut_off(3 - leader);
    plant.gateway(leader).wait_for_line("and 1 wills", AGREED);
    plant.rejoin(3 - leader);
    plant.wait_until_whole();
    plant.running().for_each(|(_, one)| all_may_fail(one, 2));
    plant.kill(leader);
    let mut panel = Panel::at(&plant, 3 - leader);
    (plant.gateway(3 - leader)).wait_for_line("and 1 wills", AGREED);
    sleep(Duration::from_secs(2));
    plant.clock(3 - leader).pass(Duration::from_secs(40));
    panel.ends_on(topic, "offline");
}

#[test]
fn a_gateway_that_was_cut_off_sends_no_will_of_a_client_that_has_left_elsewhere() {
    let ((plant, leader), topic) = (impatient_pair(), "status/plug");
    let mut panel = Panel::at(&plant, leader);
    let _half_open = announce(&plant, 3 - leader, ("plug", topic, 1));
    plant.cut_off(3 - leader);
    panel.ends_on(topic, "offline");
    let mut back = connect(&plant, leader, Hello::v3("plug"));
    back.retain_acked(topic, b"asleep");
    back.disconnect();
    sleep(Duration::from_secs(2));
    plant.rejoin(3 - leader);
    plant.wait_until_whole();
    sleep(Duration::from_secs(8));
    panel.read();
    assert_eq!(panel.got[topic], ["online", "offline", "asleep"]);
}

#[test]
fn a_will_that_waits_for_its_client_to_return_is_sent_when_its_gateway_stops() {
    let ((mut plant, leader, follower), topic) = (pair(), "status/plug");
    let mut panel = Panel::at(&plant, leader);
    plant.cut_off(follower);
    // This changes the session, so the follower's claim loses and its will is never stored.
    connect(&plant, leader, Hello::v3("plug").persistent()).leave();
    let hello = Hello::v3("plug")
        .persistent()
        .will(topic, "offline", 1, true);
    let mut plug = connect(&plant, follower, hello);
    plug.retain_acked(topic, b"online");
    plant.rejoin(follower);
    plug.until_closed(AGREED).unwrap();
    panel.ends_on(topic, "online");
    plant.stop(follower);
    panel.ends_on(topic, "offline");
}

#[test]
fn a_delayed_will_is_sent_although_the_gateway_that_has_adopted_it_crashes() {
    let ((mut plant, leader), topic) = (impatient_pair(), "status/plug");
    let _plug = with_delayed_will(&plant, 3 - leader, topic, 100);
    plant.kill(3 - leader);
    plant.gateway(leader).wait_for_line("and 1 wills", AGREED);
    plant.start(3 - leader);
    plant.wait_until_whole();
    plant.kill(leader);
    plant.start(leader);
    plant.wait_until_whole();
    let mut panel = Panel::at(&plant, leader);
    for _ in 0..2 {
        sleep(Duration::from_secs(2));
        (plant.places.iter()).for_each(|place| plant.clock(*place).pass(Duration::from_secs(130)));
    }
    panel.ends_on(topic, "offline");
}
