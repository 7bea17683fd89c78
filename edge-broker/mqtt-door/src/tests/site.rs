//! Several gateways of one site, each with its door: clients may come to any of them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use edge_site::{LossCause, SiteConfig};
use test_support::assert_mean_below;
use test_support::site::{Gateways, TIMEOUT};

use super::client::{Client, Door, connect, payloads, publish, text};
use crate::BrokerConfig;
use crate::hub::Hub;

/// The doors of a site.
struct Plant {
    doors: Vec<Door>,
    gateways: Gateways,
    hubs: Arc<Mutex<BTreeMap<u64, Arc<Hub>>>>,
}

impl Plant {
    fn open(count: usize) -> Plant {
        Plant::with(count, |_| {})
    }

    fn with(count: usize, change: impl Fn(&mut BrokerConfig)) -> Plant {
        let gateways = Gateways::open(count, &SiteConfig::default());
        let hubs = Arc::<Mutex<BTreeMap<u64, Arc<Hub>>>>::default();
        let mut doors = Vec::new();
        for site in &gateways.sites {
            let mut config = Door::config();
            change(&mut config);
            let door = Door::on(site.clone(), config);
            let (own, passes, others) = (site.store_id(), gateways.passes(), hubs.clone());
            door.broker.set_live_sender(move |to, message| {
                let other = others.lock().unwrap().get(&to).cloned();
                let other = other.filter(|_| passes(own, to));
                other.map(|hub| hub.relay.handle_relayed(message)).is_some()
            });
            let hub = door.broker.hub.clone();
            hubs.lock().unwrap().insert(own, hub);
            doors.push(door);
        }
        Plant {
            doors,
            gateways,
            hubs,
        }
    }
}

impl Drop for Plant {
    fn drop(&mut self) {
        self.gateways.heal();
        self.hubs.lock().unwrap().clear();
        // One after the other, the last ones would wait for a leader.
        let doors = self.doors.drain(..);
        let ends: Vec<_> = doors
            .map(|door| std::thread::spawn(move || drop(door)))
            .collect();
        ends.into_iter().for_each(|end| drop(end.join()));
    }
}

fn with_will(door: &Door, id: &str, delay_s: u8) -> Client {
    let will = [
        &[5, 24, 0, 0, 0, delay_s][..],
        &text(b"state"),
        &text(b"gone"),
    ]
    .concat();
    let properties = [5, 17, 0, 0, 0, delay_s];
    let payload = [&properties[..], &text(id.as_bytes()), &will].concat();
    let mut client = door.socket();
    client.version = 5;
    client.send(&connect(5, 0b110, 60, &payload));
    assert_eq!(client.packet()[3], 0);
    client
}

/// It had a session at each gateway, and each had other messages.
#[test]
fn a_session_follows_its_client_from_gateway_to_gateway() {
    let plant = Plant::open(3);
    let [a, b, c] = &plant.doors[..] else {
        panic!()
    };
    let (mut hmi, was_there) = a.returning("hmi");
    assert!(!was_there);
    hmi.subscribe("a/#", 1);
    hmi.leave();
    c.client("dev7").publish("a/1", "1");
    let (mut hmi, was_there) = b.returning("hmi");
    assert!(was_there);
    assert_eq!(hmi.message().2, "1");
    b.client("dev7").publish("a/1", "2");
    assert_eq!(hmi.message().2, "2");
    // Acknowledged, but it goes without a good-bye, and is back at once.
    hmi.expect_alive();
    let (mut again, was_there) = c.returning("hmi");
    assert!(was_there);
    hmi.expect_closed();
    a.client("dev8").publish("a/2", "3");
    assert_eq!(again.message().2, "3");
    again.expect_silence(200);
}

/// MQTT-3.3.1-1.
#[test]
fn at_another_gateway_only_a_message_that_may_be_a_repeat_has_dup() {
    let plant = Plant::open(2);
    let [a, b] = &plant.doors[..] else { panic!() };
    let mut device = b.client("dev7");
    let (mut hmi, _) = a.returning("hmi");
    hmi.subscribe("a", 1);
    device.publish("a", "sent");
    assert_eq!(hmi.packet()[0], 0x32);
    hmi.leave();
    test_support::wait_until("the log knows that hmi is away", TIMEOUT, || {
        let view = smol::block_on(b.broker.hub.sessions.view(&"hmi".into()));
        view.logged.is_some_and(|logged| logged.is_away)
    });
    device.publish("a", "waits");
    let (mut hmi, _) = b.returning("hmi");
    assert_eq!(hmi.message(), (0x0a, "a".into(), "sent".into()));
    assert_eq!(hmi.message(), (0x02, "a".into(), "waits".into()));
}

