//! Limits: how many clients, how large their packets, and how little a hostile one costs others.

use std::time::{Duration, Instant};

use door::Anonymous;

use test_support::assert_mean_below;

use super::backpressure::soon;
use super::client::{
    Client, Door, connect, connect_v4, connect_v5, publish, route, subscribe, text,
};
use crate::listener::{Peer, acquire_permits};

/// The number of sockets that have not sent their CONNECT yet.
fn pre_auth(door: &Door) -> usize {
    let listeners = door.broker.open_doors();
    listeners.iter().map(|it| it.pending().count()).sum()
}

#[test]
fn nobody_without_account_where_it_is_forbidden() {
    let door = Door::with(|config| {
        config.mqtt.listener[0].allow_anonymous = Anonymous::No;
    });
    let mut old = door.socket_with(&connect_v4("dev7", 60));
    old.expect(&[0x20, 2, 0, 5]);
    old.expect_closed();
    let mut new = door.socket_with(&connect_v5("dev7", &[]));
    assert_eq!(new.packet()[3], 0x87);
}

#[test]
fn one_client_too_many_is_told_so_and_others_stay() {
    let door = Door::with(|config| config.mqtt.connections_max = 2);
    let mut first = door.client("1");
    let _second = door.client("2");
    let mut third = door.socket_with(&connect_v5("3", &[]));
    assert_eq!(third.packet()[3], 0x89);
    let _again = door.client("2");
    first.expect_alive();
}

#[test]
fn half_open_connections_are_few_and_the_oldest_closes() {
    let door = Door::with(|config| config.mqtt.pre_auth_max = 4);
    let mut sockets: Vec<_> = (0..8)
        .map(|_| {
            let socket = door.socket();
            std::thread::sleep(Duration::from_millis(20));
            socket
        })
        .collect();
    soon("four have a permit", || pre_auth(&door) == 4);
    // It speaks before it has a permit, because a silent one keeps that for half a second only.
    sockets[7].send(&connect_v4("dev7", 60));
    sockets[0].expect_closed();
    sockets[7].expect(&[0x20, 2, 0, 0]);
}

/// Programs on this machine are not limited, so the addresses are invented.
#[test]
fn one_address_cannot_connect_as_often_as_it_likes() {
    let door = Door::with(|config| {
        config.mqtt.connects_per_s_max = 2;
        config.mqtt.connections_per_address_max = 15;
    });
    let enter = |address: &str| {
        let peer = Peer::at(address.parse().unwrap());
        acquire_permits(&door.broker.hub, &door.broker.open_doors()[0], &peer)
    };
    let entered = |address| (0..130).filter_map(|_| enter(address)).collect::<Vec<_>>();
    assert_eq!(entered("127.0.0.1:5000").len(), 130);
    let flood = entered("203.0.113.7:5000");
    assert_eq!((flood.len(), entered("203.0.113.8:5000").len()), (15, 15));
    let limits = door.broker.limits_reached();
    assert_eq!(limits["mqtt.connections_per_address_max"], 2 * (100 - 15));
    assert_eq!(limits["mqtt.connects_per_s_max"], 2 * (130 - 100));
    drop(flood);
    std::thread::sleep(Duration::from_millis(600));
    assert!(enter("203.0.113.7:5000").is_some());
}

/// Each waits longer than the one before, and they would be as many as an attacker likes.
#[test]
fn clients_that_wait_for_their_refusal_are_few_too() {
    assert_mean_below(Duration::from_secs(2), time_to_refuse_the_evicted);
}

fn time_to_refuse_the_evicted() -> Duration {
    let door = Door::with(|config| {
        config.mqtt.pre_auth_max = 3;
        config.mqtt.listener[0].allow_anonymous = Anonymous::No;
    });
    let refused: Vec<Client> = (0..8)
        .map(|n| door.socket_with(&connect_v4(&format!("dev{n}"), 60)))
        .collect();
    soon("all are accepted, and some wait for their refusal", || {
        door.broker.stats().connections == 8 && pre_auth(&door) >= 1
    });
    let begun = Instant::now();
    for mut evicted in refused.into_iter().take(5) {
        evicted.expect(&[0x20, 2, 0, 5]);
    }
    begun.elapsed()
}

#[test]
fn a_socket_without_connect_closes_in_time() {
    let door = Door::with(|config| config.mqtt.connect_timeout_s = 1);
    let begun = Instant::now();
    let mut socket = door.socket_with(&[0x10]);
    socket.expect_closed();
    assert!(begun.elapsed().as_millis() >= 900);
}

