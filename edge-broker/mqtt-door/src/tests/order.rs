//! The order of a topic: whatever the quality of its messages, the last one is the last to come.

use std::thread;
use std::time::{Duration, Instant};

use edge_log::sim::MemDisk;
use edge_site::{Site, SiteConfig};
use test_support::assert_mean_below;

use super::backpressure::soon;
use super::client::{Client, Door, connect, payloads, publish, text};

fn watchers(door: &Door, topic: &str) -> [Client; 2] {
    [0, 1].map(|qos| door.subscriber(&format!("watcher{qos}"), topic, qos))
}

/// Each time: QoS 0 went to subscribers at once, QoS 1 when it was stored.
#[test]
fn what_is_switched_on_and_off_in_one_packet_ends_off() {
    let door = quick_door(1);
    let mut watchers = watchers(&door, "light");
    let mut switch = door.client("switch");
    for round in 1..=20 {
        let both = [
            publish(4, 0x32, "light", round, b"on"),
            publish(4, 0x30, "light", 0, b"off"),
        ];
        switch.send(&both.concat());
        for watcher in &mut watchers {
            assert_eq!(payloads(watcher), ["on", "off"], "round {round}");
        }
        assert_eq!(switch.packet()[0], 0x40);
    }
    for mut watcher in watchers {
        watcher.expect_silence(50);
    }
}

/// A message at QoS 0 was held until the frame with both at QoS 1 was delivered.
#[test]
fn messages_of_both_qualities_in_one_packet_keep_their_order() {
    let door = quick_door(1);
    let mut watchers = watchers(&door, "light");
    let mut switch = door.client("switch");
    let says = [
        publish(4, 0x32, "light", 1, b"1"),
        publish(4, 0x30, "light", 0, b"2"),
        publish(4, 0x32, "light", 2, b"3"),
        publish(4, 0x30, "light", 0, b"4"),
        publish(4, 0x30, "light", 0, b"5"),
        publish(4, 0x32, "light", 3, b"6"),
    ];
    switch.send(&says.concat());
    for watcher in &mut watchers {
        assert_eq!(payloads(watcher), ["1", "2", "3", "4", "5", "6"]);
    }
}

/// Batches that nobody wants are not decoded; it came a second late, to who subscribed meanwhile.
#[test]
fn without_subscribers_nothing_is_held_for_long() {
    let door = quick_door(1);
    let mut switch = door.client("switch");
    switch.publish("light", "the topic is there");
    let both = [
        publish(4, 0x32, "light", 2, b"on"),
        publish(4, 0x30, "light", 0, b"off"),
    ];
    assert_mean_below(Duration::from_millis(900), || {
        let begun = Instant::now();
        switch.send(&both.concat());
        assert_eq!(switch.packet()[0], 0x40);
        soon("it went", || !door.broker.hub.sequencer.is_holding());
        begun.elapsed()
    });
}

/// In up to 40 of 100 tries: acknowledgements leave while live delivery still has much to do.
#[test]
fn what_is_switched_off_after_the_acknowledgement_ends_off() {
    let door = Door::open();
    let crowd: Vec<Client> = (0..20)
        .map(|number| door.subscriber(&format!("crowd{number}"), "news", 0))
        .collect();
    let mut watchers = watchers(&door, "light");
    let mut switch = door.client("switch");
    let news = (1..=200).map(|pkid| publish(4, 0x32, "news", pkid, b"x"));
    let mut packets: Vec<u8> = news.flatten().collect();
    packets.extend(publish(4, 0x32, "light", 201, b"on"));
    for round in 1..=20 {
        switch.send(&packets);
        for _ in 1..=201 {
            assert_eq!(switch.packet()[0], 0x40);
        }
        switch.throw(0x30, "light", "off");
        for watcher in &mut watchers {
            assert_eq!(payloads(watcher), ["on", "off"], "round {round}");
        }
    }
    drop(crowd);
}

/// Messages at QoS 1 waited for the window, those at QoS 0 did not.
#[test]
fn a_subscriber_whose_window_is_full_gets_the_last_state_last() {
    let door = Door::open();
    let mut slow = door.client_v5_with("slow", &[33, 0, 1]);
    slow.subscribe("light", 1);
    let mut switch = door.client("switch");
    for payload in ["1", "2", "3"] {
        switch.publish("light", payload);
    }
    let first = slow.packet();
    let subscriptions = &door.broker.hub.subscriptions;
    let is_dispatched = || subscriptions.next_frame() > door.site.committed_index();
    soon("the others wait in the mailbox", is_dispatched);
    switch.throw(0x30, "light", "4");
    switch.expect_alive();
    assert_eq!(slow.take_message(&first).2, "1");
    assert_eq!(payloads(&mut slow), ["2", "3", "4"]);
}