/// MQTT 5: MQTT-3.1.4-3.
#[test]
fn a_client_that_comes_to_another_gateway_closes_its_older_connection() {
    let plant = Plant::open(2);
    let [a, b] = &plant.doors[..] else { panic!() };
    let mut watcher = b.subscriber("watcher", "state", 1);
    let mut older = with_will(a, "dev7", 0);
    // The other gateways know of it from the next frame on.
    a.client("dev8").publish("other", "x");
    let mut newer = b.client("dev7");
    older.expect(&[0xe0, 2, 0x8e, 0]);
    older.expect_closed();
    newer.publish("state", "back");
    assert_eq!(payloads(&mut watcher), ["gone", "back"]);
    newer.expect_alive();
}

#[test]
fn a_message_at_qos_2_that_is_sent_again_to_another_gateway_is_stored_once() {
    let plant = Plant::open(2);
    let [a, b] = &plant.doors[..] else { panic!() };
    let (mut device, _) = a.returning("dev7");
    device.throw(0x34, "a", "1");
    device.expect(&[0x50, 2, 0, 1]);
    drop(device);
    let (mut device, was_there) = b.returning("dev7");
    assert!(was_there);
    device.send(&publish(4, 0x3c, "a", 1, b"1"));
    device.expect(&[0x50, 2, 0, 1]);
    device.send(&[0x62, 2, 0, 1]);
    device.expect(&[0x70, 2, 0, 1]);
    assert_eq!(b.records("mqtt").len(), 1);
}

#[test]
fn where_a_gateway_is_gone_its_clients_leave_their_wills_unless_they_came_back() {
    let plant = Plant::with(3, |config| config.mqtt.will_after_s = 4);
    let gone = plant.gateways.leader();
    let [b, c] = [1, 2].map(|step| &plant.doors[(gone + step) % 3]);
    let mut watcher = c.subscriber("watcher", "state", 1);
    let _stays_away = with_will(&plant.doors[gone], "stays away", 0);
    let _comes_back = with_will(&plant.doors[gone], "comes back", 0);
    let (mut hmi, _) = plant.doors[gone].returning("hmi");
    hmi.subscribe("a", 1);
    b.client("dev8").publish("a", "1");
    assert_eq!(hmi.message().2, "1");
    plant.gateways.cut(gone);
    plant.gateways.leader();
    let _back = b.client("comes back");
    assert_eq!(watcher.message().2, "gone");
    watcher.expect_silence(2000);
    c.client("dev8").publish("a", "2");
    let (mut hmi, was_there) = b.returning("hmi");
    assert!(was_there);
    while hmi.message().2 != "2" {}
    // The gateway is back, and learns that its connection is an old one.
    plant.gateways.heal();
    hmi.expect_silence(3000);
    hmi.expect_alive();
}

#[test]
fn a_gateway_that_is_the_last_to_link_after_an_outage_of_the_network_keeps_its_clients() {
    let plant = Plant::with(3, |config| config.mqtt.will_after_s = 12);
    let mut watcher = plant.doors[0].subscriber("watcher", "state", 1);
    let mut device = with_will(&plant.doors[2], "dev7", 0);
    device.publish("state", "before");
    assert_eq!(watcher.message().2, "before");
    (0..3).for_each(|number| plant.gateways.cut(number));
    watcher.expect_silence(12_000);
    (0..2).for_each(|number| plant.gateways.rejoin(number));
    plant.gateways.leader();
    watcher.expect_silence(2000);
    plant.gateways.heal();
    device.publish("state", "after");
    assert_eq!(watcher.message().2, "after");
}