/// MQTT 5: MQTT-3.2.2-15.
#[test]
fn packets_that_are_too_large_close_their_connection_before_they_are_read() {
    let door = Door::with(|config| config.mqtt.packet_bytes_max = 1000);
    let mut client = door.client_v5("dev7");
    client.send(&[0x32, 0xff, 0xff, 0x7f]);
    client.expect(&[0xe0, 2, 0x95, 0]);
    client.expect_closed();
    // A client that repeats it has to wait.
    let mut client = door.client_v5("dev7");
    let begun = Instant::now();
    client.send(&[0x32, 0xff, 0xff, 0x7f]);
    client.expect(&[0xe0, 2, 0x95, 0]);
    assert!(begun.elapsed().as_millis() >= 900, "{:?}", begun.elapsed());
}

#[test]
fn more_in_flight_than_announced_waits_in_the_socket() {
    let door = Door::with(|config| config.mqtt.in_flight_max = 2);
    let mut client = door.client_v5_with("dev7", &[]);
    // These two fill the window, and their PUBRELs come only after all the others.
    for pkid in [101, 102] {
        client.send(&publish(5, 0x34, "a", pkid, b"x"));
        client.expect(&[0x50, 2, 0, pkid as u8]);
    }
    let burst = (1..=30).flat_map(|pkid| publish(5, 0x32, "a", pkid, b"x"));
    let before = door.site.committed_index();
    client.send(&burst.collect::<Vec<u8>>());
    (1..=30).for_each(|pkid| client.expect(&[0x40, 2, 0, pkid]));
    let frames = door.site.committed_index() - before;
    assert!(frames >= 10, "three at a time, but {frames} frames");
}

#[test]
fn subscriptions_and_levels_have_a_limit_that_is_counted_when_it_is_met() {
    let door = Door::with(|config| {
        config.mqtt.subscription_bytes_max = 1024;
        config.mqtt.topic_levels_max = 3;
    });
    let mut client = door.client_v5("dev7");
    let (one, other) = ("a".repeat(512), "b".repeat(512));
    client.subscribe(&one, 1);
    client.subscribe(&other, 1);
    client.subscribe(&one, 0);
    client.send(&subscribe(5, 9, "c", 1));
    client.expect(&[0x90, 4, 0, 9, 0, 0x97]);
    client.send(&subscribe(5, 10, "1/2/3/4", 1));
    client.expect(&[0x90, 4, 0, 10, 0, 0x8f]);
    client.send(&publish(5, 0x32, "1/2/3/4", 11, b"x"));
    client.expect(&[0x40, 3, 0, 11, 0x90]);
    client.throw(0x30, "1/2/3/4", "x");
    client.expect_alive();
    let mut old = door.client("old");
    old.send(&publish(4, 0x32, "1/2/3/4", 11, b"x"));
    old.expect_closed();
    assert!(door.records("mqtt").is_empty());
    let reached = [
        ("mqtt.subscription_bytes_max", 1),
        ("mqtt.topic_levels_max", 4),
    ];
    soon("both are counted", || {
        door.broker.limits_reached() == reached.into()
    });
}

#[test]
fn two_devices_with_one_client_id_are_noticed_the_third_time() {
    let door = Door::open();
    let clients: Vec<Client> = (0..5)
        .map(|at| {
            let conflicts = door.broker.counts().id_conflicts;
            assert_eq!(conflicts, [0, 0, 0, 0, 1][at], "{at}");
            door.client("lamp")
        })
        .collect();
    assert_eq!(door.broker.counts().id_conflicts, 2);
    drop(clients);
}

/// MQTT 3.1.1: MQTT-3.1.3-6, MQTT-3.1.3-8. MQTT 5: MQTT-3.1.3-6, MQTT-3.2.2-16.
#[test]
fn clients_without_an_id_get_one_or_are_told_why_not() {
    let door = Door::open();
    let mut old = door.client("");
    old.expect_alive();
    let mut unclean = door.socket_with(&connect(4, 0, 60, &text(b"")));
    unclean.expect(&[0x20, 2, 0, 2]);
    let mut new = door.socket_with(&connect_v5("", &[]));
    let connack = String::from_utf8_lossy(&new.packet()).into_owned();
    assert!(connack.contains("edge-"), "{connack:?}");
    assert_eq!(door.broker.stats().connected, 2);
}

#[test]
fn client_ids_are_bounded() {
    let door = Door::open();
    let (longest, too_long) = ("x".repeat(1024), "x".repeat(1025));
    let _taken = door.client(&longest);
    let mut old = door.socket_with(&connect_v4(&too_long, 60));
    old.expect(&[0x20, 2, 0, 2]);
    old.expect_closed();
    let mut new = door.socket_with(&connect_v5(&too_long, &[]));
    assert_eq!(new.packet()[3], 0x85);
    new.expect_closed();
    assert_eq!(door.broker.stats().connected, 1);
}

