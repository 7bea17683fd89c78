//! One test for each known way in which a site can break a promise to an MQTT client.
//!
//! In a pair, A is the gateway that leads at first, and B the other one.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::device::{Device, Order, Profile};
use super::site::{far_apart, flush, retained, settings, wait_until_ready};
use crate::plant::{Plant, name};
use test_support::gateways::{AGREED, sees_lead};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello};
use test_support::{eventually, wait_until};

/// With this `will_after_s`, the leader sends no wills during a test.
const NEVER_S: u32 = 600;
/// A gateway has spooled a message after this time.
const SPOOLED: Duration = Duration::from_secs(2);

/// The places of A and B, once either may fail.
fn roles(plant: &mut Plant) -> (u8, u8) {
    wait_until_ready(plant);
    let leader = plant.leader();
    (leader, 3 - leader)
}

/// The payloads of one MQTT topic in the log, once all spools are empty.
fn logged(plant: &mut Plant, topic: &str) -> Vec<String> {
    flush(plant);
    let log = eventually("the log", AGREED, || plant.gateway(1).log_now("mqtt"));
    let of_topic = log.into_iter().filter(|record| record.key == topic);
    of_topic.map(|record| record.value).collect()
}

/// The retained message of a topic at each gateway.
fn retained_at_each(plant: &Plant, topic: &str) -> Vec<String> {
    let at = |place: &u8| retained(plant, *place, topic, 1).remove(topic);
    let values = plant.places.iter().map(at);
    values.map(Option::unwrap_or_default).collect()
}

#[test]
fn a_client_that_gives_up_on_a_connect_keeps_its_session() {
    let (mut plant, _relay) = far_apart(2, &settings(NEVER_S));
    wait_until_ready(&mut plant);
    let home = |number: u64| 1 + (number % 2) as u8;
    let start = |number| {
        let profile = Profile::subscriber(&format!("panel-{number}"), "orders");
        Device::start(&mut plant, profile, home(number))
    };
    let panels: Vec<Device> = (0..40).map(start).collect();
    panels.iter().for_each(Device::wait_until_idle);
    panels.iter().for_each(|panel| panel.order(Order::Leave));
    panels.iter().for_each(Device::leave);
    let office = Device::ready(&mut plant, Profile::new("office"), 1);
    office.publish("orders", "waiting");
    office.wait_until_idle();
    for (number, panel) in (0..).zip(&panels) {
        panel.order(Order::Try {
            first: 3 - home(number),
            timeout: Duration::from_millis(4 * number),
            then: home(number),
        });
    }
    panels.iter().for_each(Device::wait_until_idle);
    // A session can also vanish after the CONNACK.
    flush(&mut plant);
    office.publish("orders", "later");
    for panel in &panels {
        panel.wait_for("later");
    }
    let is_wronged = |panel: &&Device| {
        let state = panel.state();
        !state.sessions_gone.is_empty() || state.received() != ["waiting", "later"]
    };
    let wronged: Vec<&Device> = panels.iter().filter(is_wronged).collect();
    if let Some(first) = wronged.first() {
        let (count, story) = (wronged.len(), first.story("waiting"));
        panic!("{count} of 40 lost their session, or did not get each message once\n{story}");
    }
}

