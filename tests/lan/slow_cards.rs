//! A healthy pair whose cards are slow repeats no command, and all its readers end on one state.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_support::gateways::AGREED;
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello, Packet};
use test_support::{proved, wait_until};

use crate::last_values::{self, LastValues};
use crate::plant::Plant;
use crate::recorder::Recorder;
use crate::sessions::site::{flush, retained, wait_until_ready};

const LAMP: &str = "state/lamp";
const BUTTON: &str = "command/button";

/// A pair, in whose network of clients this thread is from now on.
pub struct Pair {
    pub plant: Plant,
    pub leader: u8,
    pub follower: u8,
    readers: LastValues,
}

impl Pair {
    pub fn start(settings: &str) -> Pair {
        let mut plant = Plant::new(2, &(settings.to_owned() + &last_values::settings()));
        let readers = LastValues::new(&plant);
        wait_until_ready(&mut plant);
        plant.lan.entrance(CLIENTS)();
        let leader = plant.leader();
        Pair {
            plant,
            leader,
            follower: 3 - leader,
            readers,
        }
    }

    /// A subscriber at each gateway.
    pub fn record(&self, topic: &str) -> [Recorder; 2] {
        [1, 2].map(|place| Recorder::start(&self.plant, place, Hello::v3(""), (topic, 1)))
    }

    /// Fails unless the subscribers, the retained values and all last values end on this payload.
    #[track_caller]
    pub fn all_end_on(&mut self, topic: &str, payload: &str, recorders: &[Recorder]) {
        flush(&mut self.plant);
        let topics = [topic.to_owned()];
        let gives_up_at = Instant::now() + AGREED / 4;
        loop {
            let settled = recorders.iter().map(|it| it.settled(topic, 1).pop());
            let mut ends = Vec::from_iter(settled.map(|it| ("a subscriber".to_owned(), it)));
            let mut values = self.readers.read(&self.plant, &topics);
            for place in [1, 2].into_iter().filter(|_| topic.starts_with("state/")) {
                values.insert(format!("gw{place}"), retained(&self.plant, place, topic, 1));
            }
            ends.extend(
                values
                    .into_iter()
                    .map(|(who, mut it)| (who, it.remove(topic))),
            );
            ends.retain(|(_, end)| end.as_deref() != Some(payload));
            if ends.is_empty() {
                return;
            }
            assert!(Instant::now() < gives_up_at, "not {payload}: {ends:?}");
        }
    }
}

pub fn client(place: u8) -> Client {
    Client::connect(Lan::door(place), &Hello::v3(""))
}

fn pause(ms: u64) {
    sleep(Duration::from_millis(ms));
}

/// The spool is out of reach, so that a busy machine does not cause one.
const NO_SPOOL: &str = "spool_after_ms = 10000\n";

#[test]
fn presses_at_two_gateways_during_one_sync_arrive_once() {
    let mut pair = Pair::start(NO_SPOOL);
    let recorders = pair.record(BUTTON);
    let (mut near, mut far) = (client(pair.leader), client(pair.follower));
    pair.plant.slow_cards(400);
    let mut pressed = Vec::new();
    for round in 0..4 {
        // The follower's second press waits for the commit of its first.
        for (switch, name, wait_ms) in [(1, "a", 20), (1, "b", 150), (0, "c", 0)] {
            pressed.push(format!("{name}{round}"));
            let payload = pressed[pressed.len() - 1].as_bytes();
            [&mut near, &mut far][switch].publish(BUTTON, payload, 1, false);
            pause(wait_ms);
        }
        _ = (near.puback(), far.puback(), far.puback());
    }
    pressed.sort();
    for recorder in recorders {
        let mut got = recorder.settled(BUTTON, pressed.len());
        got.sort();
        assert_eq!(got, pressed);
    }
    proved!("with syncs of 400 ms, no command of two gateways is repeated");
}

#[test]
fn a_command_at_qos_2_is_not_repeated_after_a_spool() {
    let mut pair = Pair::start("");
    let recorder = Recorder::start(&pair.plant, pair.leader, Hello::v3(""), (BUTTON, 1));
    let (mut near, mut far) = (client(pair.leader), client(pair.follower));
    pair.plant.cut_off(pair.follower);
    far.publish_acked(BUTTON, b"old");
    pause(500);
    let id = near.publish(BUTTON, b"new", 2, false);
    near.complete(id);
    wait_until("the new command", AGREED, || {
        recorder.payloads(BUTTON) == ["new"]
    });
    pair.plant.rejoin(pair.follower);
    flush(&mut pair.plant);
    assert_eq!(recorder.settled(BUTTON, 2), ["new", "old"]);
}