#[test]
fn a_gateway_that_was_cut_off_counts_only_the_sessions_that_have_expired_in_the_whole_site() {
    let plant = Plant::with(3, |config| config.mqtt.session_expiry_s_max = 10);
    let leader = plant.gateways.leader();
    let follower = (leader + 1) % 3;
    let (door, other) = (&plant.doors[follower], &plant.doors[leader]);
    let mut watcher = door.subscriber("watcher", "+", 1);
    door.subscribe_and_leave("moves", "a", 1);
    door.subscribe_and_leave("stays away", "b", 1);
    let mut device = other.client("dev7");
    for topic in ["a", "a", "b"] {
        device.publish(topic, "1");
        assert_eq!(watcher.message().1, topic);
    }
    plant.gateways.cut(follower);
    let (mut moved, _) = other.returning("moves");
    assert_eq!(payloads(&mut moved), ["1", "1"]);
    moved.expect_silence(11_000);
    plant.gateways.heal();
    let lines = super::delivery::ledger(other, &mut device, 1);
    assert_eq!(lines, [(LossCause::SessionExpired, String::new(), 1)]);
}

#[test]
fn a_note_from_before_a_restart_carries_no_session_past_a_later_message() {
    let plant = Plant::open(3);
    let leader = plant.gateways.leader();
    let (follower, other) = ((leader + 1) % 3, &plant.doors[leader]);
    let (door, own) = (
        &plant.doors[follower],
        plant.doors[follower].site.store_id(),
    );
    door.subscribe_and_leave("hmi", "a", 1);
    let mut device = other.client("dev7");
    device.publish("a", "1");
    test_support::wait_until("a place of its own", TIMEOUT, || {
        let place = other.site.ask(|state| state.clients.get("hmi")?.place);
        smol::block_on(place).unwrap().is_some()
    });
    // The gateway's last note says that the client has everything, and waits in the spool.
    plant.gateways.cut(follower);
    smol::block_on(door.broker.stop());
    door.site.note_delivered(0, vec![("hmi".into(), None)]);
    let _restarted = Door::on(door.site.clone(), Door::config());
    plant.gateways.heal();
    device.publish("a", "2");
    let frame = other.site.committed_index();
    test_support::wait_until("the mark passes the message", TIMEOUT, || {
        let mark = other.site.ask(move |state| state.clients.mark_of(own));
        smol::block_on(mark).unwrap() > frame
    });
    let (mut hmi, _) = other.returning("hmi");
    while hmi.message().2 != "2" {}
}

#[test]
fn a_mark_from_before_a_restart_carries_no_session_past_an_earlier_message() {
    let plant = Plant::open(3);
    let leader = plant.gateways.leader();
    let (follower, other) = ((leader + 1) % 3, &plant.doors[leader]);
    let door = &plant.doors[follower];
    door.subscribe_and_leave("hmi", "a", 1);
    smol::block_on(door.broker.stop());
    // With a change of the session among the last notes, the gateway would load it anew.
    test_support::wait_until("the client has left", TIMEOUT, || {
        let left = door.site.ask(|state| state.clients.get("hmi")?.away_since);
        smol::block_on(left).unwrap().is_some()
    });
    let mut device = other.client("dev7");
    device.publish("b", "for nobody");
    let before = other.site.committed_index();
    device.publish("a", "1");
    let mark = other.site.committed_index() + 1;
    // The gateway's last note gives the session a position behind its mark, and waits in the spool.
    plant.gateways.cut(follower);
    (door.site).note_delivered(mark, vec![("hmi".into(), Some(before + 1))]);
    let _restarted = Door::on(door.site.clone(), Door::config());
    plant.gateways.heal();
    device.publish("a", "2");
    let (own, frame) = (door.site.store_id(), other.site.committed_index());
    test_support::wait_until("the first note since the restart", TIMEOUT, || {
        // A note that waits for a frame would be joined with the next one.
        let _ = smol::block_on(door.site.flush());
        let has_come = other.site.ask(move |state| {
            let shares_mark = state.clients.get("hmi")?.place.is_none();
            let now = state.clients.mark_of(own);
            Some(now > frame || now >= mark && shares_mark)
        });
        smol::block_on(has_come).unwrap().unwrap()
    });
    let (mut hmi, _) = other.returning("hmi");
    assert_eq!([hmi.message().2, hmi.message().2], ["1", "2"]);
}

#[test]
fn a_gateway_that_starts_without_a_leader_lets_no_session_expire_by_its_own_copy() {
    let plant = Plant::open(3);
    let follower = (plant.gateways.leader() + 1) % 3;
    let door = &plant.doors[follower];
    let _connected = door.returning_v5("hmi", false, 2);
    plant.gateways.cut(follower);
    smol::block_on(door.broker.stop());
    let restarted = Door::on(door.site.clone(), Door::config());
    let has_session = || restarted.broker.hub.sessions.knows(&"hmi".into());
    std::thread::sleep(Duration::from_secs(5));
    assert!(has_session());
    plant.gateways.heal();
    test_support::wait_until("the session expires", TIMEOUT, || !has_session());
}