#[test]
fn a_qos_2_message_that_is_repeated_at_another_gateway_is_stored_once() {
    let mut plant = Plant::new(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let panel = Device::ready(&mut plant, Profile::subscriber("panel", "parts"), a);
    let press = Device::ready(&mut plant, Profile::new("press"), b);
    press.publish("parts", "first");
    press.wait_until_idle();
    plant.cut_off(b);
    press.publish("parts", "second");
    sleep(SPOOLED);
    assert!(!press.state().is_idle(), "B completed QoS 2 on its own");
    press.order(Order::GoTo(a));
    press.wait_until_idle();
    plant.rejoin(b);
    let story = press.story("second");
    assert_eq!(logged(&mut plant, "parts"), ["first", "second"], "{story}");
    press.publish("parts", "third");
    panel.wait_for("third");
    assert_eq!(panel.state().received(), ["first", "second", "third"]);
}

#[test]
fn qos_2_messages_that_are_repeated_after_a_kill_are_stored_once() {
    let (mut plant, _relay) = far_apart(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    for place in [b, a] {
        let profile = Profile {
            period: Some(Duration::from_millis(5)),
            ..Profile::new(&format!("press-{place}"))
        };
        let press = Device::ready(&mut plant, profile, place);
        press.state().is_busy = true;
        press.wait_until("publishes", |state| state.notebook.acknowledged.len() > 30);
        plant.kill(place);
        press.state().is_busy = false;
        // The other gateway commits what the killed one had sent it.
        sees_lead(plant.gateway(3 - place), &name(3 - place));
        sleep(SPOOLED);
        plant.start(place);
        press.wait_until_idle();
        let log = logged(&mut plant, &format!("data/press-{place}"));
        let mut seen = BTreeSet::new();
        let twice: Vec<&String> = log.iter().filter(|one| !seen.insert(*one)).collect();
        if let Some(first) = twice.first() {
            panic!("twice in the log: {twice:?}\n{}", press.story(first));
        }
        assert_eq!(log.len(), press.state().notebook.acknowledged.len());
        wait_until_ready(&mut plant);
    }
}

#[test]
fn a_gateway_that_has_just_started_does_not_repeat_what_another_delivered() {
    let (mut plant, _relay) = far_apart(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let panel = Device::ready(&mut plant, Profile::subscriber("panel", "parts"), b);
    let press = Device::ready(&mut plant, Profile::new("press"), a);
    plant.stop(b);
    panel.order(Order::GoTo(a));
    let mut parts: Vec<String> = (1..=300).map(|number| format!("part {number}")).collect();
    parts.iter().for_each(|part| press.publish("parts", part));
    panel.wait_for("part 300");
    panel.wait_until_idle();
    // It tries B until that listens.
    panel.order(Order::GoTo(b));
    plant.start(b);
    panel.wait_until("is at B", |state| state.connected_to == Some(b));
    flush(&mut plant);
    press.publish("parts", "last");
    panel.wait_for("last");
    parts.push("last".to_owned());
    let received = panel.state().received();
    let story = panel.story("part 1");
    assert_eq!(received.len(), parts.len(), "{story}");
    assert_eq!(received, parts);
}

/// B's dispatcher waits before the frames that it has missed, while the session is already there.
#[test]
fn a_gateway_that_catches_up_does_not_repeat_what_another_delivered_just_before_its_crash() {
    let (mut plant, _relay) = far_apart(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let panel = Device::ready(&mut plant, Profile::subscriber("panel", "data/#"), b);
    let profile = Profile {
        period: Some(Duration::from_millis(20)),
        ..Profile::new("press")
    };
    let press = Device::ready(&mut plant, profile, a);
    plant.kill(b);
    panel.order(Order::GoTo(a));
    press.state().is_busy = true;
    // The kill comes before A has recorded a position behind the last of these.
    panel.wait_until("receives", |state| state.received().len() > 30);
    plant.kill(a);
    press.state().is_busy = false;
    panel.order(Order::GoTo(b));
    plant.start(b);
    plant.start(a);
    panel.wait_until("is at B", |state| state.connected_to == Some(b));
    press.wait_until_idle();
    flush(&mut plant);
    press.publish("data/press", "last");
    panel.wait_for("last");
    let received = panel.state().received();
    let mut seen = BTreeSet::new();
    if let Some(twice) = received.iter().find(|one| !seen.insert(*one)) {
        panic!("{twice} came twice\n{}", panel.story(twice));
    }
    assert_eq!(received, logged(&mut plant, "data/press"));
}

/// Lets each gateway note that its sessions have all messages so far, which it does once a second.
fn move_marks(plant: &mut Plant) {
    for _ in 0..3 {
        flush(plant);
        sleep(Duration::from_secs(1));
    }
}

#[test]
fn a_session_that_was_reloaded_after_a_restart_keeps_its_messages_when_it_moves() {
    let (mut plant, _relay) = far_apart(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let panel = Device::ready(&mut plant, Profile::subscriber("panel", "parts"), b);
    let press = Device::ready(&mut plant, Profile::new("press"), a);
    move_marks(&mut plant);
    // The log still names this delivery, so B does not trust the session that it starts with.
    press.publish("parts", "first");
    panel.wait_for("first");
    plant.kill(b);
    panel.leave();
    press.publish("parts", "waiting");
    press.wait_until_idle();
    plant.start(b);
    wait_until_ready(&mut plant);
    move_marks(&mut plant);
    plant.kill(b);
    panel.order(Order::GoTo(a));
    press.publish("parts", "last");
    panel.wait_for("last");
    let story = panel.story("waiting");
    let received = panel.state().received();
    assert_eq!(received, ["first", "waiting", "last"], "{story}");
}

/// Two devices with a will at a gateway: one with a persistent session, and one without.
fn sensors(plant: &mut Plant, place: u8) -> [Device; 2] {
    [("kept", true), ("clean", false)].map(|(name, keeps_session)| {
        let profile = Profile {
            keeps_session,
            has_will: true,
            ..Profile::new(name)
        };
        Device::ready(plant, profile, place)
    })
}

/// Waits until a gateway retains the will of each device.
fn wait_for_wills(plant: &Plant, place: u8, sensors: &[Device]) {
    wait_until("the wills are sent", AGREED, || {
        sleep(Duration::from_millis(300));
        let status = retained(plant, place, "status/+", sensors.len());
        let offline = status.values().filter(|one| one.starts_with("offline"));
        offline.count() == sensors.len()
    });
}

/// Waits until every gateway retains that the device is online.
fn ends_online(plant: &Plant, sensor: &Device) {
    let until = Instant::now() + AGREED / 3;
    loop {
        let status = retained_at_each(plant, &sensor.profile.status_topic());
        if status.iter().all(|one| one.starts_with("online")) {
            return;
        }
        let story = sensor.story("");
        assert!(Instant::now() < until, "it stays {status:?}\n{story}");
        sleep(Duration::from_millis(300));
    }
}

#[test]
fn a_spooled_will_does_not_overwrite_the_status_of_a_device_that_moved() {
    let mut plant = Plant::new(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let sensors = sensors(&mut plant, b);
    flush(&mut plant);
    plant.cut_off(b);
    plant.lan.part(b, CLIENTS);
    // B ends the connections after one and a half keep-alive intervals, and spools their wills.
    let wills_are_spooled = Instant::now() + Duration::from_millis(4500) + SPOOLED;
    sensors.iter().for_each(|one| one.order(Order::GoTo(a)));
    sensors.iter().for_each(Device::wait_until_idle);
    sleep(wills_are_spooled.saturating_duration_since(Instant::now()));
    plant.lan.join(b, CLIENTS);
    plant.rejoin(b);
    flush(&mut plant);
    sensors.iter().for_each(|one| ends_online(&plant, one));
}

#[test]
fn a_device_whose_will_was_sent_while_it_was_connected_announces_itself_again() {
    let mut plant = Plant::new(2, &settings(2));
    let (a, b) = roles(&mut plant);
    let sensors = sensors(&mut plant, b);
    flush(&mut plant);
    plant.cut_off(b);
    wait_for_wills(&plant, a, &sensors);
    plant.rejoin(b);
    flush(&mut plant);
    sensors.iter().for_each(|one| ends_online(&plant, one));
}

/// The will is the later retained message, although it belongs to the earlier connection.
#[test]
fn a_late_will_does_not_outlast_the_status_of_a_device_at_a_gateway_that_is_cut_off() {
    let mut plant = Plant::new(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let sensors = sensors(&mut plant, a);
    flush(&mut plant);
    plant.cut_off(b);
    // A must not notice at once that the devices close their sockets.
    plant.lan.part(a, CLIENTS);
    sensors.iter().for_each(|one| one.order(Order::GoTo(b)));
    sensors.iter().for_each(Device::wait_until_idle);
    plant.lan.join(a, CLIENTS);
    wait_for_wills(&plant, a, &sensors);
    plant.rejoin(b);
    flush(&mut plant);
    sensors.iter().for_each(|one| ends_online(&plant, one));
}

/// A device is online at A, and connects to B while that is cut off. It dies without announcing
/// itself there, and B closes the connection when the gateways meet again.
fn will_of_a_device_that_was_closed(hello: Hello, then: fn(&mut Plant, u8)) {
    let mut plant = Plant::new(2, &settings(5));
    let (a, b) = roles(&mut plant);
    let watcher = Device::ready(&mut plant, Profile::subscriber("watcher", "status"), a);
    let connect = |place, hello: &Hello| {
        let connect = || Client::connect(Lan::door(place), hello);
        plant.lan.run_at(CLIENTS, connect)
    };
    let mut older = connect(a, &hello);
    older.publish("status", b"online", 1, true);
    watcher.wait_for("online");
    plant.cut_off(b);
    sleep(SPOOLED);
    let _newer = connect(b, &hello.will("status", "offline", 1, true));
    plant.rejoin(b);
    wait_until("B closes the connection", AGREED, || {
        let is_closed = |line: &String| line.contains("client sensor closed");
        plant.said(b).iter().any(is_closed)
    });
    sleep(SPOOLED);
    flush(&mut plant);
    then(&mut plant, b);
    watcher.wait_for("offline");
}

#[test]
fn the_will_of_a_device_that_does_not_announce_itself_again_is_sent() {
    will_of_a_device_that_was_closed(Hello::v3("sensor"), |_, _| {});
}

#[test]
fn a_will_that_waits_for_its_device_outlives_its_gateway() {
    will_of_a_device_that_was_closed(Hello::v3("sensor").persistent(), Plant::kill);
}

/// Sends a CONNECT, and closes the connection without waiting for the answer.
fn give_up_at(plant: &Plant, place: u8, hello: &Hello) {
    let dial = || Client::dial(Lan::door(place)).unwrap();
    plant.lan.run_at(CLIENTS, dial).send(&hello.packet());
}

#[test]
fn a_gateway_that_restarts_sends_the_wills_of_devices_that_gave_up_at_another_one() {
    let mut plant = Plant::new(3, &settings(NEVER_S));
    wait_until_ready(&mut plant);
    let a = plant.leader();
    let b = a % 3 + 1;
    let sensors = sensors(&mut plant, b);
    flush(&mut plant);
    plant.kill(b);
    sensors.iter().for_each(|one| one.order(Order::Die));
    give_up_at(&plant, a, &Hello::v3("kept").persistent());
    give_up_at(&plant, a, &Hello::v3("clean"));
    sleep(SPOOLED);
    plant.start(b);
    wait_for_wills(&plant, a, &sensors);
}

#[test]
fn a_delayed_will_is_sent_if_its_device_gives_up_at_another_gateway_but_not_if_it_arrives() {
    let (mut plant, _relay) = far_apart(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let hello = |id: &str| Hello {
        // The session lasts for a minute, and the will waits for two seconds.
        properties: vec![0x11, 0, 0, 0, 60],
        will_properties: vec![0x18, 0, 0, 0, 2],
        ..Hello::v5(id).persistent().will("wills", id, 1, false)
    };
    let watcher = Device::ready(&mut plant, Profile::subscriber("watcher", "wills"), a);
    let connect = |place, id| {
        let connect = || Client::connect(Lan::door(place), &hello(id));
        plant.lan.run_at(CLIENTS, connect)
    };
    let _connections =
        [(b, "arrives"), (b, "dies"), (a, "arrives")].map(|(at, id)| connect(at, id));
    give_up_at(&plant, a, &hello("dies"));
    watcher.wait_for("dies");
    sleep(SPOOLED);
    assert_eq!(watcher.state().received(), ["dies"]);
}

/// B is cut off, retains `open` and dies. A retains `closed` five seconds before or after that.
/// Gives the retained value at each gateway after B's return.
fn valve_after_a_conflict(is_open_later: bool) -> Vec<String> {
    const APART: Duration = Duration::from_secs(5);
    let mut plant = Plant::new(2, &settings(NEVER_S));
    let (a, b) = roles(&mut plant);
    let at_a = Device::ready(&mut plant, Profile::new("at-a"), a);
    let at_b = Device::ready(&mut plant, Profile::new("at-b"), b);
    at_a.retain("valve", "unknown");
    flush(&mut plant);
    plant.cut_off(b);
    if is_open_later {
        at_a.retain("valve", "closed");
        sleep(APART);
    }
    at_b.retain("valve", "open");
    plant.kill(b);
    if !is_open_later {
        sleep(APART);
        at_a.retain("valve", "closed");
    }
    plant.rejoin(b);
    plant.start(b);
    let mut log = logged(&mut plant, "valve");
    log.sort();
    log.dedup();
    assert_eq!(log, ["closed", "open", "unknown"], "both values are stored");
    retained_at_each(&plant, "valve")
}

#[test]
fn a_spooled_retained_message_yields_to_a_later_one() {
    assert_eq!(valve_after_a_conflict(false), ["closed", "closed"]);
}

#[test]
fn a_spooled_retained_message_replaces_an_earlier_one() {
    assert_eq!(valve_after_a_conflict(true), ["open", "open"]);
}