#[test]
fn a_mistake_closes_one_connection_and_nobody_else_sees_it() {
    let door = Door::open();
    let mut good = door.subscriber("good", "a", 1);
    let mut bad = door.client_v5("bad");
    bad.send(&[0xf1, 0]);
    bad.expect(&[0xe0, 2, 0x8c, 0]);
    bad.expect_closed();
    let mut bad = door.client("bad");
    bad.send(&publish(4, 0x32, "a/#", 1, b"x"));
    bad.expect_closed();
    good.publish("a", "x");
    assert_eq!(good.message().2, "x");
}

#[test]
fn a_message_larger_than_its_topic_takes_concerns_only_itself() {
    let door = Door::with(|config| {
        config.routes = vec![route("small/#", "small")];
    });
    let settings = [("max.message.bytes".to_owned(), "1024".to_owned())].into();
    smol::block_on(door.site.alter_topic("small", None, &settings)).unwrap();
    let mut client = door.client_v5("dev7");
    let large = [b'x'; 1200];
    let both = [
        publish(5, 0x32, "else", 1, b"x"),
        publish(5, 0x32, "small/a", 2, &large),
    ];
    client.send(&both.concat());
    let mut codes = Vec::new();
    while let Some(packet) = client.try_packet() {
        codes.push(packet[0]);
        if packet[0] == 0xe0 {
            assert_eq!(packet[2], 0x95);
        }
    }
    assert_eq!(codes.last(), Some(&0xe0));
    assert_eq!(door.records("small").len(), 0);
    soon("the other is stored", || door.records("mqtt").len() == 1);
}

#[test]
fn ten_thousand_half_open_sockets_cost_little_and_go_again() {
    let door = Door::with(|config| config.mqtt.pre_auth_max = 64);
    let mut good = door.client("good");
    for _ in 0..100 {
        // A hundred at once, so that the test does not need many files.
        let mut sockets: Vec<_> = (0..100).map(|_| door.socket()).collect();
        for (at, socket) in sockets.iter_mut().enumerate() {
            // Those that were closed already may refuse it.
            let _ = std::io::Write::write_all(&mut socket.stream, &[0x10, 60, 0][..at % 4]);
        }
        assert!(pre_auth(&door) <= 64);
        good.expect_alive();
    }
    let begun = Instant::now();
    while pre_auth(&door) > 0 {
        assert!(begun.elapsed().as_secs() < 10, "{:?}", door.broker.stats());
        std::thread::sleep(Duration::from_millis(20));
    }
    good.expect_alive();
}

/// A store of a few megabytes whose topics refuse when it is full.
fn full_door() -> Door {
    let mut site_config = edge_site::SiteConfig::default();
    site_config.store.slice_bytes = 1 << 20;
    site_config.store.bytes_max = 8 << 20;
    let mut config = Door::config();
    config.mqtt.hold_s_max = 1;
    config.routes = vec![crate::RouteConfig {
        when_full: Some(edge_site::TopicWhenFull::Refuse),
        ..Default::default()
    }];
    let door = Door::on_site(tempfile::tempdir().unwrap(), site_config, config);
    let mut client = door.client_v5("filler");
    let mut random = fastrand::Rng::with_seed(1);
    for pkid in 1..=2000_u16 {
        let payload: Vec<u8> = (0..20_000).map(|_| random.u8(..)).collect();
        client.send(&publish(5, 0x32, "a", pkid, &payload));
        let ack = client.packet();
        if ack[4] == 0x97 {
            return door;
        }
        assert_eq!((ack[0], ack[4]), (0x40, 0), "{ack:02x?}");
    }
    panic!("it never got full");
}

#[test]
fn a_full_store_refuses_holds_and_stays_live() {
    let door = full_door();
    let mut watcher = door.subscriber("watcher", "switch", 1);
    let mut old = door.client("old");
    let begun = Instant::now();
    old.throw(0x32, "a", "x");
    old.expect_silence(200);
    old.expect_alive();
    old.throw(0x30, "switch", "on");
    assert_eq!(watcher.message().2, "on");
    old.expect_closed();
    assert!(begun.elapsed().as_millis() >= 900, "{:?}", begun.elapsed());
    assert!(door.broker.counts().refused >= 2);
}

#[test]
fn a_client_that_sends_too_fast_waits_and_loses_nothing() {
    let door = Door::with(|config| config.mqtt.messages_per_s_max = 50);
    let mut client = door.client("dev7");
    let begun = Instant::now();
    (0..100).for_each(|_| client.throw(0x32, "a", "x"));
    (0..100).for_each(|_| drop(client.packet()));
    client.publish("a", "x");
    assert!(
        begun.elapsed() > Duration::from_millis(950),
        "{:?}",
        begun.elapsed()
    );
    assert_eq!(door.records("mqtt").len(), 101);
    assert!(door.broker.limits_reached()["mqtt.messages_per_s_max"] > 0);
}