#[test]
fn one_sync_serves_all_that_waits() {
    let mut pair = Pair::start(NO_SPOOL);
    let mut senders = [1, 2].map(client);
    pair.plant.slow_cards(150);
    for number in 0..200 {
        senders[number % 2].publish(BUTTON, b"1", 1, false);
        pause(50);
    }
    // A queue that grows takes many more syncs to get empty.
    let syncs = || pair.plant.syncs(pair.leader).syncs();
    let before = syncs();
    for number in 0..200 {
        senders[number % 2].wait(Packet::is_taken);
    }
    let left = syncs() - before;
    assert!(left <= 8, "the rest took {left} syncs");
    proved!("with syncs of 150 ms, a pair keeps up with 20 messages a second");
}

#[test]
fn a_state_at_qos_0_yields_to_a_later_one_at_the_other_gateway() {
    let mut pair = Pair::start("");
    let recorders = pair.record(LAMP);
    let (mut near, mut far) = (client(pair.leader), client(pair.follower));
    // A message at QoS 0 waits for up to a second if it follows another one.
    far.publish(LAMP, b"DIM", 0, true);
    pause(100);
    far.publish(LAMP, b"ON", 0, true);
    pause(700);
    near.retain_acked(LAMP, b"OFF");
    pause(1000);
    pair.all_end_on(LAMP, "OFF", &recorders);
}

/// Sends the second payload 10 ms after the first.
fn switch_twice(sender: &mut Client, payloads: [&str; 2]) {
    for payload in payloads {
        sender.publish(LAMP, payload.as_bytes(), 1, true);
        pause(10);
    }
}

#[test]
fn the_messages_of_one_client_keep_their_order_in_the_last_values() {
    let mut pair = Pair::start(NO_SPOOL);
    let recorders = pair.record(LAMP);
    let mut sender = client(pair.follower);
    pair.plant.slow_cards(500);
    pause(2000);
    // The frame of ON gets a time after the arrival of OFF, which waits for that frame's commit.
    pair.plant.gateway(pair.leader).signal(Signal::STOP);
    switch_twice(&mut sender, ["ON", "OFF"]);
    pause(20);
    pair.plant.gateway(pair.leader).signal(Signal::CONT);
    _ = (sender.puback(), sender.puback());
    pair.plant.slow_cards(0);
    pair.all_end_on(LAMP, "OFF", &recorders);
}

#[test]
fn a_live_last_value_has_both_changes_of_one_commit() {
    let mut pair = Pair::start(NO_SPOOL);
    let topic = format!("$last/{LAMP}");
    let record = |place| Recorder::of(pair.readers.connect(&pair.plant, place), (&topic, 0));
    let recorders = [1, 2].map(record);
    let mut sender = client(pair.follower);
    pair.plant.slow_cards(500);
    // The door's changes wait for the commit of this one, and then share a late frame.
    sender.publish(BUTTON, b"1", 1, false);
    pause(50);
    switch_twice(&mut sender, ["open", "closed"]);
    for recorder in recorders {
        assert_eq!(recorder.settled(&topic, 1), ["open", "closed"]);
    }
}

#[test]
fn a_state_that_is_cleared_at_qos_0_in_a_separation_ends_cleared() {
    let mut pair = Pair::start("");
    let recorder = Recorder::start(&pair.plant, pair.follower, Hello::v3(""), (LAMP, 1));
    let (mut near, mut far) = (client(pair.leader), client(pair.follower));
    pair.plant.cut_off(pair.follower);
    near.retain_acked(LAMP, b"ON");
    pause(500);
    far.publish(LAMP, b"", 0, true);
    far.publish_acked(BUTTON, b"1");
    pause(4000);
    pair.plant.rejoin(pair.follower);
    flush(&mut pair.plant);
    wait_until("the subscriber ends on no state", AGREED / 4, || {
        recorder.settled(LAMP, 1).pop().unwrap().is_empty()
    });
}

#[test]
fn a_healthy_site_repeats_no_state_that_changes_its_qos() {
    let pair = Pair::start(NO_SPOOL);
    let recorder = Recorder::start(&pair.plant, pair.follower, Hello::v3(""), (LAMP, 1));
    let mut sender = client(pair.follower);
    let qos = [1, 0, 1, 0, 0, 1];
    let payloads = ["a", "b", "c", "", "d", "not retained"];
    for (payload, qos) in payloads.into_iter().zip(qos) {
        sender.publish(LAMP, payload.as_bytes(), qos, payload.len() < 2);
        pause(if payload == "c" { 1500 } else { 0 });
    }
    assert_eq!(recorder.settled(LAMP, 6), payloads);
}