#[test]
fn qos_0_is_at_once_with_subscribers_of_all_gateways_and_in_its_place() {
    let plant = Plant::open(2);
    let [a, b] = &plant.doors[..] else { panic!() };
    let mut lamp = b.subscriber("lamp", "light", 1);
    let mut switch = a.client("switch");
    switch.publish("light", "the topic is there");
    assert_eq!(lamp.message().2, "the topic is there");
    let mut payload = (0..).map(|round| format!("{round}"));
    // By the log each would take a second.
    assert_mean_below(Duration::from_millis(200), || {
        let payload = payload.next().unwrap();
        let begun = Instant::now();
        switch.throw(0x30, "light", &payload);
        assert_eq!(lamp.message().2, payload);
        begun.elapsed()
    });
    for round in 100..120 {
        let both = [
            publish(4, 0x32, "light", round, b"on"),
            publish(4, 0x30, "light", 0, b"off"),
        ];
        switch.send(&both.concat());
        assert_eq!(payloads(&mut lamp), ["on", "off"], "round {round}");
        assert_eq!(switch.packet()[0], 0x40);
    }
    lamp.expect_silence(1500);
}

/// As a retained one, or as a new one right after the SUBACK.
#[test]
fn a_retained_message_is_there_for_subscribers_at_all_gateways() {
    let plant = Plant::open(2);
    let mut dashboard = plant.doors[1].client("dashboard");
    dashboard.subscribe("#", 1);
    for round in 0..6 {
        let [from, to] = [round % 2, 1].map(|number| &plant.doors[number]);
        let (topic, payload) = (format!("state/{round}"), round.to_string());
        let mut device = from.client("dev7");
        // At QoS 0 it comes by the log.
        let first = if round < 4 { 0x33 } else { 0x31 };
        device.throw(first, &topic, &payload);
        if round < 4 {
            assert_eq!(device.packet()[0], 0x40);
        }
        let mut late = to.subscriber("late", &topic, 1);
        assert_eq!(late.message().2, payload, "round {round}");
        assert_eq!(dashboard.message().2, payload, "round {round}");
        late.expect_silence(100);
    }
}

/// Each gateway gave every job to one of its own workers.
#[test]
fn a_job_goes_to_one_worker_of_the_whole_site() {
    let plant = Plant::open(2);
    let [a, b] = &plant.doors[..] else { panic!() };
    let mut first = a.subscriber("first", "$share/g/job/+", 1);
    let mut device = b.client("dev7");
    device.publish("job/0", "0");
    assert_eq!(first.message().2, "0");
    let mut second = b.subscriber("second", "$share/g/job/+", 1);
    for job in 1..5 {
        device.publish("job/1", &job.to_string());
        assert_eq!(first.message().2, job.to_string());
    }
    second.expect_silence(500);
    // The first one goes: the second takes over, also what came meanwhile.
    first.leave();
    device.publish("job/1", "5");
    assert_eq!(second.message().2, "5");
    second.expect_silence(200);
}

#[test]
fn while_nobody_leads_clients_come_and_their_messages_are_kept() {
    let plant = Plant::open(3);
    let [a, b, c] = &plant.doors[..] else {
        panic!()
    };
    let (mut hmi, _) = b.returning("hmi");
    hmi.subscribe("a", 1);
    hmi.leave();
    a.client("dev8").publish("a", "the topic is there");
    (0..3).for_each(|number| plant.gateways.cut(number));
    let until = Instant::now() + TIMEOUT;
    while a.site.lead().gateway.is_some() {
        assert!(Instant::now() < until, "it still believes in a leader");
        std::thread::sleep(Duration::from_millis(20));
    }
    let (mut device, _) = a.returning("dev7");
    device.publish("a", "1");
    // Another gateway may have to know that it was received.
    device.throw(0x34, "a", "2");
    device.expect_silence(1500);
    plant.gateways.heal();
    assert_eq!(device.packet()[0], 0x50);
    // A gateway without a leader would serve a provisional session, and close the connection later.
    plant.gateways.leader();
    let (mut hmi, was_there) = c.returning("hmi");
    assert!(was_there);
    assert_eq!(payloads(&mut hmi), ["the topic is there", "1", "2"]);
}