/// In 76 of 80 tries the device was shown as offline from then on.
#[test]
fn a_device_that_comes_back_under_another_name_is_online() {
    let door = Door::open();
    // The topic of retained messages is there.
    let first = door.broker.publish("else", "x".into(), Vec::new(), true);
    smol::block_on(first).unwrap();
    let mut watchers = watchers(&door, "state");
    let payload = |id: &str| [text(id.as_bytes()), text(b"state"), text(b"offline")].concat();
    for (round, retain) in (0..40).map(|round| (round, round % 2)) {
        let mut device = door.socket();
        let flags = 0x02 | 0x04 | 0x08 | retain << 5;
        device.send(&connect(4, flags, 60, &payload(&format!("old{round}"))));
        device.expect(&[0x20, 2, 0, 0]);
        drop(device);
        let mut device = door.client(&format!("new{round}"));
        device.throw(0x30 | retain, "state", "online");
        for watcher in &mut watchers {
            assert_eq!(payloads(watcher), ["offline", "online"], "round {round}");
        }
    }
    let mut late = door.subscriber("late", "state", 1);
    assert_eq!(late.message().2, "online");
    late.expect_silence(50);
}

#[test]
fn behind_a_message_that_is_not_stored_within_a_second_qos_0_does_not_wait_any_longer() {
    // A commit waits until it is large enough.
    let site_config = SiteConfig {
        wear_gb_per_day: 0.000_001,
        commit_interval_ms_max: 60_000,
        commit_interval_ms_relaxed: 60_000,
        commit_bytes_max: 100_000,
        ..SiteConfig::default()
    };
    let door = Door::on_site(tempfile::tempdir().unwrap(), site_config, Door::config());
    let [_, mut watcher] = watchers(&door, "+");
    let mut switch = door.client("switch");
    let begun = Instant::now();
    let all = [
        publish(4, 0x32, "light", 1, b"on"),
        publish(4, 0x30, "light", 0, b"off"),
        publish(4, 0x30, "door", 0, b"open"),
    ];
    switch.send(&all.concat());
    // Nothing of its topic is in flight.
    assert_eq!(watcher.message().2, "open");
    assert_eq!(watcher.message().2, "off");
    let waited = begun.elapsed();
    assert!(waited.as_millis() >= 1000, "waited {waited:?}");
    soon("it went", || !door.broker.hub.sequencer.is_holding());
    // If the first of these waited again, the second would pass it.
    switch.throw(0x30, "light", "still off");
    switch.throw(0x30, "door", "closed");
    assert_eq!(payloads(&mut watcher), ["still off", "closed"]);
    switch.throw(0x32, "camera/1", &"x".repeat(200_000));
    assert_eq!(watcher.message().2, "on");
    watcher.expect_silence(100);
}

/// A subscriber that came in the second half of a stall had the older message only.
#[test]
fn who_subscribes_during_a_stall_gets_the_retained_message_that_did_not_wait() {
    let site_config = SiteConfig {
        wear_gb_per_day: 0.000_001,
        commit_interval_ms_max: 60_000,
        commit_interval_ms_relaxed: 60_000,
        commit_bytes_max: 100_000,
        ..SiteConfig::default()
    };
    let door = Door::on_site(tempfile::tempdir().unwrap(), site_config, Door::config());
    smol::block_on(door.broker.hub.retained.create_topic()).unwrap();
    let [_, mut watcher] = watchers(&door, "light");
    let both = [
        publish(4, 0x33, "light", 1, b"on"),
        publish(4, 0x31, "light", 0, b"off"),
    ];
    let mut switch = door.client("switch");
    switch.send(&both.concat());
    let mut early = door.subscriber("early", "light", 1);
    assert_eq!(watcher.message().2, "off");
    let mut late = door.subscriber("late", "light", 1);
    assert_eq!(late.message(), (1, "light".to_owned(), "off".to_owned()));
    // This is large enough for a commit, and ends the stall.
    switch.throw(0x32, "camera", &"x".repeat(200_000));
    assert_eq!(payloads(&mut early), ["off", "on"]);
    assert_eq!(watcher.message().2, "on");
    let mut last = door.subscriber("last", "light", 1);
    assert_eq!(last.message().2, "off");
}

const TOPICS: usize = 3;
const PUBLISHERS: usize = 3;
const MESSAGES: u32 = 400;

/// A door whose store is in memory, so that no sync takes its time.
pub(super) fn quick_door(seed: u64) -> Door {
    let (site, _) = Site::open_on(MemDisk::new(seed), SiteConfig::default()).unwrap();
    Door::on(site, Door::config())
}

/// The topic and the QoS of each message of a publisher.
fn plan(seed: u64, number: usize) -> Vec<(usize, u8)> {
    let mut random = fastrand::Rng::with_seed(seed * 10 + number as u64);
    let draw = |_| (random.usize(..TOPICS), random.u8(..2));
    (0..MESSAGES).map(draw).collect()
}

/// The number of the last message of each topic and publisher.
fn last_numbers(seed: u64) -> [[u32; PUBLISHERS]; TOPICS] {
    let mut last = [[0; PUBLISHERS]; TOPICS];
    let plans = (0..PUBLISHERS).map(|number| plan(seed, number));
    for (number, plan) in plans.enumerate() {
        for (n, (topic, _)) in (1..).zip(plan) {
            last[topic][number] = n;
        }
    }
    last
}

/// Publishes the numbered messages of its plan, some of them together.
fn talk(mut client: Client, number: usize, seed: u64) {
    let (mut random, mut unread) = (fastrand::Rng::with_seed(seed + number as u64), 0);
    let filler = "x".repeat(2000);
    let mut together = Vec::new();
    for (n, (topic, qos)) in (1..).zip(plan(seed, number)) {
        let payload = format!("{number} {n} {filler}");
        let topic_name = format!("t/{topic}");
        let bytes = payload.as_bytes();
        together.extend(publish(4, 0x30 | qos << 1, &topic_name, n as u16, bytes));
        unread += qos;
        if random.u8(..3) == 0 || n == MESSAGES {
            client.send(&std::mem::take(&mut together));
            while unread > 0 && (random.bool() || unread > 20 || n == MESSAGES) {
                assert_eq!(client.packet()[0], 0x40);
                unread -= 1;
            }
        }
    }
}

/// Reads until it has the last message of each topic and publisher. None may be older than the one
/// before it, and none may come twice.
fn listen(mut client: Client, name: &str, pause: Option<Duration>, seed: u64) {
    let (mut last, wanted) = ([[0; PUBLISHERS]; TOPICS], last_numbers(seed));
    for count in 1_u32.. {
        if last == wanted {
            return assert_eq!(client.message_within(50), None, "{name}");
        }
        let (_, topic, payload) = client.message();
        let topic = topic.strip_prefix("t/").unwrap();
        let mut words = payload.split(' ').map(|word| word.parse::<u32>());
        let mut number = || words.next().unwrap().unwrap();
        let (topic, publisher, n) = (topic.parse::<usize>().unwrap(), number(), number());
        let before = &mut last[topic][publisher as usize];
        assert!(*before < n, "{name}: {n} of t/{topic} after {before}");
        *before = n;
        if let Some(pause) = pause.filter(|_| count.is_multiple_of(150)) {
            thread::sleep(pause);
        }
    }
}

#[test]
fn every_subscriber_ends_on_the_last_message_of_each_topic_and_gets_none_twice() {
    for seed in 1..=4 {
        let door = quick_door(seed);
        door.client("first").publish("t/0", "0 0");
        let subscribe = |(name, qos, window, pause_ms): (&'static str, u8, u8, u64)| {
            let mut client = door.client_v5_with(name, &[33, 0, window]);
            client.subscribe("#", qos);
            let pause = Some(Duration::from_millis(pause_ms)).filter(|pause| !pause.is_zero());
            thread::spawn(move || listen(client, name, pause, seed))
        };
        // The slow ones fall behind, read the log and come back.
        let subscribers = [
            ("quick", 1, 64, 0),
            ("narrow", 1, 1, 0),
            ("slow", 1, 20, 60),
            ("modest", 0, 64, 0),
        ];
        let subscribers = subscribers.map(subscribe);
        let publishers = [0, 1, 2].map(|number| {
            let client = door.client(&format!("talker{number}"));
            thread::spawn(move || talk(client, number, seed))
        });
        for client in publishers.into_iter().chain(subscribers) {
            client.join().unwrap();
        }
    }
}