#[test]
fn after_a_cut_a_session_ends_on_the_newest_message_and_no_job_is_repeated() {
    let plant = Plant::open(3);
    let leader = plant.gateways.leader();
    let [a, b] = [leader, (leader + 1) % 3].map(|number| &plant.doors[number]);
    let (mut away, _) = b.returning("away");
    away.subscribe("valve", 1);
    let mut worker = b.subscriber("worker", "$share/g/valve", 1);
    let mut device = b.client("dev7");
    device.publish("valve", "before");
    assert_eq!([away.message().2, worker.message().2], ["before"; 2]);
    plant.gateways.cut((leader + 1) % 3);
    a.client("dev8").publish("valve", "open");
    device.publish("valve", "closed");
    assert_eq!([away.message().2, worker.message().2], ["closed"; 2]);
    away.leave();
    plant.gateways.heal();
    worker.stream.set_read_timeout(Some(3 * TIMEOUT)).unwrap();
    assert_eq!(payloads(&mut worker), ["open"]);
    assert_eq!(payloads(&mut b.returning("away").0), ["open", "closed"]);
    worker.expect_silence(500);
}

/// The client goes from one gateway to the other, and every 25th time they do not hear each other.
#[test]
fn one_client_id_at_two_gateways_ends_with_one_connection() {
    let plant = Plant::open(3);
    let mut older: Option<Client> = None;
    for round in 1..=100 {
        let number = round % 2;
        if round % 25 == 0 {
            plant.gateways.cut(number);
        }
        let ends = older
            .take()
            .map(|mut older| std::thread::spawn(move || older.expect_closed()));
        let mut newer = plant.doors[number].client("dev7");
        newer.publish("a", "here");
        plant.gateways.heal();
        ends.into_iter().for_each(|end| end.join().unwrap());
        // An election may come between.
        newer.stream.set_read_timeout(Some(2 * TIMEOUT)).unwrap();
        // At QoS 2 the answer says that the log has all that this gateway said.
        newer.throw(0x34, "a", "still here");
        assert_eq!(newer.packet()[0], 0x50, "round {round}");
        older = Some(newer);
    }
}

/// Denies one client a filter, in both directions.
fn deny(config: &BrokerConfig, client_id: &str, filter: &str) {
    let mut group = door::accounts::Group::default();
    group.client_ids.push(client_id.to_owned());
    group.rules.deny_publish.push(filter.to_owned());
    group.rules.deny_subscribe.push(filter.to_owned());
    let groups = Arc::new([("denied".to_owned(), Arc::new(group))].into());
    config.accounts.update(|tables| tables.groups = groups);
}

/// Clients are told nothing of their rights, so every will and every subscription is granted.
fn silent_plant(count: usize) -> Plant {
    Plant::with(count, |config| {
        config.mqtt.will_after_s = 2;
        config.accounts = Arc::new(door::accounts::Accounts::new(true));
    })
}

#[test]
fn the_stored_will_of_a_gateway_that_is_gone_needs_the_right_of_that_moment() {
    let plant = silent_plant(3);
    let gone = plant.gateways.leader();
    let other = &plant.doors[(gone + 1) % 3];
    let mut watcher = other.subscriber("watcher", "state", 1);
    let _clients = ["narrow", "good"].map(|id| with_will(&plant.doors[gone], id, 0));
    plant.doors[gone]
        .client("dev7")
        .publish("state", "the wills are stored");
    assert_eq!(watcher.message().2, "the wills are stored");
    for door in &plant.doors {
        deny(&door.broker.hub.config.get(), "narrow", "state");
    }
    plant.gateways.cut(gone);
    assert_eq!(watcher.message_within(30_000).unwrap().2, "gone");
    watcher.expect_silence(1000);
}

#[test]
fn a_member_that_may_read_nothing_does_not_keep_its_group_from_other_gateways() {
    let plant = silent_plant(2);
    let [a, b] = &plant.doors[..] else { panic!() };
    deny(&a.broker.hub.config.get(), "other", "#");
    let _other = a.subscriber("other", "$share/g/job/+", 1);
    a.client("dev7").publish("earlier", "x");
    let (mut worker, _) = b.returning("worker");
    worker.subscribe("$share/g/job/+", 1);
    a.client("dev7").publish("job/1", "x");
    assert_eq!(worker.message_within(30_000).unwrap().1, "job/1");
}
